"""Boot the firmware with an app on the official image. Its hardware and its peers are in chip.py.

The two sides share the memory at SHARED_AT. This side calls the other with `time.sleep_ms(n)`,
where n has the bits TRAP, 4 of the operation, 5 of the kind, 5 of the frame type, 1 that is set on
the leader, and 14 of the size. Unlike a Python function, that costs almost nothing.
"""

import asyncio  # before the fake `select`
import os
import sys
from time import sleep_ms as trap

import probes  # of tools/sim
import uctypes
from micropython import const

TRAP = const(1 << 29)
# The operations that follow those of `probes`.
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
# Bytes of `shared`.
_WAITING = const(0)  # the number of frames in the receive buffer
_LENGTH = const(1)  # of the frame in `inbox`
_WRITERS = const(2)  # how many concurrent writes the app makes
_IS_STEPPING = const(3)

shared = uctypes.bytearray_at(SHARED_AT, 4)
mac = uctypes.bytes_at(SHARED_AT + 4, 6)
inbox = uctypes.bytearray_at(SHARED_AT + 256, _FRAME)
outbox = uctypes.bytearray_at(SHARED_AT + 512, _FRAME)
config = uctypes.bytearray_at(SHARED_AT + 1024, 1024)
erased = uctypes.bytearray_at(SHARED_AT + _SECTOR, _SECTOR)
kinds = {kind: number << 20 for number, kind in enumerate([None] + sorted(probes.KINDS))}
raft = None


class Fake:
    """A fake module, class or object. If it is called like a class, it returns itself."""

    def __init__(self, **attributes):
        for name, value in attributes.items():
            setattr(self, name, value)

    def __call__(self, *arguments, **values):
        return self


class Partition:
    def __init__(self, number):
        self._at = SHARED_AT + (number + 1) * _SECTOR * _SECTORS

    def _bytes(self, sector, offset, size):
        """Return just these bytes: assigning to a slice would also move all bytes after it."""
        return uctypes.bytearray_at(self._at + sector * _SECTOR + offset, size)

    def readblocks(self, sector, buffer, offset):
        buffer[:] = self._bytes(sector, offset, len(buffer))

    def writeblocks(self, sector, data, offset):
        self._bytes(sector, offset, len(data))[:] = data
        trap(_PROGRAM | len(data))

    def ioctl(self, operation, sector):
        if operation == 6:
            self._bytes(sector, 0, _SECTOR)[:] = erased
            trap(_ERASE)
        return _SECTORS if operation == 4 else _SECTOR if operation == 5 else 0


class ESPNow:
    peers_table = {}
    sent = received = 0

    def active(self, on):
        self._buffer = bytearray(self._rxbuf) if on else None
        while shared[_WAITING]:
            trap(_RECEIVE)

    def config(self, rxbuf=None, rate=None):
        self._rxbuf = rxbuf or self._rxbuf

    def add_peer(self, mac):
        pass

    def any(self):
        if not shared[_IS_STEPPING]:
            trap(_WATCH)
        return shared[_WAITING]

    def recvinto(self, slot, timeout_ms):
        trap(_RECEIVE)
        slot[1][:] = inbox
        slot[2] = -60
        self.received += 1
        return shared[_LENGTH]

    def send(self, mac, frame, sync):
        outbox[: len(frame)] = frame
        self.sent += 1
        trap(_SEND | len(frame))

    def stats(self):
        return self.sent, self.sent, 0, self.received + shared[_WAITING], 0


class NVS:
    numbers = {}

    def __init__(self, namespace):
        pass

    def get_i32(self, name):
        if name not in self.numbers:
            raise OSError(-4354)
        return self.numbers[name]

    def set_i32(self, name, value):
        self.numbers[name] = value

    def commit(self):
        pass


def nothing(*arguments, **values):
    pass


def put_fakes():
    journal = [Partition(0)]
    heap_info = [(100_000, 100_000, 0, 0)]  # Wi-Fi has enough, and the heap cannot grow
    wlan = Fake(PM_NONE=0, active=nothing, disconnect=nothing, isconnected=nothing)
    wlan.config = lambda *names, **values: mac if names else None
    poller = Fake(register=nothing, ipoll=lambda ms: trap(_POLL | ms))
    sys.modules.update(
        machine=Fake(
            WDT=Fake(feed=lambda: None),
            RTC=Fake(memory=lambda *data: b""),
            Timer=Fake(PERIODIC=1, init=nothing, deinit=nothing),
            Pin=None,
            freq=nothing,
        ),
        esp32=Fake(
            Partition=Fake(TYPE_DATA=1, find=lambda kind, label: journal),
            NVS=NVS,
            HEAP_DATA=4,
            idf_heap_info=lambda kind: heap_info,
        ),
        network=Fake(WLAN=wlan, STA_IF=0, AP_IF=1),
        espnow=Fake(ESPNow=ESPNow, MAX_DATA_LEN=_FRAME, RATE_1M=0, RATE_6M=11, RATE_LORA_250K=41),
        select=Fake(poll=poller, POLLIN=1),
        measured_app=Fake(main=main),
    )


def put_files():
    disk = Partition(1)
    os.VfsLfs2.mkfs(disk)
    os.mount(os.VfsLfs2(disk), "/")
    for path, text in (("config.json", config), ("app.py", "from measured_app import main")):
        with open(path, "w") as file:
            file.write(text)


def mark(move, kind, frame_type, size):
    is_leader = raft.role == _LEADER
    trap(TRAP | move << 25 | kinds[kind] | frame_type << 15 | is_leader << 14 | size)


async def main(cluster):
    """Make a batch of concurrent writes now and then, out of step with the heartbeats."""
    starts = []
    while True:
        await asyncio.sleep_ms(173)
        while len(starts) < shared[_WRITERS]:
            starts.append(asyncio.Event())
            asyncio.create_task(write(cluster, starts[-1]))
        for number in range(shared[_WRITERS]):
            starts[number].set()


async def write(cluster, start):
    value = 0
    while True:
        await start.wait()
        value += 1
        mark(probes.SWITCH, "call", 0, shared[_WRITERS])
        try:
            await cluster.set("written", value)
        except Exception as error:  # such as a timeout while the workload cuts this node off
            print(repr(error))
        trap(_RETURNED)
        start.clear()


def attach(driver):
    """Measure what the marks themselves cost, and attach them."""
    global raft
    raft = driver.raft

    def marked_nothing():
        mark(probes.ENTER, None, 0, 0)
        mark(probes.LEAVE, None, 0, 0)

    for _ in range(100):
        marked_nothing()
    trap(_CALIBRATED)
    probes.attach(driver, mark)
    propose = driver.replica.propose

    def propose_and_note(command, answer, fence=b""):
        def noted(*result):
            trap(_ANSWERED)
            answer(*result)

        return propose(command, noted, fence)

    driver.replica.propose = propose_and_note


put_files()
put_fakes()

from raftnow.firmware import driver, start  # noqa: E402

start_driver = driver.Driver.start
driver.Driver.start = lambda self: (attach(self), start_driver(self))
run, problem = start.start(None)
assert run, problem
run()
