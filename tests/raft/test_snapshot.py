"""Snapshots (§7): log compaction, and catching up followers that lag behind the log."""

from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.core import Busy
from raftnow.raft.membership import change
from raftnow.raft.replication import on_append
from raftnow.raft.settings import Settings
from raftnow.raft.snapshot import BURST
from raftnow.raft.state.sessions import SESSIONS_MAX, WINDOW, client_name, commands_entry
from raftnow.raft.state.snapshot_data import Snapshot, snapshot_digest
from raftnow.raft.wire.framing import DST_AT, HEADER_SIZE, SNAPSHOT_DATA_MAX, TAG_SIZE, TYPE_AT
from raftnow.raft.wire.message import (
    APPEND,
    COMMAND,
    EVERYONE,
    LEARNER,
    NOBODY,
    OPEN_SESSION,
    SESSION_COMMAND,
    SNAPSHOT,
    SNAPSHOT_ACK,
    SUCCESS,
    id_of,
)
from tests.support.portable.network import (
    Network,
    data_of,
    drain,
    make_message,
    raises,
    store_with,
    with_leader,
)
from tests.support.portable.testbed import Testbed

# The data of a snapshot without members, sessions or keys.
EMPTY = b"\0\0\x1c\0" + bytes(28)


def short_log_settings():
    """Return settings with which the log is compacted after a few entries."""
    return Settings(snapshot_entries=8, keep_entries=2)


def with_lagging_nodes(size=5, n=3, behind=(3,), scheduled_acks=False):
    """Return a network whose leader has compacted entries that the nodes in `behind` lack.

    The network has `n` nodes, and each store has `size` keys.
    """
    network = Network(n, short_log_settings(), scheduled_acks)
    for node_id in network.node_ids:
        store_with([0] * size, network[node_id].state_machine)
    network.elect(1)
    network.isolate(*behind)
    for i in range(40):
        network.write(1, set_command(i % size, i))
    assert network[1].log.base_index > 20, "the leader has compacted most of the 40 writes"
    network.heal()
    return network


def assert_converged(network):
    """Assert that all nodes have applied the same entries and have the same store."""
    snapshots = {network[node_id].state_machine.snapshot() for node_id in network.node_ids}
    assert len(snapshots) == 1, snapshots
    assert len({network[node_id].applied_index for node_id in network.node_ids}) == 1


def test_the_log_is_bounded_in_bytes_too():
    """If no majority acks its entries, the leader rejects proposals as busy."""
    network = with_leader(3, Settings(log_bytes=1024, snapshot_entries=10000, window=100000))

    for i in range(100):
        network.write(1, set_command(i % 5, i))
        assert network[1].log.size <= 1024
    assert_converged(network)

    network.cut = {(1, 2), (1, 3)}

    def flood():
        for i in range(1000):
            network[1].propose(set_command(0, i))

    raises(Busy, flood)
    assert network[1].log.size <= 1024
    assert network[1].commit_index == 101, "only the first entry and the 100 writes are committed"


def test_full_log_of_a_new_leader_fits_followers_with_half_its_limit():
    """A new leader commits nothing until a majority has its whole log (§5.4.2)."""
    command = set_command(0, "x" * 20)
    # The followers' applied entries lie before their last snapshot, after it, or both.
    for snapshot_entries in (1, 4, 100):
        network = with_leader(3, Settings(log_bytes=1024, snapshot_entries=snapshot_entries))
        leader = network[1]
        leader.settings = Settings(log_bytes=2048, snapshot_entries=1, keep_entries=0)
        for _ in range(9):
            network.write(1, command)
        network.isolate(1)
        while leader.log.size + len(command) <= 2048:
            leader.propose(command)
        # A configuration is appended even to a full log.
        change(leader, member=4, incarnation=1, role=LEARNER, chip_id=4)
        assert leader.log.size > 2048
        network.flush(1)
        leader.become_follower(leader.term, NOBODY)

        network.heal()
        network.elect(1)
        network.run_heartbeats(1, rounds=20)

        assert leader.commit_index == leader.log.last_index, snapshot_entries
        assert_converged(network)


def test_sole_voter_accepts_proposals_again_once_its_full_log_has_been_sent():
    """A sole voter applies entries before it sends them.

    Once they are sent, it must free space in its log, even though no new snapshot is due.
    """
    network = with_leader(1, Settings(log_bytes=1024))
    command = set_command(0, "x" * 120)

    def flood():
        for _ in range(100):
            network[1].propose(command)
            network.flush(1)

    raises(Busy, flood)

    network.run_heartbeats(1)
    index = network.write(1, command)
    assert index == network[1].commit_index


def test_restarted_node_catches_up_under_sustained_large_writes():
    """The leader must not keep discarding the entries that the restarted node needs next.

    Here, pending entries keep the leader's log full. If that made the leader compact after every
    few applied entries, the node would never catch up.
    """
    testbed = Testbed().start_all(ms=1200)
    leader = testbed.leader()
    late = testbed[testbed.follower()]
    written = 0

    def keep_writing(node):
        """Propose a large write at `node`, and another whenever one ends."""
        nonlocal written
        written += 1
        key = written % 20
        long_text = "%0123d" % written
        node.driver.replica.propose(set_command(key, long_text), lambda *_: keep_writing(node))

    # Each node keeps eight writes pending at all times.
    for node in testbed.powered_nodes():
        for _ in range(8):
            keep_writing(node)
    testbed.run(200)
    late.off()
    testbed.run(100)
    late.boot()
    testbed.run(2000)

    assert testbed.leader() is leader
    lag_entries = leader.raft.commit_index - late.raft.commit_index
    assert lag_entries < 8


def test_outgoing_snapshot_is_freed_once_the_log_no_longer_continues_it():
    network = with_lagging_nodes(size=300)

    begin_transfer(network)
    network.isolate(3)
    network.frames.clear()
    silence_ms = 2 * network.settings.quorum_ms
    network.run_heartbeats(1, rounds=silence_ms // network.settings.heartbeat_ms)
    assert network[1].spool.size, "the receiver's silence alone does not free the snapshot"

    # These writes compact the log beyond the snapshot's last entry.
    for i in range(17):
        network.write(1, set_command(0, i))
    assert not network[1].spool.size


def test_cluster_recovers_with_a_long_log_since_the_last_snapshot():
    """After a power cut of all nodes, no node knows which of its log entries are committed."""
    network = with_leader(3, Settings(window=50, snapshot_entries=1000, log_bytes=20_000))

    for i in range(650):
        network[1].propose(set_command(0, i))
        # Replicate whenever the window of 50 entries is full.
        if i % 50 == 49:
            network.flush(1)
            network.replicate(1)

    # No snapshot has been taken, so all 650 writes are in the log.
    assert network[1].snapshot.index == 0

    for node_id in network.node_ids:
        network.crash(node_id)
    network.frames.clear()
    network.elect(1)
    assert network[1].commit_index == network[1].log.last_index
    assert_converged(network)


def count_chunks(network, rounds):
    """Run heartbeats, and return how many chunks the leader has sent."""
    sent = []
    transmit = network._transmit

    def note_and_transmit(src, message):
        sent.append(message.type)
        transmit(src, message)

    network._transmit = note_and_transmit
    network.run_heartbeats(1, rounds, ms=30)
    return sent.count(SNAPSHOT)


def test_one_transfer_serves_all_followers_that_need_it():
    network = with_lagging_nodes(size=300, n=7, behind=(5, 6, 7), scheduled_acks=True)
    size = network[1].pack_snapshot().size
    chunks = (size + SNAPSHOT_DATA_MAX - 1) // SNAPSHOT_DATA_MAX

    assert chunks > BURST
    # Each chunk is sent once, although three followers need it.
    assert count_chunks(network, rounds=40) == chunks
    assert_converged(network)
    # Nodes 5, 6 and 7 have installed the snapshot, and no follower keeps any chunks.
    assert all(network[node_id].snapshot.index > 20 for node_id in (5, 6, 7))
    assert not any(network[node_id].spool.size for node_id in range(2, 8))


def test_next_follower_is_served_if_the_receiver_goes_silent():
    network = with_lagging_nodes(size=300, n=5, behind=(4, 5))
    begin_transfer(network)
    receiver = id_of(network[1].outgoing.receiver)

    network.isolate(receiver)
    network.frames.clear()
    network.run_heartbeats(1, rounds=10)

    [other] = {4, 5} - {receiver}
    assert network[other].applied_index == network[1].applied_index


def test_next_follower_is_served_if_the_receiver_answers_but_makes_no_progress():
    """On a weak link, the short heartbeats and acks may arrive while all chunks are lost."""
    network = with_lagging_nodes(size=300, n=5, behind=(4, 5))
    begin_transfer(network)
    receiver = id_of(network[1].outgoing.receiver)
    network.drop = lambda dst, frame: frame[TYPE_AT] == SNAPSHOT and dst == receiver

    network.run_heartbeats(1, rounds=10)

    [other] = {4, 5} - {receiver}
    assert network[other].applied_index == network[1].applied_index


def test_transfer_ends_although_only_addressed_chunks_arrive():
    network = with_lagging_nodes(size=300)
    network.drop = lambda dst, frame: frame[TYPE_AT] == SNAPSHOT and frame[DST_AT] == EVERYONE

    network.run_heartbeats(1)

    assert_converged(network)


def test_transfer_ends_whenever_either_end_restarts_or_its_spool_fails():
    def damage(network, node_id):
        network[node_id].spool.write(0, bytes(500))

    def evict(network, node_id):
        network[node_id].spool.reset(0)

    def restart(network, node_id):
        network.crash(node_id)
        if node_id == 1:
            network.settle()
            network.elect(1)

    for fault in (damage, evict, restart):
        # Node 1 sends the snapshot, and node 3 receives it. The fault comes at the start or
        # mid-transfer.
        for node_id in (1, 3):
            for frames_before_fault in (0, 17):
                network = with_lagging_nodes(size=300)
                begin_transfer(network)
                for _ in range(frames_before_fault):
                    network.deliver_next()
                fault(network, node_id)
                network.run_heartbeats(1, rounds=10)
                assert_converged(network)


def test_snapshot_of_one_chunk_is_packed_again_if_the_leaders_spool_has_damaged_it():
    network = with_lagging_nodes()
    begin_transfer(network)
    network.frames.clear()
    assert network[1].spool.size <= SNAPSHOT_DATA_MAX

    network[1].spool.write(0, bytes(20))
    network.run_heartbeats(1, rounds=10)
    assert_converged(network)


def test_snapshot_that_always_fails_is_sent_with_a_backoff():
    network = with_lagging_nodes()
    spool = network[3].spool
    write = spool.write
    # The receiver's spool stores zeros instead of the data.
    spool.write = lambda offset, data: write(offset, bytes(len(data)))

    # The snapshot fits into one chunk, so the number of chunks sent is the number of attempts.
    attempts = count_chunks(network, rounds=300)
    assert 3 < attempts < 10

    spool.write = write
    network.run_heartbeats(1, rounds=300)
    assert_converged(network)


def test_snapshot_transfer_survives_lost_and_duplicated_chunks():
    """The first copy of each chunk and of its ack is lost. All remaining frames arrive twice."""
    network = with_lagging_nodes(size=300)
    dropped = set()

    for _ in range(100):
        network.tick(30, only=[1])
        while network.frames:
            _, dst, frame = network.frames.pop(0)
            # A repeated frame has a new header, so it is recognised by its decrypted body.
            tag_at = len(frame) - TAG_SIZE
            plaintext = network.members[dst].codec.sealer.open(frame, tag_at)
            body = bytes(plaintext[HEADER_SIZE:tag_at])
            if frame[TYPE_AT] in (SNAPSHOT, SNAPSHOT_ACK) and body not in dropped:
                dropped.add(body)
                continue
            network.deliver(dst, frame)
            network.deliver(dst, frame)

    assert len(dropped) > 8, "too few frames were lost"
    assert_converged(network)


def test_append_entries_that_overlaps_the_snapshot_truncates_nothing():
    """openraft #511: compacted entries are committed, so they cannot conflict."""
    network = with_leader(3, short_log_settings())
    for i in range(30):
        network.write(1, set_command(0, i))
    follower = network[2]
    base = follower.log.base_index
    last = follower.log.last_index
    # The snapshot ends at index `base`. The mask asks node 2 for an ack.
    message = make_message(
        APPEND, src=1, term=1, prev_index=base - 3, prev_term=1, commit_index=last, ack_mask=0b010
    )
    # Both of these entries lie within the snapshot.
    message.entries = [(1, COMMAND, set_command(0, 0))] * 2

    on_append(follower, message)
    assert (follower.log.base_index, follower.log.last_index) == (base, last)

    # These four entries end just after the snapshot.
    message.entries = [(1, COMMAND, set_command(0, 0))] * 3 + [follower.log.entry(base + 1)]
    on_append(follower, message)
    answers = drain(follower, "flags", "index")
    # Both acks carry the index `last`, because the follower already knows that its whole log
    # matches the leader's.
    assert [(flags & SUCCESS, index) for flags, index in answers] == [(SUCCESS, last)] * 2
    assert (follower.log.base_index, follower.log.last_index) == (base, last)


def chunk(snapshot, offset, data, term=1, src=1, dst=2):
    """Return a message with one chunk of `snapshot`: the bytes `data`, starting at `offset`."""
    message = make_message(SNAPSHOT, src, term, dst=dst, offset=offset, data=data)
    message.last_index = snapshot.index
    message.last_term = snapshot.term
    message.total = snapshot.size
    message.digest = snapshot_digest([data_of(snapshot)])
    return message


def take_chunk_requests(raft):
    """Return (type, snapshot index, requested offset) for each message that `raft` has queued."""
    return drain(raft, "type", "last_index", "offset")


def test_out_of_order_chunk_is_answered_with_the_expected_offset():
    network = with_leader()
    raft = network[2]
    size = SNAPSHOT_DATA_MAX
    store_with([1000] * 60, network[1].state_machine)
    snapshot = Snapshot(50, 1, network[1].pack_snapshot().parts)
    assert 2 * size < snapshot.size < 3 * size, "the snapshot consists of chunks 0, 1 and 2"

    # The chunks arrive out of order, repeated or at invalid offsets. Chunk 1 is left out.
    for offset in (2 * size, 1, 0, 0, 2 * size, 3 * size):
        data = data_of(snapshot)[offset : offset + size]
        raft.step(chunk(snapshot, offset, data), network.now_ms)
    # Each ack asks for the first missing chunk: chunk 0 until that arrives, and then chunk 1.
    wanted_offsets = [0, 0, size, size, size, size]
    assert take_chunk_requests(raft) == [(SNAPSHOT_ACK, 50, offset) for offset in wanted_offsets]

    # Chunk 1 completes the snapshot, which ends at index 50.
    raft.step(chunk(snapshot, size, data_of(snapshot)[size : 2 * size]), network.now_ms)
    assert data_of(raft.ready().snapshot) == data_of(snapshot)
    assert raft.commit_index == raft.applied_index == 50
    assert take_chunk_requests(raft) == [(SNAPSHOT_ACK, 50, snapshot.size)]


def test_data_of_a_snapshot_is_freed_once_it_is_saved():
    network = with_leader()
    network.write(1, set_command(1, 1))
    raft = network[1]

    raft.snapshot = raft.take_snapshot()
    ready = raft.ready()
    assert ready.snapshot.size > 0

    raft.saved()
    assert ready.snapshot is None
    assert raft.snapshot.size == 0


def test_damaged_snapshot_is_requested_again():
    network = with_leader()
    raft = network[2]
    before = raft.state_machine.snapshot()
    network[1].state_machine.apply(set_command("lamp", "on"))
    snapshot = Snapshot(50, 1, network[1].pack_snapshot().parts)

    # The damaged data is well formed, so only its checksum gives it away.
    damaged = bytes(data_of(snapshot)).replace(b"lamp", b"lump")
    raft.step(chunk(snapshot, offset=0, data=damaged), network.now_ms)
    assert take_chunk_requests(raft) == [(SNAPSHOT_ACK, 50, 0)]
    assert raft.state_machine.snapshot() == before
    assert raft.commit_index == 1

    raft.step(chunk(snapshot, offset=0, data=data_of(snapshot)), network.now_ms)
    assert raft.commit_index == 50


def test_malformed_snapshot_with_a_good_digest_changes_nothing():
    network = with_lagging_nodes()
    raft = network[2]
    before = data_of(raft.pack_snapshot())

    for data in (EMPTY + b"\0", EMPTY[:-1], EMPTY[:3]):
        raft.step(chunk(Snapshot(500, 1, [data]), offset=0, data=data), network.now_ms)
        # The follower asks for the snapshot again, from offset 0.
        assert take_chunk_requests(raft) == [(SNAPSHOT_ACK, 500, 0)]
        assert data_of(raft.pack_snapshot()) == before


def begin_transfer(network):
    """Run until the leader has begun to send a snapshot."""
    network.tick(50, only=[1])
    # `outgoing` has a receiver only while a transfer is running.
    while not network[1].outgoing.receiver:
        network.deliver_next()


def test_transfer_continues_unchanged_while_the_store_changes():
    network = with_lagging_nodes(size=300)
    begin_transfer(network)
    index = network[1].outgoing.index
    delayed = network.take()

    # While the transfer's frames are held back, the leader takes a newer snapshot.
    network.isolate(3)
    for i in range(9):
        network.write(1, set_command(0, 1000 + i))
    assert network[1].snapshot.index > index

    # The transfer resumes with the snapshot that it began with.
    network.heal()
    network.frames = delayed
    network.settle()
    assert network[3].snapshot.index >= index
    assert index == network[1].outgoing.index

    network.run_heartbeats(1)
    assert_converged(network)


def with_paused_leader():
    """Return a network whose leader rejects proposals while it waits for node 3 to catch up.

    Node 3 answers the leader, but receives no snapshot chunks.
    """
    network = with_lagging_nodes(size=300)
    network.drop = lambda dst, frame: frame[TYPE_AT] == SNAPSHOT

    def flood():
        for value in range(30):
            network.write(1, set_command(0, value))

    raises(Busy, flood)
    return network


def test_leader_pauses_until_a_follower_has_caught_up():
    network = with_paused_leader()
    network.drop = None
    index = network[1].outgoing.index

    network.run_heartbeats(1, rounds=3)

    assert_converged(network)
    # An index of 0 means that the leader has already freed the snapshot.
    assert network[1].outgoing.index in (0, index), "no newer snapshot was needed"
    # A leader that was still paused would raise Busy.
    network.write(1, set_command(0, 0))


def test_follower_that_never_catches_up_pauses_the_leader_for_at_most_a_quarter_of_the_time():
    network = with_paused_leader()
    is_busy = []

    # Try one write per heartbeat. A paused leader rejects the write with Busy.
    for _ in range(240):
        network.run_heartbeats(1, rounds=1)
        try:
            network.write(1, set_command(0, 0))
            is_busy.append(False)
        except Busy:
            is_busy.append(True)
        assert network[1].log.last_index - network[1].log.base_index < 30, "the log stays short"

    first_pause_rounds = is_busy.index(False)
    # The first pause ends in the 30th round, after 1.5 s.
    assert first_pause_rounds == 29
    assert is_busy.count(True) <= len(is_busy) // 4 + 1


def test_overloaded_leader_ends_its_pause_sooner_so_that_no_write_times_out():
    network = with_paused_leader()
    # Tell the leader that it is overloaded, and may read acks 300 ms late.
    network[1].expect_late_acks(300)

    # Without the overload, the pause would last for 30 rounds.
    network.run_heartbeats(1, rounds=19)

    # A leader that was still paused would raise Busy.
    network.write(1, set_command(0, 0))


def test_leader_does_not_pause_under_light_load():
    network = with_lagging_nodes(size=300)
    network.drop = lambda dst, frame: frame[TYPE_AT] == SNAPSHOT

    # Node 3 never gets its snapshot, but there is only one write every 400 ms.
    for i in range(30):
        network.run_heartbeats(1, rounds=1, ms=400)
        # A paused leader would raise Busy.
        network.write(1, set_command(0, i))


def test_snapshot_needs_no_large_block_and_is_not_kept():
    """The test uses the worst case: every session caches as many results as it can."""
    network = with_lagging_nodes(size=300)
    leader = network[1]
    for number in range(1, SESSIONS_MAX + 1):
        leader.sessions.apply(number, OPEN_SESSION, client_name(0xE0, number, 1))
        commands = commands_entry(number, 1, 0, *[set_command(0, number)] * WINDOW)
        leader.sessions.apply(number, SESSION_COMMAND, commands)

    packed = leader.pack_snapshot()
    # The store is not copied, and the rest of the snapshot comes in small parts.
    assert packed.parts[-1] is leader.state_machine.buffer
    assert max(map(len, packed.parts[:-1])) < 512
    assert packed.size > 4096

    network.run_heartbeats(1, rounds=10)
    assert data_of(network[3].pack_snapshot()) == data_of(packed)
    assert not leader.snapshot.parts
    assert not network[3].snapshot.parts
    assert not network[3].spool.size


def test_chunks_are_the_same_however_the_data_is_split():
    data = bytes(range(12))
    for size in (1, 4, 5, 12, 13):
        chunks = [data[at : at + size] for at in range(0, len(data), size)]
        # Split the data into three parts in every possible way.
        for first in range(len(data) + 1):
            for second in range(first, len(data) + 1):
                parts = [data[:first], bytearray(data[first:second]), data[second:]]
                snapshot = Snapshot(1, 1, parts)
                assert [snapshot.read(at, size) for at in range(0, len(data), size)] == chunks


def test_rejection_of_a_stale_frame_is_not_a_gap_report():
    """A follower rejects a late heartbeat from its leader's previous term.

    The rejection carries index 0. If the leader took that to mean an empty log, it would send a
    snapshot to a follower that is up to date.
    """
    network = with_leader(3, Settings(snapshot_entries=4, keep_entries=0))
    for value in range(12):
        network.write(1, set_command(0, value))

    # Hold back a heartbeat of term 1, and then elect node 1 again.
    network.now_ms += 50
    for follower in network[1].leadership.followers.values():
        follower.last_contact_ms = network.now_ms
    network.tick(0, only=[1])
    late_heartbeat = network.take_for(2)[0].frame
    network[1].become_follower(term=1, leader=0)
    network.win_election(1)

    network.deliver(2, late_heartbeat)
    rejection = network.take_for(1)[0].frame
    network.deliver(1, rejection)

    assert not network.in_flight(SNAPSHOT)


def test_entries_after_an_installed_snapshot_are_retained():
    """Figure 13, rule 6: if a log has the snapshot's last entry, it keeps the entries after it.

    Installing the snapshot does not commit those later entries.
    """
    network = with_leader()
    raft = network[2]
    # Append the entries 2 to 5. The first snapshot ends at entry 3, with the same term.
    for i in range(4):
        raft.log.append((1, COMMAND, set_command(0, i)))

    raft.step(chunk(Snapshot(3, 1, [EMPTY]), offset=0, data=EMPTY), network.now_ms)
    assert (raft.log.base_index, raft.log.last_index, raft.commit_index) == (3, 5, 3)

    # The snapshot and the log disagree on the term of entry 4, so the whole log is discarded.
    raft.step(chunk(Snapshot(4, 9, [EMPTY]), offset=0, data=EMPTY, term=9), network.now_ms)
    assert (raft.log.base_index, raft.log.base_term, raft.log.last_index) == (4, 9, 4)
