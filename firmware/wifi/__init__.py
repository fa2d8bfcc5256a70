"""The connection to a Wi-Fi router, and the MQTT gateway to Home Assistant."""
