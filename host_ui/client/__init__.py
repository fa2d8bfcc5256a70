"""The client: reads, writes and admin requests from a host, through the collector."""
