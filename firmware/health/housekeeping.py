"""What a board does between two steps of its work: feed the watchdog, check that the radio still
works, collect garbage.

Imports nothing of ours: it is loaded before the patches that could change that.
"""

HEALTHY_MS = 60_000  # after running for this time, earlier crashes are forgotten
_DEAF_MS = 60_000
_CLUSTER_FRAMES = 1000  # a cluster sends so many within minutes, a sensor next door within days
_GARBAGE_BYTES = 1200  # that a frame and its answer leave behind, about


class Watchdog:
    """Feeds the hardware's watchdog, but only while the loop makes progress. Otherwise the board
    would keep its place in the cluster and do nothing. Its restart counts as a crash
    (firmware.health.supervisor).

    `feed()`: the hardware's; `forget_crashes()`: called once, after HEALTHY_MS; `now_ms`, as all
    times here: milliseconds that never wrap."""

    def __init__(self, feed, forget_crashes, now_ms):
        self.feed = feed
        self._forget_crashes = forget_crashes
        self._healthy_at_ms = now_ms + HEALTHY_MS
        self._due_ms = None

    def check(self, due_ms, now_ms):
        """The loop has made a step, and has more to do at `due_ms`. If that is over and the same as
        after the step before, nothing was done: the watchdog gets no food."""
        if due_ms <= now_ms and due_ms == self._due_ms:
            return
        self._due_ms = due_ms
        self.feed()
        if self._forget_crashes is not None and now_ms >= self._healthy_at_ms:
            self._forget_crashes()
            self._forget_crashes = None


class RadioCheck:
    """Finds out that a `radio` (firmware.radio.espnow.EspNowRadio) needs a restart of the board.

    When ESP-NOW is short of memory, it may stop receiving without an error (micropython #18224)."""

    def __init__(self, radio):
        self._radio = radio
        self._received = 0
        self._received_ms = 0

    def failure(self, now_ms, may_be_alone=False):
        """What is wrong, None if nothing is. `may_be_alone`: it is normal to hear nobody now.

        A board that is really alone restarts only once: after that, it has heard no cluster yet."""
        radio = self._radio
        if radio.is_silent:
            return "its radio sends nothing any more"
        if radio.received != self._received:
            self._received = radio.received
            self._received_ms = now_ms
        if self._received < _CLUSTER_FRAMES or may_be_alone:
            return None
        if now_ms - self._received_ms >= _DEAF_MS:
            return "it has heard nobody for a minute"
        return None


class IdleGc:
    """Collects garbage in quiet moments, so that this seldom delays an answer. If the heap is full
    earlier, MicroPython collects by itself.

    `collect()` and `free()` (bytes): those of the heap."""

    def __init__(self, collect, free):
        self._collect = collect
        self._free = free
        self._collect_now(0)

    def collect_if_quiet(self, received, is_quiet):
        """`received`: frames since boot; `is_quiet()`: True if nobody waits for this board."""
        if received >= self._due and is_quiet():
            self._collect_now(received)

    def _collect_now(self, received):
        self._collect()
        # The next time is due when half of the heap is used: the other half is for busy times.
        self._due = received + self._free() // 2 // _GARBAGE_BYTES + 1
