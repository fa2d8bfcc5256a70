"""Cluster membership: node identity, joining, peer verification, recovery, secret rotation."""
