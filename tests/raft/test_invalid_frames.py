"""Frame validation rule: frames that no correct member can send are ignored; logs are bounded."""

from raftnow.firmware.store.encoding import LOCK
from raftnow.firmware.store.kvstore import (
    AS_EPHEMERAL,
    KeyValueStore,
    add_command,
    cas_command,
    parse,
    set_command,
    swap_command,
    with_header,
)
from raftnow.raft.settings import Settings
from raftnow.raft.wire.message import (
    ACK,
    APPEND,
    COMMAND,
    COUNTER_LIMIT,
    FOLLOWER,
    LEADER,
    NOOP,
    SNAPSHOT,
    SUCCESS,
    VOTE_REQUEST,
)
from tests.rigs.portable.rng import Rng
from tests.support.portable.network import (
    Network,
    drain,
    make_message,
    store_with,
    with_committed_write,
    with_leader,
)
from tests.support.portable.testbed import bootstrapped_testbed


def state(raft):
    return (raft.role, raft.leader, raft.commit_index, raft.log.last_index, raft.log.last_term)


def rejects(raft, message, now_ms):
    """Return whether `raft` ignores `message`: no state change, response or timer reset."""
    before = state(raft) + (
        raft.election.due_ms,
        raft.election.leader_contact_ms,
        raft.outbox.waiting,
    )
    rejected = raft.step(message, now_ms) is False
    after = state(raft) + (
        raft.election.due_ms,
        raft.election.leader_contact_ms,
        raft.outbox.waiting,
    )
    return rejected and after == before


def test_leader_rejects_another_leader_of_the_same_term():
    network = with_committed_write()
    leader = network[1]

    assert rejects(
        leader, make_message(APPEND, src=3, term=1, prev_index=2, prev_term=1), network.now_ms
    )
    assert rejects(
        leader, make_message(SNAPSHOT, src=3, term=1, last_index=9, last_term=1), network.now_ms
    )


def test_leader_that_lacks_committed_entries_is_rejected():
    network = with_committed_write()
    raft = network[2]
    now_ms = network.now_ms
    committed = [(1, NOOP, b""), (1, COMMAND, set_command(0, 5))]

    # Each message claims that some entry has term 0. That is impossible: entry 1 is committed with
    # term 1, and the terms in a log never decrease.
    for prev_index, prev_term, entries in (
        (1, 0, []),
        (2, 0, []),
        (7, 0, []),
        (0, 0, [(0, NOOP, b"")]),
        (0, 0, [committed[0], (0, COMMAND, b"")]),
    ):
        message = make_message(
            APPEND, src=3, term=1, prev_index=prev_index, prev_term=prev_term, entries=entries
        )
        assert rejects(raft, message, now_ms), (prev_index, prev_term, entries)

    assert rejects(raft, make_message(SNAPSHOT, src=3, term=1, last_index=2, last_term=0), now_ms)
    assert rejects(raft, make_message(SNAPSHOT, src=3, term=1, last_index=9, last_term=0), now_ms)

    # The same indexes with the right terms are accepted.
    valid = make_message(APPEND, src=1, term=1, prev_index=0, prev_term=0, entries=committed)
    assert raft.step(valid, now_ms)
    assert network.entries(2) == network.entries(1)


def test_entries_with_decreasing_or_future_terms_are_rejected():
    network = with_committed_write()
    raft = network[2]
    now_ms = network.now_ms
    falling = [(1, NOOP, b""), (3, NOOP, b""), (2, NOOP, b"")]
    from_the_future = [(1, NOOP, b""), (5, NOOP, b"")]
    # Node 3 becomes the leader of term 4.
    raft.step(make_message(APPEND, src=3, term=4, prev_index=2, prev_term=1), now_ms)

    for entries in (falling, from_the_future):
        message = make_message(APPEND, src=3, term=4, prev_index=2, prev_term=1, entries=entries)
        assert rejects(raft, message, now_ms)

    assert rejects(raft, make_message(SNAPSHOT, src=3, term=4, last_index=9, last_term=5), now_ms)


def test_implausibly_high_term_is_ignored():
    network = with_committed_write()
    raft = network[2]
    # `now_ms` is so late that the lease grant has expired, and the leader counts as lost.
    now_ms = network.now_ms + 10_000

    # A node accepts a term that is at most 2**24 higher than its own.
    just_too_high = raft.term + 2**24 + 1
    for term, is_believed in ((COUNTER_LIMIT - 1, False), (just_too_high, False), (65536, True)):
        message = make_message(VOTE_REQUEST, src=3, term=term, last_index=9, last_term=1, flags=0)
        assert rejects(raft, message, now_ms) != is_believed
        assert (raft.term == term) == is_believed


def with_full_follower(**settings):
    """Return (network, node 2). A leader has filled the log of node 2, and committed nothing."""
    network = Network(3, Settings(**settings))
    raft = network[2]
    # If the setting `log_bytes` is given, each entry has a sixteenth of that size. Otherwise the
    # entries are empty, and only their number can fill the log.
    entry = (2, COMMAND, bytes(settings.get("log_bytes", 0) // 16))

    # Node 3 leads term 2, and sends one entry at a time. Node 2 has stored `index` entries so far.
    for index in range(5000):
        message = make_message(
            APPEND, src=3, term=2, prev_index=index, prev_term=2 if index else 0, entries=[entry]
        )
        message.commit_index = 0
        # Asks node 2 for an ack.
        message.ack_mask = 0b010
        assert raft.step(message, network.now_ms)

        answers = drain(raft, "type", "flags", "index")
        if raft.log.last_index == index:
            # The log is full. The follower must ack only the entries that it has stored.
            [(kind, flags, acked)] = answers
            assert (kind, flags & SUCCESS, acked) == (ACK, SUCCESS, index)
            return network, raft
    raise AssertionError("the follower's log is unbounded")


def test_follower_log_is_bounded_in_bytes_and_entries():
    _, raft = with_full_follower(log_bytes=1024)
    # Twice the leader's limit, and the two entries that fit in the space for a configuration.
    assert raft.log.size == 2 * 1024 + 2 * 64

    _, raft = with_full_follower(window=10)
    assert raft.log.last_index - raft.log.base_index == raft.settings.uncommitted_max


def test_full_follower_accepts_entries_again_after_a_commit():
    network, raft = with_full_follower(log_bytes=1024)
    last = raft.log.last_index
    entries = [(2, COMMAND, bytes(64))]
    message = make_message(
        APPEND, src=3, term=2, prev_index=last, prev_term=2, entries=list(entries)
    )
    message.commit_index = last

    # The message is delivered twice. The first time, the log is full, so only the commit index
    # advances. Applying the committed entries then makes room for the new ones.
    assert raft.step(message, network.now_ms)
    assert raft.commit_index == last

    network.flush(2)
    assert raft.step(message, network.now_ms)
    assert raft.log.last_index == last + 1


def test_log_of_a_correct_leader_always_fits_a_follower():
    """Worst case: the leader's log is full, and the follower knows of no commit."""
    network = with_leader(3, Settings(log_bytes=1024, window=1000))
    # Only node 2 receives the entries, and the leader receives no ack.
    network.cut = {(2, 1), (3, 1), (1, 3)}

    # A little over 60 entries of 16 bytes fill the leader's log.
    while network[1].log.size <= 1024 - 16:
        network[1].propose(bytes(16))
    for _ in range(4):
        # A leader sends no more entries while two bursts of them are uncommitted. Make it forget
        # those bursts, as if it were newly elected.
        network[1].leadership.earlier_sent_index = 0
        network.run_heartbeats(1, rounds=1)
    assert network[1].log.last_index - network[1].log.base_index > 60
    assert network[2].log.last_index == network[1].log.last_index

    # Even with all these uncommitted entries, node 2 can win an election and then commit.
    network.heal()
    network.elect(2)
    assert network[2].role == LEADER
    assert network[2].commit_index == network[2].log.last_index
    assert network[1].role == FOLLOWER
    assert network[1].log.last_index == network[2].log.last_index


def test_snapshot_with_a_malformed_lease_is_not_installed():
    """With such a snapshot in its journal, the node would crash at every boot."""
    # A record is the key's length, the key, and a tagged value (firmware.store.encoding).
    lock_key = b"\x02" + LOCK + b"k"
    lease = b"\xfd\x0c" + bytes(12)  # the tag for bytes, their length, and the bytes
    valid = lock_key + lease
    lock_with_reserved_tag = lock_key + b"\xe6"
    lock_with_integer = lock_key + b"\x81"
    unknown_reserved_key = b"\x02\xfak" + lease

    for record in (valid, lock_with_reserved_tag, lock_with_integer, unknown_reserved_key):
        testbed = bootstrapped_testbed()
        leader = testbed.leader()
        follower = testbed[testbed.follower()]
        follower.off()
        # The leader compacts its log, and then appends `record` to the snapshot that it sends.
        for value in range(20):
            testbed.write(value)
        store = leader.driver.state_machine
        store.snapshot_view = lambda store=store, record=record: store.buffer + record

        follower.boot()
        testbed.run(1000)
        is_installed = follower.values.get("0") == 19  # the last value written

        assert is_installed == (record == valid), record


def test_damaged_snapshot_is_rejected_or_leaves_a_working_store():
    rng = Rng(1)
    lease = bytes(12)
    good = store_with({"a": "on", "b": 1.5, "c": b"x", "d": 1000})
    good.apply(with_header(AS_EPHEMERAL, lease, set_command("e", "é")))
    good.apply(swap_command(LOCK + b"k", None, lease))

    for _ in range(500):
        data = bytearray(good.snapshot())
        store = KeyValueStore(200)
        # Overwrite two bytes with values that mean something in the format: lengths, tags and
        # UTF-8.
        for _ in range(2):
            data[rng.below(len(data))] = rng.pick((0, 1, 2, 0xC3, 0xE6, 0xF8, 0xFD, 0xFF))
        try:
            store.restore([bytes(data)])
        except ValueError:
            continue
        # With this hook set, each write also checks whether it changes the type of the value.
        store.on_reshape = lambda key: None

        for key, held in store.leases().items():
            assert parse(swap_command(key, held, None)), "the lease could never expire"
        # None of these commands may raise.
        for key in "abcde":
            store.apply(add_command(key, 1))
            store.apply(cas_command(key, 1, 2))
            store.apply(set_command(key, 2))
