"""The panels beside the nodes. Start with `panels`."""
