"""Marks the slow tests here, which cannot import pytest because they also run on MicroPython."""

import pytest

SLOW = {"test_a_router_that_restarts_moves_and_rejects"}


def pytest_itemcollected(item):
    if item.name in SLOW:
        item.add_marker(pytest.mark.slow)
