"""The radio: ESP-NOW, channel selection, the airtime limit, and link statistics."""
