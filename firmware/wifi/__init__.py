"""The connection to a Wi-Fi router, and the lookups of names and of the time through it."""
