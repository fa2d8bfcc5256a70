"""The formats in flash: the journal of the Raft log, the files of apps, and the names in NVS."""
