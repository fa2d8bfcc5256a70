"""The journal on each backend: synced records survive, and a torn write is not seen as damage."""

from raftnow.firmware.flash.journal import Journal
from raftnow.firmware.flash.records import JournalDamaged
from raftnow.raft.state.log import Log
from raftnow.raft.state.snapshot_data import Snapshot
from raftnow.raft.wire.framing import COMMAND_MAX
from raftnow.raft.wire.message import COMMAND, NOOP
from raftnow.tools.sim.hardware.memory_storage import MemoryStorage
from tests.support.portable.backends import Memory, backends
from tests.support.portable.network import raises


def open_journal(storage):
    journal = Journal(storage)
    journal.recover()
    return journal


def write_all_kinds(backend):
    """Write records of all kinds to `backend`, and return their (begin, end) offsets."""
    journal = open_journal(backend.open())
    for write in (
        lambda: journal.epoch(1),
        lambda: journal.hard_state(term=3, vote=2),
        lambda: journal.entry(1, (1, NOOP, b"")),
        lambda: journal.entry(2, (1, COMMAND, b"old")),
        lambda: journal.entry(3, (1, COMMAND, b"older")),
        # This entry of a later term replaces entries 2 and 3.
        lambda: journal.entry(2, (3, COMMAND, bytes(COMMAND_MAX))),
        lambda: journal.hard_state(term=4, vote=0),
    ):
        write()
        journal.sync()
    return backend.storage.records


def journal_with_identity(backend):
    """Return a journal that holds only a node identity."""
    journal = open_journal(backend.open())
    journal.identity(member=3, incarnation=2, chip_id=77)
    return journal


def recover(backend):
    """Return the state that a node would find on `backend` at its next boot."""
    return Journal(backend.open()).recover()


def recover_image(image):
    """Recover a journal from the bytes `image`, and return (its state, its storage)."""
    storage = MemoryStorage(image)
    return Journal(storage).recover(), storage


def check_complete(state):
    """Assert that the recovered state `state` has everything that `write_all_kinds` wrote."""
    assert (state.term, state.vote, state.epoch) == (4, 0, 1)
    assert state.entries == [(1, NOOP, b""), (3, COMMAND, bytes(COMMAND_MAX))]


def test_a_recovered_journal_can_be_continued():
    for backend in backends():
        write_all_kinds(backend)
        check_complete(recover(backend))
        # The journal ends with term 4. Each restart adds the next term.
        for term in range(5, 9):
            journal = Journal(backend.open())
            assert journal.recover().term == term - 1
            journal.hard_state(term, vote=1)
            journal.sync()
        assert recover(backend).term == 8, backend.name


def test_a_rewritten_journal_replaces_the_old_one():
    for backend in backends():
        journal = journal_with_identity(backend)
        for term in range(1, 40):
            journal.hard_state(term, vote=1)
        # The new journal holds a snapshot up to index 7, and one entry after it.
        log = Log()
        log.restart(7, 3)
        log.append((3, COMMAND, b"eight"))

        journal.rewrite(40, 2, Snapshot(7, 3, [bytes(500)]), log)
        journal.hard_state(term=41, vote=3)
        journal.sync()

        state = recover(backend)
        assert state.identity == (3, 2, 77)
        assert (state.term, state.vote) == (41, 3)
        assert state.snapshot.parts == [bytes(500)]
        assert state.entries == [(3, COMMAND, b"eight")]
        # The rewritten journal accepts further records.
        write_all_kinds(backend)


def test_journal_without_a_snapshot_can_be_rewritten():
    for backend in backends():
        journal = journal_with_identity(backend)
        log = Log()
        log.append((1, NOOP, b""))

        # Snapshot(0, 0) covers no entries, so the rewrite must leave it out.
        journal.rewrite(1, 2, Snapshot(0, 0), log)

        state = recover(backend)
        assert state.snapshot is None
        assert state.entries == [(1, NOOP, b"")]


def test_a_damaged_journal_can_be_reset():
    for backend in backends():
        second_record_at, _ = write_all_kinds(backend)[1]
        # Damage a byte in the middle of the second record.
        backend.flip(second_record_at + 12, bit=0)

        journal = Journal(backend.open())
        raises(JournalDamaged, journal.recover)

        journal.reset(member=3, incarnation=9, chip_id=77)
        state = recover(backend)
        assert state.identity == (3, 9, 77)
        assert state.term == 0
        assert state.entries == []


def test_a_flipped_bit_in_an_acknowledged_record_is_damage():
    """Only a record's first byte, the mark, survives a flip: the majority of its bits decides."""
    for backend in backends():
        records = write_all_kinds(backend)
        for mark_at, end in records:
            backend.flip(mark_at, bit=mark_at % 8)
            check_complete(recover(backend))
            # Undo the flip. The ring backend has already done so during its recovery.
            if backend.name != "ring":
                backend.flip(mark_at, bit=mark_at % 8)

            for at in range(mark_at + 1, end):
                backend.flip(at, bit=at % 8)
                raises(JournalDamaged, recover, backend)
                backend.flip(at, bit=at % 8)
        check_complete(recover(backend))


def test_a_missing_record_is_damage():
    for backend in backends():
        records = write_all_kinds(backend)
        backend.remove(*records[1])
        raises(JournalDamaged, recover, backend)


def test_records_that_the_firmware_never_writes_are_damage():
    # The first case writes entry 2 without an entry 1. The second writes a snapshot at index 0.
    for write, reason in (
        (lambda journal: journal.entry(2, (1, NOOP, b"")), "gap"),
        (lambda journal: journal.snapshot(Snapshot(0, 3, [b"x"])), "replaces no entries"),
    ):
        for backend in backends():
            journal = journal_with_identity(backend)
            write(journal)
            journal.sync()
            assert reason in str(raises(JournalDamaged, recover, backend)), backend.name


def test_growing_journal_requests_compaction():
    """Elections make the journal grow, but they trigger no snapshot that would compact it."""
    for backend in backends():
        journal = journal_with_identity(backend)
        for term in range(1, 4000):
            journal.hard_state(term, vote=1)
            journal.sync()
            if journal.needs_compaction():
                journal.rewrite(term, 1, Snapshot(0, 0), Log())
                assert not journal.needs_compaction()
        assert recover(backend).term == 3999, backend.name


def test_counters_beyond_30_bits_are_rejected():
    journal = Journal(MemoryStorage())
    raises(ValueError, journal.hard_state, 1 << 30, 0)
    raises(ValueError, journal.epoch, -1)


# File-like storage, which a power cut may leave truncated.


def test_truncation_at_any_byte_loses_only_the_torn_record():
    backend = Memory()
    ends = [end for _, end in write_all_kinds(backend)]
    image = backend.storage.image

    for length in range(len(image)):
        state, storage = recover_image(image[:length])
        intact_ends = [end for end in ends if end <= length]
        assert storage.image == image[: max(intact_ends, default=0)], length
        # The first record sets the epoch to 1.
        assert state.epoch == (1 if intact_ends else 0)


def test_torn_tail_is_truncated_and_the_journal_stays_writable():
    backend = Memory()
    write_all_kinds(backend)
    # Tear the last record, by cutting off its last three bytes.
    torn = MemoryStorage(backend.storage.image[:-3])

    journal = open_journal(torn)
    journal.hard_state(term=8, vote=1)
    journal.sync()

    state, _ = recover_image(torn.image)
    assert state.term == 8


def test_foreign_bytes_are_damage_not_an_empty_journal():
    raises(JournalDamaged, recover_image, b"\x00" * 100)
    raises(JournalDamaged, recover_image, b"this is a text, not a journal")


def test_a_snapshot_discards_entries_of_another_leader():
    """As in the Raft paper's Figure 13, steps 6 and 7.

    The entries after a snapshot stay only if the log has the snapshot's last entry, with the same
    term. Here, all entries have term 3.
    """
    for snapshot_term, entries_left in ((3, 2), (4, 0)):
        storage = MemoryStorage()
        journal = open_journal(storage)
        for index in range(1, 10):
            journal.entry(index, (3, COMMAND, b"x"))

        journal.snapshot(Snapshot(7, snapshot_term, [b"state"]))
        # Recording the same snapshot again must change nothing.
        journal.snapshot(Snapshot(7, snapshot_term, [b"state"]))
        journal.sync()
        state, _ = recover_image(storage.image)

        assert state.snapshot.index == 7
        assert len(state.entries) == entries_left


def test_applied_index_beyond_the_log_is_damage():
    for backend in backends():
        journal = journal_with_identity(backend)
        journal.entry(1, (1, COMMAND, b"x"))
        journal.applied(1)
        journal.sync()

        journal = Journal(backend.open())
        assert journal.recover().applied_index == 1

        # The log has no entry 2.
        journal.applied(2)
        journal.sync()
        assert "an applied entry is missing" in str(raises(JournalDamaged, recover, backend))
