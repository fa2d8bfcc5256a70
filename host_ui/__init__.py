"""What shows a cluster on a host: the viewer, what it presents, and events as text."""
