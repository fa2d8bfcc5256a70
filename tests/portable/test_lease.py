"""Leases (thesis 6.4.1; restart vote delay and leader lease rules): one test a rule.

The leader's clock and the followers' are the table's, so every moment is exact to the millisecond.
"""

from raftnow.raft.kvstore import set_command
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
from tests.portable.network import LONG_MS, Member, Network, make_message, name

LEASE_GRANT_MS = Settings().lease_grant_ms
LEASE_MS = Settings().lease_ms


def at(network, ms):
    """The leader's clock shows `ms`: does it hold a lease?"""
    network[1].now_ms = ms
    return network[1].has_lease()


def heartbeat(network, leader=1):
    """The leader sends one now; returns the frames, which nobody has heard yet."""
    network[leader].heartbeat_at_ms = network.now_ms
    network.tick(0, [leader])
    frames, network.frames[:] = list(network.frames), []
    return frames


def answers(network, frames, *nodes):
    """The acks of `nodes` to `frames`, now; the leader has not heard them yet."""
    for _, dst, frame in frames:
        if dst in nodes:
            network[dst].now_ms = network.now_ms
            network.deliver(dst, frame)
    acks, network.frames[:] = list(network.frames), []
    return [ack for ack in acks if ack[2][1] == ACK]


def hear(network, frames):
    for _, dst, frame in frames:
        network.deliver(dst, frame)
    network.frames[:] = []


def with_leader(n=3, settings=None):
    """Node 1 leads; by now its last lease is over, and nobody has promised anything."""
    network = Network(n, settings)
    network.elect(1)
    quiet(network)
    assert not network[1].has_lease()
    return network


def quiet(network):
    """Nobody sends anything for a long time, and node 1 still leads."""
    network.wait(LONG_MS)
    for follower in network[1].followers.values():
        follower.last_contact_ms = network.now_ms
        follower.grants_lease = False


def grants(network, node_id, now_ms, term=9, flags=0):
    """True if node `node_id` would grant a vote at `now_ms` (it does, then)."""
    network[node_id].outbox.drain(lambda m: None, True)
    asked = {"last_index": 99, "last_term": term, "flags": flags}
    network[node_id].step(
        make_message(VOTE_REQUEST, 2 if node_id != 2 else 3, term, **asked), now_ms
    )
    network.members[node_id].save()
    network.answer(node_id)
    seen = []
    network[node_id].outbox.drain(lambda m: seen.append(m.flags & GRANTED), True)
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
    network = with_leader()
    sent_ms = network.now_ms
    frames = heartbeat(network)
    network.now_ms += 20
    acks = answers(network, frames, 2)
    network.now_ms += 80
    hear(network, acks)
    assert at(network, sent_ms + 100) and at(network, sent_ms + LEASE_MS - 1)
    assert not at(network, sent_ms + LEASE_MS) and not at(network, sent_ms + LONG_MS)


def test_it_counts_from_the_oldest_heartbeat_in_the_majority():
    """Of 5: the leader and two more. The two may have answered different heartbeats."""
    network = with_leader(5)
    first_ms = network.now_ms
    hear(network, answers(network, heartbeat(network), 2))
    assert not network[1].has_lease(), "two of five are no majority"
    network.now_ms += 60
    hear(network, answers(network, heartbeat(network), 3))
    assert at(network, first_ms + LEASE_MS - 1) and not at(network, first_ms + LEASE_MS)
    network.now_ms = first_ms + 100
    hear(network, answers(network, heartbeat(network), 4))
    assert at(network, first_ms + 60 + LEASE_MS - 1) and not at(network, first_ms + 60 + LEASE_MS)


# Who gives it.


def test_only_acks_that_promise_count():
    """Leader lease rule: an ack without that flag comes from a node that cannot keep such a long
    promise."""
    network = with_leader()
    heartbeat(network)
    seq = network[1].append_seq
    ack = make_message(ACK, 2, 1, dst_epoch=1, acked_seq=seq, flags=SUCCESS, index=1)
    network[1].step(ack, network.now_ms)
    assert network[1].followers[name(2)].acked_seq == ack.acked_seq and not network[1].has_lease()


def test_a_promise_longer_than_it_keeps_is_not_given():
    """After a reboot a node is silent for its own longest promise only (restart vote delay and
    leader lease rules)."""
    network = with_leader()
    short = Settings(election_min_ms=100, heartbeat_ms=50)
    network.members[2] = Member(2, network.voters, network.members[2].durable, short)
    network[2].start(network.now_ms - LONG_MS)
    network[2].now_ms = network.now_ms
    frames = heartbeat(network)
    acks = answers(network, frames, 2)
    assert not network.read(acks[0][2]).flags & LEASE_GRANTED
    assert network[2].lease_granted_until_ms <= network.now_ms
    hear(network, acks)
    assert not network[1].has_lease()
    hear(network, answers(network, frames, 3))
    assert network[1].has_lease()


def test_an_answer_to_an_old_term_promises_nothing():
    network = with_leader()
    frames = heartbeat(network)
    network[2].become_follower(network[1].term + 1, NOBODY)
    acks = answers(network, frames, 2)
    message = network.read(acks[0][2])
    assert message.flags == 0 and message.term == network[1].term + 1
    assert network[2].lease_granted_until_ms < network.now_ms


# What ends it.


def test_it_is_void_from_before_timeout_now():
    """Leader lease rule; etcd-io/raft #99: the successor campaigns at once, whatever was
    promised."""
    network = with_leader()
    hear(network, answers(network, heartbeat(network), 2, 3))
    assert network[1].has_lease()
    network[1].transfer(3)
    assert not network[1].has_lease() and not network.frames


def test_it_stays_void_for_the_rest_of_the_term_when_the_transfer_is_given_up():
    """The TimeoutNow may still be on its way, and counts in this term."""
    network = with_leader()
    network.cut = {(1, 3), (3, 1)}
    network[1].transfer(3)
    network.run_heartbeats(1, 8)
    assert network[1].transfer_to == NOBODY and network[1].role == LEADER
    for _ in range(5):
        network.now_ms += 50
        hear(network, answers(network, heartbeat(network), 2))
        assert not network[1].has_lease()
    network.cut = set()
    for follower in network[1].followers.values():
        follower.last_contact_ms = 0
    network.tick(50, [1])
    network.elect(1)
    hear(network, answers(network, heartbeat(network), 2))
    assert network[1].has_lease(), "a new term"


def test_it_is_void_when_the_members_change_until_later_heartbeats_are_answered():
    """Leader lease rule: earlier answers say nothing about the new majority."""
    network = with_leader(4)
    before = heartbeat(network)
    hear(network, answers(network, before, 2, 3))
    assert network[1].has_lease()
    late = answers(network, before, 4)
    change_role(network[1], 4, REMOVED)
    assert not network[1].has_lease()
    hear(network, late)
    assert not network[1].has_lease()
    after = heartbeat(network)
    hear(network, answers(network, after, 2))
    assert network[1].has_lease(), "two of three"


def test_a_leader_that_is_being_removed_does_not_count_itself():
    """Thesis 4.2.2: node 2 alone has promised, of the three voters that there are from now on."""
    network = with_leader(4)
    change_role(network[1], 1, REMOVED)
    hear(network, answers(network, heartbeat(network), 2))
    assert network[1].role == LEADER and not network[1].has_lease()


# The promise.


def test_a_promise_holds_from_when_the_heartbeat_came():
    """Thesis 4.2.3, 6.4.1: no vote and no pre-vote, not even the term counts. A follower may forget
    whom it follows, but not what it promised."""
    for flags, follows in ((0, 1), (PRE_VOTE, 1), (0, NOBODY)):
        network = with_leader()
        answers(network, heartbeat(network), 2)
        came_ms = network.now_ms
        network[2].become_follower(1, follows)
        assert not grants(network, 2, came_ms, 9, flags)
        assert not grants(network, 2, came_ms + LEASE_GRANT_MS - 1, 9, flags)
        assert network[2].term == 1
        assert grants(network, 2, came_ms + LEASE_GRANT_MS, 9, flags)


# After a reboot.


def test_a_rebooted_voter_is_silent_for_the_longest_promise():
    """Restart vote delay rule: it forgot what it promised. No vote, no pre-vote, no vote for a
    successor."""
    for flags in (0, PRE_VOTE, TRANSFER):
        network = with_leader()
        answers(network, heartbeat(network), 2)
        network.crash(2)
        boot_ms = network.now_ms
        assert not grants(network, 2, boot_ms + LEASE_GRANT_MS - 1, 9, flags)
        assert network[2].term == 1
        assert grants(network, 2, boot_ms + LEASE_GRANT_MS, 9, flags)


def test_a_rebooted_voter_does_not_take_over_either():
    """Restart vote delay rule: 'does not vote for itself, transfer votes included'."""
    network = with_leader()
    network.crash(2)
    boot_ms = network.now_ms
    hear(network, answers(network, heartbeat(network), 2))
    assert network[1].has_lease(), "but it may promise again at once"
    take_over = make_message(TIMEOUT_NOW, 1, 1, dst=2)
    network[2].step(take_over, boot_ms + LEASE_GRANT_MS - 1)
    assert network[2].role == FOLLOWER and network[2].term == 1
    network[2].step(take_over, boot_ms + LEASE_GRANT_MS)
    assert network[2].role != FOLLOWER and network[2].term == 2


# Reads by it.


def read(network, node_id, level=LEASE):
    answered = []

    def done(code):
        answered.append((code, network[node_id].state_machine.values[0]))

    network.members[node_id].reads.begin(done, level)
    return answered


def written():
    network = with_leader()
    network.write(1, set_command(0, 5))
    return network


def test_a_read_by_lease_is_answered_without_a_round_trip():
    """Thesis 6.4.1."""
    network = written()
    hear(network, answers(network, heartbeat(network), 2))
    assert read(network, 1) == [(COMMITTED, 5)]
    assert network[1].outbox.waiting == 0
    assert read(network, 1, LINEARIZABLE) == [], "which does not trust clocks"


def test_a_follower_asks_the_leader_for_what_its_lease_allows():
    network = written()
    hear(network, answers(network, heartbeat(network), 2))
    network.wait(10)
    answered = read(network, 3)
    network.flush(3)
    sent = network[1].append_seq
    network.settle()
    assert answered == [(COMMITTED, 5)] and network[1].append_seq == sent, "no heartbeat for it"
