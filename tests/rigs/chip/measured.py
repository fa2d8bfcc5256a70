"""An emulated chip that runs one node, and measures each kind of work (tools.sim.timing.probes).

Its clock follows the instructions and cache misses that it has executed, so the node meets its
frames, timers and garbage collections as it would on a board.
"""

import functools
import json
import pathlib
from collections import defaultdict, deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from operator import add, sub
from statistics import fmean, median

from raftnow.firmware.flash.ring_storage import RingStorage
from raftnow.tools.sim.hardware.memory_flash import ERASED, SECTOR
from raftnow.tools.sim.hardware.radio import RXBUF_BYTES, RXBUF_OVERHEAD
from raftnow.tools.sim.node import SimulatedNode
from raftnow.tools.sim.timing import model, probes
from raftnow.tools.sim.timing.chips import ESP32, Chip
from tests.rigs.chip.counter import Counter
from tests.rigs.chip.interpreter import STUB_HARDWARE, OfficialInterpreter, with_firmware

_ON_CHIP = pathlib.Path(__file__).parent / "on_board" / "on_chip.py"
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


@dataclass
class _Work:
    """Unfinished work. `cost` has its allocated bytes and then its counts (Counter), or nothing."""

    name: str | None
    size: int = 0
    cost: list[float] = field(default_factory=list)


class MeasuredChip(OfficialInterpreter):
    """A chip that takes the place of the simulated `node`, which must not be running.

    Args:
        node: Provides the config and the MAC address.
        heap_bytes: The size of the heap, which cannot grow.
        on_time: `on_time(now_us)` is called whenever the firmware could notice that time passed.
        on_send: `on_send(frame)` is called for each frame that the chip sends.
        uptime_ms: The time at which the firmware's clock starts.

    Attributes:
        samples: {name in the cost table: [(size, allocated bytes, *counts)]}.
        counter: It gives those counts. None if there are no `chips`.
        busy_us: The time that was not spent waiting.
    """

    # Frozen into the image. The last one is run.
    scripts: tuple[pathlib.Path, ...] = (_ON_CHIP,)
    # The chips whose misses are counted, each at so many places. The first one gives the time.
    # Without any, computing takes no time, and the emulator runs several times as fast.
    chips: tuple[Chip, ...] = (ESP32,)
    places = 1

    def __init__(
        self,
        node: SimulatedNode,
        heap_bytes: int,
        on_time: Callable[[int], object],
        on_send: Callable[[bytes], object],
        uptime_ms: int,
    ) -> None:
        self.samples: dict[str, list[tuple]] = defaultdict(list)
        self.busy_us = 0.0
        self._on_time = on_time
        self._on_send = on_send
        self._frames: deque[bytes] = deque()
        # Kinds of work can be nested, so they form a stack. Its first item is the work outside the
        # driver, and its last item is the innermost work.
        self._stack = [_Work(None)]
        # The totals at the last `_account`: the allocated bytes, and then the counts.
        self._counted = [0] * (2 + len(self.chips) * self.places)
        # The totals at the last `_account_collections`: the collections, and then their counts.
        self._counted_collections = self._counted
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
        # The interpreter may read the clock while it starts, before there is a counter.
        self.counter: Counter | None = None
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
        if self.chips:
            self.counter = Counter(self._cpu, self.chips, self.places)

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
        counter = self.counter
        if counter is None:
            return
        counted = [counter.allocated_bytes(), *counter.work()]
        allocated, instructions, *misses = map(sub, counted, self._counted, strict=True)
        self._counted = counted
        # The real firmware makes no marks, so a mark's own instructions do not count.
        # `_mark_instructions` is None until they have been measured.
        if is_mark and self._mark_instructions is not None:
            instructions -= self._mark_instructions

        cost = [allocated, instructions, *misses]
        work = self._stack[-1]
        work.cost = list(map(add, work.cost, cost, strict=True)) if work.cost else cost
        self._spend(self._duration_us(cost))

        accounted_collections, *_ = self._counted_collections
        if counter.collections() != accounted_collections:
            self._account_collections(counter)

    def _account_collections(self, counter: Counter) -> None:
        """Advance the clock by the time of any new garbage collections. Record their mean cost."""
        totals = [counter.collections(), *counter.collecting()]
        count, *counts = map(sub, totals, self._counted_collections, strict=True)
        self._counted_collections = totals
        cost: list[float] = [0, *counts]  # A collection allocates nothing.
        self._spend(self._duration_us(cost))
        # Samples are taken only once the marks have been calibrated.
        if self._mark_instructions is not None:
            self._record_sample(_Work("collect", 0, [each / count for each in cost]))

    def _duration_us(self, cost: list[float]) -> float:
        """Return the time of `cost` on the first of the `chips`, on average over its places."""
        _, instructions, *misses = cost
        return self.chips[0].duration_us(instructions, fmean(misses[: self.places]))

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
            _, self._first_mark_instructions, *_ = self._counted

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
            cost = work.cost or [0] * len(self._counted)
            self.samples[work.name].append((work.size, *cost))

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
            if work.cost:
                self.busy_us -= self._duration_us(work.cost)
            work.cost = []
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
        total_instructions = self._counted[1]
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
