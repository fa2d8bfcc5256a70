"""How long a write waits when the leader dies. Processing takes no time in these worlds."""

from typing import NamedTuple

import pytest

from raftnow.client.protocol.requests import DONE
from raftnow.firmware.frame_types import DISCOVER
from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.wire.framing import TYPE_AT
from raftnow.raft.wire.message import COMMITTED
from raftnow.tools.sim.world import World
from tests.rigs.bench import viewer
from tests.support.worlds import settled_world, write

DEATHS = 15
WRITE_LIMIT_MS = 350  # from the leader's death, unless the vote is split
AFTER_ELECTION_LIMIT_MS = 50


class Failover(NamedTuple):
    """The times are in ms from the leader's death."""

    elected_ms: float
    written_ms: float
    is_split: bool


def fail_over(world: World, begin_write) -> Failover:
    """Cut the leader's power, and time a write. Then let the dead node return.

    `begin_write(follower)` returns a function that tells whether the write is done.
    """
    dead = world.leader()
    term = world.nodes[dead].raft.term
    began_ms = world.now_ms
    world.crash(dead)

    is_done = begin_write(world.random.choice(world.alive()).id)
    leader = world.run_until_true(world.leader, 5000)
    elected_ms = world.now_ms - began_ms
    assert world.run_until_true(is_done, 5000)
    is_split = world.nodes[leader].raft.term > term + 1
    failover = Failover(elected_ms, world.now_ms - began_ms, is_split)

    world.restart(dead)
    world.run(1000)
    return failover


def failovers_of_a_host(seed: int, names_a_node: bool = False) -> list[Failover]:
    """Time the writes of a host, each of which follows an earlier write without a pause."""
    world = settled_world(seed, nodes=3)
    client = viewer.Viewer(world).client
    world.run(1000)

    def begin_write(follower):
        node = follower if names_a_node else None
        command = client.propose(node, set_command("lamp", 1), int(world.now_ms))
        return lambda: command.state == DONE

    failovers = []
    for _ in range(DEATHS):
        assert world.run_until_true(begin_write(world.leader()), 5000)
        failovers.append(fail_over(world, begin_write))
    return failovers


def assert_prompt(failovers: list[Failover]) -> None:
    for failover in failovers:
        assert failover.written_ms - failover.elected_ms <= AFTER_ELECTION_LIMIT_MS, failover
        assert failover.is_split or failover.written_ms <= WRITE_LIMIT_MS, failover


@pytest.fixture(autouse=True)
def quick_host(monkeypatch):
    monkeypatch.setattr(viewer, "POLL_US", 2000)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(1, 21))
@pytest.mark.nightly
def test_write_of_a_host_is_done_soon_after_the_election(seed):
    assert_prompt(failovers_of_a_host(seed))


@pytest.mark.costly
def test_write_of_a_host_through_a_named_node_is_done_soon_after_the_election():
    assert_prompt(failovers_of_a_host(seed=1, names_a_node=True))


@pytest.mark.costly
def test_write_of_a_node_is_done_soon_after_the_election():
    world = settled_world(seed=1, nodes=3)

    def begin_write(follower):
        proposal = world.propose(follower, set_command("lamp", 1))
        return lambda: proposal.code == COMMITTED

    assert_prompt([fail_over(world, begin_write) for _ in range(DEATHS)])


@pytest.mark.costly
def test_follower_stays_on_its_channel_just_after_an_election():
    world = settled_world(seed=1, nodes=3)
    kinds = []
    world.add_listener(lambda frame: kinds.append(frame[TYPE_AT]))

    for _ in range(DEATHS):
        for node in world.alive():
            # While a collector is missing, followers often look for it on other channels.
            node.channels.collector_ms = node.clock_ms() - 10_000
        world.run(3000)
        dead = world.leader()
        world.crash(dead)
        assert world.run_until_true(world.leader, 5000)

        kinds.clear()
        world.run(AFTER_ELECTION_LIMIT_MS)
        assert DISCOVER not in kinds
        world.restart(dead)


@pytest.mark.parametrize("seed", range(1, 5))
@pytest.mark.costly
def test_radio_gap_does_not_slow_a_failover_ten_seconds_later(seed):
    world = settled_world(seed, nodes=3)
    world.links.lose(1)
    world.run(800)
    world.links.lose(0)
    assert write(world, 1, "lamp", 1) == COMMITTED
    world.run(10_000)

    world.crash(world.leader())

    assert world.run_until_true(world.leader, WRITE_LIMIT_MS)
