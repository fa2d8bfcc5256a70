"""Marks for slow tests, which cannot import pytest because they also run on MicroPython."""

import pytest

SLOW = {"test_gateway_recovers_from_router_restarts_channel_changes_and_rejections"}


def pytest_itemcollected(item):
    if item.name in SLOW:
        item.add_marker(pytest.mark.slow)
