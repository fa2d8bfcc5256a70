"""Fetches what the nodes have logged while the monitor could not hear them.

A crash log rotates, so no position in it lasts. The file instead has a fact for each node, with a
digest of each entry that has been fetched.
"""

import hashlib
import re
from collections import Counter, deque
from collections.abc import Iterator
from dataclasses import dataclass

from raftnow.client.connection.link import Link
from raftnow.client.observer.state.model import Model
from raftnow.client.operations.logs import CRASH, SILENT_MS, Line, LogFollower
from raftnow.client.text.printing import printable
from raftnow.tools.admin.history.database import Fact, Writer
from raftnow.tools.admin.history.queries import Subject
from raftnow.tools.admin.history.times import local
from raftnow.tools.admin.monitor.event_finder import Crashed, EventFinder, Observation

_DIGESTS_MAX = 400  # more entries than a crash log holds
_WRITTEN_MS = 2000  # A node may report an app's failure this long before its log has it.
_PAUSE_MS = 60_000  # A crash loop or a flapping node causes at most one fetch in this time.
_TURNS_MAX = (
    600  # A fetch is given up after this many turns, about ten times what a full log takes.
)
_START = re.compile(r"^start \d+, \d+ ms, after [a-z -]+: ")
_APP_FAILURE = re.compile(r"\S+ \((version \w+|the flashed version)\): ")
_PUSH_RESTART = re.compile(r"restarts: the app \w+ Bluetooth's memory")
_FRAME = re.compile(r'  File "([^"]*)", line (\d+)')


@dataclass
class _Node:
    """What is known of one node's crash log.

    Attributes:
        due_ms: When to fetch it, or None.
        has_gap: True if it may have failures of the app that the monitor has not seen live.
        fetch: The fetch in progress, which has had `turns`.
        rests_until_ms: The end of the pause after the last fetch.
        app_error: What the node reported at the last step, or None if that is unknown.
    """

    due_ms: int | None = 0
    has_gap: bool = True
    fetch: LogFollower | None = None
    turns: int = 0
    rests_until_ms: int = 0
    app_error: str | None = None


class CrashLogs:
    """Compares the crash logs of the nodes in `model` with the facts in `file`."""

    def __init__(self, link: Link, model: Model, file: Writer, finder: EventFinder) -> None:
        self._link = link
        self._model = model
        self._file = file
        self._finder = finder
        self._nodes: dict[int, _Node] = {}
        self._turns: deque[int] = deque()  # the node ids, in the order of their next turns
        # What any other node has logged may be older than the history.
        self._followed = {subject for subject in file.facts if subject.startswith("boot/")}

    def step(self, is_gap: bool) -> Iterator[Observation]:
        """Send at most one poll, and yield new entries. `is_gap` while no values are confirmed."""
        now_ms = self._link.now_ms()
        for node_id in self._model.members.keys() & self._model.nodes.keys():
            self._plan(node_id, is_gap, now_ms)
        if is_gap:
            return

        for _ in range(len(self._turns)):
            node_id = self._turns[0]
            self._turns.rotate(-1)
            if self._is_due(node_id, now_ms):
                yield from self._fetch(node_id, now_ms)
                return

    def _is_due(self, node_id: int, now_ms: int) -> bool:
        due_ms = self._nodes[node_id].due_ms
        heard = self._link.client.nodes.get(node_id)
        is_awake = heard is not None and now_ms - heard.last_seen_ms < SILENT_MS
        return is_awake and due_ms is not None and now_ms >= due_ms

    def _plan(self, node_id: int, is_gap: bool, now_ms: int) -> None:
        """Let a fetch follow a gap, and a change of the app's error."""
        if node_id not in self._nodes:
            self._nodes[node_id] = _Node()
            self._turns.append(node_id)
        node = self._nodes[node_id]
        state = self._model.nodes[node_id]
        errors = {node.app_error, state.app_error}  # A node's is unknown after each wake.
        has_new_error = len(errors) > 1 and None not in errors

        if is_gap or (state.unreachable and node_id not in self._finder.sleepers):
            node.has_gap = True
            node.fetch = None  # What it has read may be outdated.
            node.due_ms = 0 if is_gap else node.rests_until_ms
        elif node.due_ms is None and has_new_error:
            # The history has this failure. Note its entry, so that no later fetch repeats it.
            node.due_ms = max(now_ms + _WRITTEN_MS, node.rests_until_ms)
        if state.app_error is not None:
            node.app_error = state.app_error

    def _fetch(self, node_id: int, now_ms: int) -> Iterator[Observation]:
        """Give the node's fetch a turn. If that completes it, yield the new entries."""
        node = self._nodes[node_id]
        if node.fetch is None:
            client = self._link.client
            node.fetch = LogFollower(client, [node_id], with_old_crashes=True, with_output=False)
            node.turns = 0
        node.turns += 1
        lines = [line for line in node.fetch.tick(now_ms) if line.is_crash_log]
        is_complete = node.fetch.is_complete(node_id)
        if not is_complete and node.turns < _TURNS_MAX:
            return

        # The first fetch starts no pause, so that the first failure after it is noted at once.
        node.rests_until_ms = now_ms + _PAUSE_MS if node.rests_until_ms else now_ms
        node.fetch = None
        node.due_ms = None
        if is_complete:
            yield from self._new_entries(node_id, lines, node.has_gap)
            node.has_gap = False
            self._followed.add(f"boot/{node_id}")

    def _new_entries(self, node_id: int, lines: list[Line], has_gap: bool) -> Iterator[Observation]:
        subject = f"crashes/{node_id}"
        digests = str(self._file.facts.get(subject, Fact()).state).split()
        known = Counter(digests)  # A simulated node's entries may be equal.
        for head, *details in _entries(lines):
            digest = hashlib.sha256(f"{head.logged_s} {head.text}".encode()).hexdigest()[:8]
            if known[digest]:
                known[digest] -= 1
                continue
            digests.append(digest)
            what = _START.sub("", head.text.removeprefix(CRASH))
            was_seen_live = not has_gap and _APP_FAILURE.match(what)
            state = " ".join(digests[-_DIGESTS_MAX:])
            if was_seen_live:
                yield Observation(subject, state)
                continue

            label = self._finder.label(node_id)
            text = printable(f"{label} logged {_when(head)}: {what}{_where(details)}")
            is_news = f"boot/{node_id}" in self._followed and not _PUSH_RESTART.match(what)
            crashed = Crashed(node_id, label) if is_news else None
            about = Subject(subject, digest)
            yield Observation(subject, state, "crash", text, about=about, crashed=crashed)


def _entries(lines: list[Line]) -> list[list[Line]]:
    entries: list[list[Line]] = []
    for line in lines:
        if line.is_head:
            entries.append([])
        if entries:
            entries[-1].append(line)
    return entries


def _when(head: Line) -> str:
    if head.logged_s is None:
        return "at an unknown time"
    return f"at {local(1000 * head.logged_s, None).isoformat(' ', 'seconds')}"


def _where(details: list[Line]) -> str:
    """Name the innermost frame of the traceback in `details`, if there is one."""
    frames = [frame for line in details if (frame := _FRAME.match(line.text, len(CRASH)))]
    return f", in {frames[-1][1]} line {frames[-1][2]}" if frames else ""
