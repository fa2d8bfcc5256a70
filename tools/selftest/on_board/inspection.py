"""The part of the inspection that runs on the board, after tools/sim/timing/probes.py.

It persists nothing, and touches only one unused sector of the journal partition.
"""

import gc
import os
import time

import esp32
import machine

from raftnow.firmware.assemble import assemble
from raftnow.firmware.board.espnow import BROADCAST, QUEUE_MAX, EspNowRadio, random_below
from raftnow.firmware.board.hardware import set_cpu_mhz  # noqa: F401  The host calls it.
from raftnow.firmware.board.housekeeping import GARBAGE_MAX
from raftnow.firmware.config import Config
from raftnow.firmware.config.values import FAST
from raftnow.firmware.flash import ring_storage
from raftnow.firmware.flash.records import WearCounters
from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.wire.message import LEADER

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import NoReturn

    from raftnow.firmware.node.driver import Driver
    from raftnow.raft.core import Raft
    from raftnow.raft.interfaces import Buffer
    from raftnow.tools.sim.timing.probes import Mark

    Work = tuple[str, int, bool, int]  # (kind, frame type, is_leader, size)

_SAMPLES = 15  # samples per median
_ERASE = 6  # the ioctl that erases a block
_MARK = b"raftnow selftest"
# The receive buffer holds all frames of one `send`, so the receiver need not keep pace.
_RXBUF_BYTES = 16_384
# The board gives up on a stalled radio after `_STALLED_MS`, before the host gives up on the board.
_STALLED_MS = 8000
_CONFIG = {"cluster": "measure", "secret": "00" * 16, "voters": [1, 2]}
# The clock that the two nodes share advances in steps of this length.
_STEP_MS = 10
# These are values for the `move` argument of `_Stopwatch.mark`. They match tools.sim.timing.probes.
_ENTER = 0
_LEAVE = 1
_SWITCH = 2
_RX_DROPPED = 4  # the index of rx_dropped_packets in `espnow.stats()`


def _unused(*arguments: object) -> NoReturn:
    """Stand in for a method that a measured node never calls."""
    raise NotImplementedError


class _NoSpool:
    """A snapshot spool that fails if it is used. The two nodes stay in step, and need none."""

    size = 0
    reset = _unused

    def read(self, offset: int, size: int) -> bytes:
        raise OSError("a measured node needs a snapshot")

    def write(self, offset: int, data: Buffer) -> None:
        raise OSError("a measured node needs a snapshot")


class _NullStorage(WearCounters):
    """A journal storage that discards everything."""

    spool = _NoSpool()
    location = is_torn = mark = cut = _unused
    begin = finish = discard = background_erase = _unused

    def find(self) -> None:
        pass

    def read(self, n: int) -> bytes:
        return b""

    def next_part(self) -> None:
        return None

    def sync(self) -> None:
        pass

    def needs_compaction(self) -> bool:
        return False

    def needs_erase(self) -> bool:
        return False


class _NoFiles:
    names = size = open = rename = remove = make_folder = _unused
    free_kb = keep_reserve = reserve_kb = release_reserve = _unused


class _NoNumbers:
    set = _unused

    def get(self, name: str) -> int:
        return 0


class _Identity:
    chip_id = 1
    numbers = _NoNumbers()

    def has_joined(self) -> bool:
        return False

    def mark_joined(self) -> None:
        pass

    def keep_channel(self, channel: int) -> None:
        pass


class _Loopback:
    """A radio whose frames reach only `peer`, on the same board."""

    rate = FAST
    rssi = -50
    channel = 1

    def __init__(self) -> None:
        self.frame = bytearray(250)
        self.waiting = []
        self.peer = self

    def receive(self) -> int:
        frame = self.waiting.pop(0) if self.waiting else b""
        self.frame[: len(frame)] = frame
        return len(frame)

    def send(self, frame: memoryview | bytearray) -> bool:
        self.peer.waiting.append(bytes(frame))
        return True

    def tune(self, channel: int) -> bool:
        return True

    def sleep_us(self, us: int) -> None:
        pass


class _Stopwatch:
    """Times the work that tools.sim.timing.probes reports. Its own overhead is not counted.

    Attributes:
        samples: {(kind, frame type, is_leader, size): its latest times in us}.
    """

    def __init__(self, raft: Raft) -> None:
        self.samples = {}
        self._raft = raft
        # Each piece of unfinished work is [its key in `samples`, its time so far in us]. The
        # innermost one is last.
        self._stack = [[None, 0]]
        self._since_us = time.ticks_us()

    def mark(self, move: int, kind: str | None, frame_type: int, size: int) -> None:
        """Charge the time since the last mark to the innermost piece of work, and update the stack.

        Pieces of work nest, like function calls. `move` says whether one begins (_ENTER), ends
        (_LEAVE), or is replaced by another (_SWITCH). The other arguments describe the new piece.
        """
        # Each item of the stack is [key in `samples`, time so far in us]. Work without a `kind` has
        # the key None, and is not recorded.
        stack = self._stack
        stack[-1][1] += time.ticks_diff(time.ticks_us(), self._since_us)
        key = (kind, frame_type, self._raft.role == LEADER, size) if kind else None
        if move in (_LEAVE, _SWITCH):
            finished, took_us = stack.pop()
            if finished:
                times_us = self.samples.get(finished, []) + [took_us]
                self.samples[finished] = times_us[-_SAMPLES:]
        if move in (_ENTER, _SWITCH):
            stack.append([key, 0])
        elif move != _LEAVE:
            # The fourth move is probes.LABEL: the innermost piece continues, under a new key.
            stack[-1][0] = key
        self._since_us = time.ticks_us()


class _Hardware:
    """The hardware of a node that has neither an app nor a gateway."""

    identity = _Identity()
    files = _NoFiles()
    new_router = restart = set_rtc = read_log = sleep_ms = _unused
    open_slots = None
    is_on_trial = False

    def __init__(self, radio: _Loopback, clock_ms: Callable[[], int]) -> None:
        self.radio = radio
        self.clock_ms = clock_ms
        self.open_storage = _NullStorage
        self.random_bytes = os.urandom
        self.random_below = random_below

    def free_heap(self) -> None:
        return None


def _new_driver(node_id: int, radio: _Loopback, clock_ms: Callable[[], int]) -> Driver:
    return assemble(Config(dict(_CONFIG, id=node_id)), _Hardware(radio, clock_ms))


def work_us(attach: Callable[[Driver, Mark], object]) -> dict[Work, int]:
    """Measure how long each kind of work takes on a leader and a follower.

    The two nodes take turns on this board, and the leader proposes writes. Timing a single function
    in a loop would not do: it would stay in the flash cache, and so seem too fast. `attach`
    installs the probes that report each piece of work.

    Return {work: its median time in us}. Work that occurs fewer than
    _SAMPLES times is left out.
    """
    gc.threshold(GARBAGE_MAX)
    now_ms = 0
    first = _Loopback()
    second = _Loopback()
    first.peer = second
    second.peer = first
    drivers = _new_driver(1, first, lambda: now_ms), _new_driver(2, second, lambda: now_ms)
    stopwatches = [_Stopwatch(driver.raft) for driver in drivers]
    for driver, stopwatch in zip(drivers, stopwatches):  # noqa: B905  MicroPython has no `strict`
        attach(driver, stopwatch.mark)
        driver.start()

    # The nodes' clocks read `now_ms`, so this loop runs them for 5 s of simulated time. The leader
    # proposes a write every 200 ms.
    for now_ms in range(0, 5000, _STEP_MS):
        for driver in drivers:
            driver.step()
            if driver.raft.role == LEADER and now_ms % 200 == 0:
                driver.replica.propose(set_command("lamp", now_ms), lambda *result: None)
        if now_ms % 500 == 0:
            # Without any output, the host would give up on a slow board.
            print(end=" ")

    # Garbage collection is timed separately. Its key has no frame type, role or size.
    collect_us = _median([_time_us(gc.collect) for _ in range(_SAMPLES)])
    medians_us = {("collect", 0, False, 0): collect_us}
    for stopwatch in stopwatches:
        for key, times_us in stopwatch.samples.items():
            if len(times_us) == _SAMPLES:
                medians_us[key] = _median(times_us)
    return medians_us


def mhz() -> int:
    return machine.freq() // 1_000_000


def image_header() -> list[int]:
    """Return the header of the running application. The host reads the flash speed from it."""
    header = bytearray(16)
    application = esp32.Partition(esp32.Partition.RUNNING)  # type: ignore[unknown to the stubs]
    application.readblocks(0, header, 0)
    return list(header)


def _time_us(run: Callable[..., object], *arguments: object) -> int:
    began_us = time.ticks_us()
    run(*arguments)
    return time.ticks_diff(time.ticks_us(), began_us)


def _median(times_us: list[int]) -> int:
    return sorted(times_us)[len(times_us) // 2]


def flash_us(size: int) -> tuple[int, int]:
    """Return the times in us to erase a sector and to write `size` bytes, as the journal does.

    A power failure during the test does no harm: the journal erases the test sector later.
    """
    partition = esp32.Partition.find(esp32.Partition.TYPE_DATA, label="raft")[0]
    storage = ring_storage.RingStorage(partition)
    # Locate the journal, in order to take a sector that it does not use.
    storage.find()
    sector = storage.take_sector()
    storage.invalidate_sector(sector)
    erase_us = _time_us(partition.ioctl, _ERASE, sector)

    # The first write after an erase is much slower than a node's usual writes, so take a median.
    offsets = range(ring_storage.SECTOR // 2, ring_storage.SECTOR, 256)
    write_us = _median([_time_us(partition.writeblocks, sector, bytes(size), at) for at in offsets])
    storage.erase_sector(sector)
    return erase_us, write_us


def start_radio(txpower: int) -> None:
    """Start the radio on channel 1 with `txpower` dBm, for `send` and `receive`."""
    global radio, dropped
    radio = EspNowRadio(1, _RXBUF_BYTES, txpower)
    dropped = 0


def send(name: str, count: int, size: int) -> int:
    """Send `count` frames of `size` bytes, and return the time that this took, in ms.

    `name` is the name of a rate constant in the `espnow` module.
    """
    import espnow

    radio.espnow.config(rate=getattr(espnow, name))
    payload = _MARK + bytes(size - len(_MARK))
    began_ms = time.ticks_ms()
    for _ in range(count):
        _wait_for_queue(QUEUE_MAX)
        radio.espnow.send(BROADCAST, payload, False)
    _wait_for_queue(0)
    return time.ticks_diff(time.ticks_ms(), began_ms)


def _wait_for_queue(limit: int) -> None:
    """Wait until at most `limit` frames are in the transmit queue."""
    began_ms = time.ticks_ms()
    while True:
        total_queued, total_sent = radio.espnow.stats()[:2]
        if total_queued - total_sent <= limit:
            return
        if time.ticks_diff(time.ticks_ms(), began_ms) >= _STALLED_MS:
            raise OSError("the radio sends nothing")


def receive() -> tuple[int, int, int]:
    """Read the frames that another board's `send` has left in the receive buffer.

    Returns:
        (frames received, frames dropped since the last call because the buffer was full, mean RSSI
        in dBm).
    """
    global dropped
    count = 0
    dbm = 0
    while radio.espnow.any():
        if radio.receive() and radio.frame[: len(_MARK)] == _MARK:
            count += 1
            dbm += radio.rssi

    dropped_before = dropped
    dropped = radio.espnow.stats()[_RX_DROPPED]
    mean_dbm = dbm // count if count else 0
    return count, dropped - dropped_before, mean_dbm
