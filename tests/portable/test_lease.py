"""Leases (thesis 6.4.1; rules 4 and 5): one test a rule.

The leader's clock and the followers' are the table's, so every moment is exact to the millisecond.
"""

from raftnow.raft.database import set_command
from raftnow.raft.membership import change_role
from raftnow.raft.message import (
    ACK,
    COMMITTED,
    FOLLOWER,
    GRANTED,
    LEADER,
    LEASE,
    LEASE_GRANTED,
    LINEARIZABLE,
    NOBODY,
    PRE_VOTE,
    REMOVED,
    SUCCESS,
    TIMEOUT_NOW,
    TRANSFER,
    VOTE_REQUEST,
)
from raftnow.raft.settings import Settings
from tests.portable.network import LONG_MS, Member, Table, name, told

LEASE_GRANT_MS = Settings().lease_grant_ms
LEASE_MS = Settings().lease_ms


def at(table, ms):
    """The leader's clock shows `ms`: does it hold a lease?"""
    table[1].now_ms = ms
    return table[1].has_lease()


def heartbeat(table, leader=1):
    """The leader sends one now; returns the frames, which nobody has heard yet."""
    table[leader].heartbeat_at_ms = table.now_ms
    table.tick(0, [leader])
    frames, table.frames[:] = list(table.frames), []
    return frames


def answers(table, frames, *nodes):
    """The acks of `nodes` to `frames`, now; the leader has not heard them yet."""
    for _, dst, frame in frames:
        if dst in nodes:
            table[dst].now_ms = table.now_ms
            table.hand(dst, frame)
    acks, table.frames[:] = list(table.frames), []
    return [ack for ack in acks if ack[2][1] == ACK]


def hear(table, frames):
    for _, dst, frame in frames:
        table.hand(dst, frame)
    table.frames[:] = []


def led(n=3, settings=None):
    """Node 1 leads; by now its last lease is over, and nobody has promised anything."""
    table = Table(n, settings)
    table.elect(1)
    quiet(table)
    assert not table[1].has_lease()
    return table


def quiet(table):
    """Nobody sends anything for a long time, and node 1 still leads."""
    table.wait(LONG_MS)
    for follower in table[1].followers.values():
        follower.last_contact_ms = table.now_ms
        follower.grants_lease = False


def grants(table, me, now_ms, term=9, flags=0):
    """True if node `me` would grant a vote at `now_ms` (it does, then)."""
    table[me].outbox.drain(lambda m: None, True)
    asked = {"last_index": 99, "last_term": term, "flags": flags}
    table[me].step(told(VOTE_REQUEST, 2 if me != 2 else 3, term, **asked), now_ms)
    table.members[me].save()
    table.answer(me)
    seen = []
    table[me].outbox.drain(lambda m: seen.append(m.flags & GRANTED), True)
    return bool(sum(seen))


# How long it lasts.


def test_a_lease_lasts_the_promise_less_the_drift():
    """Thesis 6.4.1, and a millisecond for the clocks' steps: it must end before the promise."""
    for drift, lease_ms in ((0, 149), (2, 146), (10, 134), (50, 74)):
        assert Settings(drift_percent=drift).lease_ms == lease_ms
    for drift in range(51):
        settings = Settings(election_min_ms=1000, election_max_ms=2000, drift_percent=drift)
        assert settings.lease_ms * 100 <= (settings.lease_grant_ms - 1) * (100 - drift)


def test_it_starts_when_the_heartbeat_left_not_when_the_ack_came():
    """etcd-io/raft #166: the follower may have promised at once."""
    table = led()
    sent_ms = table.now_ms
    frames = heartbeat(table)
    table.now_ms += 20
    acks = answers(table, frames, 2)
    table.now_ms += 80
    hear(table, acks)
    assert at(table, sent_ms + 100) and at(table, sent_ms + LEASE_MS - 1)
    assert not at(table, sent_ms + LEASE_MS) and not at(table, sent_ms + LONG_MS)


def test_it_counts_from_the_oldest_heartbeat_in_the_majority():
    """Of 5: the leader and two more. The two may have answered different heartbeats."""
    table = led(5)
    first_ms = table.now_ms
    hear(table, answers(table, heartbeat(table), 2))
    assert not table[1].has_lease(), "two of five are no majority"
    table.now_ms += 60
    hear(table, answers(table, heartbeat(table), 3))
    assert at(table, first_ms + LEASE_MS - 1) and not at(table, first_ms + LEASE_MS)
    table.now_ms = first_ms + 100
    hear(table, answers(table, heartbeat(table), 4))
    assert at(table, first_ms + 60 + LEASE_MS - 1) and not at(table, first_ms + 60 + LEASE_MS)


# Who gives it.


def test_only_acks_that_promise_count():
    """Rule 5: an ack without that flag comes from a node that cannot keep such a long promise."""
    table = led()
    heartbeat(table)
    seq = table[1].append_seq
    ack = told(ACK, 2, 1, dst_epoch=1, acked_seq=seq, flags=SUCCESS, index=1)
    table[1].step(ack, table.now_ms)
    assert table[1].followers[name(2)].acked_seq == ack.acked_seq and not table[1].has_lease()


def test_a_promise_longer_than_it_keeps_is_not_given():
    """After a reboot a node is silent for its own longest promise only (rules 4 and 5)."""
    table = led()
    short = Settings(election_min_ms=100, heartbeat_ms=50)
    table.members[2] = Member(2, table.voters, table.members[2].durable, short)
    table[2].start(table.now_ms - LONG_MS)
    table[2].now_ms = table.now_ms
    frames = heartbeat(table)
    acks = answers(table, frames, 2)
    assert not table.read(acks[0][2]).flags & LEASE_GRANTED
    assert table[2].lease_granted_until_ms <= table.now_ms
    hear(table, acks)
    assert not table[1].has_lease()
    hear(table, answers(table, frames, 3))
    assert table[1].has_lease()


def test_an_answer_to_an_old_term_promises_nothing():
    table = led()
    frames = heartbeat(table)
    table[2].become_follower(table[1].term + 1, NOBODY)
    acks = answers(table, frames, 2)
    message = table.read(acks[0][2])
    assert message.flags == 0 and message.term == table[1].term + 1
    assert table[2].lease_granted_until_ms < table.now_ms


# What ends it.


def test_it_is_void_from_before_timeout_now():
    """Rule 5; etcd-io/raft #99: the successor campaigns at once, whatever was promised."""
    table = led()
    hear(table, answers(table, heartbeat(table), 2, 3))
    assert table[1].has_lease()
    table[1].transfer(3)
    assert not table[1].has_lease() and not table.frames


def test_it_stays_void_for_the_rest_of_the_term_when_the_transfer_is_given_up():
    """The TimeoutNow may still be on its way, and counts in this term."""
    table = led()
    table.cut = {(1, 3), (3, 1)}
    table[1].transfer(3)
    table.beat(1, 8)
    assert table[1].transfer_to == NOBODY and table[1].role == LEADER
    for _ in range(5):
        table.now_ms += 50
        hear(table, answers(table, heartbeat(table), 2))
        assert not table[1].has_lease()
    table.cut = set()
    for follower in table[1].followers.values():
        follower.last_contact_ms = 0
    table.tick(50, [1])
    table.elect(1)
    hear(table, answers(table, heartbeat(table), 2))
    assert table[1].has_lease(), "a new term"


def test_it_is_void_when_the_members_change_until_later_heartbeats_are_answered():
    """Rule 5: earlier answers say nothing about the new majority."""
    table = led(4)
    before = heartbeat(table)
    hear(table, answers(table, before, 2, 3))
    assert table[1].has_lease()
    late = answers(table, before, 4)
    change_role(table[1], 4, REMOVED)
    assert not table[1].has_lease()
    hear(table, late)
    assert not table[1].has_lease()
    after = heartbeat(table)
    hear(table, answers(table, after, 2))
    assert table[1].has_lease(), "two of three"


def test_a_leader_that_is_being_removed_does_not_count_itself():
    """Thesis 4.2.2: node 2 alone has promised, of the three voters that there are from now on."""
    table = led(4)
    change_role(table[1], 1, REMOVED)
    hear(table, answers(table, heartbeat(table), 2))
    assert table[1].role == LEADER and not table[1].has_lease()


# The promise.


def test_a_promise_holds_from_when_the_heartbeat_came():
    """Thesis 4.2.3, 6.4.1: no vote and no pre-vote, not even the term counts. A follower may forget
    whom it follows, but not what it promised."""
    for flags, follows in ((0, 1), (PRE_VOTE, 1), (0, NOBODY)):
        table = led()
        answers(table, heartbeat(table), 2)
        came_ms = table.now_ms
        table[2].become_follower(1, follows)
        assert not grants(table, 2, came_ms, 9, flags)
        assert not grants(table, 2, came_ms + LEASE_GRANT_MS - 1, 9, flags)
        assert table[2].term == 1
        assert grants(table, 2, came_ms + LEASE_GRANT_MS, 9, flags)


# After a reboot.


def test_a_rebooted_voter_is_silent_for_the_longest_promise():
    """Rule 4: it forgot what it promised. No vote, no pre-vote, no vote for a successor."""
    for flags in (0, PRE_VOTE, TRANSFER):
        table = led()
        answers(table, heartbeat(table), 2)
        table.crash(2)
        boot_ms = table.now_ms
        assert not grants(table, 2, boot_ms + LEASE_GRANT_MS - 1, 9, flags)
        assert table[2].term == 1
        assert grants(table, 2, boot_ms + LEASE_GRANT_MS, 9, flags)


def test_a_rebooted_voter_does_not_take_over_either():
    """Rule 4: 'does not vote for itself, transfer votes included'."""
    table = led()
    table.crash(2)
    boot_ms = table.now_ms
    hear(table, answers(table, heartbeat(table), 2))
    assert table[1].has_lease(), "but it may promise again at once"
    take_over = told(TIMEOUT_NOW, 1, 1, dst=2)
    table[2].step(take_over, boot_ms + LEASE_GRANT_MS - 1)
    assert table[2].role == FOLLOWER and table[2].term == 1
    table[2].step(take_over, boot_ms + LEASE_GRANT_MS)
    assert table[2].role != FOLLOWER and table[2].term == 2


# Reads by it.


def read(table, me, level=LEASE):
    answered = []

    def done(code):
        answered.append((code, table[me].machine.values[0]))

    table.members[me].reads.begin(done, level)
    return answered


def written():
    table = led()
    table.write(1, set_command(0, 5))
    return table


def test_a_read_by_lease_is_answered_without_a_round_trip():
    """Thesis 6.4.1."""
    table = written()
    hear(table, answers(table, heartbeat(table), 2))
    assert read(table, 1) == [(COMMITTED, 5)]
    assert table[1].outbox.waiting == 0
    assert read(table, 1, LINEARIZABLE) == [], "which does not trust clocks"


def test_a_follower_asks_the_leader_for_what_its_lease_allows():
    table = written()
    hear(table, answers(table, heartbeat(table), 2))
    table.wait(10)
    answered = read(table, 3)
    table.flush(3)
    sent = table[1].append_seq
    table.settle()
    assert answered == [(COMMITTED, 5)] and table[1].append_seq == sent, "no heartbeat for it"
