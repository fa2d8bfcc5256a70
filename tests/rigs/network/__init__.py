"""What surrounds a cluster: a router, a broker, other clusters, and the host's sockets."""
