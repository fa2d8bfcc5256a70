"""The board that connects the cluster's radio with a host."""
