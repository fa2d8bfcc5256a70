"""Names, keys and values as a user reads and types them."""
