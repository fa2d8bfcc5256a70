"""What surrounds a cluster: a router, other clusters, and the host's sockets."""
