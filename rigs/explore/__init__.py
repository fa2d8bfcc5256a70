"""A bounded model checker over three real Raft cores (docs/reliability.md)."""
