"""A soak test of virtual boards under random faults (docs/design/reliability.md)."""
