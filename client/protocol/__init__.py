"""The client's side of the wire protocol. It does no I/O. Start with `client.Client`."""
