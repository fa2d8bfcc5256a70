"""Linearizable reads (§8; thesis 6.4): a read sees every write that finished before it began."""

from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.reads import CAPACITY, RESEND_MS, ReadQueue
from raftnow.raft.wire.framing import TYPE_AT
from raftnow.raft.wire.message import (
    ACK,
    BUSY,
    COMMAND,
    COMMITTED,
    FOLLOWER,
    LEADER,
    LEASE,
    LINEARIZABLE,
    METADATA,
    NO_LEADER,
    READ,
    READ_INDEX,
    RENEW,
    RENEWAL,
    SESSION_COMMAND,
)
from tests.support.portable.network import LONG_MS, make_message, with_committed_write, with_leader


def test_leader_read_completes_after_a_majority_acks():
    network = with_committed_write()
    answers = network.start_read(1)
    assert answers == []

    # The leader sends a heartbeat, which nobody has acked yet.
    network.tick(network[1].settings.slot_ms, only=[1])
    assert answers == []

    network.settle()
    assert answers == [(COMMITTED, 5)]


def test_concurrent_reads_share_a_heartbeat():
    """A replayed Read must not cost the leader a heartbeat."""
    network = with_committed_write()
    slot_ms = network[1].settings.slot_ms
    network.tick(slot_ms, only=[1])
    seq_before = network[1].leadership.append_seq
    answers = []

    for _ in range(6):
        network.members[1].reads.begin(answers.append)
        network.tick(0, only=[1])
    network.tick(slot_ms, only=[1])
    # The first read gets a heartbeat at once, and the other five share the next one.
    assert network[1].leadership.append_seq == seq_before + 2

    network.settle()
    assert answers == [COMMITTED] * 6


def test_throttled_leader_read_waits_for_the_next_heartbeat():
    network = with_committed_write()
    network.run(network[1].settings.heartbeat_ms, only=[1])
    network[1].throttle(network.now_ms + 1000)
    answers = network.start_read(1)
    seq_before = network[1].leadership.append_seq

    # Stop 1 ms before the next heartbeat.
    network.tick(network[1].settings.heartbeat_ms - 1, only=[1])
    assert network[1].leadership.append_seq == seq_before
    assert answers == []

    network.run(1, only=[1])
    assert answers == [(COMMITTED, 5)]


def test_throttled_follower_delays_its_read_request():
    network = with_committed_write()
    network[3].throttle(network.now_ms + 20)

    answers = network.start_read(3)
    network.tick(19, only=[3])
    assert network.frames == []
    assert answers == []

    network.run(1, only=[3])
    network.run(network[1].settings.heartbeat_ms, only=[1])
    assert answers == [(COMMITTED, 5)]


def test_read_does_not_hide_that_a_heartbeat_is_overdue():
    """When a heartbeat is overdue, the driver must stop receiving frames and send it.

    Otherwise a flood of read requests could cause an election.
    """
    network = with_leader()
    leader = network[1]
    due_ms = leader.send_at_ms

    leader.set_time(due_ms + 30)
    ReadQueue(leader).begin(lambda code: None)

    assert leader.send_at_ms == due_ms


def test_overdue_reads_share_one_retry_rate():
    """At the lowest data rate, retries could congest the channel and crowd out the answers."""
    network = with_committed_write()
    received = []
    # The leader records the requests, but never answers.
    network.members[1].reads.on_read = received.append

    for _ in range(CAPACITY):
        network.start_read(3)
    for _ in range(0, 1000, 10):
        network.run(10)

    # The reads share one request, which is repeated every RESEND_MS.
    assert len(received) == 1 + 1000 // RESEND_MS


def test_read_does_not_share_a_request_that_was_sent_before_it_began():
    network = with_committed_write()
    first = network.start_read(3)

    # Run until the leader's response is the next frame, and hold that response back.
    while not network.frames or network.frames[0].frame[TYPE_AT] != READ_INDEX:
        if network.frames:
            network.deliver_next()
        else:
            network.tick(network[1].settings.slot_ms, only=[1])

    _, _, response = network.frames.pop(0)

    # Node 3 misses a write that changes key 0 from 5 to 6. Then three more reads begin.
    network.isolate(3)
    network.write(1, set_command(0, 6))
    later = [network.start_read(3) for _ in range(3)]
    network.heal()
    network.deliver(3, response)
    assert first == [(COMMITTED, 5)]
    assert later == [[]] * 3
    # The three later reads share one new request.
    assert [frame[TYPE_AT] for _, _, frame in network.frames] == [READ]

    network.run_heartbeats(1)
    assert later == [[(COMMITTED, 6)]] * 3


def test_renewal_succeeds_on_a_throttled_node_with_a_full_read_queue():
    network = with_committed_write()
    network.run_heartbeats(1)
    answers = []

    # Fill the read queue on the leader (1) and on a follower (3), then add a renewal.
    for node_id in (1, 3):
        network[node_id].throttle(network.now_ms + 1000)
        for _ in range(CAPACITY):
            network.start_read(node_id)
        network.members[node_id].reads.begin(answers.append, RENEWAL)
        network.flush(node_id)

    network.settle()

    assert answers == [COMMITTED] * 2


def test_renewal_waits_for_an_expiry_but_not_for_the_writes_of_clients():
    """An expiry is an entry of kind COMMAND. METADATA also makes the renewal wait."""
    # An empty list of answers means that the renewal is still waiting.
    for kind, expected in ((SESSION_COMMAND, [COMMITTED]), (COMMAND, []), (METADATA, [])):
        network = with_committed_write()
        network.isolate(3)
        network[1].propose(b"an entry that node 3 lacks", kind)
        network.replicate(1)
        network.heal()
        answers = []

        network.members[3].reads.begin(answers.append, RENEWAL)
        network.flush(3)
        network.settle()

        assert answers == expected


def test_repeated_request_does_not_hold_up_the_next_one():
    network = with_committed_write()
    # Let the leader lease expire.
    network.wait(LONG_MS)
    # Node 3 sends request 7 twice, and then request 8.
    for request in (7, 7, 8):
        network.members[1].reads.on_read(make_message(RENEW, src=3, term=1, dst=1, request=request))
    answered = []
    follower_reads = network.members[3].reads
    follower_reads.on_read_index = lambda message: answered.append(message.request)

    network.run_heartbeats(1, rounds=1)

    assert answered == [8], "the newer request replaces the older one"


def test_lease_read_is_repeated_sooner_than_a_linearizable_one():
    """Lease reads renew locks. At 20 % loss, ten tries in a row failed about once an hour."""
    counts = {}

    for level in (LINEARIZABLE, LEASE):
        network = with_leader()
        network.members[2].reads.begin(lambda code: None, level)
        # Count the requests that node 2 sends to the leader in 140 ms without an answer.
        for _ in range(14):
            network.tick(10, only=[2])
        receivers = [delivery.dst for delivery in network.in_flight(READ)]
        counts[level] = receivers.count(1)

    # A linearizable read is retried every 100 ms, and a lease read is retried every 50 ms. The
    # counts include the first request.
    assert counts == {LINEARIZABLE: 2, LEASE: 3}


def test_single_voter_reads_without_sending():
    network = with_leader(1)
    network.write(1, set_command(0, 5))
    seq_before = network.members[1].codec.seq

    assert network.start_read(1) == [(COMMITTED, 5)]

    network.tick(0, only=[1])
    assert network.members[1].codec.seq == seq_before


def test_read_waits_for_entries_that_a_single_voter_committed_but_has_not_sent():
    """Fuzz seed 300225: a learner's read missed a write that a client had seen committed."""
    network = with_leader(1)
    network.write(1, set_command(0, 5))
    member = network.members[1]
    member.raft.propose(set_command(0, 6))
    # For a single voter, saving the entry commits it. It is not sent or applied yet.
    member.save()
    answers = []

    member.reads.begin(lambda code: answers.append((code, network[1].state_machine.get(0))))
    assert network[1].commit_index > network[1].applied_index
    assert answers == []

    network.flush(1)
    network.settle()
    assert answers == [(COMMITTED, 6)]


def test_stale_acks_do_not_confirm_a_read():
    """etcd #20418: delayed, duplicated acks answer heartbeats that are older than the read."""
    network = with_committed_write()
    network.tick(50, only=[1])
    network.deliver_round()
    stale_acks = [delivery for delivery in network.take_for(1) if delivery.frame[TYPE_AT] == ACK]
    assert len(stale_acks) == 2

    answers = network.start_read(1)
    network.deliver_all(stale_acks + stale_acks)
    assert answers == []

    # This heartbeat is never delivered.
    network.tick(50, only=[1])
    network.deliver_all(stale_acks)
    assert answers == []


def test_read_waits_for_the_sent_index_not_the_commit_index():
    """Read index rule: followers may know of a commit before the leader does.

    Nodes 4 and 5 hold the newest entry, and readers there may have seen it. But their acks were
    lost. The leader confirms its leadership with nodes 2 and 3, which lack the entry.
    """
    network = with_leader(5)
    network.write(1, set_command(0, 5))
    network.cut = {(1, 2), (1, 3), (4, 1), (5, 1)}

    network[1].propose(set_command(0, 7))
    network.run(0, only=[1])
    assert network[1].commit_index == 2
    assert network[4].log.last_index == 3

    # Now the leader reaches only 2 and 3. One round trip confirms its leadership.
    network.cut = {(1, 4), (1, 5), (4, 1), (5, 1)}
    answers = network.start_read(1)
    network.tick(50, only=[1])
    network.deliver_round()
    network.deliver_round()
    assert network[1].commit_index == 2
    assert answers == []

    # The read is answered only after the entry is committed.
    network.settle()
    network.replicate(1)
    assert answers == [(COMMITTED, 7)]


def test_read_does_not_wait_for_an_overwritten_index_of_an_older_term():
    """The new leader's shorter log has replaced the entries that the old leader had sent."""
    network = with_committed_write()
    answers = network.start_read(3)
    network.frames.clear()
    # The old leader answers with a read index that lies beyond every surviving log.
    index = network[1].log.last_index + 9
    message = make_message(READ_INDEX, src=1, term=1, dst_epoch=1, dst=3, request=1, index=index)

    network.members[3].reads.on_read_index(message)
    network.isolate(1)
    assert answers == []

    network.elect(2)
    network.run_heartbeats(2)
    assert answers == [(COMMITTED, 5)]
    assert network[3].applied_index < index


def test_learners_count_neither_for_reads_nor_for_check_quorum():
    """A leader that reaches only learners confirms no read, and steps down.

    See sections 4.2.1, 6.2 and 6.4 of the Raft thesis.
    """
    network = with_committed_write()
    for node_id in (4, 5):
        network.join(leader=1, node_id=node_id)
    network.isolate(1, 4, 5)
    answers = network.start_read(1)
    end_ms = network.now_ms + 2 * network[1].settings.quorum_ms

    while network[1].role == LEADER and network.now_ms < end_ms:
        network.run_heartbeats(1, rounds=1)

    # The read is still pending, or has failed. An answer is (code, the local value of key 0).
    assert answers in ([], [(NO_LEADER, 5)])
    assert network[1].role == FOLLOWER


def test_read_index_for_another_epoch_request_or_incarnation_is_ignored():
    network = with_committed_write()
    answers = network.start_read(3)
    network.frames.clear()

    # The pending read has incarnation 1, epoch 1 and request number 1.
    for incarnation, epoch, request in ((1, 0, 1), (1, 1, 2), (2, 1, 1)):
        message = make_message(READ_INDEX, src=1, dst_epoch=epoch, dst=3, request=request, index=1)
        message.dst_incarnation = incarnation
        network.members[3].reads.on_read_index(message)

    assert answers == []


def test_read_beyond_the_queue_capacity_is_busy():
    network = with_committed_write()
    network.cut = {(3, 1)}

    answers = [network.start_read(3) for _ in range(CAPACITY + 1)]

    # An answer is (code, the local value of key 0).
    assert answers[-1] == [(BUSY, 5)]
    assert answers[0] == [], "the first read is still pending"


def test_duplicate_read_request_takes_no_queue_slot():
    network = with_committed_write()
    network.cut = {(3, 1)}
    # A client's request is identified by (id, incarnation, epoch, request number).
    client_request = (0xE1, 7, 1, 99)
    codes = []

    for _ in range(CAPACITY + 3):
        network.members[3].reads.begin(codes.append, LINEARIZABLE, client_request)

    # No duplicate was answered with BUSY, and a further read is queued too.
    assert codes == []
    assert network.start_read(3) == []
