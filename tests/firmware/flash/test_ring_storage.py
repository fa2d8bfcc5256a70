"""Journal storage on raw flash: power cuts, failing sectors, and wear."""

from raftnow.firmware.flash.journal import Journal
from raftnow.firmware.flash.records import JournalDamaged
from raftnow.firmware.flash.ring_storage import RingStorage
from raftnow.raft.state.log import Log
from raftnow.raft.state.snapshot_data import Snapshot
from raftnow.tools.sim.hardware.memory_flash import ERASED, SECTOR, FlashPowerCut, MemoryFlash
from tests.rigs.portable.rng import Rng
from tests.support.portable.backends import IMAGE, blank_flash, erased_header
from tests.support.portable.network import raises

# Offsets in a sector, as in firmware/flash/ring_storage.py.
HEADER_AT = 12
COMPLETE_MARK_AT = 28
CLOSED_MARK_AT = 29
RECORDS_AT = 32

# The size of the records that `write_terms` writes, in bytes.
RECORD_SIZE = 21
IOCTL_ERASE = 6
EIO = 5
ENOSPC = 28
NO_SNAPSHOT = Snapshot(0, 0)


def open_journal(chip_id):
    """Boot from `chip_id`, and return (journal, recovered state)."""
    journal = Journal(RingStorage(chip_id))
    return journal, journal.recover()


def recover(chip_id):
    """Return the state that a node would find on `chip_id` at its next boot."""
    _, state = open_journal(chip_id)
    return state


def end_of(journal):
    """Return the address at which `journal` will write its next record."""
    return journal.storage._newest * SECTOR + journal.storage._write_at


def blank_journal(kind=MemoryFlash):
    """Return (an erased flash chip of class `kind`, its journal)."""
    chip_id = blank_flash(kind)
    journal, _ = open_journal(chip_id)
    return chip_id, journal


def journal_with_identity():
    """Return (flash chip, journal), where the journal holds only a node identity."""
    chip_id, journal = blank_journal()
    journal.identity(member=3, incarnation=2, chip_id=77)
    return chip_id, journal


def write_terms(journal, terms, compact_every=0):
    """Write `terms`. After each term that is a multiple of `compact_every`, compact and erase."""
    for term in terms:
        journal.hard_state(term, vote=1)
        journal.sync()
        if compact_every and term % compact_every == 0:
            journal.rewrite(term, 1, NO_SNAPSHOT, Log())
            journal.storage.background_erase()


def journal_with_terms_below(end, kind=MemoryFlash):
    """Return (flash chip, journal), with the terms from 1 to `end` - 1 written."""
    chip_id, journal = blank_journal(kind)
    write_terms(journal, range(1, end))
    return chip_id, journal


def test_complete_record_without_a_mark_is_kept_and_marked_at_the_next_boot():
    """The mark is the first byte of a record, and is programmed last, from 0xFF to 0."""
    chip_id, journal = journal_with_terms_below(4)
    at = end_of(journal) - RECORD_SIZE
    assert chip_id.image[at] == 0

    chip_id.image[at] = 0xFF
    assert recover(chip_id).term == 3
    assert chip_id.image[at] == 0


def test_one_sector_of_a_newer_format_keeps_the_journal_from_being_opened_or_written():
    for magic in b"rrn2", b"rrn9":
        for sector in 0, -1:
            chip_id, _ = journal_with_terms_below(4)
            at = sector * SECTOR % len(chip_id.image)
            chip_id.image[at : at + HEADER_AT] = erased_header(magic)
            before = bytes(chip_id.image)

            error = raises(JournalDamaged, RingStorage, chip_id)

            assert "needs newer firmware" in str(error)
            assert bytes(chip_id.image) == before


def test_header_that_only_resembles_a_newer_format_is_damage():
    bad_crc = erased_header(b"rrn2")[:-1] + b"?"
    for header in bad_crc, erased_header(b"rrn0"), erased_header(b"rrnx"), erased_header(b"rro2"):
        chip_id, _ = journal_with_terms_below(4)
        chip_id.image[-SECTOR : -SECTOR + HEADER_AT] = header

        assert recover(chip_id).term == 3


def test_after_a_torn_record_the_next_sector_is_used():
    chip_id, journal = journal_with_terms_below(4)
    old_sector = journal.storage._newest
    # A programmed byte after the last record looks like a torn write.
    chip_id.image[end_of(journal) + 30] = 0

    journal, state = open_journal(chip_id)
    assert state.term == 3

    write_terms(journal, range(4, 6))
    assert journal.storage._newest != old_sector
    assert recover(chip_id).term == 5

    # Erase both records in the new sector, so that only its header is left.
    new_records_at = journal.storage._newest * SECTOR + RECORDS_AT
    chip_id.image[new_records_at : new_records_at + 2 * RECORD_SIZE] = ERASED[: 2 * RECORD_SIZE]
    assert recover(chip_id).term == 3

    # The new sector's header refers to the last record of the old sector. Recovery therefore
    # notices if that record is missing.
    term_3_at = old_sector * SECTOR + RECORDS_AT + 2 * RECORD_SIZE
    chip_id.image[term_3_at : term_3_at + RECORD_SIZE] = ERASED[:RECORD_SIZE]
    raises(JournalDamaged, open_journal, chip_id)


def test_one_flipped_bit_neither_sets_nor_clears_a_mark():
    for bit in range(8):
        chip_id, journal = journal_with_terms_below(4)
        # Each record begins with its mark.
        next_mark_at = end_of(journal)
        last_mark_at = next_mark_at - RECORD_SIZE

        # Write one byte of a further record. Its mark is still erased, apart from one flipped bit.
        chip_id.image[next_mark_at + 4] = 0
        chip_id.image[next_mark_at] ^= 1 << bit
        assert recover(chip_id).term == 3, "the further record counts as torn"

        # Flip one bit in the mark of the last whole record, and one in its body. The mark still
        # counts as set, so recovery reports damage instead of a torn write.
        chip_id.image[last_mark_at] ^= 1 << bit
        chip_id.image[last_mark_at + 11] ^= 1 << bit
        raises(JournalDamaged, open_journal, chip_id)


def test_a_missing_sector_is_damage_not_an_older_state():
    chip_id, journal = journal_with_identity()
    write_terms(journal, range(1, 400))
    journal.rewrite(400, 1, NO_SNAPSHOT, Log())
    write_terms(journal, range(401, 700))
    image = bytes(chip_id.image)
    chain = list(journal.storage._chain)
    assert len(chain) == 2

    # Wipe each of the journal's two sectors in turn.
    for filler in (b"\xff", b"\0", b"\x55"):
        for sector in chain:
            chip_id.image[:] = image
            chip_id.image[sector * SECTOR : (sector + 1) * SECTOR] = filler * SECTOR
            raises(JournalDamaged, open_journal, chip_id)

    # A flipped bit in the header is damage, too.
    for sector in chain:
        for at in range(HEADER_AT, COMPLETE_MARK_AT):
            chip_id.image[:] = image
            chip_id.image[sector * SECTOR + at] ^= 1 << (at % 8)
            raises(JournalDamaged, open_journal, chip_id)

    # A flipped bit is harmless in the fields before the header, in a mark, or in unused byte 30.
    for sector in chain:
        for at in (0, 3, 4, 8, COMPLETE_MARK_AT, CLOSED_MARK_AT, 30):
            chip_id.image[:] = image
            chip_id.image[sector * SECTOR + at] ^= 1 << (at % 8)
            assert recover(chip_id).term == 699

    # Damage in the sectors that the journal does not use is harmless too.
    for sector in range(8):
        if sector not in chain:
            chip_id.image[:] = image
            chip_id.image[sector * SECTOR : (sector + 1) * SECTOR] = b"\x5a" * SECTOR
            assert recover(chip_id).term == 699


def test_a_lost_header_is_damage_not_an_empty_journal():
    chip_id, journal = journal_with_terms_below(4)
    chip_id.image[journal.storage._newest * SECTOR + HEADER_AT + 1] ^= 1
    assert "header" in str(raises(JournalDamaged, open_journal, chip_id))


def test_wear_is_levelled_and_counted():
    chip_id, journal = journal_with_identity()

    for term in range(1, 5000):
        write_terms(journal, [term])
        if term % 150 == 0:
            journal.rewrite(term, 1, NO_SNAPSHOT, Log())
        journal.storage.background_erase()

    storage = journal.storage
    assert storage.forced == 0
    assert max(storage._erases) - min(storage._erases) <= 1
    assert storage.erases == sum(storage._erases)
    assert storage.erases == chip_id.erases
    assert storage.erases > 30
    # Apart from the first erase of each sector, a rewrite costs about one erase.
    sectors = 8
    rewrites = 5000 // 150
    assert storage.erases < sectors + rewrites + 2

    reopened = RingStorage(chip_id)
    reopened.find()
    assert sum(reopened._erases) == storage.erases
    # The initial erases at first boot do not count towards the wear rate.
    incurred = storage.erases_incurred()
    assert storage.erases - sectors <= incurred <= storage.erases

    endurance = 100_000 * sectors  # erase cycles of all sectors together
    year_s = 31_536_000
    uptime_s = 36_000
    lifetime_s = endurance * uptime_s // incurred
    assert storage.years(uptime_s) == lifetime_s // year_s
    assert storage.years(uptime_s) > 2
    # If the same number of erases happened every minute, the flash would last less than a year.
    # That is rounded up to 1.
    assert storage.years(60) == 1, "0 would be reported as unknown"

    for sector in range(sectors):
        storage._erases[sector] = 95_000
    assert storage.years(20 * uptime_s) == lifetime_s // year_s, "a twentieth is left"
    assert storage.years(0) == 1, "a worn flash is reported even before its rate is known"


def test_storage_requests_background_erase_before_a_write_would_block():
    chip_id, journal = journal_with_identity()
    blocked_writes = 0

    # No background erase ever runs here, so some writes are forced to erase a sector first.
    for term in range(1, 2000):
        needed_erase = journal.storage.needs_erase()
        forced_before = journal.storage.forced
        write_terms(journal, [term])
        if journal.needs_compaction():
            journal.rewrite(term, 1, NO_SNAPSHOT, Log())
        if journal.storage.forced > forced_before:
            blocked_writes += 1
            assert needed_erase, "the storage did not request a background erase"

    assert blocked_writes > 3
    assert recover(chip_id).term == 1999


def test_a_bad_sector_is_skipped():
    """A sector may be bad from the beginning, or fail later."""
    chip_id = blank_flash()
    chip_id.bad = {4, 5}

    for round_ in range(4):
        journal, state = open_journal(chip_id)
        journal.identity(member=3, incarnation=2, chip_id=77)
        last = state.term + 500

        write_terms(journal, range(state.term + 1, last + 1), compact_every=100)

        if round_ == 0:
            assert journal.storage.bad == 2, "sectors 4 and 5 are counted"
        assert recover(chip_id).term == last
        # After each round, one more sector fails: first sector 0, then sector 1, and so on.
        chip_id.bad.add(round_)


def test_an_unreadable_sector_is_damage_if_it_is_in_use():
    chip_id, journal = journal_with_terms_below(400)
    chain = journal.storage._chain

    for sector in range(8):
        chip_id.unreadable = {sector}
        if sector in chain:
            raises(JournalDamaged, open_journal, chip_id)
        else:
            assert recover(chip_id).term == 399


def test_a_full_storage_raises_an_error_and_loses_nothing():
    chip_id, journal = blank_journal()
    term = 0

    # Write without compacting until the storage is full. `term` is the last term that was saved.
    try:
        while term < 10_000:
            write_terms(journal, [term + 1])
            term += 1
    except OSError as error:
        assert error.args[0] == ENOSPC

    assert 1000 < term < 10_000

    journal, state = open_journal(chip_id)
    assert state.term == term

    # The journal can still be reset.
    journal.reset(member=3, incarnation=3, chip_id=77)
    assert recover(chip_id).identity == (3, 3, 77)


def test_random_bytes_on_the_flash_are_an_empty_journal():
    chip_id = blank_flash()
    rng = Rng(5)
    for at in range(len(chip_id.image)):
        chip_id.image[at] = rng.below(256)

    journal, state = open_journal(chip_id)
    assert state.term == 0
    assert state.identity is None

    write_terms(journal, range(1, 400))
    assert recover(chip_id).term == 399


def test_a_partition_that_is_too_small_is_rejected():
    error = raises(ValueError, RingStorage, MemoryFlash(7))
    assert "8" in str(error), "the error names the minimum number of sectors"


def test_a_failed_write_is_noticed():
    """The write fails because its bytes on the flash were not erased."""
    chip_id, journal = journal_with_terms_below(4)
    at = end_of(journal)
    chip_id.image[at : at + RECORD_SIZE] = bytes(RECORD_SIZE)

    journal.hard_state(term=4, vote=1)

    assert raises(OSError, journal.sync).args[0] == EIO


class StuckBit(MemoryFlash):
    """One bit, in byte `at`, cannot be programmed."""

    at = 0

    def writeblocks(self, sector, data, offset=0):
        super().writeblocks(sector, data, offset)
        self.image[self.at] |= 1


def test_journal_recovers_after_a_write_to_a_stuck_bit():
    chip_id, journal = journal_with_terms_below(4, StuckBit)
    at = end_of(journal)
    before = bytes(IMAGE)

    for stuck_at in range(at, at + RECORD_SIZE):
        chip_id.at = stuck_at
        IMAGE[:] = before
        journal, _ = open_journal(chip_id)
        # The write succeeds only if the stuck bit has the right value already.
        try:
            write_terms(journal, [4])
            saved_term = 4
        except OSError:
            saved_term = 3
        # In both cases, the journal must keep working over three restarts.
        for term in range(saved_term, saved_term + 3):
            journal, state = open_journal(chip_id)
            assert state.term == term, (chip_id.at - at, state.term, term)
            write_terms(journal, [term + 1])


class FailingErase(MemoryFlash):
    """The first `failures` erases report success, but leave one bit programmed."""

    failures = 0

    def ioctl(self, op, arg):
        answer = super().ioctl(op, arg)
        if op == IOCTL_ERASE and self.failures:
            self.failures -= 1
            # One bit near the end of sector `arg` stays programmed.
            self.image[arg * SECTOR + 4000] = 0xFE
        return answer


def test_a_failed_erase_is_noticed():
    chip_id = blank_flash(FailingErase)
    chip_id.failures = 2

    journal, _ = open_journal(chip_id)
    assert journal.storage.bad == 2

    write_terms(journal, range(1, 400))
    assert recover(chip_id).term == 399


class HalfErasing(MemoryFlash):
    """Flash that loses power during an erase, leaving the first bytes of the sector intact."""

    def ioctl(self, op, arg):
        # Any `cut_at` other than 0 asks for a power cut during the next erase.
        if op != IOCTL_ERASE or not self.cut_at:
            return super().ioctl(op, arg)
        # Of sector `arg`, only the header and the first few records get erased.
        start = arg * SECTOR
        self.image[start + HEADER_AT : start + 100] = ERASED[HEADER_AT:100]
        raise FlashPowerCut()


def test_a_half_erased_sector_is_not_taken_for_an_erased_one():
    chip_id, journal = blank_journal(HalfErasing)
    journal.identity(member=3, incarnation=2, chip_id=77)
    while journal.storage.dirty:
        journal.storage.background_erase()
    write_terms(journal, range(1, 400))
    journal.rewrite(400, 1, NO_SNAPSHOT, Log())
    # With HalfErasing, any `cut_at` other than 0 cuts the power during the next erase.
    next_erase = 1_000_000
    never = 0
    chip_id.cut_at = next_erase

    # Cut the power during up to eight erases in a row, and reboot after each.
    for _ in range(8):
        raises(FlashPowerCut, journal.storage.background_erase)
        chip_id.cut_at = never
        journal, state = open_journal(chip_id)
        assert state.term == 400
        chip_id.cut_at = next_erase
        if not journal.storage.dirty:
            break

    chip_id.cut_at = never
    write_terms(journal, range(401, 1600))

    assert recover(chip_id).term == 1599


def test_a_missing_page_is_damage_not_a_torn_record():
    """A record without its mark looks torn. But more records follow it, so it must be damaged."""
    chip_id, journal = journal_with_terms_below(60)
    at = journal.storage._newest * SECTOR + RECORDS_AT + 10 * RECORD_SIZE

    # Erase a page of 256 bytes, starting at the 11th of the 59 records.
    chip_id.image[at : at + 256] = ERASED[:256]

    raises(JournalDamaged, open_journal, chip_id)


def test_missing_marks_are_completed_at_the_next_start():
    """Without the `complete` and `closed` marks, the later loss of a sector would go unnoticed."""
    chip_id, journal = journal_with_identity()
    write_terms(journal, range(1, 10))
    replaced = journal.storage._newest
    journal.rewrite(10, 1, NO_SNAPSHOT, Log())
    write_terms(journal, range(11, 250))
    # The rewritten journal spans two sectors.
    first, second = journal.storage._chain

    # A mark is 0 when fully programmed, and 0xFF when missing. Any other value is a partly
    # programmed mark.
    for sector, at, torn in (
        (replaced, CLOSED_MARK_AT, 0xFF),
        (first, COMPLETE_MARK_AT, 0x07),
        (first, CLOSED_MARK_AT, 0x3F),
    ):
        address = sector * SECTOR + at
        assert chip_id.image[address] == 0
        chip_id.image[address] = torn
        assert recover(chip_id).term == 249
        assert chip_id.image[address] == 0, (sector, at)


def test_incomplete_rewrite_is_erased_newest_sector_first():
    """If a power cut interrupts this cleanup, each remaining sector still has its predecessors."""
    chip_id, journal = journal_with_identity()
    write_terms(journal, range(1, 10))
    # Power is lost before the rewrite is complete.
    journal.storage.finish = lambda: None
    log = Log()
    log.restart(1, 1)
    larger_than_a_sector = Snapshot(1, 1, [bytes(6000)])
    journal.rewrite(10, 1, larger_than_a_sector, log)
    before = bytes(chip_id.image)

    for seed in range(40):
        chip_id = MemoryFlash(8, Rng(seed), IMAGE)
        chip_id.image[:] = before
        # Opening the journal starts the cleanup. Cut the power at one of its first five operations.
        chip_id.cut_at = 1 + seed % 5
        try:
            open_journal(chip_id)
        except FlashPowerCut:
            pass
        chip_id.power_on()
        assert recover(chip_id).term == 9


def test_erase_counts_survive_a_power_cut():
    """The power is cut between an erase and the write of the new count."""
    chip_id, journal = journal_with_terms_below(4)
    # Wipe the erase count of sector 7, which is stored before the header.
    chip_id.image[7 * SECTOR : 7 * SECTOR + HEADER_AT] = ERASED[:HEADER_AT]
    storage = RingStorage(chip_id)

    storage.find()

    assert min(storage._erases) > 0


class WeakBitReads:
    """A fake Rng that makes weak bits read as always programmed, or always erased."""

    def __init__(self, programmed):
        self._programmed = programmed

    def below(self, n):
        return n - 1 if self._programmed else 0


def make_weak(chip_id, at):
    """Make the programmed bits at `at` weak, as a power cut during programming does."""
    programmed_bits = ~chip_id.image[at] & 0xFF  # On flash, a programmed bit is 0.
    # A weak bit is stored as erased, but any read may see it as programmed.
    chip_id.image[at] |= programmed_bits
    chip_id.weak = {at: programmed_bits}


def test_weak_bit_is_resolved_at_the_next_boot():
    """`make powercuts` found a record that read as torn at one boot, and complete at the next."""
    for where in ("record", "header"):
        for is_programmed_first, is_programmed_later in ((True, False), (False, True)):
            chip_id, journal = blank_journal()
            while journal.storage.dirty:
                journal.storage.background_erase()
            # This many records take two sectors.
            write_terms(journal, range(1, 250))
            first, newest = journal.storage._chain

            if where == "record":
                # The weak bit is in the checksum of the last record, which has no mark yet.
                at = end_of(journal) - 2
                chip_id.image[end_of(journal) - RECORD_SIZE] = 0xFF
            else:
                # The weak bit is in the header of the newest sector.
                start = newest * SECTOR
                at = start + HEADER_AT
                # The newest sector has no records yet, and the one before it is not closed.
                chip_id.image[start + RECORDS_AT : start + SECTOR] = ERASED[RECORDS_AT:]
                chip_id.image[first * SECTOR + CLOSED_MARK_AT] = 0xFF
            make_weak(chip_id, at)
            # The weak bit reads one way at the first boot, and the other way at the second. A term
            # that was saved between the two boots must survive.
            chip_id._rng = WeakBitReads(is_programmed_first)
            journal, state = open_journal(chip_id)
            write_terms(journal, (1000,))
            chip_id._rng = WeakBitReads(is_programmed_later)

            assert recover(chip_id).term == 1000, (where, is_programmed_first)


def test_spool_survives_a_compaction_and_leaves_nothing_behind():
    chip_id, journal = journal_with_identity()
    spool = journal.storage.spool
    data = bytes(range(250)) * 20

    # Fill the spool out of order, then compact the journal several times.
    spool.reset(len(data))
    for offset in (4000, 0, 3000, 2000, 1000):
        spool.write(offset, data[offset : offset + 1000])
    write_terms(journal, range(1, 20), compact_every=5)
    assert spool.read(0, 9999) == data
    # This read crosses from the spool's first sector into its second.
    assert spool.read(4060, 8) == data[4060:4068]

    # A restart keeps the journal, but discards the spool.
    journal, state = open_journal(chip_id)
    assert state.term == 19
    assert not journal.storage.spool.size

    # These writes use every sector again.
    write_terms(journal, range(20, 100), compact_every=5)
    assert recover(chip_id).term == 99
    assert not journal.storage.bad


def test_spool_does_not_return_to_a_sector_with_a_stuck_bit():
    """The spool must retry in another sector, even if the journal still ends in the same one."""
    chip_id, journal = journal_with_terms_below(2, StuckBit)
    storage = journal.storage
    data = bytes(100)
    # The stuck bit is in the sector that the spool tries first.
    chip_id.at = (storage._newest + 1) * SECTOR + 50
    is_intact = []

    for _ in range(2):
        while storage.dirty:
            storage.background_erase()
        storage.spool.reset(len(data))
        storage.spool.write(0, data)
        is_intact.append(storage.spool.read(0, len(data)) == data)
        storage.spool.reset(0)  # Give the sector back.

    assert is_intact == [False, True]


def test_journal_takes_precedence_over_the_spool():
    _, journal = journal_with_identity()
    journal.sync()
    spool = journal.storage.spool

    # The journal occupies one of the eight sectors, so the spool can get only seven. A sector
    # holds about 4000 bytes. A `size` of 0 means that `reset` could not reserve the space.
    spool.reset(8 * 4000)
    assert not spool.size

    spool.reset(7 * 4000)
    assert spool.size

    # A compaction needs another sector, and takes it from the spool.
    write_terms(journal, range(1, 6), compact_every=5)
    spool.write(0, b"lost")
    assert not spool.size
    assert spool.read(0, 4) == b""


def test_read_buffer_of_a_damaged_journal_is_freed():
    flash = MemoryFlash(16)
    journal = Journal(RingStorage(flash))
    journal.recover()
    journal.reset(member=1, incarnation=1, chip_id=77)
    flash.writeblocks(journal.storage._chain[0], b"\0", 41)  # in the first record
    journal = Journal(RingStorage(flash))
    raises(JournalDamaged, journal.recover)

    journal.reset(member=1, incarnation=2, chip_id=77)

    assert journal.storage._buffer is None
