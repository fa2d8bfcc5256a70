"""An emulated chip that runs one node, and measures each kind of work (tools.sim.timing.probes).

Its clock follows the instructions and cache misses that it has executed, so the node meets its
frames, timers and garbage collections as it would on a board.
"""

import ctypes
import functools
import json
import pathlib
import subprocess
import tempfile
from collections import defaultdict, deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from statistics import median

import unicorn
from unicorn.unicorn import Uc
from unicorn.unicorn_py3.unicorn import uclib

from raftnow.client.errors import UserError
from raftnow.firmware.flash.ring_storage import RingStorage
from raftnow.tools.sim.hardware.memory_flash import ERASED, SECTOR
from raftnow.tools.sim.hardware.radio import RXBUF_BYTES, RXBUF_OVERHEAD
from raftnow.tools.sim.node import SimulatedNode
from raftnow.tools.sim.timing import model, probes
from tests.rigs.chip import functions
from tests.rigs.chip.interpreter import STUB_HARDWARE, OfficialInterpreter, with_firmware

_COUNTER = pathlib.Path(__file__).with_name("counter.c")
_ON_CHIP = pathlib.Path(__file__).with_name("on_chip.py")
_BLOCK_BYTES = 16
_FLASH_DATA = 0x3C000000, 0x3C7FFFFF
_LIMIT_S = 900  # CPU time
# The uptime of an old board: five years. Any uptime from 2**30 ms (12.4 days) on costs the same.
OLD_MS = 5 * 365 * 24 * 3600 * 1000

# Must match on_chip.py, which explains them.
_TRAP = 1 << 29
_SHARED_AT = 0x20000000
_WAITING = _SHARED_AT
_WRITERS = _SHARED_AT + 2
_IS_STEPPING = _SHARED_AT + 3
_MAC = _SHARED_AT + 4
_WANTS_LOCK = _SHARED_AT + 16
_IS_INSIDE = _SHARED_AT + 17
_UPTIME = _SHARED_AT + 24
_INBOX = _SHARED_AT + 256
_OUTBOX = _SHARED_AT + 512
_CONFIG = _SHARED_AT + 1024
_ERASED = _SHARED_AT + SECTOR
_OPERATION_SHIFT = 25
_OPERATION_MASK = 0xF
_KIND_SHIFT = 20
_FRAME_TYPE_SHIFT = 15
_FIVE_BITS = 0x1F
_IS_LEADER = 1 << 14
_SIZE_MASK = 0x3FFF
_KINDS = [None, *sorted(probes.KINDS)]
assert len(_KINDS) <= 32, "a mark has 5 bits for the kind"


class Finished(Exception):
    """Raised by `on_time` to stop the chip."""


class _Counter(ctypes.Structure):
    _fields_ = [
        ("read", ctypes.c_void_p),
        ("collect_at", ctypes.c_uint64),
        ("allocated_at", ctypes.c_uint64),
        ("work", ctypes.c_uint64 * 2),
        ("collecting", ctypes.c_uint64 * 2),
        ("collections", ctypes.c_uint64),
        ("collected_blocks", ctypes.c_uint64),
        ("collect_caller", ctypes.c_uint64),
    ]


@dataclass
class _Work:
    """Unfinished work. `cost` is its [instructions, cache misses, allocated bytes] so far."""

    name: str | None
    size: int = 0
    cost: list[float] = field(default_factory=lambda: [0, 0, 0])


class MeasuredChip(OfficialInterpreter):
    """A chip that takes the place of the simulated `node`, which must not be running.

    Args:
        node: Provides the config and the MAC address.
        mhz: The processor's frequency.
        heap_bytes: The size of the heap, which cannot grow.
        on_time: `on_time(now_us)` is called whenever the firmware could notice that time passed.
        on_send: `on_send(frame)` is called for each frame that the chip sends.
        uptime_ms: The time at which the firmware's clock starts.

    Attributes:
        samples: {name in the cost table: [(size, instructions, misses, allocated bytes)]}.
        busy_us: The time that was not spent waiting.
    """

    # Frozen into the image. The last one is run.
    scripts: tuple[pathlib.Path, ...] = (_ON_CHIP,)
    # If False, computing takes no time, and the emulator runs several times as fast.
    is_timed = True

    def __init__(
        self,
        node: SimulatedNode,
        mhz: int,
        heap_bytes: int,
        on_time: Callable[[int], object],
        on_send: Callable[[bytes], object],
        uptime_ms: int,
    ) -> None:
        self.samples: dict[str, list[tuple]] = defaultdict(list)
        self.busy_us = 0.0
        self._mhz = mhz
        self._on_time = on_time
        self._on_send = on_send
        self._frames: deque[bytes] = deque()
        # Kinds of work can be nested, so they form a stack. Its first item is the work outside the
        # driver, and its last item is the innermost work.
        self._stack = [_Work(None)]
        # The totals at the last `_account`: (instructions, cache misses, allocated bytes).
        self._counted = (0, 0, 0)
        # The totals at the last `_account_collections`: (collections, instructions, cache misses).
        self._counted_collections = (0, 0, 0)
        # The number of marks so far. With a mark, the chip reports that some work begins or ends.
        self._marks = 0
        # The instructions that one mark takes, or None until `_on_calibrated` has measured them.
        self._mark_instructions: float | None = None
        self._writers = 0  # the number of the app's concurrent writes
        # The number of answered writes whose results have not reached the app yet.
        self._pending_results = 0
        # How many times the main loop has waited since a write was last answered.
        self._waits = 0
        self._return_waits = []
        self._is_leader = False
        # A placeholder, because the interpreter may read the clock while it starts, before the real
        # counter exists.
        self._counter = _Counter()
        # The chip requests an operation by its index in this tuple. The first four operations are
        # the marks that `probes` sends.
        self._operations = (
            *[self._mark] * 4,
            self._receive,
            self._send,
            self._poll,
            self._watch,
            self._program,
            self._erase,
            self._on_answered,
            self._on_returned,
            self._on_calibrated,
        )

        super().__init__(self._application(), heap_bytes)
        if self.is_timed:
            self._hooks, self._counter = count_instructions(self._cpu)

        journal = model.erased_partition()
        node.initialize_journal(RingStorage(journal))
        # The chip gets two flash partitions: the journal, and an empty one for its files.
        self.put(_SHARED_AT + len(journal.image), journal.image + ERASED * model.SECTORS)
        self.put(_MAC, node.mac)
        self.put(_UPTIME, uptime_ms.to_bytes(8, "little"))
        self.put(_CONFIG, json.dumps(node.first_settings).encode().ljust(_ERASED - _CONFIG))
        self.put(_ERASED, ERASED)

    def sources(self) -> dict[str, bytes]:
        """Return {name: source} of what runs on the chip besides the firmware."""
        paths = *self.scripts, STUB_HARDWARE, pathlib.Path(probes.__file__)
        return {path.name: path.read_bytes() for path in paths}

    def _application(self) -> bytes:
        return _application_with(tuple(self.sources().items()))

    def boot(self) -> None:
        """Run the firmware until `on_time` raises Finished. Raises ProgramError if it fails."""
        with suppress(Finished):
            self.run(self.scripts[-1].stem, _LIMIT_S)

    def clear_samples(self) -> None:
        """Discard the measurements so far."""
        self.samples.clear()
        self._return_waits.clear()

    def set_writers(self, count: int) -> None:
        """Make the app write in batches of `count` concurrent calls."""
        self.put(_WRITERS, bytes([count]))

    def set_locking(self, wants_lock: bool) -> None:
        """Make the app enter a lock and stay inside, or leave it."""
        self.put(_WANTS_LOCK, bytes([wants_lock]))

    def enqueue_frame(self, frame: bytes) -> None:
        """Add a frame to the receive buffer, or drop it if the buffer is full."""
        needed_bytes = sum(len(each) + RXBUF_OVERHEAD for each in (frame, *self._frames))
        if needed_bytes <= RXBUF_BYTES:
            self._frames.append(frame)
            self.put(_WAITING, bytes([len(self._frames)]))

    def policy(self) -> dict:
        """Return how many times the main loop typically waits before a result reaches the app.

        The dict is the "policy" part of the cost table; see tools.sim.timing.model.Costs.
        """
        return {"return_waits": round(median(self._return_waits))}

    # Time

    def _account(self, is_mark: bool = False) -> None:
        """Account for the code that has run since the last call.

        Its cost is added to the innermost unfinished work, and its duration is added to the clock.
        """
        counter = self._counter
        blocks = int.from_bytes(self._cpu.mem_read(functions.ALLOCATED_BLOCKS, 4), "little")
        total_allocated = _BLOCK_BYTES * (counter.collected_blocks + blocks)
        total_instructions, total_misses = counter.work
        counted = (total_instructions, total_misses, total_allocated)
        instructions, misses, allocated = (
            now - before for now, before in zip(counted, self._counted, strict=True)
        )
        self._counted = counted
        # The real firmware makes no marks, so a mark's own instructions do not count.
        # `_mark_instructions` is None until they have been measured.
        if is_mark and self._mark_instructions is not None:
            instructions -= self._mark_instructions

        cost = instructions, misses, allocated
        work = self._stack[-1]
        work.cost = [sum(pair) for pair in zip(work.cost, cost, strict=True)]
        self._spend(model.duration_us(instructions, misses, self._mhz))

        accounted_collections, _, _ = self._counted_collections
        if counter.collections != accounted_collections:
            self._account_collections()

    def _account_collections(self) -> None:
        """Advance the clock by the time of any new garbage collections. Record their mean cost."""
        counter = self._counter
        totals = (counter.collections, *counter.collecting)
        count, instructions, misses = (
            now - before for now, before in zip(totals, self._counted_collections, strict=True)
        )
        self._counted_collections = totals
        self._spend(model.duration_us(instructions, misses, self._mhz))
        # Samples are taken only once the marks have been calibrated.
        if self._mark_instructions is not None:
            # A sample is (size, instructions, cache misses, allocated bytes).
            self.samples["collect"].append((0, instructions / count, misses / count, 0))

    def _spend(self, time_us: float) -> None:
        self.busy_us += time_us
        self._advance_clock(time_us)

    def now_us(self) -> int:
        """Bring the clock up to date, report the time to `on_time`, and return it."""
        self._account()
        self._on_time(round(self._clock_us))
        return round(self._clock_us)

    def _sleep(self, argument: int) -> int:
        """Handle `time.sleep_ms(argument)`: either a real sleep, or a call from on_chip.py."""
        if argument < _TRAP:
            self._begin_wait()
            self._advance_clock(1000 * argument)
        else:
            self._operations[_operation(argument)](argument)
        return 0

    def _wait(self, ticks: int) -> int:
        """Wait for `ticks` FreeRTOS ticks. The rest of the current tick counts as the first."""
        since_last_tick_us = self._clock_us % model.TICK_US
        self._advance_clock(ticks * model.TICK_US - since_last_tick_us)
        return self.now_us()

    def _poll(self, argument: int) -> None:
        """Wait for a frame or a timeout. Like the real `ipoll`, check only once per tick."""
        self._begin_wait()
        timeout_ms = _size(argument)
        end_us = self.now_us() + 1000 * timeout_ms
        while not self._frames and self._clock_us < end_us:
            self._wait(1)  # one tick

    def _watch(self, _: int) -> None:
        """Handle a poll of the radio between two steps.

        The poll counts as a wait, and lets the peers catch up.
        """
        self._begin_wait()
        self.now_us()  # Calls `on_time`, in which the peers run.

    # Kinds of work

    def _cost_name(self, kind: str | None, frame_type: int = 0) -> str | None:
        """Return the work's name in the cost table. None stands for work that is not sampled."""
        if kind is None:
            return None
        return model.cost_name(kind, frame_type, self._is_leader)

    def _mark(self, argument: int) -> None:
        """Handle a mark, with which the chip reports that a kind of work begins or ends.

        This updates the stack of unfinished work. on_chip.py describes the bits of `argument`.
        """
        self._account(is_mark=True)
        self._marks += 1
        if self._marks == 1:
            # `_on_calibrated` measures the cost of the marks from here.
            self._first_mark_instructions, _, _ = self._counted

        self._is_leader = bool(argument & _IS_LEADER)
        move = _operation(argument)
        kind = _KINDS[(argument >> _KIND_SHIFT) & _FIVE_BITS]
        frame_type = (argument >> _FRAME_TYPE_SHIFT) & _FIVE_BITS
        work = _Work(self._cost_name(kind, frame_type), _size(argument))

        if kind == "step":
            # The main loop's own work ends here, because the driver begins a step.
            self.put(_IS_STEPPING, b"\1")
            self._continue_loop(None)
        elif kind == "call":
            # The app calls `set`. This mark's size is the number of concurrent writes.
            self._writers = work.size

        if move == probes.ENTER:
            self._stack.append(work)
        elif move == probes.SWITCH:
            self._switch(work)
        elif move == probes.LABEL:
            self._stack[-1].name = work.name
            self._stack[-1].size = work.size
        else:  # probes.LEAVE
            self._record_sample(self._stack.pop())
            # When the driver's step has ended, the following work belongs to the main loop.
            has_step_ended = len(self._stack) == 1 and self._read_flag(_IS_STEPPING)
            if has_step_ended:
                self.put(_IS_STEPPING, b"\0")
                app_holds_lock = self._read_flag(_IS_INSIDE)
                self._continue_loop("holding" if app_holds_lock else "loop")

    def _read_flag(self, address: int) -> bool:
        return self.get(address, 1) != b"\0"

    def _switch(self, work: _Work) -> None:
        """End the innermost work, and begin `work` in its place."""
        self._record_sample(self._stack[-1])
        self._stack[-1] = work

    def _record_sample(self, work: _Work) -> None:
        """Record the cost of the finished `work`. Work without a name is not sampled."""
        if work.name is not None:
            self.samples[work.name].append((work.size, *work.cost))

    def _continue_loop(self, kind: str | None) -> None:
        """Begin work of this `kind` outside the driver.

        While a write's result is on its way to the app, all such work counts as "return" instead.
        """
        if not self._pending_results:
            self._switch(_Work(self._cost_name(kind)))
        elif self._stack[0].name != "return":
            self._switch(_Work("return", self._writers))

    def _begin_wait(self) -> None:
        """Note that the main loop begins to wait. The work after the wait counts as "wake"."""
        self._account()
        self._waits += 1
        work = self._stack[-1]
        is_outside_driver = len(self._stack) == 1
        if work.name == self._cost_name("wake"):
            # Since its last wait, the loop has done nothing but poll. Polling is not busy time.
            instructions, misses, _ = work.cost
            self.busy_us -= model.duration_us(instructions, misses, self._mhz)
            work.cost = [0, 0, 0]
        elif is_outside_driver:
            self._continue_loop("wake")

    def _on_answered(self, _: int) -> None:
        """Note that a write has its result, although the app's `set` has not returned yet."""
        self._pending_results += 1
        self._waits = 0

    def _on_returned(self, _: int) -> None:
        """Note that the app's `set` has returned. This ends a sample of the work named "return"."""
        self._account()
        self._pending_results = max(0, self._pending_results - 1)
        # If another result is still on its way to the app, the next sample begins at once.
        self._switch(_Work("return" if self._pending_results else None, self._writers))
        # With several writers, the last answer may belong to another write, so record nothing.
        if self._writers == 1:
            self._return_waits.append(self._waits)

    def _on_calibrated(self, _: int) -> None:
        """Compute the cost of one mark, from the empty marks that the chip has just made."""
        total_instructions, _, _ = self._counted
        instructions = total_instructions - self._first_mark_instructions
        marks_after_first = self._marks - 1
        self._mark_instructions = instructions / marks_after_first

    # Radio and flash

    def _receive(self, _: int) -> None:
        """Move the oldest frame from the receive buffer into the chip's inbox."""
        frame = self._frames.popleft()
        self.put(_INBOX, frame)
        # The frame's length is in the byte after _WAITING.
        self.put(_WAITING, bytes([len(self._frames), len(frame)]))

    def _send(self, argument: int) -> None:
        """Transmit the frame in the chip's outbox."""
        # Reading the clock lets the peers catch up with the chip first.
        self.now_us()
        self._on_send(bytes(self._cpu.mem_read(_OUTBOX, _size(argument))))

    def _program(self, argument: int) -> None:
        """Spend the time that a write to flash takes."""
        self._spend(model.program_us(_size(argument)))

    def _erase(self, _: int) -> None:
        self._spend(model.ERASE_US)


def _operation(argument: int) -> int:
    return (argument >> _OPERATION_SHIFT) & _OPERATION_MASK


def _size(argument: int) -> int:
    return argument & _SIZE_MASK


@functools.cache
def _application_with(sources: tuple[tuple[str, bytes], ...]) -> bytes:
    return with_firmware(dict(sources))


def count_instructions(cpu: Uc) -> tuple[ctypes.CDLL, _Counter]:
    """Make `cpu` count its instructions and cache misses, with the hooks of counter.c.

    Returns the loaded library and the counter. Keep a reference to the library while `cpu` runs.
    """
    hooks = _compiled_counter()
    counter = _Counter.in_dll(hooks, "counter")
    counter.read = ctypes.cast(uclib.uc_mem_read, ctypes.c_void_p)
    counter.collect_at = functions.COLLECT
    counter.allocated_at = functions.ALLOCATED_BLOCKS
    for kind, hook, addresses in (
        # With an empty range, Unicorn calls the hook at every address.
        (unicorn.UC_HOOK_BLOCK, hooks.on_block, (1, 0)),
        (unicorn.UC_HOOK_MEM_READ, hooks.on_read, _FLASH_DATA),
    ):
        # Register the hook through Unicorn's C API, so that it runs without calling into Python.
        handle = ctypes.byref(ctypes.c_size_t())
        limits = map(ctypes.c_uint64, addresses)
        error = uclib.uc_hook_add(cpu._uch, handle, kind, hook, None, *limits)
        assert not error
    # Code and pages that the emulator has already cached would bypass the new hooks.
    cpu.ctl_flush_tb()
    cpu.ctl(unicorn.UC_CTL_TLB_FLUSH, unicorn.UC_CTL_IO_WRITE)
    return hooks, counter


def _compiled_counter() -> ctypes.CDLL:
    """Compile and load a new copy of counter.c, whose state is global."""
    with tempfile.TemporaryDirectory() as folder:
        library = pathlib.Path(folder, "counter.so")
        try:
            subprocess.run(["cc", "-O2", "-shared", "-fPIC", "-o", library, _COUNTER], check=True)
        except FileNotFoundError:
            raise UserError("this needs a C compiler named 'cc': install gcc or clang") from None
        return ctypes.CDLL(str(library))
