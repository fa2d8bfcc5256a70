"""A client with a socket and a clock, and the way by which it reaches its cluster."""
