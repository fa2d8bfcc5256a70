"""Leases (thesis 6.4.1; restart vote delay and leader lease rules), with one test per rule.

All nodes use the Network's clock, so all times are exact to the millisecond.
"""

from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.membership import change_role
from raftnow.raft.settings import Settings
from raftnow.raft.wire.framing import TYPE_AT
from raftnow.raft.wire.message import (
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
from tests.support.portable.network import (
    LONG_MS,
    Member,
    drain,
    identity_of,
    make_message,
    with_leader,
)

LEASE_GRANT_MS = Settings().lease_grant_ms
LEASE_MS = Settings().lease_ms


def has_lease_at(network, ms):
    """Set the leader's clock to `ms`, and return whether it holds a lease."""
    network[1].now_ms = ms
    return network[1].has_lease()


def send_heartbeat(network):
    """Send a heartbeat now, and return its frames without delivering them."""
    network[1].send_at_ms = network.now_ms
    network.tick(0, only=[1])
    return network.take()


def collect_acks(network, frames, *nodes):
    """Deliver `frames` to `nodes`, and return their acks without delivering them."""
    for _, dst, frame in frames:
        if dst in nodes:
            network[dst].now_ms = network.now_ms
            network.deliver(dst, frame)
    return [delivery for delivery in network.take() if delivery.frame[TYPE_AT] == ACK]


def deliver(network, frames):
    """Deliver `frames`, and discard the responses."""
    network.deliver_all(frames)
    network.frames.clear()


def exchange_heartbeat(network, *nodes):
    """Send a heartbeat to `nodes`, and deliver their acks."""
    deliver(network, collect_acks(network, send_heartbeat(network), *nodes))


def with_expired_lease(n=3):
    """Return a network led by node 1. The lease and all lease grants have expired."""
    network = with_leader(n)
    network.wait(LONG_MS)
    for follower in network[1].leadership.followers.values():
        # Without recent contact, the leader would step down.
        follower.last_contact_ms = network.now_ms
        follower.grants_lease = False
    assert not network[1].has_lease()
    return network


def grants_vote(network, now_ms, flags):
    """Request the vote of node 2 in term 9 at `now_ms`, and return whether it was granted."""
    raft = network[2]
    drain(raft)
    raft.step(
        make_message(VOTE_REQUEST, src=3, term=9, last_index=99, last_term=9, flags=flags), now_ms
    )
    network.members[2].save()
    network.answer(2)
    return any([reply_flags & GRANTED for (reply_flags,) in drain(raft, "flags")])


# Lease duration.


def test_lease_lasts_for_the_grant_minus_clock_drift():
    """The lease must end before the grant (thesis 6.4.1). Clock granularity costs another 1 ms."""
    # The default grant is 150 ms. Subtract 1 ms, then `drift` percent, and round down.
    for drift, lease_ms in ((0, 149), (2, 146), (10, 134), (50, 74)):
        assert Settings(drift_percent=drift).lease_ms == lease_ms

    # The lease is never rounded up, whatever the drift. The assertion compares hundredths of a
    # millisecond.
    for drift in range(51):
        settings = Settings(election_min_ms=1000, election_max_ms=2000, drift_percent=drift)
        assert settings.lease_ms * 100 <= (settings.lease_grant_ms - 1) * (100 - drift)


def test_lease_starts_when_heartbeat_is_sent_not_when_ack_arrives():
    """etcd-io/raft #166: the follower's grant may have started the moment the heartbeat left."""
    network = with_expired_lease()
    sent_ms = network.now_ms
    frames = send_heartbeat(network)

    network.now_ms += 20
    acks = collect_acks(network, frames, 2)
    network.now_ms += 80
    deliver(network, acks)

    assert has_lease_at(network, sent_ms + 100)
    assert has_lease_at(network, sent_ms + LEASE_MS - 1)
    assert not has_lease_at(network, sent_ms + LEASE_MS)
    assert not has_lease_at(network, sent_ms + LONG_MS)


def test_lease_starts_at_the_oldest_heartbeat_acked_by_the_majority():
    """A majority of 5 is the leader and two followers, which may ack different heartbeats."""
    network = with_expired_lease(5)
    first_ms = network.now_ms

    exchange_heartbeat(network, 2)
    assert not network[1].has_lease(), "two of five are not a majority"

    network.now_ms += 60
    exchange_heartbeat(network, 3)
    assert has_lease_at(network, first_ms + LEASE_MS - 1)
    assert not has_lease_at(network, first_ms + LEASE_MS)

    network.now_ms = first_ms + 100
    exchange_heartbeat(network, 4)
    # The lease now depends on nodes 3 and 4. Node 3 acked the older heartbeat, sent at 60 ms, so
    # the lease starts then.
    assert has_lease_at(network, first_ms + 60 + LEASE_MS - 1)
    assert not has_lease_at(network, first_ms + 60 + LEASE_MS)


# Lease grants.


def test_only_acks_with_a_lease_grant_count():
    """Leader lease rule: a node omits LEASE_GRANTED if the leader asks for too long a grant."""
    network = with_expired_lease()
    # Discard the heartbeat, and build an ack for it that lacks the flag LEASE_GRANTED.
    send_heartbeat(network)
    seq = network[1].leadership.append_seq
    ack = make_message(ACK, src=2, term=1, dst_epoch=1, acked_seq=seq, flags=SUCCESS, index=1)

    network[1].step(ack, network.now_ms)

    assert network[1].leadership.followers[identity_of(2)].acked_seq == ack.acked_seq
    assert not network[1].has_lease()


def test_follower_grants_no_lease_longer_than_its_restart_vote_delay():
    """A node's own settings decide how long it withholds its vote after a restart.

    See the restart vote delay and leader lease rules.
    """
    network = with_expired_lease()
    # Node 2 gets a shorter election timeout than the leader's, and so a shorter vote delay.
    short = Settings(election_min_ms=100, heartbeat_ms=50)
    network.members[2] = Member(2, network.node_ids, network.members[2].durable, short)
    # Start node 2 in the past, so that its vote delay is already over.
    network[2].start(network.now_ms - LONG_MS)
    network[2].now_ms = network.now_ms

    frames = send_heartbeat(network)
    acks = collect_acks(network, frames, 2)
    assert not network.read(acks[0].frame).flags & LEASE_GRANTED
    assert network[2].election.lease_granted_until_ms <= network.now_ms

    deliver(network, acks)
    assert not network[1].has_lease()

    # Node 3 has the leader's settings, and grants the lease.
    deliver(network, collect_acks(network, frames, 3))
    assert network[1].has_lease()


def test_response_to_a_stale_term_grants_no_lease():
    network = with_expired_lease()
    frames = send_heartbeat(network)

    # Node 2 moves to a later term before the heartbeat arrives.
    network[2].become_follower(term=network[1].term + 1, leader=NOBODY)
    acks = collect_acks(network, frames, 2)

    message = network.read(acks[0].frame)
    assert message.flags == 0
    assert message.term == network[1].term + 1
    assert network[2].election.lease_granted_until_ms < network.now_ms


# Lease revocation.


def test_lease_is_revoked_before_timeout_now_is_sent():
    """Leader lease rule; etcd-io/raft #99: the target campaigns regardless of lease grants."""
    network = with_expired_lease()

    exchange_heartbeat(network, 2, 3)
    assert network[1].has_lease()

    network[1].transfer(3)
    assert not network[1].has_lease()
    assert not network.frames


def test_lease_stays_revoked_for_the_term_after_an_aborted_transfer():
    """The TimeoutNow may still be in flight, and is valid for the whole term."""
    network = with_expired_lease()
    network.cut = {(1, 3), (3, 1)}

    network[1].transfer(3)
    # Node 3 is cut off, so the transfer times out.
    network.run_heartbeats(1, rounds=8)
    assert network[1].leadership.transfer_to == NOBODY
    assert network[1].role == LEADER

    for _ in range(5):
        network.now_ms += 50
        exchange_heartbeat(network, 2)
        assert not network[1].has_lease()

    network.heal()
    # Make the leader step down for lack of contact, and then elect it again.
    for follower in network[1].leadership.followers.values():
        follower.last_contact_ms = 0
    network.tick(50, only=[1])
    network.elect(1)
    exchange_heartbeat(network, 2)
    assert network[1].has_lease(), "a new term allows a lease again"


def test_configuration_change_revokes_lease_until_later_heartbeats_are_acked():
    """Leader lease rule: earlier acks prove nothing about the new majority."""
    network = with_expired_lease(4)
    old_heartbeat = send_heartbeat(network)

    deliver(network, collect_acks(network, old_heartbeat, 2, 3))
    assert network[1].has_lease()

    # Node 4 acks before the change, but its ack arrives after it.
    late_acks = collect_acks(network, old_heartbeat, 4)
    change_role(network[1], 4, REMOVED)
    assert not network[1].has_lease()

    deliver(network, late_acks)
    assert not network[1].has_lease()

    new_heartbeat = send_heartbeat(network)
    deliver(network, collect_acks(network, new_heartbeat, 2))
    assert network[1].has_lease(), "two of three voters are a majority"


def test_a_leader_that_is_being_removed_does_not_count_itself():
    """Thesis 4.2.2: of the three remaining voters, only node 2 has granted a lease."""
    network = with_expired_lease(4)

    change_role(network[1], 1, REMOVED)
    exchange_heartbeat(network, 2)

    assert network[1].role == LEADER
    assert not network[1].has_lease()


# Withholding votes during a grant.


def test_lease_grant_starts_when_heartbeat_is_received():
    """Thesis 4.2.3, 6.4.1: the follower grants no vote or pre-vote, and ignores the term.

    The grant holds even if the follower no longer has a leader.
    """
    for flags, leader in ((0, 1), (PRE_VOTE, 1), (0, NOBODY)):
        network = with_expired_lease()
        # Node 2 receives a heartbeat, and so grants a lease. Its ack is not needed.
        collect_acks(network, send_heartbeat(network), 2)
        received_ms = network.now_ms

        network[2].become_follower(term=1, leader=leader)

        assert not grants_vote(network, received_ms, flags)
        assert not grants_vote(network, received_ms + LEASE_GRANT_MS - 1, flags)
        assert network[2].term == 1
        assert grants_vote(network, received_ms + LEASE_GRANT_MS, flags)


# After a reboot.


def test_restarted_voter_withholds_votes_for_the_longest_lease_grant():
    """Restart vote delay rule: a node forgets its lease grant when it restarts.

    The delay also applies to pre-votes, and to votes in a leadership transfer.
    """
    for flags in (0, PRE_VOTE, TRANSFER):
        network = with_expired_lease()
        # Node 2 receives a heartbeat, and so grants a lease. Its ack is not needed.
        collect_acks(network, send_heartbeat(network), 2)

        network.crash(2)
        boot_ms = network.now_ms

        assert not grants_vote(network, boot_ms + LEASE_GRANT_MS - 1, flags)
        assert network[2].term == 1
        assert grants_vote(network, boot_ms + LEASE_GRANT_MS, flags)


def test_restarted_voter_ignores_timeout_now_during_the_vote_delay():
    """Restart vote delay rule: the node does not vote for itself, even in a transfer."""
    network = with_expired_lease()
    network.crash(2)
    boot_ms = network.now_ms

    exchange_heartbeat(network, 2)
    assert network[1].has_lease(), "a restarted node may grant a lease immediately"

    timeout_now = make_message(TIMEOUT_NOW, src=1, term=1, dst=2)
    network[2].step(timeout_now, boot_ms + LEASE_GRANT_MS - 1)
    assert network[2].role == FOLLOWER
    assert network[2].term == 1

    network[2].step(timeout_now, boot_ms + LEASE_GRANT_MS)
    assert network[2].role != FOLLOWER
    assert network[2].term == 2


# Lease reads.


def with_one_write():
    """Return a network in which leader 1 has set key 0 to 5."""
    network = with_expired_lease()
    network.write(1, set_command(0, 5))
    return network


def test_lease_read_needs_no_round_trip():
    """See section 6.4.1 of the Raft thesis."""
    network = with_one_write()
    exchange_heartbeat(network, 2)

    assert network.start_read(1, LEASE) == [(COMMITTED, 5)]
    assert not network.frames
    assert network.start_read(1, LINEARIZABLE) == [], "a linearizable read must wait for acks"


def test_follower_lease_read_needs_no_extra_heartbeat():
    network = with_one_write()
    exchange_heartbeat(network, 2)
    network.wait(10)

    answered = network.start_read(3, LEASE)
    seq_before = network[1].leadership.append_seq
    network.settle()

    assert answered == [(COMMITTED, 5)]
    assert network[1].leadership.append_seq == seq_before, "the read causes no heartbeat"
