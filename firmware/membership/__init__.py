"""Which nodes belong to the cluster, and how a node joins, proves its presence, or recovers."""
