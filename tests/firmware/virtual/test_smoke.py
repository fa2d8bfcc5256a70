"""One cluster on real MicroPython: write, lose the leader, cut all power, read everything back."""

import time

import pytest

from raftnow.client.connection.link import Link
from raftnow.client.connection.tasks import complete
from raftnow.client.protocol.requests import DONE
from raftnow.firmware.store.kvstore import set_command
from raftnow.tools.admin import status
from tests.rigs.virtual.cluster import VirtualCluster
from tests.support.harness.waiting import WAIT_S

pytestmark = pytest.mark.needs("virtual boards")

# Each write has its own key, so that a lost write is noticed.
WRITES = 40


def test_acknowledged_writes_survive_failover_and_a_power_cut():
    with VirtualCluster("smoke", nodes=3) as running:
        nodes = running.cluster.initial_nodes
        with Link.to(running.cluster) as link:
            write(link, range(WRITES // 2))
            leader = complete(link.wait_leader(WAIT_S))

            # Kill the leader halfway through the writes.
            running.kill(leader)
            complete(link.wait_leader(WAIT_S, other_than=leader))
            write(link, range(WRITES // 2, WRITES))
            running.start(leader)

            assert [count_lost_writes(link, node) for node in nodes] == [0] * len(nodes)

        # Cut the power of all nodes, so that the writes survive only in flash.
        for node in nodes:
            running.kill(node)
        with Link.to(running.cluster) as link:
            for node in nodes:
                running.start(node)

            assert [count_lost_writes(link, node) for node in nodes] == [0] * len(nodes)


def write(link: Link, keys: range) -> None:
    for key in keys:
        assert complete(link.propose(None, set_command(key, 1000 + key), WAIT_S)).state == DONE


def count_lost_writes(link: Link, node: int) -> int:
    """Return how many writes a linearizable read through `node` lacks."""
    complete(link.wait_leader(WAIT_S))
    reading = complete(link.read(node, WAIT_S))
    assert reading.values is not None, reading.reason
    lost = [key for key in range(WRITES) if reading.values.get(str(key)) != 1000 + key]
    return len(lost)


@pytest.mark.slow
def test_first_report_of_the_free_heap_counts_what_the_node_itself_takes():
    def free_kb():
        return status.collect(running.cluster)["nodes"][0].free_kb

    with VirtualCluster("test-first-heap", nodes=1) as running:
        first_kb = free_kb()
        time.sleep(90)  # The node measures again after a few hundred frames.

        assert abs(first_kb - free_kb()) <= 5
