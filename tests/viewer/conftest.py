"""Fixtures for the viewer's tests, which need Qt but no display."""

import functools
import os
import sys

import pytest

from tests import needs
from tests.waiting import WAIT_S

if sys.platform == "linux" and not os.environ.get("DISPLAY"):
    os.environ.setdefault("QT_QPA_PLATFORM", "offscreen")


def pytest_pycollect_makemodule():
    needs.skip_without("qt")


@pytest.fixture
def qtbot(qtbot):
    """Extend the timeouts of pytest-qt's fixture, so that a busy host does not reach them."""
    for name in ("waitUntil", "waitExposed"):
        setattr(qtbot, name, functools.partial(getattr(qtbot, name), timeout=1000 * WAIT_S))
    return qtbot
