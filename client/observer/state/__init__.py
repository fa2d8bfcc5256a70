"""The cluster at one moment, and the checks of Raft's invariants. Start with `model.Model`."""
