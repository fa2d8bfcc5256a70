"""Keeps what was heard, so that the state at any moment can be shown: live, or from a recording.

`History` keeps all items as the lines of a recording (host_ui/model/recording.py), and from time to
time a copy of the model. A `Cursor` shows the state at one moment: it starts with the last copy
before that moment, and lets it take the items in between.
"""

import time
from bisect import bisect_left, bisect_right
from collections import deque
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace

from raftnow.host_ui.client.client import ReceivedFrame
from raftnow.host_ui.client.link import Link
from raftnow.host_ui.model.events import Event
from raftnow.host_ui.model.model import Model
from raftnow.host_ui.model.recording import (
    Item,
    Note,
    Recording,
    RecordingWriter,
    Unpacker,
    header,
    pack,
)
from raftnow.host_ui.model.roles import Roles
from raftnow.raft.auth import cluster_hash

KEEP_MS = 600_000
LINES_MAX = 250_000  # of about 200 bytes each
COPY_EVERY = 1000  # items; more when there are many copies
COPIES_MAX = 250  # of about 200 KB each
EVENTS_MAX = 100_000


@dataclass(slots=True)
class Copy:
    """The `model` as it was after item `number`, at `at_ms`."""

    model: Model
    number: int
    at_ms: int


class History:
    """What was heard of `cluster` (the hash of its name) since `start_ms`. `model`: the newest
    state. `roles`: those of the nodes, over time.

    Items have numbers, from 1 on. `wall_ms` plus a time in the history is Unix time.
    """

    def __init__(self, cluster: int, wall_ms: int, start_ms: int):
        self.cluster = cluster
        self.wall_ms = wall_ms
        self.model = Model()
        self.copies = [Copy(Model(), 0, start_ms)]  # older items than the first are forgotten
        self.events = deque(maxlen=EVENTS_MAX)
        self.roles = Roles()
        self.count = 0  # items, also those that are forgotten
        self._lines = []
        self._unpacker = Unpacker(cluster)
        self._copy_every = COPY_EVERY
        self._event_count = 0
        self._last_ms = start_ms  # time of the last item

    @property
    def first_ms(self) -> int:
        """The earliest moment that can be shown."""
        return self.copies[0].at_ms

    @property
    def last_ms(self) -> int:
        """The latest moment."""
        return self._last_ms

    def read(self, seconds: float | None = None) -> bool:
        """Read for so long (None: to the end). True if all is read."""
        return True

    def _append(self, line, item):
        if self.count - self.copies[-1].number >= self._copy_every:
            self.copies.append(Copy(self.model.copy(), self.count, self._last_ms))
            if len(self.copies) > COPIES_MAX:
                del self.copies[1::2]
                self._copy_every *= 2
        self._lines.append(line)
        self.count += 1
        self._last_ms = item.at_ms
        apply(self.model, item)
        self._take_events()
        self.roles.take(self.model, item)

    def _take_events(self):
        self.events.extend(self.model.events_after(self._event_count))
        self._event_count = self.model.event_count

    def written(self) -> Iterator[bytes]:
        """Yield the content of a recording of all that is kept, in chunks."""
        yield header(self.cluster, self.wall_ms)
        yield b"".join(self._lines)

    def items(self) -> Iterator[Item]:
        """Yield all items that are kept."""
        return map(self._unpacker.unpack, self._lines)

    def item(self, number: int) -> Item:
        """The item with that number, which must not be forgotten yet."""
        return self._unpacker.unpack(self._lines[number - self.copies[0].number - 1])

    def before(self, number: int) -> Iterator[tuple[int, Item]]:
        """Yield (number, item) from `number` back, the newest first."""
        while number > self.copies[0].number:  # meanwhile, more may be forgotten
            yield number, self.item(number)
            number -= 1

    def next_event(self, at_ms: float, back: bool = False) -> Event | None:
        """The first event after `at_ms`, or with `back` the last one before; None if there is
        none."""
        bisect = bisect_left if back else bisect_right
        position = bisect(self.events, at_ms, key=lambda event: event.at_ms) - back
        return self.events[position] if 0 <= position < len(self.events) else None


class Live(History):
    """What is heard of `cluster` (its name) since `now_ms`. Older items than `keep_ms` are
    forgotten."""

    def __init__(self, cluster: str, now_ms: int, keep_ms: int = KEEP_MS):
        wall_ms = max(0, time.time_ns() // 1_000_000 - now_ms)
        super().__init__(cluster_hash(cluster), wall_ms, now_ms)
        self._writers = []
        self._keep_ms = keep_ms
        self._now_ms = now_ms
        self._is_deaf = False  # True: no node is heard
        self._back = ""  # the note for when nodes are heard again

    @property
    def last_ms(self) -> int:
        return max(self._last_ms, self._now_ms)

    def record(self, path: str) -> RecordingWriter:
        """Create the file `path`, and record in it what is kept and what follows. The caller closes
        it. Raises RecordingError; so may all methods that take items from then on."""
        self._writers.append(RecordingWriter(path, self.written()))
        return self._writers[-1]

    def follow(self, link: Link, now_ms: int) -> None:
        """Take what `link` has heard since the last call. Add a note if no node is heard."""
        self.take(link.poll())
        self.tick(now_ms)
        diagnosis = link.diagnosis()
        if self._is_deaf != bool(diagnosis):
            self._is_deaf = bool(diagnosis)
            self.note(now_ms, None, diagnosis or self._back)
            self._back = "the collector is heard again" if link.silence() else "nodes are heard"

    def take(self, frames: Iterable[ReceivedFrame]) -> None:
        """Take frames."""
        for received in frames:
            self._take(received)

    def note(self, at_ms: int, node: int | None, text: str) -> None:
        """Add a note of this host."""
        self._take(Note(at_ms, node, text))

    def tick(self, now_ms: int) -> None:
        """As `Model.tick`."""
        self._now_ms = max(self._now_ms, now_ms)
        self.model.tick(self._now_ms)
        self._take_events()

    def _take(self, item):
        if item.at_ms < self.last_ms:
            item = replace(item, at_ms=self.last_ms)
        line = pack(item)
        self._append(line, item)
        for writer in self._writers:
            writer.write(line)
        self._forget()

    def _forget(self):
        """Forget the oldest items, up to the next copy of the model."""
        copies = self.copies
        while len(copies) > 1 and (
            self._last_ms - copies[1].at_ms > self._keep_ms or len(self._lines) > LINES_MAX
        ):
            del self._lines[: copies[1].number - copies[0].number]
            del copies[0]
            while self.events and self.events[0].at_ms < self.first_ms:
                self.events.popleft()


class Replay(History):
    """The history in `recording`, a Recording. Call `read` to read it."""

    def __init__(self, recording: Recording):
        first = next(recording.items(), None)
        start_ms = first.at_ms if first else 0
        super().__init__(recording.cluster, recording.wall_ms, start_ms)
        self._unread = recording.lines()

    def read(self, seconds: float | None = None) -> bool:
        until = None if seconds is None else time.perf_counter() + seconds
        for line, item in self._unread:
            self._append(line, item)
            if until is not None and time.perf_counter() >= until:
                return False
        return True


def load_history(path: str) -> Replay:
    """The history in the recording `path`, completely read. Raises RecordingError."""
    history = Replay(Recording(path))
    history.read()
    return history


def apply(model: Model, item: Item) -> None:
    """Let `model` take an item."""
    if isinstance(item, Note):
        model.note(item.at_ms, item.node, item.text)
    else:
        model.take((item,))


class Cursor:
    """One moment of `history`: `model` as it was at `at_ms`, after the first `number` items."""

    def __init__(self, history: History):
        self._history = history
        self._begin_at(history.copies[0])

    def _begin_at(self, copy):
        self.model, self.number, self.at_ms = copy.model.copy(), copy.number, copy.at_ms

    def go(self, at_ms: float) -> None:
        """Go to the moment `at_ms`, or to the nearest one in the history."""
        history = self._history
        at_ms = max(history.first_ms, min(at_ms, history.last_ms))
        nearest = history.copies[bisect_right(history.copies, at_ms, key=lambda c: c.at_ms) - 1]
        if at_ms < self.at_ms or self.number < nearest.number:
            self._begin_at(nearest)
        while self.number < history.count:
            item = history.item(self.number + 1)
            if item.at_ms > at_ms:
                break
            self._take(item)
        self.at_ms = at_ms
        self.model.tick(int(at_ms))

    def step(self, items: int) -> None:
        """Go forward by so many `items`, or back if negative."""
        history = self._history
        first = history.copies[0].number
        wanted = max(first, min(self.number + items, history.count))
        if wanted < self.number or self.number < first:
            position = bisect_right(history.copies, wanted, key=lambda copy: copy.number)
            self._begin_at(history.copies[position - 1])
        while self.number < wanted:
            self._take(history.item(self.number + 1))

    def _take(self, item):
        self.number += 1
        self.at_ms = item.at_ms
        apply(self.model, item)
