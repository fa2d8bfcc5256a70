"""Where a node's journal is stored: raw NOR flash, a ring of sectors of 4 KB, erased ahead.

    | erased: magic u32, erases u32, CRC-32 u32 |                                  bytes 0-11
    | opened: number u32, previous u32, before u32, CRC-32 u32 | complete | closed |    12-29
    | records ...                                                                       32-4095

Programming clears bits, and an erase sets all bits of a sector. "Erased" is written after each
erase: a sector without it may be only half erased. "Opened" is written when the sector is taken
into use. `number` is higher than any before. `previous` is the number of the sector that this one
continues, 0 in the first sector of a state. `before` is the sequence number of the last record in
that sector.

`complete` and `closed` are marks: bytes that are programmed to 0, of which most bits decide. A new
state counts once its first sector is marked `complete`. Only then are the sectors of the old state
erased. A sector is marked `closed` when the next one is opened. So if the newest sector that a
node finds is closed, sectors are missing, and the node must not vote. Together, this means that
an older state is never taken for the newest. docs/inside.md has a drawing.
"""

from array import array
from binascii import crc32
from struct import pack_into, unpack_from

from raftnow.firmware.storage.base import JournalDamaged, JournalStorage, is_marked
from raftnow.raft.message import const

SECTOR = const(4096)
_SECTORS_MIN = const(8)
_MAGIC = const(0x316E7272)  # "rrn1"
_OPENED = const(12)
_COMPLETE = const(28)
_CLOSED = const(29)
_RECORDS = const(32)

# What a sector is used for.
_DIRTY = const(0)  # nothing: it has to be erased
_READY = const(1)  # nothing: it is erased
_TAKEN = const(2)  # the present state, or the new one that is being written
_BAD = const(3)  # nothing: it cannot be erased or read

_AHEAD_AT_BOOT = const(2)
_RESERVE = const(3)  # sectors: enough to rewrite a state
_GROWS_MAX = const(6)  # sectors until a state is rewritten: at boot, all of them are read
_RUN_MAX = const(512)  # bytes of records that are programmed together
_ERASE = const(6)  # ioctl
_NUMBERS_APART = const(1000)  # more than are skipped in a row by states that were never completed
_ENOSPC = const(28)
_EIO = const(5)
_INVALID_HEADER = bytes(_COMPLETE)  # makes a header invalid; the marks stay as they are
_NO_RECORD = const(8)  # this many zeros after a record's mark make the record invalid
_BLANK = b"\xff" * 128
_MARK = b"\0"


class RingStorage(JournalStorage):
    """Storage on `partition`, an `esp32.Partition` with blocks of 4096 bytes. Raises ValueError if
    it is too small."""

    def __init__(self, partition):
        super().__init__()
        count = partition.ioctl(4, 0)
        if count < _SECTORS_MIN or partition.ioctl(5, 0) != SECTOR:
            raise ValueError(
                "the partition has %d sectors, but the journal needs %d of %d bytes"
                % (count, _SECTORS_MIN, SECTOR)
            )
        self.sectors = count
        self._flash = partition
        self._uses = bytearray(count)  # of each sector: _DIRTY, _READY, _TAKEN or _BAD
        self._erases = array("I", [0] * count)  # of each sector since it was new
        self._chain = []  # sectors of the state, oldest first
        self._previous_sequences = []  # at boot: the last record before each sector of the state
        self._rewriting = False
        self._replaced = -1  # the newest sector of the state that is being replaced
        self._length_at_rewrite = 1  # sectors that the state had when it was rewritten
        self._newest = -1  # the sector that is being written
        self._number = 0  # number of that sector
        self._highest = 0  # the highest number that any sector has had
        self._opened = 0  # sectors since boot
        self._at = SECTOR  # where the next record goes
        self._run = bytearray(_RUN_MAX)  # records that are not programmed yet
        self._run_view = memoryview(self._run)
        self._starts = []  # where in `_run` each record begins
        self._length = 0  # bytes of all records in `_run`
        self._small = bytearray(len(_BLANK))
        self._view = memoryview(self._small)
        self._part = 0  # position in `_chain` of the sector that is being read
        self._buffer = None  # contents of that sector
        self._pos = 0  # where in `_buffer` the next read begins
        self._end = 0  # where in `_buffer` the records end, and only blank bytes follow

    def erases_incurred(self):
        return self._opened

    def lifetime_erases(self):
        return sum(self._erases)

    # Recovery.

    def find(self):
        """Go to the start of the newest complete state. Call this once, before `read`. Raises
        JournalDamaged."""
        opened, orphan, torn = self._scan()
        chain = []
        lost = 0
        while opened:
            number = max(opened)
            chain, lost = _chain_to(number, opened)
            if lost or self._has_mark(opened[chain[0]][0], _COMPLETE):
                break
            # The power went before this state was complete, so it never counted. The newest sector
            # goes first: if the power goes again meanwhile, the rest is still an incomplete state.
            while chain:
                number = chain.pop()
                self._invalidate(opened.pop(number)[0])
        if lost:
            raise JournalDamaged("sector number %d of the journal is missing" % lost)
        if not chain:
            if orphan >= 0:
                raise JournalDamaged("sector %d of the journal has lost its header" % orphan)
            self._settle(torn)
            self._newest = -1
            self._erase_ahead()
            return
        self._newest = opened[number][0]
        self._number = number
        if self._has_mark(self._newest, _CLOSED):
            raise JournalDamaged("the sector after number %d of the journal is missing" % number)
        # A power cut may have left out or torn what follows: write it again.
        self._settle(torn)
        self._head(self._newest, number, *opened[number][1:])
        self._mark(opened[chain[0]][0], _COMPLETE)
        older = [n for n in opened if n < chain[0]]
        if older:
            self._mark(opened[max(older)][0], _CLOSED)
        for number in chain[:-1]:
            self._mark(opened[number][0], _CLOSED)
        for number in chain:
            self._chain.append(opened[number][0])
            self._previous_sequences.append(opened[number][2])
            self._use(opened[number][0], _TAKEN)
        self._erase_ahead()
        self._buffer = bytearray(SECTOR)
        self._load(0)

    def _scan(self):
        """Read all headers. Returns {number: (sector, previous, before)} of the sectors in use, one
        sector with records but without a valid header (-1: there is none), and the sectors whose
        header is torn."""
        opened = {}
        orphan = -1
        torn = []
        head = self._view[:_RECORDS]
        self.dirty = self.sectors
        for sector in range(self.sectors):
            try:
                self._flash.readblocks(sector, head, 0)
            except OSError:
                self._use(sector, _BAD)
                continue
            erased = _is_good(head, 0, _OPENED) and unpack_from("<I", head)[0] == _MAGIC
            if erased:
                self._erases[sector] = unpack_from("<I", head, 4)[0]
            if _is_good(head, _OPENED, _COMPLETE):
                number, previous, before = unpack_from("<III", head, _OPENED)
                if number in opened:
                    raise JournalDamaged("two sectors of the journal have number %d" % number)
                opened[number] = (sector, previous, before)
            elif erased and head[_OPENED:] == _BLANK[: _RECORDS - _OPENED]:
                self._use(sector, _READY)
            else:
                if head[:_COMPLETE] != _INVALID_HEADER:
                    torn.append(sector)
                if erased and is_marked(head[_COMPLETE]) and not self._is_blank(sector, _RECORDS):
                    orphan = sector
        if opened:
            self._highest = max(opened)
            self._newest = opened[self._highest][0]
        if self.bad:
            # A bad sector may become readable again. Its number must not be the highest then.
            self._highest += _NUMBERS_APART
        most = max(self._erases)
        for sector in range(self.sectors):
            # The power went right after an erase, before the count was written. Sectors wear alike.
            self._erases[sector] = self._erases[sector] or most
        return opened, orphan, torn

    def _settle(self, torn):
        """Make torn headers invalid for good. A bit that a power cut left between 0 and 1 may be
        read either way: the same header could be valid at the next boot."""
        for sector in torn:
            self._invalidate(sector)

    def _load(self, part):
        self._part = part
        try:
            self._flash.readblocks(self._chain[part], self._buffer, 0)
        except OSError:
            raise JournalDamaged("sector %d of the journal cannot be read" % self._chain[part])
        end = SECTOR
        while end and self._buffer[end - len(_BLANK) : end] == _BLANK:
            end -= len(_BLANK)
        while end > _RECORDS and self._buffer[end - 1] == 0xFF:
            end -= 1
        self._pos = _RECORDS
        self._end = max(end, _RECORDS)

    def read(self, n):
        """The next `n` bytes of this part, fewer at its end. A part is a sector."""
        if self._pos >= self._end:
            return b""
        chunk = bytes(self._buffer[self._pos : self._pos + n])
        self._pos += len(chunk)
        return chunk

    def next_part(self):
        """Go to the next part. Returns the sequence number of the last record before it, None if
        there are no more parts."""
        if self._part + 1 < len(self._chain):
            self._load(self._part + 1)
            return self._previous_sequences[self._part]
        if self._chain:
            self._at = self._pos
        self._buffer = None
        self._previous_sequences = []
        return None

    def location(self, at):
        """Where byte `at` of this part is, for people."""
        if not self._chain:
            return "the empty journal"
        return "byte %d of sector %d" % (_RECORDS + at, self._chain[self._part])

    def is_torn(self, at, is_short):
        """True if a power cut explains that there is no valid record at byte `at` of this part;
        `is_short`: the part ends within the record."""
        at += _RECORDS
        return not is_marked(self._buffer[at]) and self._end - at <= _RUN_MAX

    def mark(self, at):
        """Set the missing mark of the record at byte `at` of this part, which is complete. Call
        this before anything depends on the record."""
        # A bit of the record itself may be undecided: program it again (see _settle).
        begin = _RECORDS + at
        sector = self._chain[self._part]
        self._program(sector, begin + 1, self._buffer[begin + 1 : self._pos])
        self._mark(sector, begin)

    def cut(self, at):
        """Drop the torn record at byte `at` of the last part. The next record opens a new
        sector."""
        begin = _RECORDS + at + 1
        try:
            self._program(self._newest, begin, bytes(min(_NO_RECORD, SECTOR - begin)))
        except OSError:
            pass  # a bit cannot be programmed: the other zeros are enough
        self._at = SECTOR

    # Writing.

    def append(self, record, sequence):
        super().append(record, sequence)
        size = len(record)
        if self._length + size > _RUN_MAX or self._at + size > SECTOR:
            self.sync()
        if self._at + size > SECTOR:
            self._open(sequence - 1)
        begin = self._length
        self._run[begin : begin + size] = record
        self._run[begin] = 0xFF
        self._starts.append(begin)
        self._length += size
        self._at += size

    def sync(self):
        """Return when everything that was appended is durable.

        Programs all waiting records together, then their marks. Bytes that are programmed to 0xFF
        stay as they are."""
        if not self._length:
            return
        at = self._at - self._length
        self._program(self._newest, at, self._run_view[: self._length])
        end = self._starts[-1] + 1
        for begin in range(0, end, len(_BLANK)):
            size = min(len(_BLANK), end - begin)
            self._run[begin : begin + size] = _BLANK[:size]
        for start in self._starts:
            self._run[start] = 0
        self._flash.writeblocks(self._newest, self._run_view[:end], at)
        for start in self._starts:
            if not self._has_mark(self._newest, at + start):
                raise OSError(_EIO)
        self._starts.clear()
        self._length = 0

    def begin(self):
        """Begin a new state: what is appended from now on, up to `finish`."""
        self._starts.clear()
        self._length = 0
        self._replaced = self._newest
        self._rewriting = True
        self._chain = []
        self._at = SECTOR

    def finish(self):
        """Replace the old state by the new one, in one atomic step; returns when that is durable.
        After a power cut before that, the old state is still there."""
        self.sync()
        self._program(self._chain[0], _COMPLETE, _MARK)
        if self._replaced >= 0 and self._replaced not in self._chain:
            self._mark(self._replaced, _CLOSED)
        self._rewriting = False
        self._length_at_rewrite = len(self._chain)
        for sector in range(self.sectors):
            if self._uses[sector] == _TAKEN and sector not in self._chain:
                self._use(sector, _DIRTY)

    def discard(self):
        """The old state need not survive a power cut any more: its sectors may be erased before a
        new one is complete."""
        for sector in self._chain:
            self._use(sector, _DIRTY)

    def needs_compaction(self):
        """True if the state would take much less space if it was rewritten."""
        most = min(_GROWS_MAX, (self.sectors - self.bad) // 4)
        return len(self._chain) - self._length_at_rewrite >= most

    def _open(self, before):
        """Open the next sector; `before`: sequence number of the last record in the present one."""
        previous = self._number if self._chain else 0
        while True:
            sector = self._take()
            self._highest += 1
            try:
                self._head(sector, self._highest, previous, before)
                break
            except OSError:
                self._invalidate(sector)
                self._use(sector, _BAD)
        if self._chain:
            self._mark(self._newest, _CLOSED)
        elif not self._rewriting:
            self._program(sector, _COMPLETE, _MARK)  # there is no older state
        self._use(sector, _TAKEN)
        self._chain.append(sector)
        self._opened += 1
        self._newest = sector
        self._number = self._highest
        self._at = _RECORDS

    def _head(self, sector, number, previous, before):
        """Write into the header of `sector` that it is opened."""
        head = self._small
        pack_into("<III", head, 0, number, previous, before)
        pack_into("<I", head, 12, crc32(self._view[:12]))
        self._program(sector, _OPENED, bytes(head[:16]))

    def _take(self):
        """An erased sector. If none was erased ahead, a write waits here for an erase."""
        while not self.ready:
            if not self.dirty:
                raise OSError(_ENOSPC)
            self.forced += 1
            self._erase(self._next(_DIRTY))
        return self._next(_READY)

    # In quiet moments.

    def background_erase(self):
        """Erase one sector, if any is dirty. The node is deaf meanwhile."""
        if self.dirty:
            self._erase(self._next(_DIRTY))

    def needs_erase(self):
        """True if one of the next writes may have to wait for an erase, unless `background_erase`
        is called."""
        return self.ready < _RESERVE and self.dirty > 0

    def _erase_ahead(self):
        """At boot, nobody waits for this node yet."""
        while self.ready < _AHEAD_AT_BOOT and self.dirty:
            self.background_erase()

    def _next(self, use):
        """The next sector around the ring that is used for `use`. So all sectors wear alike."""
        sector = self._newest
        for _ in range(self.sectors):
            sector = (sector + 1) % self.sectors
            if self._uses[sector] == use:
                return sector

    def _erase(self, sector):
        self.erases += 1
        try:
            # Invalid first: the header of a half erased sector must not look valid.
            self._flash.writeblocks(sector, _INVALID_HEADER, 0)
            self._flash.ioctl(_ERASE, sector)
            if not self._is_blank(sector, 0):
                raise OSError(_EIO)
            self._erases[sector] += 1
            head = self._small
            pack_into("<II", head, 0, _MAGIC, self._erases[sector])
            pack_into("<I", head, 8, crc32(self._view[:8]))
            self._program(sector, 0, bytes(head[:_OPENED]))
        except OSError:
            self._use(sector, _BAD)
            return
        self._use(sector, _READY)

    # The chip.

    def _use(self, sector, use):
        """Sector `sector` is used for `use` from now on."""
        for what, change in ((self._uses[sector], -1), (use, 1)):
            if what == _DIRTY:
                self.dirty += change
            elif what == _READY:
                self.ready += change
            elif what == _BAD:
                self.bad += change
        self._uses[sector] = use

    def _program(self, sector, at, data):
        """Clear bits of `sector`, and read them back. Raises OSError if they are not as
        expected."""
        self._flash.writeblocks(sector, data, at)
        for begin in range(0, len(data), len(_BLANK)):
            chunk = data[begin : begin + len(_BLANK)]
            back = self._view[: len(chunk)]
            self._flash.readblocks(sector, back, at + begin)
            if back != chunk:
                raise OSError(_EIO)

    def _has_mark(self, sector, at):
        self._flash.readblocks(sector, self._view[:1], at)
        return is_marked(self._small[0])

    def _mark(self, sector, at):
        """Set a mark, or complete it. If some of its bits fail, the others are enough."""
        try:
            self._program(sector, at, _MARK)
        except OSError:
            pass

    def _invalidate(self, sector):
        """Make the header of `sector` invalid: it is not part of the journal any more."""
        try:
            self._program(sector, 0, _INVALID_HEADER)
        except OSError:
            pass  # later sectors get higher numbers, so this one does not count

    def _is_blank(self, sector, at):
        """True if nothing is programmed from byte `at` to the end of `sector`."""
        while at < SECTOR:
            at = min(at, SECTOR - len(_BLANK))  # always a full chunk: that makes no garbage
            self._flash.readblocks(sector, self._small, at)
            if self._small != _BLANK:
                return False
            at += len(_BLANK)
        return True


def _is_good(head, begin, end):
    """True if the last four of the bytes from `begin` to `end` are the CRC of the others."""
    return crc32(head[begin : end - 4]) == unpack_from("<I", head, end - 4)[0]


def _chain_to(number, opened):
    """(numbers of the sectors of the state that ends with sector `number`, oldest first; the number
    of one that is missing, 0 if none is)."""
    chain = []
    while number:
        if number not in opened:
            return chain, number
        chain.insert(0, number)
        previous = opened[number][1]
        if previous >= number:
            return chain, previous
        number = previous
    return chain, 0
