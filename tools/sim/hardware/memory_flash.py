"""An in-memory flash chip with the interface of `esp32.Partition`, which can hold a littlefs.

As on a real chip, a write can only clear bits until the sector is erased.

Set `cut_at` to n to cut the power during the n-th write or erase from now. That operation is partly
done and raises FlashPowerCut, and nothing changes until `power_on` is called.
"""

from errno import EIO

TYPE_CHECKING = False  # MicroPython has no module `typing`
if TYPE_CHECKING:
    import builtins
    from collections.abc import Sequence
    from typing import Protocol

    from raftnow.raft.interfaces import Buffer

    # A write is (address, data). A sector erase is (address, None).
    Operation = tuple[int, bytes | None]

    # A leading `__` makes a parameter positional-only: MicroPython cannot parse `/`.
    class OperationLog(Protocol):
        """A receiver of each write and erase, such as a list."""

        def append(self, __operation: Operation) -> object: ...

    class Rng(Protocol):
        """A source of random numbers."""

        def below(self, __n: int) -> int: ...
        def pick(self, __some: Sequence[int]) -> int: ...
        def bytes(self, __n: int) -> builtins.bytes: ...


SECTOR = 4096
# ESP-IDF writes this many bytes at a time.
BURST = 64
ERASED = b"\xff" * SECTOR

# Operations of a block device's `ioctl`.
_BLOCK_COUNT = 4
_BLOCK_SIZE = 5
_ERASE_BLOCK = 6

# If the power fails during a write or an erase, the outcome is one of these.
_EFFECTS = 5
_NOTHING, _EVERYTHING, _A_PART, _RANDOM_BITS, _NEARLY_ALL = range(_EFFECTS)


class FlashPowerCut(Exception):
    """The power was cut in the middle of an operation."""


class MemoryFlash:
    """A flash chip with fault injection.

    Args:
        sectors: The size in sectors, if no `image` is given.
        rng: A random source that chooses the effect of a power cut.
        image: The initial contents, a bytearray.

    Attributes:
        image: The chip's contents.
        bad: Sectors that cannot be erased.
        unreadable: Sectors that cannot be read.
        log: None, or an OperationLog that receives every operation.
        weak: {address: bits} that a power cut left between 0 and 1. They read randomly until they
            are fully written or erased.
    """

    def __init__(
        self, sectors: int = 8, rng: Rng | None = None, image: bytearray | None = None
    ) -> None:
        self.image = bytearray(ERASED * sectors) if image is None else image
        self.sectors = len(self.image) // SECTOR
        self.erases = 0
        self.cut_at = 0
        self.is_off = False
        self.bad = set()
        self.unreadable = set()
        self.log: OperationLog | None = None
        self.weak = {}
        self._rng = rng

    def power_on(self) -> None:
        self.is_off = False
        self.cut_at = 0

    def readblocks(self, sector: int, buffer: bytearray, offset: int = 0) -> None:
        begin = self._address_of(sector, offset, len(buffer))
        end = begin + len(buffer)
        for bad_sector in self.unreadable:
            overlaps = begin < (bad_sector + 1) * SECTOR and end > bad_sector * SECTOR
            if overlaps:
                raise OSError(EIO)

        buffer[:] = self.image[begin:end]
        # Each weak bit reads as 0 or 1 at random.
        for at, bits in self.weak.items():
            if begin <= at < end:
                assert self._rng is not None, "weak bits need an rng"
                buffer[at - begin] &= ~(bits & self._rng.below(256))

    def writeblocks(self, sector: int, data: Buffer, offset: int) -> None:
        address = self._address_of(sector, offset, len(data))
        self._perform((address, bytes(data)))

    def ioctl(self, op: int, arg: int) -> int:
        """Perform the block device operation `op`. For an erase, `arg` is the sector."""
        if op == _BLOCK_COUNT:
            return self.sectors
        if op == _BLOCK_SIZE:
            return SECTOR
        if op != _ERASE_BLOCK:  # The other operations (mount, unmount and sync) need no action.
            return 0
        if arg in self.bad:
            raise OSError(EIO)
        address = self._address_of(arg, 0, SECTOR)
        self._perform((address, None))  # An operation without data is an erase.
        return 0

    def _address_of(self, sector: int, offset: int, size: int) -> int:
        """Return the address of an access. Raises OSError if it does not lie within the flash."""
        begin = sector * SECTOR + offset
        if not 0 <= begin <= len(self.image) - size:
            raise OSError(-260, "ESP_ERR_INVALID_SIZE")
        return begin

    def _perform(self, operation: Operation) -> None:
        """Count, log and apply a write or an erase. Raises FlashPowerCut if a cut is due."""
        if self.is_off:
            raise FlashPowerCut()
        _, data = operation
        if data is None:
            self.erases += 1
        if self.log is not None:
            self.log.append(operation)
        if self.cut_at:  # A power cut is planned. Count down the operations until it is due.
            self.cut_at -= 1
            if not self.cut_at:
                self.is_off = True
                assert self._rng is not None, "a power cut needs an rng"
                apply_interrupted(self.image, operation, self._rng, self.weak)
                raise FlashPowerCut()
        apply_operation(self.image, operation, self.weak)


def apply_operation(
    image: bytearray, operation: Operation, weak: dict[int, int] | None = None
) -> None:
    """Apply an operation to `image` in full.

    The operation is (offset, data) to program bytes, or (offset, None) to erase a sector.
    """
    at, data = operation
    if weak:
        _update_weak_bits(weak, at, data)
    if data is None:
        image[at : at + SECTOR] = ERASED
    elif image[at : at + len(data)] == ERASED[: len(data)]:
        # A fast path for the usual case, a write to erased flash.
        image[at : at + len(data)] = data
    else:
        # Programming can only clear bits, so the new bytes are ANDed with the old ones.
        old = _as_integer(image[at : at + len(data)])
        image[at : at + len(data)] = (old & _as_integer(data)).to_bytes(len(data), "little")


def _as_integer(data: Buffer) -> int:
    """Return `data` as one integer. Bit operations on it are far faster than a loop over bytes."""
    return int.from_bytes(data, "little")


def _update_weak_bits(weak: dict[int, int], at: int, data: bytes | None) -> None:
    """Forget the weak bits that a complete operation has made stable.

    An erase (`data` is None) makes its whole sector stable. A write stabilizes only the bits that
    it clears.
    """
    for address in list(weak):
        if data is None:
            if at <= address < at + SECTOR:
                del weak[address]
        elif at <= address < at + len(data):
            weak[address] &= data[address - at]


def apply_interrupted(
    image: bytearray, operation: Operation, rng: Rng, weak: dict[int, int]
) -> None:
    """Apply an operation that is interrupted by a power cut.

    The effect is chosen at random: nothing, everything, a part, random bits, or all but a few bits,
    which become `weak`. A partial write keeps the first bytes, because a chip writes in order. A
    partial erase hits any range, because the order of erasing is unknown.
    """
    at, data = operation
    effect = rng.below(_EFFECTS)
    if effect == _NOTHING:
        return
    if effect == _EVERYTHING:
        apply_operation(image, operation, weak)
    elif effect == _NEARLY_ALL:
        _apply_with_weak_bits(image, operation, rng, weak)
    elif data is None:  # an erase, with the effect _A_PART or _RANDOM_BITS
        _erase_partly(image, at, effect, rng)
    elif effect == _A_PART:  # a write, with the effect _A_PART
        written_bytes = rng.below(len(data))
        apply_operation(image, (at, data[:written_bytes]), weak)
    else:  # a write, with the effect _RANDOM_BITS
        # Write some whole bursts, and then random bits of the next burst.
        whole_bursts = rng.below(len(data)) // BURST
        written_bytes = whole_bursts * BURST
        apply_operation(image, (at, data[:written_bytes]), weak)
        for i in range(written_bytes, min(written_bytes + BURST, len(data))):
            untouched_bits = rng.below(256)
            image[at + i] &= data[i] | untouched_bits


def _erase_partly(image: bytearray, at: int, effect: int, rng: Rng) -> None:
    """Erase a random range of the sector at `at`, or random bits, as `effect` says."""
    if effect == _A_PART:
        first = at + rng.below(SECTOR)
        rest_of_sector = at + SECTOR - first
        size = rng.below(rest_of_sector + 1)
        image[first : first + size] = ERASED[:size]
    else:  # _RANDOM_BITS
        # Erasing sets bits to 1. A random pattern of 64 bytes, repeated, selects the bits.
        random_bits = _as_integer(rng.bytes(64) * (SECTOR // 64))
        old = _as_integer(image[at : at + SECTOR])
        image[at : at + SECTOR] = (old | random_bits).to_bytes(SECTOR, "little")


def _apply_with_weak_bits(
    image: bytearray, operation: Operation, rng: Rng, weak: dict[int, int]
) -> None:
    """Apply an operation almost completely.

    Up to three bytes are left unfinished. In each of them, up to two bits become `weak`.
    """
    at, data = operation
    size = SECTOR if data is None else len(data)
    old = bytes(image[at : at + size])
    apply_operation(image, operation, weak)
    for _ in range(1 + rng.below(3)):
        # Favour the first bytes, because they decide how the bytes after them are interpreted.
        i = rng.below(min(size, rng.pick((32, SECTOR))))
        changed_bits = old[i] ^ image[at + i]
        # Set the changed bits to 1, which undoes a write to this byte. `readblocks` then turns each
        # weak bit into 0 at random.
        image[at + i] |= changed_bits
        chosen_bits = (1 << rng.below(8)) | (1 << rng.below(8))
        weak[at + i] = changed_bits & chosen_bits
