"""The timing model of an ESP32: processor, flash, garbage collection and main loop sleep.

A World uses it only if it is given a Timing; scenarios do not. Costs are in microseconds, and
docs/inside.md lists them with their sources.
"""

from collections import namedtuple

from raftnow.firmware.storage.ring_storage import RingStorage
from raftnow.raft.message import VOTE, VOTE_REQUEST
from raftnow.raft.wire import WITH_ENTRIES
from raftnow.tools.sim.memory_flash import MemoryFlash

Part = namedtuple("Part", "us what source")

TABLE = {
    "reject": Part(
        100, "a frame that is dropped before its tag is checked", "0.9 us on the host, x 100"
    ),
    "decode": Part(1520, "a frame whose tag and fields are checked", "114,000 instructions"),
    "entry": Part(40, "each log entry of a frame, read or written", "3,000 instructions"),
    "handle": Part(1060, "the core's work for a frame", "79,000 instructions"),
    "encode": Part(1230, "a frame that is encoded and signed", "93,000 instructions"),
    "own": Part(650, "a command of the node's own app", "49,000 instructions"),
    "core": Part(1340, "a log entry: core, log and journal", "100,000 instructions"),
    "command": Part(280, "each command in a log entry", "21,000 instructions"),
    "work": Part(790, "a main loop iteration with work", "60,000 instructions"),
    "step": Part(100, "an idle main loop iteration", "8,000 instructions"),
    "vote": Part(660, "a vote, in addition", "49,000 instructions"),
    "stand": Part(740, "a vote request, in addition", "55,000 instructions"),
    "promise": Part(870, "a new term or vote: core and journal", "66,000 instructions"),
    "program": Part(300, "a flash write; the journal makes two at a time", "assumed: 1 ms a pair"),
    "byte": Part(2, "each byte of a flash write", "a page of 256 bytes: 0.5 ms"),
    "erase": Part(60_000, "erasing a flash sector", "45-80 ms typical"),
    "collect": Part(2500, "a garbage collection without PSRAM", "1.8-2.5 ms"),
}
SECTORS = 64  # size of the `raft` partition that `make flash` creates: 256 KB
COLLECT_AFTER = 60_000  # bytes of garbage that trigger a collection: a node's free heap
GARBAGE = 600  # approximate bytes of garbage per frame
TICK_US = 10_000  # wake-up granularity of a sleeping loop: one FreeRTOS tick
STEP_MS = 10  # firmware.node runs at least this often

SPINS = "spins"
SLEEPS = "sleeps"
LOOPS = (SPINS, SLEEPS)


class Timing:
    """The timing model. `loop` is SPINS (never sleeps) or SLEEPS (until the next tick)."""

    def __init__(self, loop=SPINS):
        self.loop = loop

    def slow_down(self, node, driver):
        """Patch `driver` so that its work consumes virtual time on `node`."""
        codec = driver.codec
        decode, encode, skips, handle = codec.decode, codec.encode, driver.can_skip, driver._handle

        def slow_decode(frame, length, message):
            reason = decode(frame, length, message)
            if reason in (None, "tag", "field", "body"):
                _charge(node, "decode")
                _charge(node, "entry", 0 if reason else _entries(message))
            else:
                _charge(node, "reject")
            _add_garbage(node)
            return reason

        def slow_handle(message):
            commit_index = driver.raft.commit_index
            handle(message)
            # An overheard ack that commits nothing new takes negligible time.
            if codec.is_relevant(node.frame) or driver.raft.commit_index > commit_index:
                _charge(node, "handle")

        def slow_encode(message, buf):
            """Charge the encoding time, which delays the transmission."""
            _charge(node, "encode")
            _charge(node, "entry", _entries(message))
            _charge(node, "vote", message.type == VOTE)
            _charge(node, "stand", message.type == VOTE_REQUEST)
            _add_garbage(node)
            return encode(message, buf)

        def slow_skips(length, now_ms):
            skipped = skips(length, now_ms)
            if skipped:
                _charge(node, "reject")
                _add_garbage(node)
            return skipped

        codec.decode, codec.encode = slow_decode, slow_encode
        driver.can_skip, driver._handle = slow_skips, slow_handle
        sessions, state_machine, journal = (
            driver.raft.sessions,
            driver.state_machine,
            driver.journal,
        )
        journal.hard_state = _slow(node, "promise", journal.hard_state)
        sessions.apply = _slow(node, "core", sessions.apply)
        state_machine.apply = _slow(node, "command", state_machine.apply)
        driver.replica.propose = _slow(node, "own", driver.replica.propose)
        driver._run_core = _slow(node, "work", driver._run_core)

    def stepped(self, node):
        """Charge the fixed cost of one step."""
        _charge(node, "step")

    def wakes_us(self, now_us, number, awake_us=-1):
        """Return when the main loop of node `number` runs next, given work at `now_us`.

        The loop does not sleep before `awake_us`.
        """
        if self.loop == SPINS or now_us <= awake_us:
            return now_us
        phase = number * 997 % TICK_US  # the nodes' ticks are not synchronized
        return now_us + (phase - now_us) % TICK_US


def partition_of(node):
    """Return a fully erased journal partition whose operations take time on `node`."""
    flash = MemoryFlash(SECTORS)
    storage = RingStorage(flash)
    storage.find()
    while storage.dirty:
        storage.background_erase()
    flash.log = _Work(node)
    return flash


class _Work:
    """An OperationLog that charges the time of each flash operation to `node`."""

    def __init__(self, node):
        self._node = node

    def append(self, operation):
        data = operation[1]
        if data is None:
            _charge(self._node, "erase")
        else:
            _charge(self._node, "program")
            _charge(self._node, "byte", len(data))


def _slow(node, what, function):
    """Wrap `function` so that each call costs the time of TABLE[what]."""

    def slow(*arguments):
        _charge(node, what)
        return function(*arguments)

    return slow


def _entries(message):
    return len(message.entries) if message.type in WITH_ENTRIES else 0


def _charge(node, what, times=1):
    node.elapsed_us += TABLE[what].us * times


def _add_garbage(node):
    node.garbage += GARBAGE
    if node.garbage >= COLLECT_AFTER:
        node.garbage = 0
        _charge(node, "collect")
