"""Home Assistant: the active gateway."""
