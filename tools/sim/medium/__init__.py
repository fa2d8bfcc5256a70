"""What lies between the nodes: the air, its frame loss, and a Wi-Fi router."""
