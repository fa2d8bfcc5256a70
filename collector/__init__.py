"""The collector: the board that bridges the cluster's radio to a host."""
