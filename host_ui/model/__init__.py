"""What a host knows about a cluster, independent of any user interface."""
