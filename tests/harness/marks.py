"""Marks for parametrized tests."""

from collections.abc import Iterable

import pytest


def slow_except(fast: Iterable, cases: Iterable) -> list:
    """Return `cases` for `parametrize`, of which the fast suite runs only those in `fast`."""
    return [case if case in fast else pytest.param(case, marks=pytest.mark.slow) for case in cases]
