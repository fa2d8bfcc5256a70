"""Nodes that are out of the leader's range (firmware.node.relay)."""

from random import Random

import pytest

from raftnow.firmware.frame_types import HELLO, RELAY_REQUEST
from raftnow.firmware.store.kvstore import set_command
from raftnow.host_ui.client.client import original_of
from raftnow.raft.message import COMMITTED, LEARNER, REMOVED, VOTE, VOTE_REQUEST
from raftnow.raft.wire import COPY
from raftnow.tools.sim.timing.model import Timing
from raftnow.tools.sim.world import World
from tests.support.worlds import all_follow, led_by


def in_a_row(leader, nodes, reach=1):
    world = led_by(leader, nodes)
    world.links.row(reach)
    world.run(2500)
    assert world.leader() == leader
    return world


def relaying(world):
    """Return the ids of the nodes that relay now."""
    return [
        node.id for node in world.alive() if node.id in node.driver.transport.relay.repeater.relays
    ]


def writes(world, node_id):
    proposal = world.propose(node_id, set_command("x", len(world.history.proposals)))
    return world.run_until_true(lambda: proposal.code, 1000) == COMMITTED


def test_far_node_writes_and_reads():
    world = in_a_row(1, 3)
    assert world.relays() == {3: 2}
    assert writes(world, 3)
    reading = world.read(3)
    assert world.run_until_true(lambda: reading.code, 500) == COMMITTED


def test_frames_pass_through_two_relay_nodes():
    world = in_a_row(2, 5)
    assert world.relays() == {4: 3, 5: 4}
    assert writes(world, 5)


def test_relay_node_that_the_leader_does_not_hear_uses_a_relay_node():
    world = led_by(2, 5)
    world.links.row()
    world.links.mend(2, 4)
    world.run(10_000)
    assert world.relays() == {4: 3, 5: 4}
    assert writes(world, 4)
    assert writes(world, 5)


@pytest.mark.parametrize("helper", [2, 3, 4, 5, 6])
@pytest.mark.costly(fast_cases=1)
def test_far_node_finds_the_only_neighbour_that_hears_it(helper):
    """Regression: it took turns between the two neighbours whose acks came first."""
    world = led_by(1, 7)
    world.links.cut_link(1, 7)
    for deaf in {2, 3, 4, 5, 6} - {helper}:
        world.links.cut(7, deaf)
    assert world.run_until_true(lambda: relaying(world) == [helper], 15_000)


def test_another_node_takes_over_from_a_dead_relay_node():
    world = in_a_row(1, 5, reach=3)
    (first,) = relaying(world)
    world.crash(first)
    world.run(1000)
    assert len(relaying(world)) == 1
    assert writes(world, 5)


def test_far_nodes_share_a_relay_node():
    world = led_by(1, 7)
    world.links.cut_link(1, 6)
    world.run(1000)
    world.links.cut_link(1, 7)
    world.run(6000)
    (only,) = relaying(world)
    assert world.relays() == {6: only, 7: only}


def test_relaying_ends_when_the_leader_is_in_range_again_despite_loss():
    world = in_a_row(1, 3)
    world.links.heal()
    world.links.lose(0.05)
    world.run(9000)
    assert not relaying(world)
    assert not world.relays()
    assert writes(world, 3)


def test_relaying_ends_when_the_relay_node_becomes_leader():
    world = in_a_row(1, 3)
    assert world.admin.transfer(2)
    world.run(400)
    assert world.leader() == 2
    assert not relaying(world)
    assert not world.relays()


@pytest.mark.costly
def test_short_outage_of_a_relay_node_causes_no_election():
    """Regression: the far nodes and their relay node are a majority, and timed out together."""
    world = led_by(2, 5)
    terms = len(world.checks.leaders)
    for _ in range(4):
        world.links.row()
        world.run(6010)  # a silence extends the election timeout for about this long
        world.links.cut(2, 3)
        world.run(200)
    assert len(world.checks.leaders) == terms


@pytest.mark.parametrize("nodes", [3, 5])
@pytest.mark.parametrize("link", [(1, 3), (3, 1)])
@pytest.mark.costly(fast_cases=1)
def test_node_on_a_one_way_link_is_served_without_interruption(link, nodes):
    world = led_by(1, nodes)
    world.links.cut(*link)
    world.run(5000)
    for _ in range(12):
        assert list(world.relays()) == [3]
        assert writes(world, 3)
        world.run(1000)
    world.links.heal()
    world.run(11_000)
    assert not relaying(world)


def test_busy_leader_is_not_taken_for_a_distant_one():
    """The leader reads the acks of node 3 too late to accept them."""
    world = led_by(1, 5)
    enqueue = world.nodes[1].radio.enqueue_frame

    def enqueue_late(frame, rssi):
        delay_us = 400_000 if frame[4] == 3 else 0
        world.at(world.now_us + delay_us, lambda _: enqueue(frame, rssi), None)

    world.nodes[1].radio.enqueue_frame = enqueue_late
    world.run(8000)
    assert world.leader() == 1
    assert not any(frame[1] == RELAY_REQUEST for frame in world.sent)


def test_new_node_that_the_leader_does_not_hear_joins():
    world = led_by(1, 3)
    world.join(4)
    world.links.cut(4, 1)
    assert world.run_until_true(lambda: all_follow(world), 15_000)
    world.run(6000)
    assert writes(world, 4)


def test_new_nodes_that_have_long_waited_for_a_leader_ask_for_no_relay():
    world = led_by(1, 3)
    for node_id in (1, 2, 3):
        world.crash(node_id)
    for node_id in range(4, 12):
        world.join(node_id)
    world.run(11_000)
    for node_id in (1, 2, 3):
        world.restart(node_id)
    assert world.run_until_true(lambda: world.leader() and world.checks.all_equal(), 15_000)
    assert not any(frame[1] == RELAY_REQUEST for frame in world.sent)


def test_crowd_of_handshakes_postpones_a_request_for_a_relay():
    world = led_by(1, 3)
    hello = next(frame for frame in world.sent if frame[1] == HELLO)
    world.links.cut(3, 1)
    for _ in range(400):
        world.links.deliver(3, hello)
        world.run(15)
    assert not world.relays()
    assert sum(frame[1] == RELAY_REQUEST for frame in world.sent) <= 2
    assert world.run_until_true(world.relays, 6000)


@pytest.mark.costly
def test_node_that_no_relay_can_help_backs_off():
    world = led_by(1, 7)
    deaf = world.nodes[7]
    deaf.radio.misses = lambda frame: frame[4] == 1
    world.run(20_000)
    samples = []
    for _ in range(40):
        world.run(500)
        samples.append(len(relaying(world)))
    assert max(samples) == 1
    assert sum(samples) < len(samples) / 2


@pytest.mark.costly
def test_copies_count_against_the_airtime_share():
    world = led_by(1, 3, settings={"airtime_percent": 30, "rate": "far"})
    world.links.row()
    world.run(1500)

    def load(ms):
        for number in range(ms // 4):
            world.propose(1, set_command("x", number))
            world.run(4)
        return sum(station.airtime_us for station in world.air.stations.values())

    before_us = load(2000)  # use up the burst allowance
    assert 0.25 < (load(1000) - before_us) / 1_000_000 < 0.33


@pytest.mark.parametrize("target", [1, 5])
@pytest.mark.costly(fast_cases=1)
def test_leadership_is_not_transferred_to_a_node_that_cannot_win(target):
    """Node 1 is in the leader's range, but in nobody else's."""
    world = in_a_row(2, 5)
    world.run(4000)
    assert not world.admin.transfer(target)
    world.admin.touch(2, lambda raft: raft.transfer_to_successor())
    world.run(200)
    assert world.leader() in (3, 4)


def test_leader_that_needed_relayed_votes_keeps_the_leadership():
    """A gateway passes it on at once. That left the row without a leader, again and again."""
    world = in_a_row(2, 3)
    world.admin.change(LEARNER, 2)
    world.run(5000)
    for node in world.alive():
        world.reset(node.id)
    leader = world.run_until_true(world.leader, 10_000)
    assert world.run_until_true(world.nodes[leader].raft.is_current, 5000)
    for _ in range(60):
        world.admin.touch(leader, lambda raft: raft.transfer_to_successor())
        world.run(50)
        assert world.leader() == leader


def voters_of(world):
    return [peer & 0xFF for peer in world.checks.configuration.voters]


@pytest.mark.parametrize(("far", "successor"), [([4], 5), ([4, 5], 4)])
@pytest.mark.costly(fast_cases=1)
def test_far_learner_replaces_a_dead_voter_unless_a_near_one_is_ready(far, successor):
    settings = {"promote_ms": 1000, "replace_ms": 2000, "planned_voters": 3}
    world = led_by(1, 5, voters=3, settings=settings)
    for node_id in far:
        world.links.cut_link(1, node_id)
        world.links.cut_link(3, node_id)
    world.run(4000)
    world.crash(3)
    world.run(4000)
    assert voters_of(world) == [1, 2, successor]


@pytest.mark.parametrize(("far", "voters"), [([5], 5), ([4, 5], 3)])
@pytest.mark.costly
def test_voters_grow_only_if_one_of_the_two_learners_is_near(far, voters):
    world = led_by(1, 5, voters=3, settings={"promote_ms": 5000, "planned_voters": 5})
    for node_id in far:
        world.links.cut_link(1, node_id)
    world.run(10_000)
    assert len(voters_of(world)) == voters


@pytest.mark.parametrize(
    "change",
    [
        lambda world: world.admin.change(LEARNER, 2),
        lambda world: world.admin.change(REMOVED, 2),
        lambda world: world.wipe(2) or world.restart(2),
        lambda world: world.configure(2, ["vote=false"]) or world.restart(2),
        lambda world: world.crash(2) or world.join(4) or world.links.partition([[1, 4], [4, 3]]),
    ],
    ids=["demoted", "removed", "erased", "vote=false", "replaced"],
)
@pytest.mark.costly(fast_cases=1)
def test_row_elects_a_leader_although_its_middle_node_is_no_voter(change):
    world = in_a_row(2, 3)
    assert change(world) is not False
    world.run(2000)
    for node in world.alive():
        world.reset(node.id)
    assert world.run_until_true(lambda: world.leader() and all_follow(world), 10_000)
    world.run(4000)
    assert writes(world, 1)
    assert writes(world, 3)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
def test_row_elects_a_leader_whichever_nodes_vote(seed):
    random = Random(seed)
    world = in_a_row(3, 5)
    for node_id in random.sample(range(1, 6), random.randint(2, 3)):
        while not world.admin.change(LEARNER, node_id):
            assert world.now_ms < 60_000
            world.run(500)
    world.run(1000)
    for node in world.alive():
        world.reset(node.id)
    assert world.run_until_true(lambda: world.leader() and all_follow(world), 30_000)


@pytest.mark.parametrize(
    ("members", "voters", "erased"),
    [(10, 5, ()), (10, 5, (2, 3, 8, 9, 10)), (10, 7, (2, 3, 4)), (5, 5, ())],
)
@pytest.mark.costly
def test_few_of_ten_nodes_relay_at_a_time_without_a_majority(members, voters, erased):
    world = led_by(1, members, voters=voters)
    for node_id in range(1, voters // 2 + 2):
        world.crash(node_id)
    for node_id in erased:  # they do not know the size of the cluster
        world.wipe(node_id)
        world.restart(node_id)
    for node_id in range(members + 1, 11):  # no configuration has them
        world.join(node_id)
    world.run(2000)
    turns = [world.run(3000) or set(relaying(world)) for _ in range(8)]
    assert 0 < sum(map(len, turns)) < (4 if erased else 2) * len(turns)
    assert not set.intersection(*turns)


def test_votes_are_not_relayed_on_request():
    world = in_a_row(3, 5)
    world.sent.clear()
    world.admin.touch(1, lambda raft: raft.set_election_timer(0))
    world.run(100)
    assert 2 in relaying(world)
    assert any(frame[1] == VOTE_REQUEST for frame in world.sent)
    assert not any(frame[1] - COPY in (VOTE_REQUEST, VOTE) for frame in world.sent)


def test_recording_is_not_amplified_and_starts_no_relay():
    world = in_a_row(1, 3)
    recorded = [original_of(frame) for frame in world.sent]
    assert any(frame[1] == RELAY_REQUEST for frame in recorded)
    world.crash(3)
    for is_relaying in (True, False):
        before = world.checks.counts["relayed"]
        for frame in recorded:
            world.links.deliver(2, frame)
            world.links.deliver(2, bytes([frame[0], frame[1] + COPY]) + frame[2:])
            world.links.deliver(2, frame[:-1] + bytes([frame[-1] ^ 1]))
        assert world.checks.counts["relayed"] == before
        assert bool(relaying(world)) == is_relaying
        world.run(3200)


def test_far_node_joins_and_receives_a_snapshot():
    world = led_by(1, 3, settings={"snapshot_entries": 4, "keep_entries": 0})
    for _ in range(10):
        assert writes(world, 1)
    world.join(4)
    world.links.partition([[1, 2, 3], [3, 4]])
    assert world.run_until_true(world.checks.all_equal, 8000)
    assert world.checks.counts["installed"] == 1
    assert writes(world, 4)
    world.reset(4)  # a learner requests no votes, but it does request a relay
    world.run(5000)
    assert world.relays() == {4: 3}
    assert writes(world, 4)


def test_far_node_follows_a_channel_change():
    world = in_a_row(1, 3)
    world.admin.touch(1, lambda _: world.nodes[1].channels.propose_move(6))
    world.run(1500)
    assert {node.radio.channel for node in world.alive()} == {6}
    assert writes(world, 3)


def test_two_relay_nodes_that_cannot_sense_each_other():
    world = led_by(1, 7, timing=Timing())
    world.links.radio()
    positions = (0, 0), (-20, 0), (-20, 10), (200, -120), (200, 120), (300, -330), (300, 330)
    for node_id, position in enumerate(positions, 1):
        world.links.place(node_id, *position)
    world.run(3000)
    assert relaying(world) == [4, 5]
    assert all(writes(world, node_id) for node_id in (6, 7, 6, 7))


@pytest.mark.parametrize("loss", [0, 0.05])
@pytest.mark.costly(fast_cases=1)
def test_fully_connected_cluster_sends_not_one_frame_more(loss):
    """This covers the first start, writes, a failover, a dead node and a node that joins."""
    sent = []
    for relay in (False, True):
        world = World(1, settings={"relay": relay}, joined=False)
        world.links.lose(loss)
        world.run(3000)
        assert all(writes(world, node_id) for node_id in world.nodes)
        leader = world.leader()
        world.crash(leader)
        world.run(3500)
        world.restart(leader)
        world.join(6)
        world.run(4000)
        assert all_follow(world)
        sent.append(list(world.sent))
    assert sent[0] == sent[1]


def test_disabled_node_neither_asks_nor_relays():
    world = led_by(1, 3)
    for disabled in (3, 2):
        for node in world.nodes.values():
            node.driver.transport.relay.repeater.is_enabled = node.id != disabled
        world.links.row()
        world.run(1500)
        assert not world.checks.counts["relayed"]
        assert bool(world.relays()) == (disabled == 2)
