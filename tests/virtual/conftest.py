"""Fixtures for the tests on virtual boards."""

import pytest

from rigs.virtual.boards import VirtualBoards


@pytest.fixture
def boards(tmp_path):
    with VirtualBoards(tmp_path, seed=1) as boards:
        yield boards
