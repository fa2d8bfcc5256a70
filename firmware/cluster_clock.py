"""One clock for all nodes: each heartbeat (AppendEntries) carries the leader's time.

A heartbeat arrives late, because it takes time on the air and may have to wait, but never early. So
the least delayed one of the last few counts. A node that becomes leader continues with the time
that it has. This is not the time of day: it starts when the cluster starts, and again after all
nodes were off at once.
"""

from raftnow.raft.message import const

_MASK = const(0x3FFFFFFF)  # it counts to 2**30 ms (12.4 days) and starts again, as time.ticks_ms()
_HALF = const(0x20000000)
_JUMP_MS = const(1000)  # a larger difference means that the leader's clock is a different one
_BEATS = const(4)  # heartbeats of which the least delayed one counts
LATE_MS = const(10)  # the delay of that one, at most


def difference(a, b):
    """Milliseconds by which the time `a` is later than `b`; negative if it is earlier."""
    return ((a - b + _HALF) & _MASK) - _HALF


class ClusterClock:
    """`now_ms` is always the node's own clock: milliseconds that never wrap."""

    def __init__(self):
        self._offset_ms = 0  # cluster's time minus the node's own clock
        self._beats = 0  # heartbeats since the offset was last set
        self._least_late_ms = 0  # of these: how far the least delayed one is behind our time
        self._set_ms = None

    def at(self, now_ms):
        """The cluster's time: milliseconds below 2**30."""
        return (now_ms + self._offset_ms) & _MASK

    def on_heartbeat(self, leader_ms, now_ms):
        """A heartbeat has arrived, which the leader sent when its cluster time was `leader_ms`."""
        late_ms = difference(self.at(now_ms), leader_ms)
        if self._set_ms is None or not -_JUMP_MS < late_ms < _JUMP_MS:
            self._least_late_ms = late_ms
        else:
            self._least_late_ms = min(self._least_late_ms, late_ms) if self._beats else late_ms
            self._beats += 1
            if late_ms > 0 and self._beats < _BEATS:
                return
        self._offset_ms -= self._least_late_ms
        self._beats = 0
        self._set_ms = now_ms

    def error_ms(self, now_ms, drift_percent):
        """How far `at` may be from the leader's time; None if no leader was ever heard."""
        if self._set_ms is None:
            return None
        return LATE_MS + (now_ms - self._set_ms) * drift_percent // 100 + 1
