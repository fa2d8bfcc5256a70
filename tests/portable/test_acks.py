"""Who acknowledges, and what others learn from it (docs/protocol.md, acks in turn, and
overheard)."""

from raftnow.raft.database import set_command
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
from tests.portable.network import LONG_MS, Table, name, told

ENTRY = (1, COMMAND, set_command(0, 7))


def append(entries, prev_index=0, prev_term=0, term=1, **fields):
    """What node 1 says as the leader of `term`."""
    said = {"durable_index": 0, "ack_mask": 0, "seq": 1} | fields
    said["count"] = said["seq"]
    said |= {"prev_index": prev_index, "prev_term": prev_term, "entries": list(entries)}
    return told(APPEND, 1, term, **said)


def ack(src, index, term=1, flags=SUCCESS, dst=1, acked_seq=0):
    return told(ACK, src, term, dst=dst, flags=flags, index=index, acked_seq=acked_seq)


def follower(nodes=5, entries=1, durable_index=1, ack_mask=0):
    """Node 5 of five, with at least one entry of leader 1, term 1, on its flash."""
    table = Table(nodes, in_turn=True)
    hear(table, append([ENTRY] * entries, durable_index=durable_index, ack_mask=ack_mask))
    return table, table[5]


def hear(table, message, me=5):
    table[me].step(message, table.now_ms)
    table.flush(me)
    table.tick(0, [me])  # turns are counted from the write


def sent(table, kind=ACK):
    """The new frames of that kind since the last call, each once."""
    frames = []
    for _, _, frame in table.frames:
        if frame[1] == kind and frame not in frames:
            frames.append(frame)
    table.frames[:] = []
    return [table.read(frame) for frame in frames]


def test_acks_of_former_members_do_not_pile_up_within_a_term():
    table, raft = follower()
    members = raft.configuration.members
    for incarnation in range(2, 100):
        raft.configuration = Configuration(members).changed(2, incarnation, LEARNER, 2)
        hear(table, told(ACK, 2, 1, incarnation=incarnation, dst=1, flags=SUCCESS, index=1))
        assert (
            incarnation << 8 | 2 in raft.ack_state.acks
            and len(raft.ack_state.acks) <= MEMBERS_MAX + 1
        )


# What is committed.


def test_a_majority_that_is_overheard_commits():
    table, raft = follower()
    assert raft.commit_index == 0, "leader and this node are two of five"
    hear(table, ack(2, 1))
    assert raft.commit_index == raft.applied_index == 1


def learner():
    """The same node as a learner, which has heard nothing yet."""
    table = Table(5, in_turn=True)
    members = [(me, 1, VOTER if me < 5 else LEARNER, 0) for me in table.voters]
    table[5].configuration = Configuration(members)
    return table


def test_a_learner_commits_so_too_and_never_counts():
    table = learner()
    hear(table, append([ENTRY], durable_index=1))
    hear(table, ack(2, 1))
    assert table[5].commit_index == 0, "two of the four voters"
    hear(table, ack(3, 1))
    assert table[5].commit_index == 1


def test_the_leader_counts_as_far_as_it_says_that_its_flash_is():
    table, raft = follower(durable_index=0)
    hear(table, ack(2, 1))
    assert raft.commit_index == 0
    hear(table, append([], 1, 1, durable_index=1, seq=2))
    assert raft.commit_index == 1


def test_the_own_entry_counts_when_it_is_written():
    table = Table(5, in_turn=True)
    raft = table[5]
    raft.step(append([ENTRY], durable_index=1), 0)
    raft.step(ack(2, 1), 0)
    assert raft.commit_index == 0
    table.flush(5)
    assert raft.commit_index == 1


def test_acks_of_another_term_say_nothing():
    table, raft = follower()
    hear(table, ack(2, 1, term=0))
    assert raft.commit_index == 0
    hear(table, ack(3, 1, term=2))
    assert raft.commit_index == 0 and raft.term == 1
    hear(table, ack(2, 1))
    assert raft.commit_index == 1


def test_what_was_overheard_ends_with_its_term():
    table = Table(5, in_turn=True)
    raft = table[5]
    hear(table, append([ENTRY], durable_index=1))
    for acker in (2, 3, 4):
        raft.ack_state.acks[name(acker)] = 2  # of an entry that never came here
    raft.become_follower(2, NOBODY)
    hear(table, append([(2, COMMAND, b"x")], 1, 1, term=2))
    assert raft.log.last_index == 2 and raft.commit_index == 0


def test_a_gap_report_is_no_ack():
    table, raft = follower()
    hear(table, ack(2, 1, flags=0))
    assert raft.commit_index == 0


def test_an_entry_of_an_older_term_is_not_counted():
    """Figure 8: even on a majority, it could still be replaced."""
    table = Table(5, in_turn=True)
    hear(table, append([ENTRY], durable_index=1))
    raft = table[5]
    raft.become_follower(2, NOBODY)
    hear(table, append([], 1, 1, 2, durable_index=1, seq=9))
    for acker in (2, 3, 4):
        hear(table, ack(acker, 1, term=2))
    assert raft.ack_state.matched_index == 1 and raft.commit_index == 0
    hear(table, append([(2, COMMAND, set_command(0, 1))], 1, 1, 2, durable_index=2, seq=10))
    hear(table, ack(2, 2, term=2))
    assert raft.commit_index == 2


def test_not_beyond_what_this_leader_has_shown_to_be_equal():
    """Its old entries at these indexes are others than those that are acknowledged there."""
    table = Table(5, in_turn=True)
    raft = table[5]
    hear(table, append([ENTRY] * 3, durable_index=0))
    raft.become_follower(2, NOBODY)
    raft.log._entries[2] = (2, COMMAND, b"of nobody")
    hear(table, append([], 2, 1, 2, durable_index=3, seq=9))
    for acker in (2, 3, 4):
        hear(table, ack(acker, 3, term=2))
    assert raft.commit_index == 0


def test_what_is_replaced_was_not_equal():
    table, raft = follower(entries=3, durable_index=0)
    assert raft.ack_state.matched_index == 3
    raft.leader = NOBODY
    raft.leader_contact_ms = -LONG_MS
    raft.log._entries[1] = raft.log._entries[2] = (0, COMMAND, b"older")
    lent = {"prev_index": 1, "prev_term": 1, "entries": [ENTRY], "last_index": 4, "last_term": 1}
    hear(table, told(CATCH_UP, 2, 1, dst=5, **lent))
    assert raft.log.last_index == 2 and raft.ack_state.matched_index == 1


def test_by_the_configuration_in_the_equal_part_only():
    table, raft = follower()
    raft.configuration_index = 2
    hear(table, ack(2, 1))
    hear(table, ack(3, 1))
    assert raft.commit_index == 0


# Who answers, and when.

SLOT_MS = Settings().slot_ms


def pass_ms(table, ms, me=5):
    table.tick(ms, [me])


def test_who_is_asked_first_answers_at_once_and_the_next_a_slot_later():
    for seq, turns in ((4, {5: 0, 2: 1}), (1, {2: 0, 5: 1})):
        for me, turn in turns.items():
            table = Table(5, in_turn=True)
            hear(table, append([ENTRY], durable_index=1, ack_mask=0b10010, seq=seq), me)
            for _ in range(turn):
                assert sent(table) == []
                pass_ms(table, SLOT_MS, me)
            answer = sent(table)[0]
            assert (answer.src, answer.index, answer.acked_seq) == (me, 1, seq)
            assert answer.flags & SUCCESS


def test_voters_answer_before_learners():
    """The commit waits for them."""
    table = learner()
    hear(table, append([ENTRY], durable_index=1, ack_mask=0b10110, seq=4))
    pass_ms(table, SLOT_MS)
    assert sent(table) == []
    pass_ms(table, SLOT_MS)
    assert [answer.src for answer in sent(table)] == [5]


def test_who_was_not_asked_speaks_when_too_few_are_heard():
    table, raft = follower(ack_mask=0b00110)
    hear(table, ack(2, 1))
    pass_ms(table, 5 * SLOT_MS)
    assert sent(table) == [], "the others may speak still"
    pass_ms(table, 15 * SLOT_MS)
    assert [answer.index for answer in sent(table)] == [1]
    pass_ms(table, 20 * SLOT_MS)
    assert sent(table) == []


def test_a_gap_report_is_always_sent():
    table = Table(5, in_turn=True)
    hear(table, append([], 4, 1, durable_index=4, ack_mask=0b00110))
    pass_ms(table, 10 * SLOT_MS)
    answer = sent(table)[0]
    assert not answer.flags & SUCCESS and answer.index == 0


def led(nodes=5):
    """Node 1 leads; everything is committed on all nodes, and some time has passed."""
    table = Table(nodes, in_turn=True)
    table.elect(1)
    for _ in range(10):
        beat(table)
    return table


def beat(table):
    """Let one heartbeat interval pass; returns its AppendEntries."""
    said = []
    for ms in [SLOT_MS] * 8 + [50 - 8 * SLOT_MS]:
        table.tick(ms)
        said += sent_to(table, 2)
        table.settle()
    return said


def sent_to(table, me):
    """The AppendEntries that are on their way to node `me`."""
    said = []
    for _, dst, frame in table.frames:
        if dst == me and frame[1] == APPEND:
            said.append(table.read(frame))
    return said


def test_entries_ask_as_many_as_make_a_majority_in_turn():
    table = led()
    bits = []
    for value in range(4):
        table[1].propose(set_command(0, value))
        table.tick(0, [1])
        bits.append(sent_to(table, 2)[0].ack_mask)
        table.settle()
        table.tick(0)
        table.tick(SLOT_MS)
        table.settle()
    assert [bin(asked).count("1") for asked in bits] == [2] * 4
    assert bits[0] | bits[1] == 0b11110 and bits[1] | bits[2] == 0b11110


def test_a_new_leader_s_first_entries_ask_all_and_do_not_wait():
    """The old leader is dead, and may be among those that were asked. And clients have waited for
    the election."""
    table = Table(5, in_turn=True)
    table.wins(2, 4, 5)
    asked = []
    for value in (1, 2):
        table.tick(0, [2])
        asked += [
            f.ack_mask for f in [table.read(frame) for _, _, frame in table.frames] if f.entries
        ]
        table.frames.clear()
        table[2].propose(set_command(0, value))
    assert asked == [0b11101] * 8, "two frames, each to four nodes"
    table.tick(0, [2])
    assert not table.frames, "what comes then waits for these, and goes out together"


def test_an_idle_heartbeat_asks_few_and_everybody_in_four():
    for nodes, most in ((5, 1), (9, 2)):
        table = led(nodes)
        asked = []
        for _ in range(8):
            asked += [message.ack_mask for message in beat(table)]
        counts = [bin(bits).count("1") for bits in asked]
        assert len(asked) == 8 and max(counts) <= most and sum(counts) == 2 * (nodes - 1), counts
        union = 0
        for bits in asked:
            union |= bits
        assert union == (1 << nodes) - 2


def test_the_leader_counts_acks_that_others_pass_on():
    table = led()
    table.cut = {(2, 1), (3, 1)}
    for value in range(4):
        table[1].propose(set_command(0, value))
        for _ in range(2):
            beat(table)
    follower = table[1].followers[name(2)]
    assert table[1].commit_index == table[1].log.last_index
    assert follower.match_index > table[1].log.last_index - 4
    assert follower.last_contact_ms > table.now_ms - 4 * 50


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
        table, raft = follower(ack_mask=0b10010)
        raft.configuration_index = configuration_index
        hear(table, ack(2, **(promise | other)))
        pass_ms(table, SLOT_MS)
        assert [answer.overheard for answer in sent(table)] == [passed_on]


def test_who_has_answered_does_not_hold_what_comes_later():
    """An older AppendEntries is late, and brings more than the newest one, a heartbeat, had shown:
    node 2 has acknowledged only that."""
    table, raft = follower(ack_mask=0b10010)
    pass_ms(table, SLOT_MS)
    hear(table, append([], 1, 1, seq=6, ack_mask=0b10010))
    hear(table, ack(2, 1, flags=SUCCESS | LEASE_GRANTED, acked_seq=6))
    hear(table, append([ENTRY], 1, 1, seq=5))
    pass_ms(table, SLOT_MS)
    assert [(answer.index, answer.overheard) for answer in sent(table)][-1] == (2, 0)


def test_a_leader_reads_no_bits_of_another_configuration():
    table = led()
    raft = table[1]
    raft.configuration_index = raft.log.last_index + 1
    before = raft.followers[name(2)].match_index
    raft.log.append((raft.term, COMMAND, set_command(0, 1)))
    passed_on = told(ACK, 3, raft.term, flags=SUCCESS, index=before + 1, overheard=0b00010)
    passed_on.dst_epoch = passed_on.acked_seq = 0
    raft.configuration_index = before + 2
    raft.step(passed_on, table.now_ms)
    assert raft.followers[name(2)].match_index == before
    raft.configuration_index = before
    raft.step(passed_on, table.now_ms)
    assert raft.followers[name(2)].match_index == before + 1


# Retransmission.


def test_several_that_lack_the_same_get_it_with_one_frame():
    table = led()
    table.cut = {(1, 4), (1, 5)}
    table[1].propose(set_command(0, 1))
    beat(table)
    table.cut = {(1, 4), (1, 5), (4, 1), (5, 1)}
    gap = told(ACK, 4, table[1].term, flags=0, index=1, entry_term=1, dst_epoch=1)
    gap.acked_seq = table[1].append_seq
    table[1].step(gap, table.now_ms)
    table.cut = set()
    table.flush(1)
    frame = sent_to(table, 4)[0]
    assert (frame.dst, frame.prev_index, frame.ack_mask) == (EVERYONE, 1, 0b01000)
    for _ in range(2):
        beat(table)
    for me in (4, 5):
        assert table[me].log.last_index == table[1].log.last_index == table[me].commit_index


def test_nothing_new_while_a_majority_lacks_what_was_sent():
    table = led()
    for who in (2, 3, 4):
        table[1].followers[name(who)].catch_up_index = 99
    sent_index = table[1].sent_index
    table[1].propose(set_command(0, 1))
    table.tick(50, [1])
    assert [len(message.entries) for message in sent_to(table, 2)] == [0]
    assert table[1].sent_index == sent_index
    table[1].followers[name(2)].catch_up_index = 0
    table.tick(50, [1])
    assert table[1].sent_index == sent_index + 1


def lacks(table, who, index, acked_seq=None):
    """Follower `who` tells leader 1 that it has only the entries up to `index`. Returns the frames
    with entries that follow: (dst, first index, last index, whether it is to answer)."""
    leader = table[1]
    gap = told(ACK, who, leader.term, flags=0, index=index, dst_epoch=1)
    gap.entry_term = leader.log.term_at(index)
    gap.acked_seq = leader.append_seq if acked_seq is None else acked_seq
    table.cut = set()
    del table.frames[:]
    leader.step(gap, table.now_ms)
    table.flush(1)
    return [
        (m.dst, m.prev_index + 1, m.prev_index + len(m.entries), m.ack_mask > 0)
        for m in sent(table, APPEND)
        if m.entries
    ]


def test_a_retransmission_carries_no_more_than_what_was_broadcast():
    """A read waits only for the highest index that was broadcast (rule 6)."""
    table = led()
    for who in (2, 3, 4):
        table[1].followers[name(who)].catch_up_index = 99
    table[1].propose(set_command(0, 1))
    table.tick(50, [1])
    assert table[1].sent_index == 1 < table[1].log.last_index
    assert lacks(table, 4, 1) == []
    table[1].followers[name(4)].match_index = 0
    assert [last for _, _, last, _ in lacks(table, 4, 0)] == [1]


def test_only_who_has_heard_something_newer_can_miss_a_retransmission():
    """Also if its ack waits a long time at a busy leader."""
    table = led()
    table.cut = {(1, 4)}
    table[1].propose(set_command(0, 1))
    beat(table)
    acked_seq = table[1].append_seq
    assert len(lacks(table, 4, 1)) == 1
    table.now_ms += 100
    assert lacks(table, 4, 1, acked_seq) == []
    table.cut = {(1, 4)}
    beat(table)
    assert len(lacks(table, 4, 1)) == 1


def test_a_leader_that_is_deposed_does_not_say_that_it_has_written():
    """The next leader may replace the entries of this step before they are on flash."""
    for deposed in (False, True):
        table = led()
        leader = table[1]
        table.cut = {(1, 4)}
        leader.propose(set_command(0, 1))
        beat(table)
        table.cut = set()
        leader.propose(set_command(0, 2))
        gap = told(ACK, 4, leader.term, flags=0, index=1, entry_term=1, dst_epoch=1)
        gap.acked_seq = leader.append_seq
        leader.step(gap, table.now_ms)
        if deposed:
            beat_of_3 = told(APPEND, 3, leader.term + 1, seq=1, entries=[(2, NOOP, b"")])
            beat_of_3.prev_index, beat_of_3.prev_term, beat_of_3.ack_mask = 1, 1, 0
            leader.step(beat_of_3, table.now_ms)
        table.flush(1)
        said = [message.durable_index for message in sent(table, APPEND)]
        assert (max(said) == 3) if not deposed else said == []
