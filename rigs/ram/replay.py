"""Replay a trace (trace.py) to the real firmware with fake hardware, on the official image.

It measures the heap before and after every loop iteration, and prints lines of JSON.
"""

import asyncio  # noqa: F401  before the fake `time`
import builtins
import gc
import json
import os
import sys
import time
from binascii import unhexlify

import uctypes
from memory_flash import SECTOR, MemoryFlash  # of tools/sim
from stub_hardware import FRAME, Fake, StubESPNow, nothing, put_files, put_modules

MEMORY_AT = 0x20000000  # memory outside the heap: for journal, file system and trace
SECTORS = 64  # flash sectors, for the journal and again for the file system
_WAITING = 40  # at most this many frames arrive between two iterations
_SPINS = 200
_READY = 8  # sectors that should be erased before they are needed


class _Chip:
    """The state of the hardware. It is allocated before the heap is measured."""

    def __init__(self):
        self.ticks_ms = 0
        self.draws = []
        self.frames = [bytearray(FRAME) for _ in range(_WAITING)]
        self.lengths = [0] * _WAITING
        self.first = self.count = 0
        self.received = self.sent_ever = 0
        self.sent = 0  # frames sent in this iteration
        self.spent = 0  # bytes of garbage from the fakes in this iteration


chip = _Chip()


def _apart(function):
    """Wrap a fake's `function`, so that its garbage is counted separately in chip.spent."""

    def call(*arguments):
        before = gc.mem_alloc()
        answer = function(*arguments)
        chip.spent += gc.mem_alloc() - before
        return answer

    return call


def partition(at):
    """Return a flash partition in the memory outside the heap, starting at `at`."""
    return MemoryFlash(image=uctypes.bytearray_at(MEMORY_AT + at, SECTOR * SECTORS))


class ESPNow(StubESPNow):
    """Receives the frames of the trace."""

    def recvinto(self, slot, timeout_ms):
        if not chip.count:
            return 0
        length = chip.lengths[chip.first]
        slot[1][:] = chip.frames[chip.first]
        slot[2] = -60
        chip.first += 1
        chip.count -= 1
        chip.received += 1
        return length

    def any(self):
        return chip.count > 0

    def send(self, mac, frame, sync):
        chip.sent += 1
        chip.sent_ever += 1

    def stats(self):
        return (chip.sent_ever, chip.sent_ever, 0, chip.received + chip.count, 0)


class TraceReader:
    """Reads the lines that trace.py has written."""

    def __init__(self):
        self._memory = uctypes.bytearray_at(MEMORY_AT + 2 * SECTOR * SECTORS, 1 << 24)
        self._at = 0

    def next(self):
        """Return the next line, or None at the end."""
        if not self._memory[self._at]:
            return None
        end = self._memory.find(b"\n", self._at)
        line = json.loads(self._memory[self._at : end])
        self._at = end + 1
        return line


def _next_draw(n):
    return chip.draws.pop(0)


def put_fakes():
    """Put the fakes into sys.modules, where the firmware finds them."""
    journal = partition(0)
    for name in ("readblocks", "writeblocks", "ioctl"):
        setattr(journal, name, _apart(getattr(journal, name)))
    put_modules(mac, journal, ESPNow, lambda ms: None)
    sys.modules.update(
        time=Fake(time, ticks_ms=lambda: chip.ticks_ms, sleep_ms=lambda ms: None),
        os=Fake(os, urandom=_apart(lambda n: unhexlify(chip.draws.pop(0)))),
        # A collection within an iteration would hide that iteration's garbage.
        gc=Fake(gc, collect=lambda: None),
    )


def weigh_modules():
    """Hook imports to print each firmware module's heap usage, excluding the modules that it
    imports.
    """
    load = builtins.__import__
    inner = [0]

    def weighed(name, *rest):
        if name in sys.modules or not name.startswith("raftnow."):
            return load(name, *rest)
        outer, inner[0] = inner[0], 0
        gc.collect()
        before = gc.mem_alloc()
        module = load(name, *rest)
        gc.collect()
        size = gc.mem_alloc() - before
        tell(module=name[len("raftnow.") :], size=size - inner[0])
        inner[0] = outer + size
        return module

    builtins.__import__ = weighed


def tell(**what):
    print(json.dumps(what))


def take(line):
    chip.draws[:] = line["draws"]
    chip.ticks_ms = line["ms"]
    chip.sent = chip.first = chip.spent = 0
    for frame in line.get("frames", ()):
        frame = unhexlify(frame)
        chip.frames[chip.count][: len(frame)] = frame
        chip.lengths[chip.count] = len(frame)
        chip.count += 1


def replay_step(node, wait_ms=0):
    """Replace Node.step: replay the trace's next iteration and the commands before it, and print
    the heap usage and the garbage.
    """
    while True:
        gc.collect()
        used = gc.mem_alloc()
        line = trace.next()
        if line is None:
            end(node)
        take(line)
        received = chip.count
        command = unhexlify(line["command"]) if "command" in line else None
        start = gc.mem_alloc()
        if command is None:
            step(node, 0)
        else:
            node.driver.replica.propose(command, nothing)
        left = gc.mem_alloc() - start - chip.spent
        if chip.draws or chip.count or chip.sent != line["sent"]:
            raise ValueError("this node behaves differently from the simulator")
        _rest(node.driver.persistence.journal.storage)
        tell(phase=line.get("phase"), used=used, left=left, frames=[received, chip.sent])
        if command is None:
            return


def _rest(storage):
    """Erase flash sectors in advance. The simulator did that in idle steps, which are not in the
    trace.
    """
    while storage.dirty and storage.ready < _READY:
        storage.background_erase()


def end(node):
    """Print the node's final state, and the garbage of an idle iteration and of authenticating a
    frame.
    """
    raft = node.driver.raft
    for _ in range(_SPINS):  # the first iterations still do deferred background work
        chip.spent = 0
        start = gc.mem_alloc()
        step(node, 0)
        spin = gc.mem_alloc() - start - chip.spent
    frame = bytearray(FRAME)
    secrets = node.driver.transport.codec.secrets
    start = gc.mem_alloc()
    secrets.seal(frame, 64)
    sealed = gc.mem_alloc() - start
    start = gc.mem_alloc()
    secrets.open(frame, 64, secrets.secret_number)
    opened = gc.mem_alloc() - start
    tell(
        state=[raft.term, raft.commit_index, raft.applied_index],
        spin=spin,
        crypto=[opened, sealed],
    )
    raise KeyboardInterrupt  # ends the firmware, like Ctrl-C


trace = TraceReader()
first = trace.next()
mac = unhexlify(first["mac"])
put_files(partition(SECTOR * SECTORS), first["files"])
put_fakes()
take(trace.next())
first = None
gc.collect()
tell(fakes=gc.mem_alloc())
weigh_modules()

from raftnow.firmware.board import espnow, files, loop, supervisor  # noqa: E402

files.Files.keep_reserve = lambda self: iter(())  # the simulated node had no such work
espnow.random_below = _next_draw  # firmware.start imports it from there
from raftnow.firmware import start  # noqa: E402

step = loop.MainLoop.step
loop.MainLoop.step = replay_step
supervisor.run(lambda: start.start(None))
