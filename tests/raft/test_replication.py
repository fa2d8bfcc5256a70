"""Log replication (§5.3) and the commit rule (§5.4.2), with one test per rule."""

from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.core import Busy, NotLeader
from raftnow.raft.membership import change, may_change
from raftnow.raft.replication import advance_commit, on_append
from raftnow.raft.settings import Settings
from raftnow.raft.wire.framing import ENTRY_MAX
from raftnow.raft.wire.message import (
    ACK,
    APPEND,
    COMMAND,
    COUNTER_LIMIT,
    FOLLOWER,
    LEADER,
    LEARNER,
    LEASE_GRANTED,
    NOOP,
    SUCCESS,
)
from tests.support.portable.network import (
    LONG_MS,
    Network,
    drain,
    identity_of,
    make_message,
    raises,
    with_leader,
)


def values(network, node_id):
    """Return the values of the keys 0 to 4 at `node_id`, with None for each missing key."""
    return [network[node_id].state_machine.get(key) for key in range(5)]


def test_write_is_applied_on_all_nodes():
    network = Network(5)
    network.elect(3)

    index = network.write(3, set_command(2, 34))

    assert index == 2
    for node_id in network.node_ids:
        assert values(network, node_id) == [None, None, 34, None, None]
        # Each applied entry is (index, term). Entry 1 is the initial configuration.
        assert network.members[node_id].applied == [(1, 1), (2, 1)]


def test_only_the_leader_appends():
    network = with_leader()
    raises(NotLeader, network[2].propose, set_command(0, 1))


def test_entry_that_no_frame_can_carry_is_rejected_and_the_largest_is_replicated():
    network = with_leader()
    raises(ValueError, network[1].propose, bytes(ENTRY_MAX + 1))

    index = network[1].propose(bytes(ENTRY_MAX))
    network.run(LONG_MS)

    assert network[2].commit_index == index


def test_leader_counts_itself_only_once_entry_is_durable():
    network = with_leader(5)
    raft = network[1]

    raft.propose(set_command(0, 1))
    raft.tick(network.now_ms)
    # Pretend that two followers have acked the new entry, which has index 2.
    for peer in (2, 3):
        raft.leadership.followers[identity_of(peer)].match_index = 2
    advance_commit(raft)
    assert raft.commit_index == 1, "two followers are not a majority until the leader has persisted"

    raft.saved()
    assert raft.commit_index == 2


def test_an_entry_of_an_older_term_is_not_committed_by_counting():
    """§5.4.2, Figure 8; logcabin #44."""
    network = with_leader(5)
    network.cut = {(1, 3), (1, 4), (1, 5)}

    network.write(1, set_command(0, 1))
    assert network[1].commit_index == 1, "two of five are not a majority"

    network.heal()
    network.crash(1)
    # Node 1 is re-elected in term 2, and replicates only the old entry to a majority.
    raft = network[1]
    raft.become_candidate()
    raft.become_leader()
    raft.saved()
    for peer in (2, 3, 4):
        raft.leadership.followers[identity_of(peer)].match_index = 2
    raft.commit_index = 1  # Its value before the crash.
    advance_commit(raft)
    assert raft.log.term_at(2) == 1
    assert raft.commit_index == 1

    # Entry 3 is the no-op of term 2. Once a majority has it, both entries are committed.
    for peer in (2, 3):
        raft.leadership.followers[identity_of(peer)].match_index = 3
    advance_commit(raft)
    assert raft.commit_index == 3


def test_conflicting_uncommitted_suffix_is_replaced_entirely():
    """§5.3, Figure 7; mofa #1150: a few new entries must replace a longer run of stale ones."""
    network = with_leader(5)
    # The isolated leader appends six writes to key 0. No other node receives them.
    network.isolate(1)
    for i in range(6):
        network[1].propose(set_command(0, 100 + i))
    network.tick(0, only=[1])
    network.frames.clear()

    network.elect(2)
    network.write(2, set_command(1, 5))
    assert network[1].log.last_index == 7

    network.heal()
    network.run_heartbeats(2, rounds=5)
    assert network.entries(1) == network.entries(2)
    assert network[1].role == FOLLOWER
    # Only the new leader's write to key 1 was applied.
    assert values(network, 1) == [None, 5, None, None, None]


def test_log_backtracking_skips_one_term_per_round_trip():
    """§5.3, last paragraph; databend #3914."""
    network = with_leader()
    # Leader 1 appends 60 entries that reach nobody. Then node 2 takes over.
    network.cut = {(1, 2), (1, 3)}
    for i in range(60):
        network[1].propose(set_command(0, i))
    network.tick(0, only=[1])
    network.frames.clear()
    network.elect(2)
    network.write(2, set_command(1, 5))
    # Reconnect node 1 to the new leader, and count the frames that the leader sends to it.
    network.cut = {(1, 3), (3, 1)}
    frames = 0

    for _ in range(10):
        network.tick(50, only=[2])
        frames += [dst for _, dst, _ in network.frames].count(1)
        network.settle()

    assert network.entries(1) == network.entries(2)
    assert frames <= 14, "heartbeats and one retransmission, not one frame for each of 60 entries"


def test_delayed_append_entries_does_not_truncate_the_log():
    """§5.3: only a conflict deletes; akka-raft #66, hashicorp/raft #113."""
    network = with_leader()
    network[1].propose(set_command(0, 1))
    network.tick(0, only=[1])
    old = [frame for _, dst, frame in network.frames if dst == 2][0]
    network.settle()
    network.write(1, set_command(0, 2))
    before = network.entries(2)

    network.deliver(2, old)

    assert network.entries(2) == before
    assert len(before) == 3


def test_ack_reports_the_match_index_not_the_last_log_index():
    """CCF #6016: the rest of the follower's log may diverge from the leader's."""
    network = with_leader()
    follower = network[2]
    # The follower has two entries that the leader lacks.
    for value in (66, 67):
        follower.log.append((1, COMMAND, set_command(0, value)))
    network.members[2].save()

    network.run(50, only=[1])
    assert follower.log.last_index == 3
    assert (
        network[1].leadership.followers[identity_of(2)].match_index
        == network[1].log.last_index
        == 1
    )

    heartbeat = make_message(APPEND, src=1, term=1, prev_index=1, prev_term=1, commit_index=1)
    # Asks node 2 for an ack.
    heartbeat.ack_mask = 0b010
    on_append(follower, heartbeat)
    assert drain(follower, "flags", "index") == [(SUCCESS | LEASE_GRANTED, 1)]


def test_follower_commits_only_up_to_the_matched_index():
    """§5.3, Figure 2 rule 5; atomix #265: a high commit index must not commit stale entries."""
    network = with_leader()
    follower = network[2]
    # The follower has entries 2 and 3, but the heartbeat below confirms only entry 1.
    follower.log.append((1, COMMAND, set_command(0, 66)))
    follower.log.append((1, COMMAND, set_command(0, 67)))
    network.members[2].save()

    on_append(
        follower, make_message(APPEND, src=1, term=1, prev_index=1, prev_term=1, commit_index=3)
    )

    assert follower.commit_index == 1


def test_acks_of_another_term_do_not_count():
    network = with_leader()
    network[1].propose(set_command(0, 1))
    network.tick(0, only=[1])
    network.deliver_round()
    acks = network.take_for(1)
    # Node 1 becomes the leader of the next term before those acks arrive.
    network.crash(1)
    network[1].become_candidate()
    network[1].become_leader()

    network.deliver_all(acks)

    assert all(follower.match_index == 0 for follower in network[1].leadership.followers.values())


def test_leader_is_busy_when_the_window_of_uncommitted_entries_is_full():
    network = with_leader()
    network.cut = {(1, 2), (1, 3)}

    for i in range(network[1].settings.window):
        network[1].propose(set_command(0, i))

    raises(Busy, network[1].propose, set_command(0, 0))
    assert network[1].role == LEADER


def test_no_op_of_new_leader_commits_earlier_entries():
    """See §5.4.2 and §8 of the Raft paper."""
    network = with_leader()
    network.cut = {(2, 1), (3, 1)}

    network[1].propose(set_command(4, 44))
    network.run(0, only=[1])
    assert network[1].commit_index == 1

    network.isolate(1)
    network.elect(2)
    assert network.entries(2)[-1] == (2, NOOP, b"")
    assert values(network, 2)[4] == values(network, 3)[4] == 44


def skip_to(raft, index, term):
    """Make `raft` look as if it had applied and compacted all entries up to `index`."""
    raft.log.restart(index, term)
    raft.saved()
    raft.commit_index = index
    raft.applied_index = index
    raft.snapshot.index = index


def test_node_with_exhausted_term_or_index_does_not_campaign():
    network = Network(1)
    raft = network[1]
    raft.term = COUNTER_LIMIT - 1

    network.tick(LONG_MS)
    assert (raft.role, raft.term) == (FOLLOWER, COUNTER_LIMIT - 1)

    # Now the term is small, but the log index is at its limit.
    raft.term = 5
    skip_to(raft, COUNTER_LIMIT - 1, term=5)
    network.tick(LONG_MS)
    assert (raft.role, raft.term) == (FOLLOWER, 5)


def test_leader_appends_nothing_beyond_the_index_limit():
    network = Network(1)
    raft = network[1]
    skip_to(raft, COUNTER_LIMIT - 2, term=0)
    raft.configuration_index = COUNTER_LIMIT - 2

    network.elect(1)

    # The new leader's no-op has taken the last index.
    assert raft.log.last_index == raft.commit_index == COUNTER_LIMIT - 1
    raises(Busy, raft.propose, set_command(0, 1))
    assert not may_change(raft)


def test_stale_rejection_does_not_lower_the_match_index():
    """CCF #5927, #6000, #6016: acknowledged entries are durable on the follower."""
    network = with_leader()
    raft = network[1]
    network.write(1, set_command(0, 1))
    follower = raft.leadership.followers[identity_of(2)]
    match_index = follower.match_index
    acked_seq = follower.acked_seq
    # An ack without the flag SUCCESS is a rejection. This one answers an earlier frame.
    rejection = make_message(
        ACK, src=2, term=1, dst_epoch=1, acked_seq=acked_seq - 1, index=1, entry_term=1
    )
    rejection.dst = 1

    raft.step(rejection, network.now_ms)

    assert follower.match_index == match_index == 2
    assert not follower.is_behind()


def test_at_most_two_bursts_of_entries_are_uncommitted():
    network = with_leader()
    network.isolate(1)

    # Each entry is proposed in its own heartbeat interval, and so forms a burst of its own.
    for value in range(4):
        network[1].propose(set_command(0, value))
        network.run_heartbeats(1, rounds=1)
    assert network[1].leadership.sent_index == network[1].commit_index + 2

    network.heal()
    network.run_heartbeats(1)
    assert network[1].commit_index == network[1].log.last_index


def test_new_configuration_is_sent_even_if_two_bursts_are_uncommitted():
    """Without the newest configuration, a follower cannot tell whether it is asked to ack.

    A node's bit in an ack mask is its slot in the configuration. The leader uses the new slots as
    soon as it has appended a configuration.
    """
    # The voters are 5, 6 and 7, so that a lower id can join later.
    network = Network(0)
    network.initial_voters = [5, 6, 7]
    network.node_ids = [5, 6, 7]
    for node_id in network.node_ids:
        network._start_member(node_id, durable=None)
    network.elect(5)
    network.scheduled_acks = True
    network.isolate(7)
    # The acks of node 6 are lost too, so nothing is committed.
    network.cut.add((6, 5))

    def run(ms):
        for _ in range(ms // 5):
            network.run(5, only=[5, 6])

    for value in range(2):
        network[5].propose(set_command(0, value))
        run(100)
    # The new member has the lowest id, so each voter moves to the next slot.
    index = change(network[5], member=1, incarnation=1, role=LEARNER, chip_id=1)
    # `isolate` replaces all earlier cuts, so this call restores the link from node 6 to the leader.
    network.isolate(7)
    run(200)

    assert network[5].commit_index == index


def with_follower_far_behind():
    """Return a network in which node 3 is isolated and lacks 40 entries. Each fills a frame."""
    settings = Settings(snapshot_entries=1000, log_bytes=20_000, retransmit_frames=3)
    network = with_leader(3, settings)
    network.isolate(3)
    for value in range(40):
        network.write(1, set_command(0, "%0120d" % value))
    return network


def test_retransmissions_have_no_limit_if_the_other_follower_is_silent():
    network = with_follower_far_behind()
    # Both followers fall silent. Then only node 3 returns, so each commit depends on it.
    network.isolate(1)
    network.run_heartbeats(1, rounds=network.settings.absent_ms // 50)
    network.isolate(2)

    index = network[1].propose(set_command(0, 0))
    network.run_heartbeats(1, rounds=16)

    assert network[1].commit_index == index


def test_lagging_minority_catches_up_at_a_limited_rate():
    network = with_follower_far_behind()

    network.heal()
    network.run_heartbeats(1, rounds=10)
    # `retransmit_frames` limits the rate, so node 3 has received only some of its 40 missing
    # entries.
    assert 20 <= network[3].log.last_index <= 30

    network.run_heartbeats(1, rounds=16)
    assert network[3].log.last_index == network[1].log.last_index
