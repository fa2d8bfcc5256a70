"""The replicated key-value store: the state machine that the Raft core drives."""
