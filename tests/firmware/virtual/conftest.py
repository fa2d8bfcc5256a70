"""Fixtures for the tests on virtual boards."""

import pytest

from raftnow.client.connection.link import Link
from raftnow.client.connection.tasks import complete
from tests.rigs.virtual.boards import VirtualBoards
from tests.support.harness.waiting import WAIT_S


@pytest.fixture
def boards(tmp_path):
    with VirtualBoards(tmp_path, seed=1) as boards:
        yield boards


@pytest.fixture
def link(demo):
    """A link to the `demo` cluster of the test's module, once the cluster has a leader."""
    with Link.to(demo.cluster) as link:
        complete(link.wait_leader(WAIT_S))
        yield link
