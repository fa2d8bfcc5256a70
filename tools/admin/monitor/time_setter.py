"""--set-time: gives the cluster this host's time of day when no node has any."""

import contextlib
from collections.abc import Iterator

from raftnow.client.config.time_of_day import NodeTime
from raftnow.client.connection.link import Link
from raftnow.client.protocol import queries
from raftnow.client.protocol.reads import REACHABLE_MS
from raftnow.client.protocol.requests import DONE, Command, ReadRequest
from raftnow.raft.wire.message import STALE
from raftnow.tools.admin.history import clock
from raftnow.tools.admin.history.database import Fact, Writer
from raftnow.tools.admin.monitor.event_finder import Observation

ASK_MS = 10_000
_SUBJECT = "time_of_day"  # Its fact is the Unix time, in s, that a monitor has set last.
# Two times that differ by less are the same. A request or an answer may take this long.
_CLOSE_S = 6
_AHEAD_MS = 2000  # The file's end may be this far ahead of a clock that is right.


class TimeSetter:
    """Sets the time through `link`, unless this host's clock is behind what `file` had before.

    Attributes:
        is_withholding: True while the cluster needs the time, and does not get it for that reason.
    """

    def __init__(self, link: Link, file: Writer) -> None:
        self.is_withholding = False
        self._link = link
        self._file = file
        self._own_s = int(file.facts.get(_SUBJECT, Fact()).state or 0)
        self._tried_s = self._own_s  # A command that has timed out may have set this time too.
        # This host's clock less the link's, at the start or when the time was last set.
        self._offset_ms = clock.wall_ms() - link.now_ms()
        self._readings: list[ReadRequest[NodeTime | bool]] = []
        self._asks_all = False  # One node is enough to ask, as long as it has a time.
        self._ask_ms = 0
        self._command: Command | None = None

    def step(self) -> Iterator[Observation]:
        """Ask the nodes or set their time, if that is due. Yield the event once it is set."""
        client, now_ms = self._link.client, self._link.now_ms()
        if self._command and self._command.finished:
            if self._command.state == DONE:
                self._own_s = self._tried_s
                self._offset_ms = clock.wall_ms() - now_ms
                text = "the monitor has given the cluster this computer's time"
                yield Observation(_SUBJECT, self._own_s, "clock", text)
            self._command = None

        if self._readings and all(reading.finished for reading in self._readings):
            answers = [reading.values for reading in self._readings if reading.state == DONE]
            self._readings = []
            self._take(answers)
        if not self._readings and not self._command and now_ms >= self._ask_ms:
            self._ask(now_ms)

    def _ask(self, now_ms: int) -> None:
        client = self._link.client
        seen_ms = {node: known.last_seen_ms for node, known in client.nodes.items()}
        in_range = [node for node in seen_ms if now_ms - seen_ms[node] < REACHABLE_MS]
        nodes = in_range if self._asks_all else in_range[:1]
        self._readings = [client.read(node, now_ms, STALE, queries.TIME) for node in nodes]
        if nodes:
            self._ask_ms = now_ms + ASK_MS

    def _take(self, answers: list[NodeTime | bool | None]) -> None:
        times = [answer for answer in answers if isinstance(answer, NodeTime)]
        if times:
            must_set = all(self._is_our_error(time) for time in times)
        else:
            must_set = bool(answers) and self._asks_all
        self._asks_all = not times

        wall_ms = clock.wall_ms()
        self.is_withholding = must_set and wall_ms < self._file.opened_end_ms - _AHEAD_MS
        if must_set and not self.is_withholding:
            # The clock may be in a year that nodes do not know, or they may just have gone.
            with contextlib.suppress(ValueError):
                self._command = self._link.client.set_time(wall_ms / 1000, self._link.now_ms())
                self._tried_s = wall_ms // 1000

    def _is_our_error(self, time: NodeTime) -> bool:
        """Return True if a monitor has set `time`, and this host's clock now knows better."""
        set_s = time.unix_s - time.age_s
        is_ours = any(abs(set_s - own_s) < _CLOSE_S for own_s in (self._own_s, self._tried_s))
        if time.source != "host" or not is_ours:
            return False

        wall_ms = clock.wall_ms()
        ahead_s = wall_ms / 1000 - time.unix_s
        # A clock that is behind without a jump has probably stood still while this host was off.
        has_jumped_back = wall_ms - self._link.now_ms() < self._offset_ms - 1000 * _CLOSE_S
        return ahead_s >= _CLOSE_S or (ahead_s <= -_CLOSE_S and has_jumped_back)
