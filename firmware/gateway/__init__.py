"""Home Assistant: the one node that serves the broker of the home."""
