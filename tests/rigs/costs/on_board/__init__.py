"""What runs on the official image."""
