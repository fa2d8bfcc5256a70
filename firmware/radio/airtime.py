"""Limits the airtime that the cluster uses, as far as this node hears it.

Only fresh frames of the own cluster count. So nobody without the secret can silence the cluster.
"""

from raftnow.raft.message import const

RATES = FAST, FAR, FARTHEST = "fast", "far", "farthest"  # a slower rate reaches farther
_TIMES = ((30, 6000), (192, 1000), (768, 250))  # by rate: us before a frame's first byte, kbit/s
_FRAMING_BYTES = const(43)  # around the payload
_DEPTH_MS = const(1000)  # a burst may use the share of this time at once


def airtime_us(length, rate):
    """Microseconds that a frame of `length` bytes takes at `rate`, one of RATES."""
    begin_us, kbits = _TIMES[RATES.index(rate)]
    return begin_us + 8000 * (length + _FRAMING_BYTES) // kbits


class Airtime:
    """`percent`: the share of the channel, 1 to 100. `rate`: of RATES, at which this node sends.
    It does not know the rate of other nodes, and assumes that it is the same."""

    def __init__(self, percent, rate):
        self._rate = rate
        self._us_per_ms = 10 * percent
        self._credit_us = self._most_us = self._us_per_ms * _DEPTH_MS
        self._at_ms = 0

    def used(self, length):
        """A frame of `length` bytes was sent or heard."""
        self._credit_us -= airtime_us(length, self._rate)

    def has_headroom(self):
        """True if more than half of a burst is left. Then frames need not be counted exactly."""
        return self._credit_us > self._most_us // 2

    def wait_ms(self, now_ms):
        """Milliseconds by which to delay frames that can wait. `now_ms` never goes back."""
        passed_ms = min(now_ms - self._at_ms, 2 * _DEPTH_MS)
        self._at_ms = now_ms
        credit_us = self._credit_us + passed_ms * self._us_per_ms
        # A limit for the debt, too: within a second, the node may send again.
        self._credit_us = max(-self._most_us, min(self._most_us, credit_us))
        return 0 if self._credit_us >= 0 else -self._credit_us // self._us_per_ms + 1
