"""Ack scheduling, overheard commit and retransmission (docs/design/protocol.md)."""

from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.settings import Settings
from raftnow.raft.wire.configuration import MEMBERS_MAX, Configuration
from raftnow.raft.wire.framing import TYPE_AT
from raftnow.raft.wire.message import (
    ACK,
    APPEND,
    CATCH_UP,
    COMMAND,
    EVERYONE,
    LEARNER,
    NOBODY,
    NOOP,
    SUCCESS,
    VOTER,
    identity,
)
from tests.support.portable.network import LONG_MS, Network, identity_of, make_message, with_leader

ENTRY = (1, COMMAND, set_command(0, 7))


def append_entries(entries, prev_index=0, prev_term=0, term=1, **fields):
    """Return an AppendEntries from node 1 as the leader of `term`."""
    values = {"durable_index": 0, "ack_mask": 0, "seq": 1} | fields
    values["count"] = values["seq"]
    values |= {"prev_index": prev_index, "prev_term": prev_term, "entries": list(entries)}
    return make_message(APPEND, src=1, term=term, **values)


def mask_of(*node_ids):
    """Return the ack mask that asks these nodes for an ack."""
    return sum(1 << (node_id - 1) for node_id in node_ids)


def ack(src, index, term=1, flags=SUCCESS, **fields):
    """Return an ack from node `src` to leader 1. Other followers may overhear the ack."""
    return make_message(ACK, src, term, dst=1, flags=flags, index=index, **fields)


def with_follower(entries=1, durable_index=1, ack_mask=0):
    """Return (network, node 5). Node 5 has persisted `entries` entries from leader 1 in term 1."""
    network = Network(5, scheduled_acks=True)
    receive(
        network, append_entries([ENTRY] * entries, durable_index=durable_index, ack_mask=ack_mask)
    )
    return network, network[5]


def receive(network, message, node_id=5):
    network[node_id].step(message, network.now_ms)
    network.flush(node_id)
    # Ack slots are counted from the end of the flash write, and this tick marks that end.
    network.tick(0, only=[node_id])


def take_sent(network, kind=ACK):
    """Return the distinct messages of type `kind` that were sent since the last call."""
    frames = []
    for _, _, frame in network.take():
        if frame[TYPE_AT] == kind and frame not in frames:
            frames.append(frame)
    return [network.read(frame) for frame in frames]


def test_acks_of_former_members_do_not_pile_up_within_a_term():
    network, raft = with_follower()
    members = raft.configuration.members

    for incarnation in range(2, 100):
        # Node 2 keeps returning with a new incarnation.
        raft.configuration = Configuration(members).changed(2, incarnation, LEARNER, 2)
        receive(network, ack(2, index=1, incarnation=incarnation))
        assert identity(2, incarnation) in raft.ack_state.acks
        assert len(raft.ack_state.acks) <= MEMBERS_MAX + 1


# Overheard commit.


def test_follower_commits_on_overheard_majority():
    network, raft = with_follower()
    assert raft.commit_index == 0, "the leader and this node are only two of five"

    receive(network, ack(2, index=1))
    assert raft.commit_index == raft.applied_index == 1


def with_learner():
    """Return a network in which node 5 is a learner that has received nothing yet."""
    network = Network(5, scheduled_acks=True)
    members = [(node_id, 1, VOTER if node_id < 5 else LEARNER, 0) for node_id in network.node_ids]
    network[5].configuration = Configuration(members)
    return network


def test_learner_commits_on_overheard_acks_without_counting_itself():
    network = with_learner()

    receive(network, append_entries([ENTRY], durable_index=1))
    receive(network, ack(2, index=1))
    assert network[5].commit_index == 0, "only two of the four voters have the entry"

    receive(network, ack(3, index=1))
    assert network[5].commit_index == 1


def test_leader_counts_only_up_to_its_reported_durable_index():
    network, raft = with_follower(durable_index=0)

    receive(network, ack(2, index=1))
    assert raft.commit_index == 0

    receive(network, append_entries([], prev_index=1, prev_term=1, durable_index=1, seq=2))
    assert raft.commit_index == 1


def test_follower_counts_itself_only_once_entry_is_durable():
    network = Network(5, scheduled_acks=True)
    raft = network[5]

    raft.step(append_entries([ENTRY], durable_index=1), 0)
    raft.step(ack(2, index=1), 0)
    assert raft.commit_index == 0

    network.flush(5)
    assert raft.commit_index == 1


def test_overheard_acks_of_another_term_are_ignored():
    network, raft = with_follower()

    receive(network, ack(2, index=1, term=0))
    assert raft.commit_index == 0

    receive(network, ack(3, index=1, term=2))
    assert raft.commit_index == 0
    assert raft.term == 1

    # The same ack in the current term completes the majority.
    receive(network, ack(2, index=1))
    assert raft.commit_index == 1


def test_overheard_acks_are_discarded_on_term_change():
    network, raft = with_follower()
    for acker in (2, 3, 4):
        # These acks are for an entry that node 5 never received.
        raft.ack_state.acks[identity_of(acker)] = 2

    raft.become_follower(term=2, leader=NOBODY)
    receive(network, append_entries([(2, COMMAND, b"x")], prev_index=1, prev_term=1, term=2))

    assert raft.log.last_index == 2
    assert raft.commit_index == 0


def test_gap_report_does_not_count_as_ack():
    network, raft = with_follower()
    # An ack without the flag SUCCESS is a gap report.
    receive(network, ack(2, index=1, flags=0))
    assert raft.commit_index == 0


def test_overheard_acks_do_not_commit_an_entry_of_an_older_term():
    """Figure 8: the entry could still be overwritten, even though a majority stores it."""
    network, raft = with_follower()

    raft.become_follower(term=2, leader=NOBODY)
    receive(network, append_entries([], prev_index=1, prev_term=1, term=2, durable_index=1, seq=9))
    for acker in (2, 3, 4):
        receive(network, ack(acker, index=1, term=2))
    assert raft.ack_state.matched_index == 1
    assert raft.commit_index == 0

    # An entry of the current term is committed, and the older one with it.
    entry = (2, COMMAND, set_command(0, 1))
    receive(
        network, append_entries([entry], prev_index=1, prev_term=1, term=2, durable_index=2, seq=10)
    )
    receive(network, ack(2, index=2, term=2))
    assert raft.commit_index == 2


def test_overheard_commit_stops_at_matched_prefix():
    """The follower has entries at the acked indexes, but they differ from the leader's entries."""
    network, raft = with_follower(entries=3, durable_index=0)
    raft.become_follower(term=2, leader=NOBODY)
    # Give entry 3 (position 2 in these lists) the current term. Now only one thing prevents its
    # commit: it is not known to match the leader's log.
    raft.log._terms[2] = 2
    raft.log._data[2] = b"unmatched"

    receive(network, append_entries([], prev_index=2, prev_term=1, term=2, durable_index=3, seq=9))
    for acker in (2, 3, 4):
        receive(network, ack(acker, index=3, term=2))

    assert raft.commit_index == 0


def test_replacing_entries_lowers_matched_index():
    network, raft = with_follower(entries=3, durable_index=0)
    assert raft.ack_state.matched_index == 3

    # Only a node without a leader accepts a CatchUp.
    raft.leader = NOBODY
    raft.election.leader_contact_ms = -LONG_MS
    # Give entries 2 and 3 an older term, so that the CatchUp replaces them.
    raft.log._terms[1:] = [0, 0]
    raft.log._data[1:] = [b"older", b"older"]
    fields = {"prev_index": 1, "prev_term": 1, "entries": [ENTRY], "last_index": 4, "last_term": 1}

    receive(network, make_message(CATCH_UP, src=2, term=1, dst=5, **fields))
    assert raft.log.last_index == 2
    assert raft.ack_state.matched_index == 1


def test_overheard_commit_requires_configuration_within_matched_prefix():
    network, raft = with_follower()
    # Pretend that the configuration is from entry 2. Only entry 1 is known to match the leader's
    # log.
    raft.configuration_index = 2

    receive(network, ack(2, index=1))
    receive(network, ack(3, index=1))

    assert raft.commit_index == 0


# Ack scheduling.

SLOT_MS = Settings().slot_ms


def pass_ms(network, ms, node_id=5):
    network.tick(ms, only=[node_id])


def test_requested_acks_are_sent_in_consecutive_slots():
    """Nodes 2 and 5 are asked to ack. Which of them goes first depends on the frame's `seq`."""
    # {node id: the number of slots that the node waits}.
    for seq, turns in ((4, {5: 0, 2: 1}), (1, {2: 0, 5: 1})):
        for node_id, turn in turns.items():
            network = Network(5, scheduled_acks=True)

            message = append_entries([ENTRY], durable_index=1, ack_mask=mask_of(2, 5), seq=seq)
            receive(network, message, node_id)
            for _ in range(turn):
                assert take_sent(network) == []
                pass_ms(network, SLOT_MS, node_id)
            answer = take_sent(network)[0]

            assert (answer.src, answer.index, answer.acked_seq) == (node_id, 1, seq)
            assert answer.flags & SUCCESS


def test_voters_answer_before_learners():
    """The commit depends only on the voters' acks."""
    network = with_learner()

    # The voters 2 and 3 get the first two slots, and the learner 5 gets the third.
    receive(network, append_entries([ENTRY], durable_index=1, ack_mask=mask_of(2, 3, 5), seq=4))
    pass_ms(network, SLOT_MS)
    assert take_sent(network) == []

    pass_ms(network, SLOT_MS)
    assert [answer.src for answer in take_sent(network)] == [5]


def test_unrequested_follower_acks_if_too_few_acks_are_overheard():
    network, raft = with_follower(ack_mask=mask_of(2, 3))

    # Nodes 2 and 3 were asked to ack, but the follower overhears only node 2.
    receive(network, ack(2, index=1))
    pass_ms(network, 5 * SLOT_MS)
    assert take_sent(network) == [], "the requested nodes may still ack"

    pass_ms(network, 15 * SLOT_MS)
    assert [answer.index for answer in take_sent(network)] == [1]

    pass_ms(network, 20 * SLOT_MS)
    assert take_sent(network) == [], "the node acks only once"


def test_a_gap_report_is_always_sent():
    """Node 5 has an empty log, and reports the gap although only 2 and 3 are asked to ack."""
    network = Network(5, scheduled_acks=True)

    receive(
        network,
        append_entries([], prev_index=4, prev_term=1, durable_index=4, ack_mask=mask_of(2, 3)),
    )
    pass_ms(network, 10 * SLOT_MS)
    answer = take_sent(network)[0]

    assert not answer.flags & SUCCESS
    assert answer.index == 0


def idle_network(nodes=5):
    """Return an idle network in which node 1 leads and all entries are committed everywhere."""
    network = with_leader(nodes, scheduled_acks=True)
    for _ in range(10):
        run_heartbeat(network)
    return network


def run_heartbeat(network):
    """Run one heartbeat interval, and return the AppendEntries sent to node 2."""
    appends = []
    # Begin in steps of one slot, so that each follower can ack in its own slot.
    ack_slots_ms = [SLOT_MS] * 8
    rest_ms = network.settings.heartbeat_ms - sum(ack_slots_ms)
    for ms in ack_slots_ms + [rest_ms]:
        network.tick(ms)
        appends += appends_to(network, 2)
        network.settle()
    return appends


def appends_to(network, node_id):
    """Return the AppendEntries in flight to `node_id`."""
    frames = [frame for _, dst, frame in network.frames if dst == node_id]
    return [network.read(frame) for frame in frames if frame[TYPE_AT] == APPEND]


def test_entries_request_acks_from_a_rotating_majority():
    network = idle_network()
    masks = []

    for value in range(4):
        network[1].propose(set_command(0, value))
        network.tick(0, only=[1])
        masks.append(appends_to(network, 2)[0].ack_mask)
        # Deliver the entry, and let the two ack slots pass.
        network.settle()
        network.tick(0)
        network.run(SLOT_MS)

    # For each entry, the leader asks two followers to ack, which is enough for a majority. For the
    # next entry, it asks the other two.
    assert [bin(mask).count("1") for mask in masks] == [2] * 4
    assert masks[0] | masks[1] == mask_of(2, 3, 4, 5)
    assert masks[1] | masks[2] == mask_of(2, 3, 4, 5)


def test_new_leader_sends_first_entries_immediately_and_requests_all_acks():
    """Clients have already waited for the election, so nothing may delay these entries.

    If the new leader asked only a bare majority for acks, it might pick the dead former leader.
    """
    network = Network(5, scheduled_acks=True)
    network.win_election(2, 4, 5)
    masks = []

    # The first tick sends the leader's no-op, and the second sends write 1. Write 2 is left over.
    for value in (1, 2):
        network.tick(0, only=[2])
        messages = [network.read(frame) for _, _, frame in network.take()]
        masks += [message.ack_mask for message in messages if message.entries]
        network[2].propose(set_command(0, value))

    assert masks == [mask_of(1, 3, 4, 5)] * 8, "two frames, each to four nodes"

    network.tick(0, only=[2])
    assert not network.frames, "later entries wait for these, and are batched"


def test_idle_heartbeats_request_few_acks_and_cover_all_nodes_in_four_rounds():
    for node_count, acks_max in ((5, 1), (9, 2)):
        network = idle_network(node_count)
        masks = []

        for _ in range(8):
            masks += [message.ack_mask for message in run_heartbeat(network)]
        counts = [bin(mask).count("1") for mask in masks]
        assert len(masks) == 8, counts
        assert max(counts) <= acks_max, counts
        # In eight rounds, each follower is asked twice.
        assert sum(counts) == 2 * (node_count - 1), counts

        union = 0
        for mask in masks:
            union |= mask
        all_but_the_leader = mask_of(*range(2, node_count + 1))
        assert union == all_but_the_leader


# Retransmission.


def mark_as_lagging(network, node_ids):
    """Make leader 1 believe that these followers are still catching up."""
    for node_id in node_ids:
        # A follower is behind until it acks `catch_up_index`. No log here gets as far as 99.
        network[1].leadership.followers[identity_of(node_id)].catch_up_index = 99


def gap_report(leader, node_id, index, acked_seq=None):
    """Return a rejection by which `node_id` says that its log ends at `index`."""
    gap = make_message(ACK, node_id, leader.term, flags=0, index=index, dst_epoch=1)
    gap.entry_term = leader.log.term_at(index)
    gap.acked_seq = leader.leadership.append_seq if acked_seq is None else acked_seq
    return gap


def test_one_retransmission_serves_all_followers_with_the_same_gap():
    network = idle_network()
    # Nodes 4 and 5 miss the same entry.
    network.cut = {(1, 4), (1, 5)}
    network[1].propose(set_command(0, 1))
    run_heartbeat(network)
    network.cut = {(1, 4), (1, 5), (4, 1), (5, 1)}

    # Both gap reports reach the leader before it sends its next frame.
    for node_id in (4, 5):
        network[1].step(gap_report(network[1], node_id, index=1), network.now_ms)
    network.heal()
    network.flush(1)
    (frame,) = appends_to(network, 4)
    assert (frame.dst, frame.prev_index, frame.ack_mask) == (EVERYONE, 1, mask_of(4, 5))

    for _ in range(2):
        run_heartbeat(network)
    for node_id in (4, 5):
        assert network[node_id].log.last_index == network[1].log.last_index
        assert network[node_id].commit_index == network[1].log.last_index


def test_no_new_entries_are_broadcast_while_a_majority_lags():
    network = idle_network()
    mark_as_lagging(network, (2, 3, 4))
    sent_index = network[1].leadership.sent_index

    network[1].propose(set_command(0, 1))
    network.tick(50, only=[1])
    assert [len(message.entries) for message in appends_to(network, 2)] == [0]
    assert network[1].leadership.sent_index == sent_index

    # Mark node 2 as caught up. Nodes 1, 2 and 5, a majority, are now ready for the entry.
    network[1].leadership.followers[identity_of(2)].catch_up_index = 0
    network.tick(50, only=[1])
    assert network[1].leadership.sent_index == sent_index + 1


def report_gap(network, node_id, index, acked_seq=None):
    """Report to leader 1 that follower `node_id` has only the entries up to `index`.

    Returns the resulting retransmissions as (dst, first index, last index, ack requested).
    """
    leader = network[1]
    network.heal()
    network.frames.clear()
    leader.step(gap_report(leader, node_id, index, acked_seq), network.now_ms)
    network.flush(1)
    retransmissions = []
    for message in take_sent(network, APPEND):
        if message.entries:
            first = message.prev_index + 1
            last = message.prev_index + len(message.entries)
            retransmissions.append((message.dst, first, last, message.ack_mask > 0))
    return retransmissions


def test_a_retransmission_carries_no_more_than_what_was_broadcast():
    """A read waits only for the highest index that was broadcast (read index rule)."""
    network = idle_network()
    mark_as_lagging(network, (2, 3, 4))

    network[1].propose(set_command(0, 1))
    network.tick(50, only=[1])
    assert network[1].leadership.sent_index == 1
    # Entry 2 is in the log but was never broadcast, so it is not retransmitted.
    assert network[1].log.last_index > 1
    assert report_gap(network, 4, index=1) == []

    # A follower that lacks both entries gets only entry 1.
    network[1].leadership.followers[identity_of(4)].match_index = 0
    assert [last for _, _, last, _ in report_gap(network, 4, index=0)] == [1]


def test_retransmission_is_repeated_only_for_a_newer_gap_report():
    """The leader does not retransmit again for an old report, even one that it reads late."""
    network = idle_network()
    network.cut = {(1, 4)}
    network[1].propose(set_command(0, 1))
    run_heartbeat(network)
    seq_before_retransmission = network[1].leadership.append_seq

    assert len(report_gap(network, 4, index=1)) == 1

    network.now_ms += 100
    assert report_gap(network, 4, index=1, acked_seq=seq_before_retransmission) == []

    # A report that answers a later heartbeat shows that the retransmission was lost.
    network.cut = {(1, 4)}
    run_heartbeat(network)
    assert len(report_gap(network, 4, index=1)) == 1


def test_deposed_leader_does_not_report_unwritten_entries_as_durable():
    """A new leader may replace the old leader's latest entries before they reach its flash."""
    for deposed in (False, True):
        network = idle_network()
        leader = network[1]
        # Node 4 misses the first write.
        network.cut = {(1, 4)}
        leader.propose(set_command(0, 1))
        run_heartbeat(network)
        network.heal()
        leader.propose(set_command(0, 2))

        # The second write is not on flash yet when node 4 asks for a retransmission.
        leader.step(gap_report(leader, 4, index=1), network.now_ms)
        if deposed:
            # Before the flush, a new leader replaces both writes with its no-op.
            fields = {"prev_index": 1, "prev_term": 1, "entries": [(2, NOOP, b"")], "seq": 1}
            leader.step(make_message(APPEND, src=3, term=leader.term + 1, **fields), network.now_ms)
        network.flush(1)
        durable_indexes = [message.durable_index for message in take_sent(network, APPEND)]

        if deposed:
            assert durable_indexes == []
        else:
            # The log holds the leader's no-op and the two writes.
            assert max(durable_indexes) == 3
