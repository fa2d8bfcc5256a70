"""Persistent storage in flash: the journal of the Raft log, files, and integers in NVS."""
