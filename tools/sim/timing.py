"""How long an ESP32 takes for its work: processor, flash, garbage collection, and the sleep of its
loop. A World uses it only if it is given a Timing; scenarios do not.

All numbers are microseconds. docs/inside.md shows them, and where they come from.
"""

from collections import namedtuple

from raftnow.firmware.storage.ring_storage import RingStorage
from raftnow.raft.message import VOTE, VOTE_REQUEST
from raftnow.raft.wire import WITH_ENTRIES
from raftnow.tools.sim.memory_flash import MemoryFlash

Part = namedtuple("Part", "us what source")

TABLE = {
    "reject": Part(
        100, "a frame that is rejected before its tag is checked", "0.9 us on the host, x 100"
    ),
    "decode": Part(1520, "a frame whose tag and fields are checked", "114,000 instructions"),
    "entry": Part(40, "each log entry of a frame, read or written", "3,000 instructions"),
    "handle": Part(1060, "the core's work for a frame", "79,000 instructions"),
    "encode": Part(1230, "a frame that is made and signed", "93,000 instructions"),
    "own": Part(650, "a command of the node's own app", "49,000 instructions"),
    "core": Part(1340, "a log entry: core, log and journal", "100,000 instructions"),
    "command": Part(280, "each command in a log entry", "21,000 instructions"),
    "work": Part(790, "a turn of the loop with work", "60,000 instructions"),
    "step": Part(100, "a turn of the loop without work", "8,000 instructions"),
    "vote": Part(660, "a vote, in addition", "49,000 instructions"),
    "stand": Part(740, "a request for votes, in addition", "55,000 instructions"),
    "promise": Part(870, "a new term or vote: core and journal", "66,000 instructions"),
    "program": Part(300, "a flash write; the journal makes two at a time", "assumed: 1 ms a pair"),
    "byte": Part(2, "each byte of a flash write", "a page of 256 bytes: 0.5 ms"),
    "erase": Part(60_000, "erasing a flash sector", "45-80 ms typical"),
    "collect": Part(2500, "a garbage collection without PSRAM", "1.8-2.5 ms"),
}
SECTORS = 64  # flash sectors of the partition `raft` that `make flash` makes: 256 KB
COLLECT_AFTER = 60_000  # bytes of garbage after which it is collected: the free heap of a node
GARBAGE = 600  # bytes of garbage for each frame, about
TICK_US = 10_000  # a loop that sleeps can wake up this often: a tick of FreeRTOS
STEP_MS = 10  # firmware.node runs at least this often
AWAKE_MS = 3  # firmware.node does not sleep if there is work to do within this time

SPINS = "spins"
SLEEPS = "sleeps"
LOOPS = (SPINS, SLEEPS)


class Timing:
    """How fast nodes are. `loop`: SPINS (it never sleeps) or SLEEPS (between two ticks)."""

    def __init__(self, loop=SPINS):
        self.loop = loop

    def slow_down(self, node, driver):
        """From now on, the work of `driver` takes time on `node`."""
        codec = driver.codec
        decode, encode, skips, handle = codec.decode, codec.encode, driver.can_skip, driver._handle

        def slow_decode(frame, length, message):
            reason = decode(frame, length, message)
            if reason in (None, "tag", "field", "body"):
                _take(node, "decode")
                _take(node, "entry", 0 if reason else _entries(message))
            else:
                _take(node, "reject")
            _litter(node)
            return reason

        def slow_handle(message):
            commit_index = driver.raft.commit_index
            handle(message)
            # An ack for another node that commits nothing new takes hardly any time.
            if codec.is_relevant(node.frame) or driver.raft.commit_index > commit_index:
                _take(node, "handle")

        def slow_encode(message, buf):
            """This time passes before the frame is sent."""
            _take(node, "encode")
            _take(node, "entry", _entries(message))
            _take(node, "vote", message.type == VOTE)
            _take(node, "stand", message.type == VOTE_REQUEST)
            _litter(node)
            return encode(message, buf)

        def slow_skips(length, now_ms):
            skipped = skips(length, now_ms)
            if skipped:
                _take(node, "reject")
                _litter(node)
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
        """A step ends."""
        _take(node, "step")

    def wakes_us(self, now_us, number, awake_us=-1):
        """When the loop of node `number` runs next, if it has work at `now_us`. It does not sleep
        before `awake_us`."""
        if self.loop == SPINS or now_us <= awake_us:
            return now_us
        phase = number * 997 % TICK_US  # nodes do not tick together
        return now_us + (phase - now_us) % TICK_US


def partition_of(node):
    """The partition for the journal of `node`, with all sectors already erased."""
    flash = MemoryFlash(SECTORS)
    storage = RingStorage(flash)
    storage.find()
    while storage.dirty:
        storage.background_erase()
    flash.log = _Work(node)
    return flash


class _Work:
    """The log of a MemoryFlash: each operation takes time on `node`."""

    def __init__(self, node):
        self._node = node

    def append(self, operation):
        data = operation[1]
        if data is None:
            _take(self._node, "erase")
        else:
            _take(self._node, "program")
            _take(self._node, "byte", len(data))


def _slow(node, what, function):
    """`function`, which now takes the time of `what` in TABLE."""

    def slow(*arguments):
        _take(node, what)
        return function(*arguments)

    return slow


def _entries(message):
    return len(message.entries) if message.type in WITH_ENTRIES else 0


def _take(node, what, times=1):
    node.elapsed_us += TABLE[what].us * times


def _litter(node):
    node.garbage += GARBAGE
    if node.garbage >= COLLECT_AFTER:
        node.garbage = 0
        _take(node, "collect")
