"""The client: reads, writes and admin requests from a host.

From the bottom up:

    errors, files   errors for the user, and private files
    text/           names, keys and values as a user reads and types them
    config/         the cluster file, cluster.toml
    status/         decoders for what a node reports about itself
    protocol/       the client's side of the wire protocol, without I/O
    usb/            the link through a node's USB cable
    connection/     a client with a socket and a clock
    operations/     membership changes, faults, logs and pushes
"""
