"""Client sessions: applied exactly once (thesis 6.3; replay protection rule). One test a rule."""

from raftnow.raft.message import (
    BAD_COMMAND,
    COMMITTED,
    COUNTER_LIMIT,
    FENCED,
    INDETERMINATE,
    METADATA,
    MISMATCH,
    NO_SESSION,
    OPEN_SESSION,
    SESSION_COMMAND,
)
from raftnow.raft.sessions import (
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
from tests.portable.network import raises

ALICE = client_name(0xE1, 7, 1)
BOB = client_name(0xE2, 7, 1)


class FakeStateMachine:
    """A state machine that notes its commands, and answers each with `code`."""

    def __init__(self):
        self.applied = []
        self.code = COMMITTED

    def apply(self, command):
        self.applied.append(bytes(command))
        return self.code

    def restore(self, snapshot_data):
        pass


def opened(*clients):
    """A network in which `clients` have their sessions open, at the indexes from 1 on."""
    network = Sessions(FakeStateMachine())
    for index, client in enumerate(clients):
        assert network.apply(index + 1, OPEN_SESSION, client) == COMMITTED
    return network


def give(network, index, session, sequence, waiting=0, command=b"c"):
    """Apply, at `index`, command `sequence` of `session`; returns its result."""
    return network.apply(
        index, SESSION_COMMAND, commands_entry(session, sequence, waiting, command)
    )


def client(number):
    return client_name(0xE0, number, 1)


def restored(network):
    """Another network, made of the snapshot data of `network`."""
    other = Sessions(FakeStateMachine())
    other.restore(network.snapshot(), b"")
    return other


# Opening.


def test_a_session_s_id_is_the_index_of_the_entry_that_opened_it():
    """Thesis 6.3, RegisterClient: so no id is ever given twice."""
    network = Sessions(FakeStateMachine())
    assert network.apply(17, OPEN_SESSION, ALICE) == COMMITTED
    assert network.apply(23, OPEN_SESSION, BOB) == COMMITTED
    assert network.ids() == [17, 23]
    assert (network.of_client(ALICE), network.of_client(BOB)) == (17, 23)
    assert network.of_client(client(1)) == 0 and not network.state_machine.applied
    # A client is one boot of one station: its numbers begin at 1 again.
    names = [client_name(*given) for given in ((1, 2, 3), (2, 2, 3), (1, 3, 3), (1, 2, 4))]
    assert len(set(names)) == 4 and all(len(name) == CLIENT_SIZE for name in names)


# Once.


def test_a_repeat_returns_the_first_result_and_is_not_applied():
    """Thesis 6.3; CockroachDB #10602."""
    network = opened(ALICE)
    network.state_machine.code = MISMATCH
    assert give(network, 2, 1, 1) == MISMATCH
    network.state_machine.code = COMMITTED
    assert give(network, 3, 1, 1) == give(network, 9, 1, 1) == MISMATCH
    assert give(network, 9, 1, 1, 0, b"other bytes") == MISMATCH
    assert network.state_machine.applied == [b"c"]
    assert network.result(1, 1) == (MISMATCH, 2), "and where its first copy stands"
    assert give(network, 10, 1, 2) == COMMITTED and network.state_machine.applied == [b"c", b"c"]


def test_several_that_share_an_entry_are_applied_in_a_row_each_once():
    network = opened(ALICE)
    give(network, 2, 1, 2, 1, b"two")
    several = commands_entry(1, 1, 0, b"one", b"two", b"", b"four")
    assert network.apply(3, SESSION_COMMAND, several) == COMMITTED
    assert network.state_machine.applied == [b"two", b"one", b"", b"four"]
    assert [network.result(1, n) for n in (1, 2, 3, 4, 5)] == [
        (COMMITTED, 3),
        (COMMITTED, 2),
        (COMMITTED, 3),
        (COMMITTED, 3),
        (0, 0),
    ]


def test_no_more_share_an_entry_than_a_session_remembers():
    network = opened(ALICE)
    network.apply(2, SESSION_COMMAND, commands_entry(1, 4, 3, *[b"c"] * WINDOW))
    assert len(network.state_machine.applied) == WINDOW - 3
    assert network.result(1, 4) == network.result(1, WINDOW) == (COMMITTED, 2)


# The window.


def test_what_nobody_waits_for_is_forgotten_and_never_applied():
    """A copy that comes after its client went on must not be taken for a new command."""
    network = opened(ALICE)
    give(network, 2, 1, 1)
    give(network, 3, 1, 3, 0)
    for sequence in (1, 2):
        assert network.result(1, sequence) == (INDETERMINATE, 0)
        assert give(network, 4, 1, sequence) == INDETERMINATE
    assert len(network.state_machine.applied) == 2


def test_numbers_may_jump_and_all_before_is_forgotten():
    """The slots of old results are used again, each as if it were new."""
    for jump in (WINDOW - 1, WINDOW, WINDOW + 1, 2 * WINDOW, 10 * WINDOW + 3, COUNTER_LIMIT - 50):
        network = opened(ALICE)
        for sequence in range(1, WINDOW + 1):
            give(network, 1 + sequence, 1, sequence, 0)
        sequence = WINDOW + jump
        assert give(network, 99, 1, sequence, 0) == COMMITTED
        assert len(network.state_machine.applied) == WINDOW + 1, jump
        for later in range(sequence + 1, sequence + WINDOW):
            assert network.result(1, later)[0] == 0, (jump, later)
            assert give(network, 100, 1, later, later - sequence) == COMMITTED
        assert len(network.state_machine.applied) == 2 * WINDOW, jump


# Malformed.


def test_a_malformed_command_changes_nothing():
    """It does not even count as a use of its session."""
    network = opened(ALICE, BOB)
    before, whole = network.snapshot(), commands_entry(1, 1, 0)
    assert len(whole) == HEAD_SIZE
    for size in range(HEAD_SIZE + 1):
        assert network.apply(3, SESSION_COMMAND, whole[:size]) == BAD_COMMAND
    bad = [(0, 0), (1, 1), (5, 5), (5, WINDOW), (5, 255), (WINDOW, WINDOW), (100, WINDOW)]
    last = COUNTER_LIMIT - WINDOW - 1
    for sequence, waiting in bad + [(last + 1, 0), ((1 << 32) - 1, 0)]:
        assert give(network, 3, 1, sequence, waiting) == BAD_COMMAND, (sequence, waiting)
    assert network.snapshot() == before and not network.state_machine.applied
    assert give(network, 4, 1, last, 0) == COMMITTED


# Who makes space.


def full():
    return opened(*[client(number) for number in range(SESSIONS_MAX)])


def test_the_session_that_was_used_least_lately_makes_space():
    """Thesis 6.3: which one must be agreed; here it follows from the log."""
    network = full()
    give(network, 100, 1, 1)
    assert network.apply(101, OPEN_SESSION, ALICE) == COMMITTED
    assert len(network.ids()) == SESSIONS_MAX and network.of_client(ALICE) == 101
    assert 1 in network.ids() and 2 not in network.ids()


def test_a_repeat_and_a_second_opening_are_uses():
    network = full()
    give(network, 100, 2, 1)
    give(network, 101, 1, 1)
    give(network, 102, 2, 1)
    network.apply(103, OPEN_SESSION, client(2))
    for index in range(SESSIONS_MAX - 2):
        network.apply(200 + index, OPEN_SESSION, client(100 + index))
    assert network.ids()[:2] == [2, 3], "session 1 was used before the repeat of 2"


def test_a_client_that_comes_again_gets_a_new_id():
    """So a command of its closed session can never be taken for one of the new."""
    network = full()
    give(network, 100, 2, 1)
    for number in range(SESSIONS_MAX):
        network.apply(200 + number, OPEN_SESSION, client(100 + number))
    assert network.apply(300, OPEN_SESSION, client(1)) == COMMITTED
    assert network.of_client(client(1)) == 300
    assert give(network, 301, 2, 2) == NO_SESSION and give(network, 302, 300, 1) == COMMITTED


# Snapshots.


def drive(network, begin, steps):
    """Entries `begin`..: a fixed mixture of openings, commands, repeats and nonsense."""
    results = []
    for index in range(begin, begin + steps):
        ids = network.ids()
        session = ids[index * 7 % len(ids)]
        if index % 5 == 0:
            results.append(network.apply(index, OPEN_SESSION, client(index * 3 % 61)))
        elif index % 11 == 0:
            results.append(network.apply(index, SESSION_COMMAND, b"nonsense"))
        elif index % 13 == 0:
            results.append(network.apply(index, METADATA, metadata_entry((index, 2, 3, 4, 5))))
        else:
            sequence = 1 + index // 4 + index % 3
            results.append(give(network, index, session, sequence, index % 4, bytes([index & 255])))
    return results


def test_what_comes_after_a_snapshot_is_the_same_with_and_without_it():
    """redisraft #568, and which session makes space: nodes that were sent a snapshot
    must go on as those that applied every entry."""
    network = full()
    drive(network, 100, 200)
    other = restored(network)
    for begin in range(300, 900, 50):
        assert drive(network, begin, 50) == drive(other, begin, 50)
        assert network.ids() == other.ids() and network.snapshot() == other.snapshot()
        other = restored(other)
    assert min(network.ids()) > 1, "sessions have made space in the meantime"


def test_every_result_fits_into_a_snapshot():
    """Which is a part of every snapshot, and whose length must fit into 16 bits there."""
    network = full()
    for session in network.ids():
        for sequence in range(1, WINDOW + 1):
            network.state_machine.code = 255 - sequence
            give(network, COUNTER_LIMIT - sequence, session, sequence, sequence - 1)
    other = restored(network)
    for sequence in range(1, WINDOW + 1):
        assert other.result(1, sequence) == (255 - sequence, COUNTER_LIMIT - sequence)
    assert len(network.snapshot()) == 20 + SESSIONS_MAX * (20 + 6 * WINDOW) < 3000


def test_a_damaged_snapshot_is_rejected_and_changes_nothing():
    network = opened(ALICE, BOB)
    for sequence in (1, 2):
        give(network, 2 + sequence, 1, sequence, sequence - 1)
    snapshot_data = network.snapshot()
    whole = (20, 20 + 20 + 2 * 6, len(snapshot_data))  # no session, one, both
    for size in range(len(snapshot_data)):
        if size not in whole:
            assert "session" in str(
                raises(ValueError, network.restore, snapshot_data[:size], b"")
            ), size
    raises(ValueError, network.restore, snapshot_data + b"\x00", b"")
    assert network.snapshot() == snapshot_data


# On nodes.


def test_fenced_command_is_applied_only_while_the_metadata_matches():
    network = opened(ALICE)

    def apply(index, sequence, field, value):
        fence = metadata_fence(field, value)
        data = commands_entry(1, sequence, sequence - 1, bytes([sequence]), fence=fence)
        return network.apply(index, SESSION_COMMAND, data)

    network.apply(2, METADATA, metadata_entry((0, 0, 7, 0, 0)))
    assert apply(3, 1, 2, 7) == COMMITTED
    assert apply(4, 2, 2, 8) == FENCED
    network.apply(5, METADATA, metadata_entry((0, 0, 8, 0, 0)))
    assert apply(6, 3, 2, 7) == FENCED
    assert apply(7, 4, 255, 0) == FENCED, "there is no such field"
    assert apply(8, 1, 2, 7) == COMMITTED, "a repeat has the result of the first copy"
    assert apply(9, 2, 2, 8) == FENCED, "even if its fence would hold now"
    assert network.state_machine.applied == [b"\x01"]


def test_entry_that_ends_inside_its_fence_is_rejected():
    network = opened(ALICE)
    data = commands_entry(1, 1, 0, fence=metadata_fence(0, 0))
    for size in range(len(data) + 1):
        assert network.apply(2, SESSION_COMMAND, data[:size]) == BAD_COMMAND
