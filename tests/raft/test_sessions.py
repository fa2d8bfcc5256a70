"""Client sessions and exactly-once semantics (thesis 6.3; replay protection rule)."""

from raftnow.firmware.store.results import MISMATCH
from raftnow.raft.state.sessions import (
    CLIENT_SIZE,
    HEAD_SIZE,
    SESSIONS_MAX,
    WINDOW,
    Sessions,
    client_name,
    commands_entry,
    metadata_entry,
    metadata_fence,
)
from raftnow.raft.state.snapshot_data import Snapshot
from raftnow.raft.wire.message import (
    BAD_COMMAND,
    COMMITTED,
    COUNTER_LIMIT,
    FENCED,
    INDETERMINATE,
    METADATA,
    NO_SESSION,
    OPEN_SESSION,
    SESSION_COMMAND,
)
from tests.support.portable.network import raises

# How many bytes each part of the session table takes in a snapshot.
METADATA_SIZE = 28
SESSION_SIZE = 24
RESULT_SIZE = 9

ALICE = client_name(0xE1, 7, 1)
BOB = client_name(0xE2, 7, 1)


class FakeStateMachine:
    """A state machine that records its commands, and returns `code` for each."""

    def __init__(self):
        self.applied = []
        self.code = COMMITTED
        self.output = 0

    def apply(self, command):
        self.applied.append(bytes(command))
        return self.code

    def restore(self, parts):
        pass


def table_with(*clients):
    """Return a session table in which `clients` opened their sessions at indexes 1, 2, ..."""
    sessions = Sessions(FakeStateMachine())
    for index, client in enumerate(clients):
        assert sessions.apply(index + 1, OPEN_SESSION, client) == COMMITTED
    return sessions


def apply_command(sessions, index, session, sequence, waiting=0, command=b"c"):
    """Apply command `sequence` of `session` at `index`, and return its result.

    The client may still be waiting for the results of the previous `waiting` commands.
    """
    return sessions.apply(
        index, SESSION_COMMAND, commands_entry(session, sequence, waiting, command)
    )


def client(number):
    return client_name(0xE0, number, 1)


def snapshot_of(sessions):
    return b"".join(map(bytes, sessions.snapshot_parts()))


def restored_copy(sessions):
    """Return a new session table, restored from a snapshot of `sessions`."""
    copy = Sessions(FakeStateMachine())
    copy.restore(Snapshot(0, 0, [snapshot_of(sessions)]), [])
    return copy


# Opening.


def test_session_id_is_the_index_of_its_opening_entry():
    """Thesis 6.3, RegisterClient. Session ids are therefore never reused."""
    sessions = Sessions(FakeStateMachine())
    assert sessions.apply(17, OPEN_SESSION, ALICE) == COMMITTED
    assert sessions.apply(23, OPEN_SESSION, BOB) == COMMITTED
    assert sessions.ids() == [17, 23]
    assert (sessions.session_of(ALICE), sessions.session_of(BOB)) == (17, 23)
    assert sessions.session_of(client(1)) == 0, "this client has no session"
    assert not sessions.state_machine.applied

    # A client's name consists of its id, incarnation and epoch, so each boot is a separate client.
    # That is necessary, because sequence numbers restart at 1 after a boot.
    names = [client_name(*fields) for fields in ((1, 2, 3), (2, 2, 3), (1, 3, 3), (1, 2, 4))]
    assert len(set(names)) == 4
    assert all(len(name) == CLIENT_SIZE for name in names)


# Deduplication.


def test_duplicate_returns_the_first_result_and_is_not_applied():
    """Thesis 6.3; CockroachDB #10602."""
    sessions = table_with(ALICE)
    sessions.state_machine.code = MISMATCH

    assert apply_command(sessions, index=2, session=1, sequence=1) == MISMATCH

    sessions.state_machine.code = COMMITTED
    assert apply_command(sessions, index=3, session=1, sequence=1) == MISMATCH
    assert apply_command(sessions, index=9, session=1, sequence=1) == MISMATCH
    assert apply_command(sessions, index=9, session=1, sequence=1, command=b"other") == MISMATCH
    assert sessions.state_machine.applied == [b"c"]
    # A result is (code, index, output).
    assert sessions.result(1, 1) == (MISMATCH, 2, 0), "the index is that of the first copy"
    assert apply_command(sessions, index=10, session=1, sequence=2) == COMMITTED
    assert sessions.state_machine.applied == [b"c", b"c"]


def test_output_of_the_first_copy_is_kept_and_survives_a_snapshot():
    sessions = table_with(ALICE)
    outputs = (-(1 << 31), 0, (1 << 31) - 1)

    # Apply three commands for the first time, out of order. The client still awaits all results.
    for sequence in (3, 1, 2):
        sessions.state_machine.output = outputs[sequence - 1]
        apply_command(sessions, index=2, session=1, sequence=sequence, waiting=sequence - 1)
    # Repeat the three commands. If one were applied again, its output would become 99.
    sessions.state_machine.output = 99
    for sequence in (3, 1, 2):
        apply_command(sessions, index=3, session=1, sequence=sequence, waiting=sequence - 1)
    # A command that fails has the output 0, whatever the state machine's `output` says.
    sessions.state_machine.code = MISMATCH
    apply_command(sessions, index=4, session=1, sequence=4, waiting=3)

    for table in (sessions, restored_copy(sessions)):
        results = [table.result(1, sequence) for sequence in (1, 2, 3, 4)]
        assert [output for _, _, output in results] == list(outputs) + [0]


def test_batched_commands_are_applied_in_order_and_once_each():
    sessions = table_with(ALICE)
    # Command 2 arrives alone, and then again in a batch of the commands 1 to 4.
    apply_command(sessions, index=2, session=1, sequence=2, waiting=1, command=b"two")
    session = 1
    first_sequence = 1
    waiting = 0
    batch = commands_entry(session, first_sequence, waiting, b"one", b"two", b"", b"four")

    assert sessions.apply(3, SESSION_COMMAND, batch) == COMMITTED
    assert sessions.state_machine.applied == [b"two", b"one", b"", b"four"]
    # A result is (code, index, output). There was no command 5.
    assert [sessions.result(1, n) for n in (1, 2, 3, 4, 5)] == [
        (COMMITTED, 3, 0),
        (COMMITTED, 2, 0),
        (COMMITTED, 3, 0),
        (COMMITTED, 3, 0),
        (0, 0, 0),
    ]


def test_batch_is_applied_only_up_to_the_session_window():
    sessions = table_with(ALICE)

    # The batch begins at sequence number 4, while the client still waits for commands 1 to 3.
    session = 1
    first_sequence = 4
    waiting = 3
    commands = [b"c"] * WINDOW
    sessions.apply(2, SESSION_COMMAND, commands_entry(session, first_sequence, waiting, *commands))

    assert len(sessions.state_machine.applied) == WINDOW - 3
    # A result is (code, index, output).
    assert sessions.result(1, 4) == sessions.result(1, WINDOW) == (COMMITTED, 2, 0)


# The window.


def test_commands_below_the_window_are_never_applied():
    """A delayed copy of a command that the client has abandoned must not count as new."""
    sessions = table_with(ALICE)

    apply_command(sessions, index=2, session=1, sequence=1)
    # With waiting=0, the client says that it no longer waits for the commands 1 and 2.
    apply_command(sessions, index=3, session=1, sequence=3, waiting=0)

    for sequence in (1, 2):
        assert sessions.result(1, sequence) == (INDETERMINATE, 0, 0)
        assert apply_command(sessions, index=4, session=1, sequence=sequence) == INDETERMINATE
    assert len(sessions.state_machine.applied) == 2


def test_sequence_jump_discards_all_earlier_results():
    """The slots of old results are cleared before they are reused."""
    for jump in (WINDOW - 1, WINDOW, WINDOW + 1, 2 * WINDOW, 10 * WINDOW + 3, COUNTER_LIMIT - 50):
        sessions = table_with(ALICE)

        # Apply one whole window of commands, and then one that is `jump` numbers further on.
        for sequence in range(1, WINDOW + 1):
            apply_command(sessions, index=1 + sequence, session=1, sequence=sequence, waiting=0)

        sequence = WINDOW + jump
        assert apply_command(sessions, index=99, session=1, sequence=sequence) == COMMITTED
        assert len(sessions.state_machine.applied) == WINDOW + 1, jump
        # The rest of the new window has no cached results, so each of its commands is applied.
        for later in range(sequence + 1, sequence + WINDOW):
            cached_code, _, _ = sessions.result(1, later)
            assert cached_code == 0, (jump, later)
            code = apply_command(sessions, 100, session=1, sequence=later, waiting=later - sequence)
            assert code == COMMITTED
        assert len(sessions.state_machine.applied) == 2 * WINDOW, jump


# Malformed commands.


def test_a_malformed_command_changes_nothing():
    """A malformed command does not even count as a use of its session."""
    sessions = table_with(ALICE, BOB)
    before = snapshot_of(sessions)
    # An entry without a command is malformed, and so is each of its prefixes.
    head = commands_entry(1, 1, 0)

    assert len(head) == HEAD_SIZE
    for size in range(HEAD_SIZE + 1):
        assert sessions.apply(3, SESSION_COMMAND, head[:size]) == BAD_COMMAND

    # The highest valid sequence number leaves room for one window below the limit.
    last = COUNTER_LIMIT - WINDOW - 1
    # Each pair is (sequence, waiting). The client awaits the results from `sequence - waiting` on.
    before_sequence_1 = [(0, 0), (1, 1), (5, 5)]
    wider_than_window = [(5, WINDOW), (5, 255), (WINDOW, WINDOW), (100, WINDOW)]
    too_high = [(last + 1, 0), ((1 << 32) - 1, 0)]
    for sequence, waiting in before_sequence_1 + wider_than_window + too_high:
        code = apply_command(sessions, index=3, session=1, sequence=sequence, waiting=waiting)
        assert code == BAD_COMMAND, (sequence, waiting)

    assert snapshot_of(sessions) == before
    assert not sessions.state_machine.applied

    # The highest valid sequence number is accepted.
    assert apply_command(sessions, index=4, session=1, sequence=last, waiting=0) == COMMITTED


# Eviction.


def full_table():
    """Return a session table that has no space for another session."""
    return table_with(*[client(number) for number in range(SESSIONS_MAX)])


def test_least_recently_used_session_is_evicted():
    """Thesis 6.3: all nodes must evict the same session, so the choice depends only on the log."""
    sessions = full_table()
    # Using session 1 makes session 2 the least recently used.
    apply_command(sessions, index=100, session=1, sequence=1)

    assert sessions.apply(101, OPEN_SESSION, ALICE) == COMMITTED
    assert len(sessions.ids()) == SESSIONS_MAX
    assert sessions.session_of(ALICE) == 101
    assert 1 in sessions.ids()
    assert 2 not in sessions.ids()


def test_duplicate_command_and_duplicate_opening_count_as_uses():
    sessions = full_table()

    apply_command(sessions, index=100, session=2, sequence=1)
    apply_command(sessions, index=101, session=1, sequence=1)
    apply_command(sessions, index=102, session=2, sequence=1)  # a duplicate
    # Client 2 already has session 3, so this request to open a session is a duplicate.
    sessions.apply(103, OPEN_SESSION, client(2))
    # Evict all but the two most recently used sessions.
    for number in range(SESSIONS_MAX - 2):
        sessions.apply(200 + number, OPEN_SESSION, client(100 + number))

    assert sessions.ids()[:2] == [2, 3], "session 1 was used before the repeat of 2"


def test_evicted_client_gets_a_new_session_id():
    """A command of the evicted session can thus never be mistaken for one of the new session."""
    sessions = full_table()

    # Client 1 uses its session 2. Then new clients evict every session.
    apply_command(sessions, index=100, session=2, sequence=1)
    for number in range(SESSIONS_MAX):
        sessions.apply(200 + number, OPEN_SESSION, client(100 + number))

    assert sessions.apply(300, OPEN_SESSION, client(1)) == COMMITTED
    assert sessions.session_of(client(1)) == 300, "the id is the index of the opening entry"
    assert apply_command(sessions, index=301, session=2, sequence=2) == NO_SESSION
    assert apply_command(sessions, index=302, session=300, sequence=1) == COMMITTED


# Snapshots.


def apply_mixed_entries(sessions, begin, steps):
    """Apply a fixed mix of openings, commands, duplicates and garbage from index `begin`.

    The arithmetic on `index` stands in for random choices, so its constants are arbitrary. Returns
    the result code of each entry.
    """
    results = []
    for index in range(begin, begin + steps):
        ids = sessions.ids()
        session = ids[index * 7 % len(ids)]
        if index % 5 == 0:
            code = sessions.apply(index, OPEN_SESSION, client(index * 3 % 61))
        elif index % 11 == 0:
            code = sessions.apply(index, SESSION_COMMAND, b"nonsense")
        elif index % 13 == 0:
            code = sessions.apply(index, METADATA, metadata_entry((index, 2, 3, 4, 5, 6, 7)))
        else:
            # The sequence numbers rise slowly, and at times repeat or step back.
            sequence = 1 + index // 4 + index % 3
            command = bytes([index & 255])
            code = apply_command(sessions, index, session, sequence, index % 4, command)
        results.append(code)
    return results


def test_restored_sessions_behave_like_the_originals():
    """redisraft #568: a restored table must give the same results and evict the same sessions."""
    sessions = full_table()
    apply_mixed_entries(sessions, begin=100, steps=200)
    copy = restored_copy(sessions)

    for begin in range(300, 900, 50):
        original_results = apply_mixed_entries(sessions, begin, steps=50)
        copy_results = apply_mixed_entries(copy, begin, steps=50)
        assert original_results == copy_results
        assert sessions.ids() == copy.ids()
        assert snapshot_of(sessions) == snapshot_of(copy)
        copy = restored_copy(copy)

    assert min(sessions.ids()) > 1, "sessions were evicted in the meantime"


def test_every_result_fits_into_a_snapshot():
    """The session table is part of every snapshot, where its length must fit into 16 bits."""
    sessions = full_table()

    # Fill the window of every session, with the largest codes and indexes.
    for session in sessions.ids():
        for sequence in range(1, WINDOW + 1):
            sessions.state_machine.code = 255 - sequence
            index = COUNTER_LIMIT - sequence
            apply_command(sessions, index, session, sequence, waiting=sequence - 1)
    copy = restored_copy(sessions)

    for sequence in range(1, WINDOW + 1):
        # A result is (code, index, output).
        assert copy.result(1, sequence) == (255 - sequence, COUNTER_LIMIT - sequence, 0)
    size = len(snapshot_of(sessions))
    assert size == METADATA_SIZE + SESSIONS_MAX * (SESSION_SIZE + RESULT_SIZE * WINDOW)
    assert size < 1 << 16


def test_a_damaged_snapshot_is_rejected_and_changes_nothing():
    sessions = table_with(ALICE, BOB)
    for sequence in (1, 2):
        apply_command(sessions, 2 + sequence, session=1, sequence=sequence, waiting=sequence - 1)
    snapshot_data = snapshot_of(sessions)
    # A cut just before Alice's or Bob's session leaves a valid table with fewer sessions.
    alice_size = SESSION_SIZE + 2 * RESULT_SIZE
    valid_sizes = (METADATA_SIZE, METADATA_SIZE + alice_size)

    for size in range(len(snapshot_data)):
        if size not in valid_sizes:
            truncated = Snapshot(0, 0, [snapshot_data[:size]])
            assert "session" in str(raises(ValueError, sessions.restore, truncated, b"")), size

    # A trailing byte is damage too.
    raises(ValueError, sessions.restore, Snapshot(0, 0, [snapshot_data, b"\0"]), b"")
    assert snapshot_of(sessions) == snapshot_data


# Fencing.


def test_fenced_command_is_applied_only_while_the_metadata_matches():
    sessions = table_with(ALICE)

    def apply(index, sequence, field, value):
        """Apply the one-byte command `sequence`, with the fence `metadata[field] == value`."""
        fence = metadata_fence(field, value)
        data = commands_entry(1, sequence, sequence - 1, bytes([sequence]), fence=fence)
        return sessions.apply(index, SESSION_COMMAND, data)

    sessions.apply(2, METADATA, metadata_entry((0, 0, 7, 0, 0, 0, 0)))
    assert apply(index=3, sequence=1, field=2, value=7) == COMMITTED
    assert apply(index=4, sequence=2, field=2, value=8) == FENCED

    sessions.apply(5, METADATA, metadata_entry((0, 0, 8, 0, 0, 0, 0)))
    assert apply(index=6, sequence=3, field=2, value=7) == FENCED
    assert apply(index=7, sequence=4, field=255, value=0) == FENCED, "there is no such field"

    # A repeated command gets the result of its first copy, whether or not its fence holds now.
    assert apply(index=8, sequence=1, field=2, value=7) == COMMITTED
    assert apply(index=9, sequence=2, field=2, value=8) == FENCED
    assert sessions.state_machine.applied == [b"\x01"]


def test_entry_that_ends_inside_its_fence_is_rejected():
    sessions = table_with(ALICE)
    data = commands_entry(1, 1, 0, fence=metadata_fence(field=0, value=0))

    for size in range(len(data) + 1):
        assert sessions.apply(2, SESSION_COMMAND, data[:size]) == BAD_COMMAND
