"""The endurance phase detects bugs that show only in a mostly healthy cluster."""

import pytest

from raftnow.firmware.membership import peers
from raftnow.firmware.membership.peers import Peers
from raftnow.raft.proposals import Proposals
from raftnow.raft.sessions import client_name
from raftnow.tools.sim.checks import Violation
from raftnow.tools.sim.faults import settle
from raftnow.tools.sim.world import World
from rigs.fuzz.endurance import LONG_S, SHORT_S, TIMERS, Endurance


def endure(seeds: range, seconds: float = SHORT_S, **settings) -> set[str]:
    """Run the phase in a new cluster for each seed, and return the timers that expired."""
    expired = set()
    for seed in seeds:
        world = World(seed, 3, settings=settings)
        settle(world)
        endurance = Endurance(world, seconds)
        endurance.play()
        expired |= endurance.expired
    return expired


@pytest.mark.slow
def test_a_correct_cluster_passes_and_epochs_end():
    assert "epoch" in endure(range(4))


def test_node_locked_out_after_a_clock_jump_is_detected(monkeypatch):
    monkeypatch.setattr(Peers, "_forget", lambda *_: None)
    verify = Peers._verify

    def verify_once(self, message, *times):
        if self._peer_of(message) is None:
            verify(self, message, *times)

    monkeypatch.setattr(Peers, "_verify", verify_once)
    with pytest.raises(Violation, match="liveness"):
        endure(range(20))


def test_missing_hello_rate_limit_is_detected(monkeypatch):
    monkeypatch.setattr(peers, "_BURST", 1000)
    with pytest.raises(Violation, match="replayed frames triggered"):
        endure(range(20))


def test_session_lost_at_the_end_of_an_epoch_is_detected(monkeypatch):
    def client(self):
        return client_name(self.raft.id, self.raft.identity >> 8, self.raft.epoch)

    monkeypatch.setattr(Proposals, "_client", client)
    with pytest.raises(Violation, match="answers a write with code"):
        endure(range(20))


def test_one_way_follower_without_witnesses_is_detected(monkeypatch):
    monkeypatch.setattr(Peers, "_repeat_questions", lambda *_: None)
    with pytest.raises(Violation, match="every node follows the leader"):
        endure(range(40), relay=False)  # a relay node would help it


@pytest.mark.slow
def test_a_long_phase_outlasts_every_timer():
    expired = set()
    for seed in range(10):
        expired |= endure(range(seed, seed + 1), LONG_S)
        if expired == set(TIMERS):
            return
    pytest.fail("never expired: %s" % (set(TIMERS) - expired))


@pytest.mark.slow
def test_follower_that_cannot_reach_the_leader_keeps_following():
    world = World(1, 3)
    settle(world)
    leader = world.leader()
    follower = world.nodes[leader % 3 + 1]
    world.cut(follower.id, leader)
    assert not world.run_until_true(lambda: follower.raft.leader != leader, 1000 * LONG_S)
