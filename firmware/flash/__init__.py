"""The formats in flash: the journal of the Raft log, and the names in NVS."""
