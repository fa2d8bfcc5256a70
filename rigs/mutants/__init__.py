"""Broken cores, and the scenarios, tests and seeds that must notice. docs/reliability.md."""
