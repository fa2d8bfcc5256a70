"""The picture of the nodes and their frames. Start with `topology`."""
