"""What shows a cluster on a host: its model, the viewer, and events as text."""
