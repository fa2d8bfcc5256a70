"""Who acknowledges, and what others learn from it (docs/protocol.md, acks in turn, and
overheard)."""

from raftnow.raft.kvstore import set_command
from raftnow.raft.membership import MEMBERS_MAX, Configuration
from raftnow.raft.message import (
    ACK,
    APPEND,
    CATCH_UP,
    COMMAND,
    EVERYONE,
    LEARNER,
    LEASE_GRANTED,
    NOBODY,
    NOOP,
    SUCCESS,
    VOTER,
)
from raftnow.raft.settings import Settings
from tests.portable.network import LONG_MS, Network, make_message, name

ENTRY = (1, COMMAND, set_command(0, 7))


def append(entries, prev_index=0, prev_term=0, term=1, **fields):
    """What node 1 says as the leader of `term`."""
    said = {"durable_index": 0, "ack_mask": 0, "seq": 1} | fields
    said["count"] = said["seq"]
    said |= {"prev_index": prev_index, "prev_term": prev_term, "entries": list(entries)}
    return make_message(APPEND, 1, term, **said)


def ack(src, index, term=1, flags=SUCCESS, dst=1, acked_seq=0):
    return make_message(ACK, src, term, dst=dst, flags=flags, index=index, acked_seq=acked_seq)


def follower(nodes=5, entries=1, durable_index=1, ack_mask=0):
    """Node 5 of five, with at least one entry of leader 1, term 1, on its flash."""
    network = Network(nodes, in_turn=True)
    hear(network, append([ENTRY] * entries, durable_index=durable_index, ack_mask=ack_mask))
    return network, network[5]


def hear(network, message, node_id=5):
    network[node_id].step(message, network.now_ms)
    network.flush(node_id)
    network.tick(0, [node_id])  # turns are counted from the write


def sent(network, kind=ACK):
    """The new frames of that kind since the last call, each once."""
    frames = []
    for _, _, frame in network.frames:
        if frame[1] == kind and frame not in frames:
            frames.append(frame)
    network.frames[:] = []
    return [network.read(frame) for frame in frames]


def test_acks_of_former_members_do_not_pile_up_within_a_term():
    network, raft = follower()
    members = raft.configuration.members
    for incarnation in range(2, 100):
        raft.configuration = Configuration(members).changed(2, incarnation, LEARNER, 2)
        hear(
            network, make_message(ACK, 2, 1, incarnation=incarnation, dst=1, flags=SUCCESS, index=1)
        )
        assert (
            incarnation << 8 | 2 in raft.ack_state.acks
            and len(raft.ack_state.acks) <= MEMBERS_MAX + 1
        )


# What is committed.


def test_a_majority_that_is_overheard_commits():
    network, raft = follower()
    assert raft.commit_index == 0, "leader and this node are two of five"
    hear(network, ack(2, 1))
    assert raft.commit_index == raft.applied_index == 1


def learner():
    """The same node as a learner, which has heard nothing yet."""
    network = Network(5, in_turn=True)
    members = [(node_id, 1, VOTER if node_id < 5 else LEARNER, 0) for node_id in network.voters]
    network[5].configuration = Configuration(members)
    return network


def test_a_learner_commits_so_too_and_never_counts():
    network = learner()
    hear(network, append([ENTRY], durable_index=1))
    hear(network, ack(2, 1))
    assert network[5].commit_index == 0, "two of the four voters"
    hear(network, ack(3, 1))
    assert network[5].commit_index == 1


def test_the_leader_counts_as_far_as_it_says_that_its_flash_is():
    network, raft = follower(durable_index=0)
    hear(network, ack(2, 1))
    assert raft.commit_index == 0
    hear(network, append([], 1, 1, durable_index=1, seq=2))
    assert raft.commit_index == 1


def test_the_own_entry_counts_when_it_is_written():
    network = Network(5, in_turn=True)
    raft = network[5]
    raft.step(append([ENTRY], durable_index=1), 0)
    raft.step(ack(2, 1), 0)
    assert raft.commit_index == 0
    network.flush(5)
    assert raft.commit_index == 1


def test_acks_of_another_term_say_nothing():
    network, raft = follower()
    hear(network, ack(2, 1, term=0))
    assert raft.commit_index == 0
    hear(network, ack(3, 1, term=2))
    assert raft.commit_index == 0 and raft.term == 1
    hear(network, ack(2, 1))
    assert raft.commit_index == 1


def test_what_was_overheard_ends_with_its_term():
    network = Network(5, in_turn=True)
    raft = network[5]
    hear(network, append([ENTRY], durable_index=1))
    for acker in (2, 3, 4):
        raft.ack_state.acks[name(acker)] = 2  # of an entry that never came here
    raft.become_follower(2, NOBODY)
    hear(network, append([(2, COMMAND, b"x")], 1, 1, term=2))
    assert raft.log.last_index == 2 and raft.commit_index == 0


def test_a_gap_report_is_no_ack():
    network, raft = follower()
    hear(network, ack(2, 1, flags=0))
    assert raft.commit_index == 0


def test_an_entry_of_an_older_term_is_not_counted():
    """Figure 8: even on a majority, it could still be replaced."""
    network = Network(5, in_turn=True)
    hear(network, append([ENTRY], durable_index=1))
    raft = network[5]
    raft.become_follower(2, NOBODY)
    hear(network, append([], 1, 1, 2, durable_index=1, seq=9))
    for acker in (2, 3, 4):
        hear(network, ack(acker, 1, term=2))
    assert raft.ack_state.matched_index == 1 and raft.commit_index == 0
    hear(network, append([(2, COMMAND, set_command(0, 1))], 1, 1, 2, durable_index=2, seq=10))
    hear(network, ack(2, 2, term=2))
    assert raft.commit_index == 2


def test_not_beyond_what_this_leader_has_shown_to_be_equal():
    """Its old entries at these indexes are others than those that are acknowledged there."""
    network = Network(5, in_turn=True)
    raft = network[5]
    hear(network, append([ENTRY] * 3, durable_index=0))
    raft.become_follower(2, NOBODY)
    raft.log._entries[2] = (2, COMMAND, b"of nobody")
    hear(network, append([], 2, 1, 2, durable_index=3, seq=9))
    for acker in (2, 3, 4):
        hear(network, ack(acker, 3, term=2))
    assert raft.commit_index == 0


def test_what_is_replaced_was_not_equal():
    network, raft = follower(entries=3, durable_index=0)
    assert raft.ack_state.matched_index == 3
    raft.leader = NOBODY
    raft.leader_contact_ms = -LONG_MS
    raft.log._entries[1] = raft.log._entries[2] = (0, COMMAND, b"older")
    lent = {"prev_index": 1, "prev_term": 1, "entries": [ENTRY], "last_index": 4, "last_term": 1}
    hear(network, make_message(CATCH_UP, 2, 1, dst=5, **lent))
    assert raft.log.last_index == 2 and raft.ack_state.matched_index == 1


def test_by_the_configuration_in_the_equal_part_only():
    network, raft = follower()
    raft.configuration_index = 2
    hear(network, ack(2, 1))
    hear(network, ack(3, 1))
    assert raft.commit_index == 0


# Who answers, and when.

SLOT_MS = Settings().slot_ms


def pass_ms(network, ms, node_id=5):
    network.tick(ms, [node_id])


def test_who_is_asked_first_answers_at_once_and_the_next_a_slot_later():
    for seq, turns in ((4, {5: 0, 2: 1}), (1, {2: 0, 5: 1})):
        for node_id, turn in turns.items():
            network = Network(5, in_turn=True)
            hear(network, append([ENTRY], durable_index=1, ack_mask=0b10010, seq=seq), node_id)
            for _ in range(turn):
                assert sent(network) == []
                pass_ms(network, SLOT_MS, node_id)
            answer = sent(network)[0]
            assert (answer.src, answer.index, answer.acked_seq) == (node_id, 1, seq)
            assert answer.flags & SUCCESS


def test_voters_answer_before_learners():
    """The commit waits for them."""
    network = learner()
    hear(network, append([ENTRY], durable_index=1, ack_mask=0b10110, seq=4))
    pass_ms(network, SLOT_MS)
    assert sent(network) == []
    pass_ms(network, SLOT_MS)
    assert [answer.src for answer in sent(network)] == [5]


def test_who_was_not_asked_speaks_when_too_few_are_heard():
    network, raft = follower(ack_mask=0b00110)
    hear(network, ack(2, 1))
    pass_ms(network, 5 * SLOT_MS)
    assert sent(network) == [], "the others may speak still"
    pass_ms(network, 15 * SLOT_MS)
    assert [answer.index for answer in sent(network)] == [1]
    pass_ms(network, 20 * SLOT_MS)
    assert sent(network) == []


def test_a_gap_report_is_always_sent():
    network = Network(5, in_turn=True)
    hear(network, append([], 4, 1, durable_index=4, ack_mask=0b00110))
    pass_ms(network, 10 * SLOT_MS)
    answer = sent(network)[0]
    assert not answer.flags & SUCCESS and answer.index == 0


def with_leader(nodes=5):
    """Node 1 leads; everything is committed on all nodes, and some time has passed."""
    network = Network(nodes, in_turn=True)
    network.elect(1)
    for _ in range(10):
        beat(network)
    return network


def beat(network):
    """Let one heartbeat interval pass; returns its AppendEntries."""
    said = []
    for ms in [SLOT_MS] * 8 + [50 - 8 * SLOT_MS]:
        network.tick(ms)
        said += sent_to(network, 2)
        network.settle()
    return said


def sent_to(network, node_id):
    """The AppendEntries that are on their way to node `node_id`."""
    said = []
    for _, dst, frame in network.frames:
        if dst == node_id and frame[1] == APPEND:
            said.append(network.read(frame))
    return said


def test_entries_ask_as_many_as_make_a_majority_in_turn():
    network = with_leader()
    bits = []
    for value in range(4):
        network[1].propose(set_command(0, value))
        network.tick(0, [1])
        bits.append(sent_to(network, 2)[0].ack_mask)
        network.settle()
        network.tick(0)
        network.tick(SLOT_MS)
        network.settle()
    assert [bin(asked).count("1") for asked in bits] == [2] * 4
    assert bits[0] | bits[1] == 0b11110 and bits[1] | bits[2] == 0b11110


def test_a_new_leader_s_first_entries_ask_all_and_do_not_wait():
    """The old leader is dead, and may be among those that were asked. And clients have waited for
    the election."""
    network = Network(5, in_turn=True)
    network.win_election(2, 4, 5)
    asked = []
    for value in (1, 2):
        network.tick(0, [2])
        asked += [
            f.ack_mask for f in [network.read(frame) for _, _, frame in network.frames] if f.entries
        ]
        network.frames.clear()
        network[2].propose(set_command(0, value))
    assert asked == [0b11101] * 8, "two frames, each to four nodes"
    network.tick(0, [2])
    assert not network.frames, "what comes then waits for these, and goes out together"


def test_an_idle_heartbeat_asks_few_and_everybody_in_four():
    for nodes, most in ((5, 1), (9, 2)):
        network = with_leader(nodes)
        asked = []
        for _ in range(8):
            asked += [message.ack_mask for message in beat(network)]
        counts = [bin(bits).count("1") for bits in asked]
        assert len(asked) == 8 and max(counts) <= most and sum(counts) == 2 * (nodes - 1), counts
        union = 0
        for bits in asked:
            union |= bits
        assert union == (1 << nodes) - 2


def test_the_leader_counts_acks_that_others_pass_on():
    network = with_leader()
    network.cut = {(2, 1), (3, 1)}
    for value in range(4):
        network[1].propose(set_command(0, value))
        for _ in range(2):
            beat(network)
    follower = network[1].followers[name(2)]
    assert network[1].commit_index == network[1].log.last_index
    assert follower.match_index > network[1].log.last_index - 4
    assert follower.last_contact_ms > network.now_ms - 4 * 50


def test_only_an_answer_to_the_same_frame_is_passed_on():
    """The leader takes it for one that it has heard: as a sign of life, and for its lease. It reads
    the bits by its own configuration."""
    promise = {"index": 1, "flags": SUCCESS | LEASE_GRANTED, "acked_seq": 1}
    for other, configuration_index, passed_on in (
        ({}, 1, 0b00010),
        ({"acked_seq": 0}, 1, 0),
        ({"flags": SUCCESS}, 1, 0),
        ({"index": 0}, 1, 0),
        ({}, 9, 0),
    ):
        network, raft = follower(ack_mask=0b10010)
        raft.configuration_index = configuration_index
        hear(network, ack(2, **(promise | other)))
        pass_ms(network, SLOT_MS)
        assert [answer.overheard for answer in sent(network)] == [passed_on]


def test_who_has_answered_does_not_hold_what_comes_later():
    """An older AppendEntries is late, and brings more than the newest one, a heartbeat, had shown:
    node 2 has acknowledged only that."""
    network, raft = follower(ack_mask=0b10010)
    pass_ms(network, SLOT_MS)
    hear(network, append([], 1, 1, seq=6, ack_mask=0b10010))
    hear(network, ack(2, 1, flags=SUCCESS | LEASE_GRANTED, acked_seq=6))
    hear(network, append([ENTRY], 1, 1, seq=5))
    pass_ms(network, SLOT_MS)
    assert [(answer.index, answer.overheard) for answer in sent(network)][-1] == (2, 0)


def test_a_leader_reads_no_bits_of_another_configuration():
    network = with_leader()
    raft = network[1]
    raft.configuration_index = raft.log.last_index + 1
    before = raft.followers[name(2)].match_index
    raft.log.append((raft.term, COMMAND, set_command(0, 1)))
    passed_on = make_message(ACK, 3, raft.term, flags=SUCCESS, index=before + 1, overheard=0b00010)
    passed_on.dst_epoch = passed_on.acked_seq = 0
    raft.configuration_index = before + 2
    raft.step(passed_on, network.now_ms)
    assert raft.followers[name(2)].match_index == before
    raft.configuration_index = before
    raft.step(passed_on, network.now_ms)
    assert raft.followers[name(2)].match_index == before + 1


# Retransmission.


def test_several_that_lack_the_same_get_it_with_one_frame():
    network = with_leader()
    network.cut = {(1, 4), (1, 5)}
    network[1].propose(set_command(0, 1))
    beat(network)
    network.cut = {(1, 4), (1, 5), (4, 1), (5, 1)}
    gap = make_message(ACK, 4, network[1].term, flags=0, index=1, entry_term=1, dst_epoch=1)
    gap.acked_seq = network[1].append_seq
    network[1].step(gap, network.now_ms)
    network.cut = set()
    network.flush(1)
    frame = sent_to(network, 4)[0]
    assert (frame.dst, frame.prev_index, frame.ack_mask) == (EVERYONE, 1, 0b01000)
    for _ in range(2):
        beat(network)
    for node_id in (4, 5):
        assert (
            network[node_id].log.last_index
            == network[1].log.last_index
            == network[node_id].commit_index
        )


def test_nothing_new_while_a_majority_lacks_what_was_sent():
    network = with_leader()
    for who in (2, 3, 4):
        network[1].followers[name(who)].catch_up_index = 99
    sent_index = network[1].sent_index
    network[1].propose(set_command(0, 1))
    network.tick(50, [1])
    assert [len(message.entries) for message in sent_to(network, 2)] == [0]
    assert network[1].sent_index == sent_index
    network[1].followers[name(2)].catch_up_index = 0
    network.tick(50, [1])
    assert network[1].sent_index == sent_index + 1


def lacks(network, who, index, acked_seq=None):
    """Follower `who` tells leader 1 that it has only the entries up to `index`. Returns the frames
    with entries that follow: (dst, first index, last index, whether it is to answer)."""
    leader = network[1]
    gap = make_message(ACK, who, leader.term, flags=0, index=index, dst_epoch=1)
    gap.entry_term = leader.log.term_at(index)
    gap.acked_seq = leader.append_seq if acked_seq is None else acked_seq
    network.cut = set()
    del network.frames[:]
    leader.step(gap, network.now_ms)
    network.flush(1)
    return [
        (m.dst, m.prev_index + 1, m.prev_index + len(m.entries), m.ack_mask > 0)
        for m in sent(network, APPEND)
        if m.entries
    ]


def test_a_retransmission_carries_no_more_than_what_was_broadcast():
    """A read waits only for the highest index that was broadcast (read index rule)."""
    network = with_leader()
    for who in (2, 3, 4):
        network[1].followers[name(who)].catch_up_index = 99
    network[1].propose(set_command(0, 1))
    network.tick(50, [1])
    assert network[1].sent_index == 1 < network[1].log.last_index
    assert lacks(network, 4, 1) == []
    network[1].followers[name(4)].match_index = 0
    assert [last for _, _, last, _ in lacks(network, 4, 0)] == [1]


def test_only_who_has_heard_something_newer_can_miss_a_retransmission():
    """Also if its ack waits a long time at a busy leader."""
    network = with_leader()
    network.cut = {(1, 4)}
    network[1].propose(set_command(0, 1))
    beat(network)
    acked_seq = network[1].append_seq
    assert len(lacks(network, 4, 1)) == 1
    network.now_ms += 100
    assert lacks(network, 4, 1, acked_seq) == []
    network.cut = {(1, 4)}
    beat(network)
    assert len(lacks(network, 4, 1)) == 1


def test_a_leader_that_is_deposed_does_not_say_that_it_has_written():
    """The next leader may replace the entries of this step before they are on flash."""
    for deposed in (False, True):
        network = with_leader()
        leader = network[1]
        network.cut = {(1, 4)}
        leader.propose(set_command(0, 1))
        beat(network)
        network.cut = set()
        leader.propose(set_command(0, 2))
        gap = make_message(ACK, 4, leader.term, flags=0, index=1, entry_term=1, dst_epoch=1)
        gap.acked_seq = leader.append_seq
        leader.step(gap, network.now_ms)
        if deposed:
            beat_of_3 = make_message(APPEND, 3, leader.term + 1, seq=1, entries=[(2, NOOP, b"")])
            beat_of_3.prev_index, beat_of_3.prev_term, beat_of_3.ack_mask = 1, 1, 0
            leader.step(beat_of_3, network.now_ms)
        network.flush(1)
        said = [message.durable_index for message in sent(network, APPEND)]
        assert (max(said) == 3) if not deposed else said == []
