"""Boot the firmware with an app on the official image. Its hardware is in measured.py.

This script and measured.py share the memory at SHARED_AT. The script calls measured.py with
`time.sleep_ms(n)`, which costs almost nothing, unlike a Python function. The bits of n are:

    29        TRAP, which tells such a call from a real sleep
    25 to 28  the operation
    20 to 24  the kind of work
    15 to 19  the frame type
    14        whether the node is the leader
    0 to 13   the size
"""

import asyncio  # asyncio must be imported before `select` is replaced by a fake.
import sys
from time import sleep_ms as trap

import probes  # tools/sim/timing/probes.py
import uctypes
from micropython import const
from stub_hardware import Fake, StubESPNow, put_files, put_modules

TRAP = const(1 << 29)
# The numbering starts at 4, because `probes` uses the operations 0 to 3.
_RECEIVE = const(TRAP | 4 << 25)
_SEND = const(TRAP | 5 << 25)
_POLL = const(TRAP | 6 << 25)
_WATCH = const(TRAP | 7 << 25)
_PROGRAM = const(TRAP | 8 << 25)
_ERASE = const(TRAP | 9 << 25)
_ANSWERED = const(TRAP | 10 << 25)
_RETURNED = const(TRAP | 11 << 25)
_CALIBRATED = const(TRAP | 12 << 25)

SHARED_AT = 0x20000000
_SECTOR = const(4096)
_SECTORS = const(64)
_FRAME = const(250)
_LEADER = const(2)
_FRAME_INTERVAL_MS = const(50)  # Even an idle cluster has a frame per heartbeat.
# The offsets of the bytes in `shared`.
_WAITING = const(0)  # the number of frames in the receive buffer
_LENGTH = const(1)  # the length of the frame in `inbox`
_WRITERS = const(2)  # the number of the app's concurrent writes
_IS_STEPPING = const(3)

shared = uctypes.bytearray_at(SHARED_AT, 4)
mac = uctypes.bytes_at(SHARED_AT + 4, 6)
# The host sets byte 0 to make the app take the lock. Byte 1 shows whether the app has the lock.
locking = uctypes.bytearray_at(SHARED_AT + 16, 2)
uptime = uctypes.bytearray_at(SHARED_AT + 24, 8)
inbox = uctypes.bytearray_at(SHARED_AT + 256, _FRAME)
outbox = uctypes.bytearray_at(SHARED_AT + 512, _FRAME)
config = uctypes.bytearray_at(SHARED_AT + 1024, 3072)
erased = uctypes.bytearray_at(SHARED_AT + _SECTOR, _SECTOR)
kinds = {kind: number << 20 for number, kind in enumerate([None] + sorted(probes.KINDS))}
raft = None


class Partition:
    """A flash partition in the shared memory, with the interface of esp32.Partition."""

    def __init__(self, number: int) -> None:
        # The shared memory is divided into slots, each the size of a partition. Slot 0 holds the
        # shared variables, so partition 0 is in slot 1.
        self._at = SHARED_AT + (number + 1) * _SECTOR * _SECTORS

    def _bytes(self, sector: int, offset: int, size: int) -> bytearray:
        """Return a writable view of `size` bytes of the flash.

        A slice of one large view would be slow: assigning to it moves all the bytes after it.
        """
        return uctypes.bytearray_at(self._at + sector * _SECTOR + offset, size)

    def readblocks(self, sector: int, buffer: bytearray, offset: int) -> None:
        buffer[:] = self._bytes(sector, offset, len(buffer))

    def writeblocks(self, sector: int, data: bytes, offset: int) -> None:
        self._bytes(sector, offset, len(data))[:] = data
        trap(_PROGRAM | len(data))

    def ioctl(self, operation: int, sector: int) -> int:
        # A block device's operation 4 counts the sectors, 5 gives their size, and 6 erases one.
        if operation == 6:
            self._bytes(sector, 0, _SECTOR)[:] = erased
            trap(_ERASE)
        return _SECTORS if operation == 4 else _SECTOR if operation == 5 else 0


class ESPNow(StubESPNow):
    """A radio that exchanges its frames with measured.py."""

    sent = 0
    received = 0

    def active(self, on: bool) -> None:
        """Switch the radio on or off, and discard the frames that are waiting."""
        super().active(on)
        while shared[_WAITING]:
            trap(_RECEIVE)

    def any(self) -> int:
        """Return how many frames are waiting. Tell measured.py if called between steps."""
        if not shared[_IS_STEPPING]:
            trap(_WATCH)
        return shared[_WAITING]

    def recvinto(self, slot: list, timeout_ms: int) -> int:
        """Put the next frame into `slot`, which is [MAC, data, RSSI, ...], and return its size."""
        trap(_RECEIVE)  # measured.py copies the frame into `inbox`.
        slot[1][:] = inbox
        slot[2] = -60
        self.received += 1
        return shared[_LENGTH]

    def send(self, mac: bytes, frame: bytes, sync: bool) -> None:
        outbox[: len(frame)] = frame
        self.sent += 1
        trap(_SEND | len(frame))

    def stats(self) -> tuple:
        """Return the numbers of frames sent, confirmed, failed, received and dropped."""
        return self.sent, self.sent, 0, self.received + shared[_WAITING], 0


def ipoll(ms: int) -> None:
    """Ask measured.py to wait until a frame arrives, for at most `ms`."""
    trap(_POLL | ms)


def mark(move: int, kind: str | None, frame_type: int, size: int) -> None:
    """Tell measured.py that a kind of work begins or ends.

    The layout of the bits is described at the top of this file.
    """
    is_leader = raft.role == _LEADER
    trap(TRAP | move << 25 | kinds[kind] | frame_type << 15 | is_leader << 14 | size)


async def main(cluster: object) -> None:
    """Make a batch of concurrent writes now and then, out of step with the heartbeats."""
    starts = []
    while True:
        await asyncio.sleep_ms(173)
        # The host sets locking[0] while it wants the app to hold a lock.
        if locking[0]:
            await hold(cluster)
        # Each writer is a task that makes one write whenever its event is set.
        while len(starts) < shared[_WRITERS]:
            starts.append(asyncio.Event())
            asyncio.create_task(write(cluster, starts[-1]))
        for number in range(shared[_WRITERS]):
            starts[number].set()


async def hold(cluster: object) -> None:
    """Hold a lock until the host clears locking[0].

    The host can see from locking[1] whether the lock is held.
    """
    async with cluster.lock("pump"):
        locking[1] = 1
        while locking[0]:
            await asyncio.sleep_ms(173)
        locking[1] = 0


async def write(cluster: object, start: asyncio.Event) -> None:
    """Make one write each time `start` is set, and mark when the call begins and returns."""
    value = 0
    while True:
        await start.wait()
        value += 1
        mark(probes.SWITCH, "call", 0, shared[_WRITERS])  # The 0 stands for "no frame type".
        try:
            await cluster.set("written", value)
        except Exception as error:
            # A write can fail. For example, it times out if the workload has isolated this node.
            print(repr(error))
        trap(_RETURNED)
        start.clear()


def attach(driver: object) -> None:
    """Measure the cost of an empty mark, and then make `driver` mark each kind of its work."""
    global raft
    raft = driver.raft

    def marked_nothing() -> None:
        mark(probes.ENTER, None, 0, 0)
        mark(probes.LEAVE, None, 0, 0)

    for _ in range(100):
        marked_nothing()
    trap(_CALIBRATED)
    probes.attach(driver, mark)
    propose = driver.replica.propose

    def propose_and_note(command: bytes, answer: object, fence: bytes = b"") -> object:
        """Propose `command`, and tell measured.py when the answer to an app's write arrives."""

        def noted(*result: object) -> None:
            trap(_ANSWERED)
            answer(*result)

        # While locking[0] is set, the app does not call `set`. The only writes are then those of
        # the lock, and their answers must not be counted as the app's.
        return propose(command, answer if locking[0] else noted, fence)

    driver.replica.propose = propose_and_note


def add_uptime() -> None:
    """Give the firmware the clock and the frame counts of a board that has been on for `uptime`.

    From 2**30 on, MicroPython keeps each of these numbers on the heap.
    """
    from raftnow.firmware.board import supervisor
    from raftnow.firmware.board.espnow import EspNowRadio

    def create_radio(radio: EspNowRadio, *arguments: object, **options: object) -> None:
        EspNowRadio.__init__ = create
        create(radio, *arguments, **options)
        radio.received = radio.sent = frames

    uptime_ms = int.from_bytes(uptime, "little")
    supervisor.clock._total_ms += uptime_ms  # noqa: SLF001
    # The radio compares its count with that of `ESPNow` modulo 2**30, so only multiples will do.
    frames = uptime_ms // _FRAME_INTERVAL_MS >> 30 << 30
    create = EspNowRadio.__init__
    EspNowRadio.__init__ = create_radio


def boot() -> None:
    """Start the firmware on stub hardware, with `main` as its app and with the marks attached."""
    put_files(
        Partition(1), {"raftnow-config.json": config, "app.py": "from measured_app import main"}
    )
    put_modules(mac, Partition(0), ESPNow, ipoll)
    sys.modules["measured_app"] = Fake(main=main)

    from raftnow.firmware.board import start
    from raftnow.firmware.node import driver

    add_uptime()
    start_driver = driver.Driver.start
    driver.Driver.start = lambda self: (attach(self), start_driver(self))  # The tuple calls both.
    run, problem = start.start(None)
    assert run, problem
    run()


# An import must not boot the firmware: tests/rigs/ram only wants this module's fake hardware.
if __name__ == "__main__":
    boot()
