"""Explores every state that three cores can reach, up to a limit (docs/reliability.md)."""
