"""A long test of virtual boards with random faults. All answers to clients are checked.
docs/reliability.md."""

from rigs.virtual.soak.soak import run

__all__ = ["run"]
