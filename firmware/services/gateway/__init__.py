"""The MQTT gateway, which connects the cluster to Home Assistant."""
