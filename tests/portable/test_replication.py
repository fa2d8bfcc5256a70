"""Log replication (§5.3) and the commit rule (§5.4.2): one test a rule."""

from raftnow.raft.core import Busy, NotLeader
from raftnow.raft.database import set_command
from raftnow.raft.membership import may_change
from raftnow.raft.message import (
    ACK,
    APPEND,
    COMMAND,
    COUNTER_LIMIT,
    FOLLOWER,
    LEADER,
    LEASE_GRANTED,
    NOOP,
    SUCCESS,
)
from raftnow.raft.replication import advance_commit, on_append
from tests.portable.network import LONG_MS, Table, led, name, raises, told


def values(table, me):
    return [table[me].machine.get(key) for key in range(5)]


def test_a_write_reaches_everybody():
    table = Table(5)
    table.elect(3)
    index = table.write(3, set_command(2, 34))
    assert index == 2
    for me in table.voters:
        assert values(table, me) == [0, 0, 34, 0, 0]
        assert table.members[me].applied == [(1, 1), (2, 1)]


def test_only_the_leader_appends():
    table = led()
    raises(NotLeader, table[2].propose, set_command(0, 1))


def test_the_leader_counts_itself_when_its_own_write_is_done():
    table = led(5)
    raft = table[1]
    raft.propose(set_command(0, 1))
    raft.tick(table.now_ms)
    for peer in (2, 3):
        raft.followers[name(peer)].match_index = 2 if peer == 2 else 0
    raft.followers[name(3)].match_index = 2
    advance_commit(raft)
    assert raft.commit_index == 1, "two followers and an own entry that is not durable: no majority"
    raft.saved()
    assert raft.commit_index == 2


def test_an_entry_of_an_older_term_is_not_committed_by_counting():
    """§5.4.2, Figure 8; logcabin #44."""
    table = led(5)
    table.cut = {(1, 3), (1, 4), (1, 5)}
    table.write(1, set_command(0, 1))
    assert table[1].commit_index == 1, "two of five are no majority"
    table.cut = set()
    table.crash(1)
    # Leads again in term 2, with the old entry, and copies only that one to a majority.
    raft = table[1]
    raft.become_candidate()
    raft.become_leader()
    raft.saved()
    for peer in (2, 3, 4):
        raft.followers[name(peer)].match_index = 2
    raft.commit_index = 1
    advance_commit(raft)
    assert raft.log.term_at(2) == 1 and raft.commit_index == 1
    for peer in (2, 3):
        raft.followers[name(peer)].match_index = 3
    advance_commit(raft)
    assert raft.commit_index == 3


def test_an_uncommitted_tail_is_replaced_whole():
    """§5.3, Figure 7; mofa #1150: a shorter batch over a longer old tail."""
    table = led(5)
    table.isolate(1)
    for i in range(6):
        table[1].propose(set_command(0, 100 + i))
    table.tick(0, [1])
    table.frames.clear()
    table.elect(2)
    table.write(2, set_command(1, 5))
    assert table[1].log.last_index == 7
    table.cut = set()
    table.beat(2, 5)
    assert table.entries(1) == table.entries(2) and table[1].role == FOLLOWER
    assert values(table, 1) == [0, 5, 0, 0, 0]


def test_a_conflict_skips_a_whole_term_in_each_round_trip():
    """§5.3, last paragraph; databend #3914."""
    table = led()
    table.cut = {(1, 2), (1, 3)}
    for i in range(60):
        table[1].propose(set_command(0, i))
    table.tick(0, [1])
    table.frames.clear()
    table.elect(2)
    table.write(2, set_command(1, 5))
    table.cut = {(1, 3), (3, 1)}
    frames = 0
    for _ in range(10):
        table.tick(50, [2])
        frames += len([f for f in table.frames if f[1] == 1])
        table.settle()
    assert table.entries(1) == table.entries(2)
    assert frames <= 14, "heartbeats and one retransmission, not one frame for each of 60 entries"


def test_a_delayed_append_deletes_nothing():
    """§5.3: only a conflict deletes; akka-raft #66, hashicorp/raft #113."""
    table = led()
    table[1].propose(set_command(0, 1))
    table.tick(0, [1])
    old = [f for f in table.frames if f[1] == 2][0][2]
    table.settle()
    table.write(1, set_command(0, 2))
    before = table.entries(2)
    table.hand(2, old)
    assert table.entries(2) == before and len(before) == 3


def test_an_ack_names_the_end_of_its_own_frame():
    """CCF #6016: not the follower's whole, maybe divergent, log."""
    table = led()
    follower = table[2]
    for value in (66, 67):
        follower.log.append((1, COMMAND, set_command(0, value)))
    table.members[2].save()
    table.tick(50, [1])
    table.settle()
    assert follower.log.last_index == 3
    assert table[1].followers[name(2)].match_index == table[1].log.last_index == 1
    answers = []
    on_append(follower, told(APPEND, 1, 1, ack_mask=2, prev_index=1, prev_term=1, commit_index=1))
    follower.outbox.drain(lambda m: answers.append((m.flags, m.index)), True)
    assert answers == [(SUCCESS | LEASE_GRANTED, 1)]


def test_commit_goes_only_as_far_as_the_frame_proves():
    """§5.3, Figure 2 rule 5; atomix #265: a high commit index over a divergent tail."""
    table = led()
    follower = table[2]
    follower.log.append((1, COMMAND, set_command(0, 66)))
    follower.log.append((1, COMMAND, set_command(0, 67)))
    table.members[2].save()
    on_append(follower, told(APPEND, 1, 1, prev_index=1, prev_term=1, commit_index=3))
    assert follower.commit_index == 1


def test_acks_of_another_term_do_not_count():
    table = led()
    table[1].propose(set_command(0, 1))
    table.tick(0, [1])
    for _, dst, frame in list(table.frames):
        table.hand(dst, frame)
    acks = [f for f in table.frames if f[1] == 1]
    table.frames.clear()
    table.crash(1)
    table[1].become_candidate()
    table[1].become_leader()
    for _, _, frame in acks:
        table.hand(1, frame)
    assert all(f.match_index == 0 for f in table[1].followers.values())


def test_a_window_of_uncommitted_entries_is_the_limit():
    table = led()
    table.cut = {(1, 2), (1, 3)}
    for i in range(table[1].settings.window):
        table[1].propose(set_command(0, i))
    raises(Busy, table[1].propose, set_command(0, 0))
    assert table[1].role == LEADER


def test_the_new_leader_s_no_op_commits_what_came_before():
    """§5.4.2, §8."""
    table = led()
    table.cut = {(2, 1), (3, 1)}
    table[1].propose(set_command(4, 44))
    table.tick(0, [1])
    table.settle()
    assert table[1].commit_index == 1
    table.isolate(1)
    table.elect(2)
    assert table.entries(2)[-1] == (2, NOOP, b"")
    assert values(table, 2)[4] == values(table, 3)[4] == 44


def test_who_has_no_term_or_index_left_does_not_stand():
    table = Table(1)
    raft = table[1]
    raft.term = COUNTER_LIMIT - 1
    table.tick(LONG_MS)
    assert (raft.role, raft.term) == (FOLLOWER, COUNTER_LIMIT - 1)
    raft.term = 5
    raft.log.restart(COUNTER_LIMIT - 1, 5)
    raft.saved()
    raft.commit_index = raft.applied_index = raft.snapshot.index = COUNTER_LIMIT - 1
    table.tick(LONG_MS)
    assert (raft.role, raft.term) == (FOLLOWER, 5)


def test_the_last_index_is_not_given_away_twice():
    table = Table(1)
    raft = table[1]
    raft.log.restart(COUNTER_LIMIT - 2, 0)
    raft.saved()
    raft.commit_index = raft.applied_index = raft.snapshot.index = COUNTER_LIMIT - 2
    raft.configuration_index = COUNTER_LIMIT - 2
    table.elect(1)
    assert raft.log.last_index == raft.commit_index == COUNTER_LIMIT - 1
    raises(Busy, raft.propose, set_command(0, 1))
    assert not may_change(raft)


def test_a_rejection_that_comes_behind_later_acks_is_old_news():
    """CCF #5927, #6000, #6016: what was acknowledged is durable there."""
    table = led()
    raft = table[1]
    table.write(1, set_command(0, 1))
    follower = raft.followers[name(2)]
    match_index, acked_seq = follower.match_index, follower.acked_seq
    rejection = told(ACK, 2, 1, dst_epoch=1, acked_seq=acked_seq - 1, index=1, entry_term=1)
    rejection.dst = 1
    raft.step(rejection, table.now_ms)
    assert follower.match_index == match_index == 2 and not follower.is_behind()
