"""Nodes that are out of the leader's range (firmware.node.relay)."""

from random import Random

import pytest

from raftnow.client.protocol.client import original_of
from raftnow.firmware.frame_types import HELLO, RELAY_REQUEST
from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.wire.framing import COPY, SRC_AT, TYPE_AT
from raftnow.raft.wire.message import COMMITTED, LEARNER, REMOVED, VOTE, VOTE_REQUEST, id_of
from raftnow.tools.sim.timing.model import Timing
from raftnow.tools.sim.world import World
from tests.support.worlds import all_follow, led_by, write


def world_in_a_row(leader, nodes, reach=1):
    """Return a world in which each node hears only `reach` neighbours on either side."""
    world = led_by(leader, nodes)
    world.links.chain(reach)
    world.run(2500)
    assert world.leader() == leader
    return world


def relay_nodes(world):
    """Return the ids of the nodes that relay now."""
    return [
        node.id for node in world.alive() if node.id in node.driver.transport.relay.repeater.relays
    ]


def can_write(world, node_id):
    """Return whether a write on `node_id` commits within a second."""
    unique_value = len(world.history.proposals)
    proposal = world.propose(node_id, set_command("x", unique_value))
    return world.run_until_true(lambda: proposal.code, 1000) == COMMITTED


def test_far_node_writes_and_reads():
    world = world_in_a_row(leader=1, nodes=3)

    assert world.relays() == {3: 2}, "node 3 uses node 2 as its relay node"
    assert can_write(world, 3)
    reading = world.read(3)
    assert world.run_until_true(lambda: reading.code, 500) == COMMITTED


def test_frames_pass_through_two_relay_nodes():
    world = world_in_a_row(leader=2, nodes=5)
    # Node 4 uses node 3 as its relay node, and node 5 uses node 4.
    assert world.relays() == {4: 3, 5: 4}
    assert can_write(world, 5)


@pytest.mark.costly
def test_relay_node_that_the_leader_does_not_hear_uses_a_relay_node():
    world = led_by(leader=2, nodes=5)

    world.links.chain()
    # Node 4 hears the leader, but the leader does not hear node 4.
    world.links.mend(2, 4)
    world.run(10_000)

    assert world.relays() == {4: 3, 5: 4}
    assert can_write(world, 4)
    assert can_write(world, 5)


@pytest.mark.parametrize("helper", [2, 3, 4, 5, 6])
@pytest.mark.costly
def test_far_node_finds_the_only_neighbour_that_hears_it(helper):
    """The far node must not alternate between the two neighbours whose acks come first."""
    world = led_by(leader=1, nodes=7)

    world.links.cut_link(1, 7)
    for deaf in {2, 3, 4, 5, 6} - {helper}:
        world.links.cut(7, deaf)

    assert world.run_until_true(lambda: relay_nodes(world) == [helper], 15_000)


def test_another_node_takes_over_from_a_dead_relay_node():
    world = world_in_a_row(leader=1, nodes=5, reach=3)
    (first,) = relay_nodes(world)

    world.crash(first)
    world.run(1000)

    assert len(relay_nodes(world)) == 1
    assert can_write(world, 5)


@pytest.mark.costly
def test_far_nodes_share_a_relay_node():
    world = led_by(leader=1, nodes=7)
    world.links.cut_link(1, 6)
    world.run(1000)

    world.links.cut_link(1, 7)
    world.run(6000)
    (only,) = relay_nodes(world)

    assert world.relays() == {6: only, 7: only}


def test_relaying_ends_when_the_leader_is_in_range_again_despite_loss():
    world = world_in_a_row(leader=1, nodes=3)

    world.links.heal()
    world.links.lose(0.05)
    world.run(9000)

    assert not relay_nodes(world)
    assert not world.relays()
    assert can_write(world, 3)


def test_relaying_ends_when_the_relay_node_becomes_leader():
    world = world_in_a_row(leader=1, nodes=3)
    assert world.admin.transfer(2)

    world.run(400)
    assert world.leader() == 2
    assert not relay_nodes(world)
    assert not world.relays()


@pytest.mark.costly
def test_short_outage_of_a_relay_node_causes_no_election():
    """If the far nodes and their relay node all time out, they form a majority."""
    world = led_by(leader=2, nodes=5)
    elections_before = len(world.checks.leaders)

    for _ in range(4):
        # Laying out the row again also restores the links that the previous round has cut.
        world.links.chain()
        # The previous outage has extended the election timeouts. Wait until they are normal again.
        world.run(6010)
        # For 200 ms, relay node 3 does not hear the leader.
        world.links.cut(2, 3)
        world.run(200)

    assert len(world.checks.leaders) == elections_before


@pytest.mark.parametrize("nodes", [3, 5])
@pytest.mark.parametrize("link", [(1, 3), (3, 1)])
@pytest.mark.costly
def test_node_on_a_one_way_link_is_served_without_interruption(link, nodes):
    world = led_by(leader=1, nodes=nodes)

    world.links.cut(*link)
    world.run(5000)
    for _ in range(12):
        assert list(world.relays()) == [3]
        assert can_write(world, 3)
        world.run(1000)
    # Once the link works in both directions, the relaying stops.
    world.links.heal()
    world.run(11_000)

    assert not relay_nodes(world)


@pytest.mark.costly
def test_busy_leader_is_not_taken_for_a_distant_one():
    """The leader reads the acks of node 3 too late to accept them."""
    world = led_by(leader=1, nodes=5)
    enqueue = world.nodes[1].radio.enqueue_frame

    def enqueue_late(frame, rssi):
        delay_us = 400_000 if frame[SRC_AT] == 3 else 0
        world.at(world.now_us + delay_us, lambda _: enqueue(frame, rssi), None)

    world.nodes[1].radio.enqueue_frame = enqueue_late
    world.run(8000)

    assert world.leader() == 1
    assert not any(frame[TYPE_AT] == RELAY_REQUEST for frame in world.sent)


def test_new_node_that_the_leader_does_not_hear_joins():
    world = led_by(leader=1, nodes=3)

    world.join(4)
    world.links.cut(4, 1)
    assert world.run_until_true(lambda: all_follow(world), 15_000)

    world.run(6000)
    assert can_write(world, 4)


@pytest.mark.costly
def test_new_nodes_that_have_long_waited_for_a_leader_ask_for_no_relay():
    world = led_by(leader=1, nodes=3)

    # Eight new nodes try to join while all three voters are down.
    for node_id in (1, 2, 3):
        world.crash(node_id)
    for node_id in range(4, 12):
        world.join(node_id)
    world.run(11_000)
    for node_id in (1, 2, 3):
        world.restart(node_id)

    assert world.run_until_true(lambda: world.leader() and world.checks.all_equal(), 15_000)
    assert not any(frame[TYPE_AT] == RELAY_REQUEST for frame in world.sent)


def test_crowd_of_handshakes_postpones_a_request_for_a_relay():
    world = led_by(leader=1, nodes=3)
    hello = next(frame for frame in world.sent if frame[TYPE_AT] == HELLO)

    # Node 3 needs a relay node, but receives a HELLO every 15 ms.
    world.links.cut(3, 1)
    for _ in range(400):
        world.links.deliver(3, hello)
        world.run(15)

    assert not world.relays()
    assert len([frame for frame in world.sent if frame[TYPE_AT] == RELAY_REQUEST]) <= 2

    # Once the HELLOs have stopped, node 3 gets a relay node.
    assert world.run_until_true(world.relays, 6000)


@pytest.mark.costly
def test_node_that_no_relay_can_help_backs_off():
    world = led_by(leader=1, nodes=7)
    deaf = world.nodes[7]
    # The node misses every frame of the leader, even a relayed copy.
    deaf.radio.misses = lambda frame: frame[SRC_AT] == 1
    world.run(20_000)
    relay_counts = []

    for _ in range(40):
        world.run(500)
        relay_counts.append(len(relay_nodes(world)))

    # At most one node relays at any moment, and for over half of the time none does.
    assert max(relay_counts) == 1
    assert relay_counts.count(0) > len(relay_counts) / 2


@pytest.mark.costly
def test_copies_count_against_the_airtime_share():
    world = led_by(leader=1, nodes=3, settings={"airtime_percent": 30, "rate": "far"})
    world.links.chain()
    world.run(1500)

    def write_and_sum_airtime_us(ms):
        """Write every 4 ms for `ms`, and return the total airtime (us) of all nodes so far."""
        for number in range(ms // 4):
            world.propose(1, set_command("x", number))
            world.run(4)
        return sum(station.airtime_us for station in world.air.stations.values())

    # Use up the burst allowance.
    before_us = write_and_sum_airtime_us(2000)

    after_us = write_and_sum_airtime_us(1000)

    share = (after_us - before_us) / 1_000_000
    assert 0.25 < share < 0.33


@pytest.mark.costly
def test_calls_succeed_although_the_copies_of_an_idle_cluster_use_up_its_airtime():
    relay_node_of = {6: 2, 7: 3, 8: 4, 9: 5}
    world = World(1, 9, voters=5, settings={"rate": "farthest"})
    world.run(15_000)
    if world.leader() != 1:
        assert world.admin.transfer(1)
    world.run(3000)
    for far, relay_node in relay_node_of.items():
        for other in set(world.nodes) - {far, relay_node}:
            world.links.cut_link(far, other)
    world.run(30_000)
    assert world.relays() == relay_node_of

    for node_id in world.nodes:
        assert write(world, node_id, "x", node_id) == COMMITTED
        reading = world.read(node_id)
        assert world.run_until_true(lambda reading=reading: reading.code, 5000) == COMMITTED


@pytest.mark.parametrize("target", [1, 5])
@pytest.mark.costly(fast_cases=1)
def test_leadership_is_not_transferred_to_a_node_that_cannot_win(target):
    """Nodes 1 and 5 are the ends of the row, so each has only one other node in its range."""
    world = world_in_a_row(leader=2, nodes=5)

    world.run(4000)
    assert not world.admin.transfer(target)

    # If the leader chooses its successor itself, it avoids both ends too.
    world.admin.touch(2, lambda raft: raft.transfer_to_successor())
    world.run(200)
    assert world.leader() in (3, 4)


def test_leader_that_needed_relayed_votes_keeps_the_leadership():
    """A leader that is also the gateway must not give up its leadership here.

    The other voter cannot win that election, so the row would be leaderless again and again.
    """
    # The middle node becomes a learner. The two remaining voters can reach each other only through
    # that node.
    world = world_in_a_row(leader=2, nodes=3)
    world.admin.change(LEARNER, 2)
    world.run(5000)

    for node in world.alive():
        world.reset(node.id)
    leader = world.run_until_true(world.leader, 10_000)

    assert world.run_until_true(world.nodes[leader].raft.is_current, 5000)
    # Keep asking the leader to hand over, as a gateway does.
    for _ in range(60):
        world.admin.touch(leader, lambda raft: raft.transfer_to_successor())
        world.run(50)
        assert world.leader() == leader


def voters_of(world):
    return [id_of(peer) for peer in world.checks.configuration.voters]


@pytest.mark.parametrize(("far", "successor"), [([4], 5), ([4, 5], 4)])
@pytest.mark.costly(fast_cases=1)
def test_far_learner_replaces_a_dead_voter_unless_a_near_one_is_ready(far, successor):
    settings = {"promote_ms": 1000, "replace_ms": 2000, "planned_voters": 3}
    world = led_by(leader=1, nodes=5, voters=3, settings=settings)
    # The learners in `far` are out of range of leader 1 and of voter 3.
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
    world = led_by(leader=1, nodes=5, voters=3, settings={"promote_ms": 5000, "planned_voters": 5})

    for node_id in far:
        world.links.cut_link(1, node_id)
    world.run(10_000)

    assert len(voters_of(world)) == voters


REPLACE_MS = 4000
QUICK_CHANGES = {"promote_ms": 1000, "replace_ms": REPLACE_MS}


def world_with_far_voter(voters, **settings):
    """Return a world led by node 1, whose last voter hears only node 2. One learner is near."""
    world = led_by(leader=1, nodes=voters + 1, voters=voters, settings=QUICK_CHANGES | settings)
    for node_id in set(world.nodes) - {2, voters}:
        world.links.cut_link(voters, node_id)
    return world


def voter_changes(world, duration_ms):
    """Run for `duration_ms`, and return each new list of voters."""
    lists = [voters_of(world)]
    for _ in range(duration_ms // 10):
        world.run(10)
        if voters_of(world) != lists[-1]:
            lists.append(voters_of(world))
    return lists[1:]


@pytest.mark.parametrize("planned_voters", [3, 5])
@pytest.mark.costly(fast_cases=1)
def test_far_voter_yields_to_a_near_learner_which_is_promoted_first(planned_voters):
    world = world_with_far_voter(3, planned_voters=planned_voters)

    assert not voter_changes(world, REPLACE_MS - 500)
    assert voter_changes(world, 2 * REPLACE_MS) == [[1, 2, 3, 4], [1, 2, 4]]

    world.crash(2)
    assert can_write(world, 4)


@pytest.mark.costly
def test_far_voter_among_seven_is_demoted_first():
    world = world_with_far_voter(7, planned_voters=7)

    assert voter_changes(world, 2 * REPLACE_MS) == [[1, 2, 3, 4, 5, 6], [1, 2, 3, 4, 5, 6, 8]]


@pytest.mark.costly
def test_far_voter_does_not_yield_to_a_learner_that_is_near_only_at_times():
    world = world_with_far_voter(3, replace_ms=8000)

    for _ in range(3):
        world.links.cut_link(1, 4)
        assert not voter_changes(world, 3500)
        world.links.mend(1, 4)
        world.links.mend(4, 1)
        assert not voter_changes(world, 4000)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
@pytest.mark.nightly
def test_voters_of_a_lossy_row_settle_although_its_leaders_change(seed):
    random = Random(seed)
    settings = {"promote_ms": 3000, "replace_ms": 20_000, "planned_voters": 3}
    world = led_by(leader=2, nodes=5, voters=3, settings=settings)
    world.links.chain()
    world.links.lose(0.2)

    # No leader lasts for `replace_ms`, so none may change the voters.
    for _ in range(6):
        assert not voter_changes(world, random.randrange(5000, 15_000))
        world.reset(world.run_until_true(world.leader, 30_000))

    # A lasting leader may exchange a far voter, and is then content.
    assert len(voter_changes(world, 60_000)) in (0, 2)
    assert not voter_changes(world, 60_000)


def demote_middle_node(world):
    assert world.admin.change(LEARNER, 2)


def remove_middle_node(world):
    assert world.admin.change(REMOVED, 2)


def erase_middle_node(world):
    world.wipe(2)
    world.restart(2)


def forbid_middle_node_to_vote(world):
    world.configure(2, ["vote=false"])
    world.restart(2)


def replace_middle_node(world):
    world.crash(2)
    world.join(4)
    world.links.partition([[1, 4], [4, 3]])  # the row is now 1, 4, 3


@pytest.mark.parametrize(
    "change",
    [
        demote_middle_node,
        remove_middle_node,
        erase_middle_node,
        forbid_middle_node_to_vote,
        replace_middle_node,
    ],
    ids=["demoted", "removed", "erased", "vote=false", "replaced"],
)
@pytest.mark.costly(fast_cases=1)
def test_row_elects_a_leader_although_its_middle_node_is_no_voter(change):
    world = world_in_a_row(leader=2, nodes=3)
    change(world)
    world.run(2000)

    for node in world.alive():
        world.reset(node.id)
    assert world.run_until_true(lambda: world.leader() and all_follow(world), 10_000)

    world.run(4000)
    assert can_write(world, 1)
    assert can_write(world, 3)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
@pytest.mark.repeated(daily_cases=3)
def test_row_elects_a_leader_whichever_nodes_vote(seed):
    random = Random(seed)
    world = world_in_a_row(leader=3, nodes=5)
    # Demote two or three nodes. Each request is repeated until the leader accepts it.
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
@pytest.mark.nightly
def test_few_of_ten_nodes_relay_at_a_time_without_a_majority(members, voters, erased):
    world = led_by(leader=1, nodes=members, voters=voters)
    majority = voters // 2 + 1
    for node_id in range(1, majority + 1):
        world.crash(node_id)
    # An erased node may underestimate the size of the cluster, and then relays more often.
    # The limit on `mean_relay_nodes` allows for that.
    for node_id in erased:
        world.wipe(node_id)
        world.restart(node_id)
    # Add new nodes until there are ten nodes in all. The new ones are not members yet.
    for node_id in range(members + 1, 11):
        world.join(node_id)
    world.run(2000)
    relay_sets = []

    for _ in range(8):
        world.run(3000)
        relay_sets.append(set(relay_nodes(world)))

    mean_relay_nodes = sum(map(len, relay_sets)) / len(relay_sets)
    assert 0 < mean_relay_nodes < (4 if erased else 2)
    assert not set.intersection(*relay_sets), "no node relays all the time"


def test_relay_node_does_not_repeat_vote_frames_while_there_is_a_leader():
    world = world_in_a_row(leader=3, nodes=5)
    world.sent.clear()

    # Make node 1, at the end of the row, campaign at once.
    world.admin.touch(1, lambda raft: raft.set_election_timer(0))
    world.run(100)

    assert 2 in relay_nodes(world)
    assert any(frame[TYPE_AT] == VOTE_REQUEST for frame in world.sent)
    relayed_vote_types = VOTE_REQUEST + COPY, VOTE + COPY
    assert not any(frame[TYPE_AT] in relayed_vote_types for frame in world.sent)


def test_replayed_frames_are_not_relayed_and_start_no_relay():
    world = world_in_a_row(leader=1, nodes=3)
    recorded = [original_of(frame) for frame in world.sent]
    assert any(frame[TYPE_AT] == RELAY_REQUEST for frame in recorded)

    world.crash(3)
    # Replay twice: while node 2 still relays for the dead node, and after it has stopped.
    for is_relaying in (True, False):
        before = world.checks.counts["relayed"]
        for frame in recorded:
            as_copy = bytes([frame[0], frame[TYPE_AT] + COPY]) + frame[2:]
            with_wrong_tag = frame[:-1] + bytes([frame[-1] ^ 1])
            for variant in (frame, as_copy, with_wrong_tag):
                world.links.deliver(2, variant)
        assert world.checks.counts["relayed"] == before
        assert bool(relay_nodes(world)) == is_relaying
        world.run(3200)  # long enough for node 2 to stop relaying


def test_far_node_joins_and_receives_a_snapshot():
    world = led_by(leader=1, nodes=3, settings={"snapshot_entries": 4, "keep_entries": 0})
    for _ in range(10):
        assert can_write(world, 1)

    world.join(4)
    # The two groups overlap, so node 4 hears only node 3.
    world.links.partition([[1, 2, 3], [3, 4]])
    assert world.run_until_true(world.checks.all_equal, 8000)
    assert world.checks.counts["installed"] == 1
    assert can_write(world, 4)

    # A learner requests no votes, but it does request a relay.
    world.reset(4)
    world.run(5000)
    assert world.relays() == {4: 3}
    assert can_write(world, 4)


def test_far_node_follows_a_channel_change():
    world = world_in_a_row(leader=1, nodes=3)

    world.admin.touch(1, lambda _: world.nodes[1].channels.propose_move(6))
    world.run(1500)

    assert {node.radio.channel for node in world.alive()} == {6}
    assert can_write(world, 3)


@pytest.mark.costly
def test_far_nodes_write_through_two_relay_nodes_that_cannot_sense_each_other():
    """Nodes 1 to 3 are close together. Node 6 reaches them through 4, and node 7 through 5."""
    world = led_by(leader=1, nodes=7, timing=Timing())
    world.links.radio()
    positions = (0, 0), (-20, 0), (-20, 10), (200, -120), (200, 120), (300, -330), (300, 330)
    for node_id, position in enumerate(positions, 1):
        world.links.place(node_id, *position)

    world.run(3000)

    assert relay_nodes(world) == [4, 5]
    assert all(can_write(world, node_id) for node_id in (6, 7, 6, 7))


@pytest.mark.parametrize("loss", [0, 0.05])
@pytest.mark.costly
def test_relay_setting_changes_no_frame_in_a_fully_connected_cluster(loss):
    """This covers the first start, writes, a failover, a dead node and a node that joins."""
    sent = []

    for relay in (False, True):
        world = World(1, settings={"relay": relay}, joined=False)

        world.links.lose(loss)
        world.run(3000)
        assert all(can_write(world, node_id) for node_id in world.nodes)

        leader = world.leader()
        world.crash(leader)
        world.run(3500)
        world.restart(leader)
        world.join(6)
        world.run(4000)
        assert all_follow(world)
        sent.append(list(world.sent))

    without_relaying, with_relaying = sent
    assert without_relaying == with_relaying


def test_disabled_node_neither_asks_nor_relays():
    world = led_by(leader=1, nodes=3)
    for disabled in (3, 2):
        for node in world.nodes.values():
            node.driver.transport.relay.repeater.is_enabled = node.id != disabled
        world.links.chain()
        world.run(1500)

        assert not world.checks.counts["relayed"]
        # If relaying is disabled only on node 2, the far node 3 still requests a relay.
        is_relay_requested = bool(world.relays())
        assert is_relay_requested == (disabled == 2)
