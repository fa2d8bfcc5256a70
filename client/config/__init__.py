"""The cluster file, cluster.toml, and the settings that it defines for the boards."""
