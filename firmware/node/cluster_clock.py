"""The cluster clock, which is synchronised by the leader's time in each heartbeat (AppendEntries).

Queueing and transmission delay a heartbeat, but it never arrives early. So a follower synchronises
to the least delayed of the last few. A new leader continues from its own estimate. Cluster time is
not the time of day: it starts when the cluster starts, and restarts if a node becomes leader
without having received a heartbeat since it booted.
"""

from raftnow.raft.message import const

_MASK = const(0x3FFFFFFF)  # wraps at 2**30 ms (12.4 days), like time.ticks_ms()
_HALF = const(0x20000000)
_JUMP_MS = const(1000)  # a larger difference means that the leader has a new time base
_BEATS = const(4)  # number of heartbeats from which the least delayed one is chosen


def difference(a: int, b: int):
    """Return the signed difference `a - b` of two cluster times in ms, allowing for wraparound."""
    return ((a - b + _HALF) & _MASK) - _HALF


class ClusterClock:
    """A node's estimate of cluster time. `now_ms` is always local time, which never wraps."""

    def __init__(self):
        self._offset_ms = 0  # cluster time minus local time
        self._beats = 0  # heartbeats since the offset was last set
        self._least_late_ms = 0  # smallest delay among those heartbeats, by our estimate
        self._is_set = False

    def at(self, now_ms: int):
        """Return the cluster time at local time `now_ms`, in ms modulo 2**30."""
        return (now_ms + self._offset_ms) & _MASK

    def on_heartbeat(self, leader_ms: int, now_ms: int):
        """Synchronise to a heartbeat that the leader sent at cluster time `leader_ms`."""
        late_ms = difference(self.at(now_ms), leader_ms)
        if not self._is_set or not -_JUMP_MS < late_ms < _JUMP_MS:
            self._least_late_ms = late_ms
        else:
            self._least_late_ms = min(self._least_late_ms, late_ms) if self._beats else late_ms
            self._beats += 1
            if late_ms > 0 and self._beats < _BEATS:
                return
        self._offset_ms -= self._least_late_ms
        self._beats = 0
        self._is_set = True
