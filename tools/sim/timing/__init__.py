"""How long the work of a node takes on an ESP32."""
