"""--set-time: gives the cluster this host's time of day when no node has any."""

import contextlib

from raftnow.client.config.time_of_day import NodeTime
from raftnow.client.connection.link import Link, LinkError
from raftnow.client.connection.tasks import Task
from raftnow.client.operations import admin
from raftnow.client.protocol.reads import REACHABLE_MS
from raftnow.tools.admin import node_time
from raftnow.tools.admin.history import clock
from raftnow.tools.admin.history.database import Fact, Writer
from raftnow.tools.admin.monitor.event_finder import Observation

ASK_S = 10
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
        self._events: list[Observation] = []
        self._task = Task(self._run())

    def step(self) -> list[Observation]:
        """Go on after a poll. Return the event once the time is set."""
        self._task.step()
        events, self._events = self._events, []
        return events

    async def _run(self) -> None:
        link = self._link
        asks_all = False  # One node is enough to ask, as long as it has a time.
        while True:
            await link.until(self._nodes_in_range, is_patient=True)
            next_s = link.monotonic_s() + ASK_S
            # The clock may be in a year that nodes do not know, or they may just have gone.
            with contextlib.suppress(LinkError, ValueError):
                answer = await node_time.ask(
                    link, self._nodes_in_range()[: None if asks_all else 1]
                )
                if isinstance(answer, NodeTime):
                    must_set, asks_all = self._is_our_error(answer), False
                else:
                    must_set, asks_all = asks_all and answer is not None, True
                is_behind = clock.wall_ms() < self._file.opened_end_ms - _AHEAD_MS
                self.is_withholding = must_set and is_behind
                if must_set and not is_behind:
                    await self._set()
            await link.sleep(next_s - link.monotonic_s(), is_patient=True)

    def _nodes_in_range(self) -> list[int]:
        since_ms = self._link.now_ms() - REACHABLE_MS
        nodes = self._link.client.nodes
        return [node for node, known in nodes.items() if known.last_seen_ms > since_ms]

    async def _set(self) -> None:
        wall_ms = clock.wall_ms()
        self._tried_s = wall_ms // 1000
        await admin.set_time(self._link, _CLOSE_S, wall_ms / 1000)
        self._own_s = self._tried_s
        self._offset_ms = clock.wall_ms() - self._link.now_ms()
        text = "the monitor has given the cluster this computer's time"
        self._events.append(Observation(_SUBJECT, self._own_s, "clock", text))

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
