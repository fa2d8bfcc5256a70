"""Reads the nodes' output and crash logs by radio. The other side is firmware.board.console.

A node only answers "what follows this position?", so lost and repeated frames change nothing. All
else is done here: the positions, the limit on the polls, gaps, restarts, lines and their times.
"""

import re
from collections.abc import Collection, Iterator
from struct import pack
from typing import NamedTuple

from raftnow.firmware.board.console import POSITION_MASK, QUERY
from raftnow.firmware.node.admin import LOGS
from raftnow.host_ui.client.client import Client
from raftnow.host_ui.client.requests import DONE, LogPiece, Reading
from raftnow.raft.message import STALE

ROUND_MS = 600  # between two polls of a node that has nothing more to send
POLL_MS = 50  # between any two polls, on average: their replies fill half of a serial line
SILENT_MS = 3000  # a node that has been silent for this long is not polled
_CRASH_WAITS_MS = 500  # a crash log gives way to output, which would be overwritten, for this long
_YOUNG_S = 3  # a node is polled more often for this long after its boot
_EPOCH_S = 86_400  # a node that has been up for less does not change its epoch without a restart
_OUTPUT, _CRASH_LOG, _OLD_CRASH_LOG = range(3)  # in a QUERY
_TIME = re.compile(b"\x1e([0-9a-f]{1,8})\x1f")  # of the output before it (Console.note_time)
_CUT_TIME = re.compile(b"^[0-9a-f]{0,8}\x1f")

GAP = "[output is missing here]"
EARLIER = "[earlier output is no longer kept]"
RESTARTED = "[has restarted; its last output may be missing]"
CUT = "…"  # precedes a line whose beginning is missing
CRASH = "crash log: "  # precedes each of its lines


class Line(NamedTuple):
    """A line of a node. `at_ms` is when it was printed, on the client's clock.

    It is right within about a second. Lines of the crash log have the time at which they were read.
    """

    node: int
    at_ms: int
    text: str
    is_crash_log: bool = False


class _Reader:
    """A position in one `log` of `node`. The next poll is due at `due_ms`."""

    def __init__(self, node: int, log: int, now_ms: int) -> None:
        self.node = node
        self.log = log
        self.position = 0
        self.due_ms = now_ms
        self.reading: Reading | None = None
        self.boot: tuple | None = None  # of the node, as in Reading
        self.is_complete = False  # all has been read that the node had at the first poll


class _OutputReader(_Reader):
    def __init__(self, node: int, now_ms: int) -> None:
        super().__init__(node, _OUTPUT, now_ms)
        self._text = b""  # not shown yet: the beginning of a line, or lines whose time will follow
        self._mark = ""  # to be shown before `_text`, which then follows a gap
        self._has_lost = False  # the last piece followed a gap
        self._left: int | None = None  # bytes until `is_complete`
        self._node_s = 0
        self._at_ms: int | None = None  # of the last line

    def skip_to(self, position: int) -> None:
        self.position = position
        self.reading = None
        self._text = b""
        self._mark = ""

    def note_boot(self, boot: tuple, now_ms: int) -> Iterator[Line]:
        """Poll a node that has certainly restarted at once: it may be awake for a moment only."""
        incarnation, _ = boot
        if self.boot is None and incarnation:  # without one, `boot` changes when the node joins
            self.boot = boot
        if self.boot not in (None, boot) and self._node_s < _EPOCH_S:
            yield from self._start_over(boot, now_ms)

    def _start_over(self, boot: tuple | None, now_ms: int) -> Iterator[Line]:
        yield from self._lines(len(self._text), now_ms)
        yield self._line(RESTARTED, now_ms)
        self.skip_to(0)
        self.boot = boot
        self._node_s = 0
        self.due_ms = now_ms

    def take(self, piece: LogPiece, boot: tuple | None, now_ms: int) -> Iterator[Line]:
        if self.boot not in (None, boot) and not piece.now_s >= self._node_s >= _EPOCH_S:
            yield from self._start_over(boot, now_ms)  # the piece's position means nothing
            return
        self.boot = boot
        self._node_s = piece.now_s
        self.due_ms = now_ms
        lost = (piece.end - piece.left - self.position) & POSITION_MASK
        self.position = (self.position + lost + len(piece.data)) & POSITION_MASK
        if lost:
            yield from self._lines(len(self._text), now_ms)
            self._text = b""
            self._mark = EARLIER if self._left is None else GAP
        self._text += _CUT_TIME.sub(b"", piece.data) if lost else piece.data
        while time := _TIME.search(self._text):
            self._text = self._text[: time.start()] + self._text[time.end() :]
            age_s = min(max(0, piece.now_s - int(time[1], 16)), piece.now_s)
            yield from self._lines(time.start(), now_ms - 1000 * age_s)
        self._left = (piece.left if self._left is None else self._left - lost) - len(piece.data)
        is_at_end = piece.left == len(piece.data)
        if is_at_end and self._text:
            self._text += b"\n"  # its own newline may never come
        if is_at_end or (self._left <= 0 and not self.is_complete):
            self.is_complete = True
            yield from self._lines(len(self._text), now_ms)
        # A node that prints more than can be read would otherwise be polled without a pause.
        if is_at_end and piece.now_s < _YOUNG_S:
            self.due_ms = now_ms + 2 * POLL_MS  # it may be waiting for a poll, to sleep again
        elif is_at_end or (lost and self._has_lost):
            self.due_ms = now_ms - now_ms % ROUND_MS + ROUND_MS  # all nodes at about the same time
        self._has_lost = lost > 0

    def _lines(self, end: int, at_ms: int) -> Iterator[Line]:
        """Remove the complete lines before `end` from `_text`, and yield those with any text."""
        *lines, rest = self._text[:end].split(b"\n")
        self._text = rest + self._text[end:]
        for line in lines:
            mark = self._mark
            self._mark = ""
            if mark:
                yield self._line(mark, at_ms)
            if text := line.rstrip(b"\r").decode(errors="replace"):
                yield self._line(CUT + text if mark else text, at_ms)

    def _line(self, text: str, at_ms: int) -> Line:
        # The node's seconds are rounded, which must not make a later line seem earlier.
        self._at_ms = at_ms if self._at_ms is None else max(self._at_ms, at_ms)
        return Line(self.node, self._at_ms, text)


class _CrashLogReader(_Reader):
    """Reads what has been added to the crash log, once after each boot of the node."""

    def __init__(self, node: int, now_ms: int, reads_all: bool) -> None:
        super().__init__(node, _OLD_CRASH_LOG if reads_all else _CRASH_LOG, now_ms)
        self.position = 0 if reads_all else POSITION_MASK
        self._text = b""

    def take(self, piece: LogPiece, boot: tuple | None, now_ms: int) -> Iterator[Line]:
        self.due_ms = now_ms
        if piece.end < self.position < POSITION_MASK:  # it is a new file
            self.position = 0
            return
        self._text += piece.data
        self.position = piece.end - piece.left + len(piece.data)
        if piece.data and self.position < piece.end:
            return
        if self.log == _OLD_CRASH_LOG:
            self.log = _CRASH_LOG
            self.position = 0
            return
        lines = self._text.decode(errors="replace").splitlines()
        self._text = b""
        self.boot = boot
        self.is_complete = True
        yield from (Line(self.node, now_ms, CRASH + line, True) for line in lines if line)


class LogFollower:
    """Follows the logs of nodes. Call `tick` at least every POLL_MS; nothing is sent otherwise.

    A node's lines come in order and at most once. Wherever output is missing, there is a line GAP,
    EARLIER or RESTARTED. Empty lines are left out.

    Args:
        client: The cluster's client.
        nodes: The ids of the nodes; if empty, all that the client receives.
        with_old_crashes: Read the whole crash logs. Otherwise, only what is added from now on.
    """

    def __init__(
        self, client: Client, nodes: Collection[int] = (), with_old_crashes: bool = False
    ) -> None:
        self._client = client
        self._nodes = nodes
        self._with_old_crashes = with_old_crashes
        self._readers: dict[int, tuple[_OutputReader, _CrashLogReader]] = {}
        self._starts: dict[int, int] = {}  # by node: where to begin once it is first received
        self._poll_ms = 0  # the earliest time for the next poll

    def tick(self, now_ms: int) -> list[Line]:
        """Send the poll that is due, if any, and return the new lines."""
        for node in self._client.nodes:
            if node not in self._readers and (not self._nodes or node in self._nodes):
                crash_log = _CrashLogReader(node, now_ms, self._with_old_crashes)
                self._readers[node] = _OutputReader(node, now_ms), crash_log
                self._readers[node][0].skip_to(self._starts.get(node, 0))
        lines: list[Line] = []
        for reader in self._all_readers():
            reading = reader.reading
            if reading is not None and reading.finished:
                reader.reading = None
                reader.due_ms = now_ms + ROUND_MS
                if reading.state == DONE and (piece := reading.values_as(LogPiece)):
                    lines += reader.take(piece, reading.boot, now_ms)
        for node, (output, _) in self._readers.items():
            lines += output.note_boot(self._client.nodes[node].boot, now_ms)
        if now_ms >= self._poll_ms and (due := self._due(now_ms)):
            self._poll_ms = max(self._poll_ms, now_ms - POLL_MS) + POLL_MS
            reader = min(due, key=lambda one: one.due_ms + _CRASH_WAITS_MS * (one.log != _OUTPUT))
            query = pack(QUERY, reader.log, reader.position)
            reader.reading = self._client.read(reader.node, now_ms, STALE, LOGS, query=query)
        return lines

    def is_complete(self, node: int) -> bool:
        """Return True once all has been read that `node` had when it was first polled."""
        return node in self._readers and all(one.is_complete for one in self._readers[node])

    def skip_to(self, positions: dict[int, int]) -> None:
        """Leave out the output before {node id: position}, also of nodes that are not known yet."""
        self._starts = positions
        for node in positions.keys() & self._readers.keys():
            self._readers[node][0].skip_to(positions[node])

    def _all_readers(self) -> list[_OutputReader | _CrashLogReader]:
        return [reader for both in self._readers.values() for reader in both]

    def _due(self, now_ms: int) -> list[_OutputReader | _CrashLogReader]:
        nodes = self._client.nodes
        return [
            reader
            for reader in self._all_readers()
            if reader.reading is None
            and reader.due_ms <= now_ms < nodes[reader.node].last_seen_ms + SILENT_MS
            and (reader.log == _OUTPUT or reader.boot != nodes[reader.node].boot)
        ]
