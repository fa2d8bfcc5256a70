"""Housekeeping between two steps: feeding the watchdog, checking the radio, collecting garbage."""

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Protocol

    class CheckedRadio(Protocol):
        """What RadioCheck uses of a firmware.board.espnow.EspNowRadio."""

        received: int
        is_silent: bool

        def restart_espnow(self) -> None: ...


HEALTHY_MS = 60_000  # The crash count is reset after this much uptime.
_DEAF_MS = 60_000
# MicroPython collects garbage automatically after allocating this many bytes. It always allocates
# at the lowest free address, so this limit keeps the top of the heap free in one block. `make ram`
# measures that block.
GARBAGE_MAX = 14_000
# When little heap is free, `garbage_max` lowers that limit, to keep a free block of this size. The
# block takes at most half the free heap. The extra collections cost time. Without them, long-lived
# objects would fragment the heap until no gap holds 500 bytes.
_BLOCK_BYTES = 10_000
# An app must leave this much heap free: for gaps that are too small to use, and for what the node
# allocates until the next measurement. With 4 KB, the heap of a busy gateway overflowed.
RESERVE_BYTES = 6144
# A collection is due after this many frames. The garbage of these frames and of one write stays
# below GARBAGE_MAX, so it triggers no automatic collection.
_GARBAGE_FRAMES = 16
_MEASURE_FRAMES = 512  # frames between two measurements of the heap
# A heap measurement is postponed by at most this many frames while the node is busy.
_OVERDUE_FRAMES = 64


class Watchdog:
    """A feeder for the hardware watchdog, which feeds it only while the loop makes progress.

    A stuck node would otherwise remain a member of the cluster while doing nothing. A watchdog
    reset counts as a crash (firmware.board.supervisor).

    Args:
        feed: Feeds the hardware watchdog.
        forget_crashes: Called once, after HEALTHY_MS.
        now_ms: The current time. All times here are milliseconds that never wrap.
    """

    def __init__(
        self, feed: Callable[[], object], forget_crashes: Callable[[], object], now_ms: int
    ) -> None:
        self.feed = feed
        self._forget_crashes = forget_crashes
        self._healthy_at_ms = now_ms + HEALTHY_MS
        self._due_ms = None

    def check(self, due_ms: int, now_ms: int) -> None:
        """Feed the watchdog after a step whose next deadline is `due_ms`.

        If that deadline has passed and is unchanged since the previous step, the loop made no
        progress, and the watchdog is not fed.
        """
        if due_ms <= now_ms and due_ms == self._due_ms:
            return
        self._due_ms = due_ms
        self.feed()

        # Once the node has run for long enough, reset its count of crashes. The callback is then
        # set to None, which means that this has been done.
        if self._forget_crashes is not None and now_ms >= self._healthy_at_ms:
            self._forget_crashes()
            self._forget_crashes = None


class RadioCheck:
    """A detector for faults of `radio`.

    If nothing is received, the receiver may have failed, or the board may just be alone. So silence
    restarts only ESP-NOW and not the board, which would lose its running app and its time of day.
    """

    def __init__(self, radio: CheckedRadio) -> None:
        self._radio = radio
        self._received = 0
        self._received_ms = 0

    def failure(self, now_ms: int, has_leader: bool = False) -> str | None:
        """Return why the board must restart, or None. Restart ESP-NOW if reception has stopped.

        ESP-NOW is not restarted while the node `has_leader`. If such a node receives nothing, it
        must be the only voter and its own leader, so the silence is normal.
        """
        radio = self._radio
        if radio.is_silent:
            return "its radio has stopped sending"
        if radio.received != self._received or has_leader:
            self._received = radio.received
            self._received_ms = now_ms
        elif self._received and now_ms - self._received_ms >= _DEAF_MS:
            # The radio has received frames since boot, but none for _DEAF_MS.
            self._received_ms = now_ms
            radio.restart_espnow()
        return None


def garbage_max(free_bytes: int) -> int:
    """Return the threshold for automatic collection, given the free heap after a collection."""
    # Garbage may fill all free heap except _BLOCK_BYTES, or half the free heap if that is more. The
    # result is then clamped to the range from RESERVE_BYTES // 2 to GARBAGE_MAX.
    spare_bytes = max(free_bytes - _BLOCK_BYTES, free_bytes // 2)
    return min(GARBAGE_MAX, max(spare_bytes, RESERVE_BYTES // 2))


class IdleGc:
    """Garbage collection in idle periods, so that it rarely delays a response.

    If GARBAGE_MAX is reached earlier, MicroPython still collects automatically.

    Args:
        collect: Runs a garbage collection.
        measure: Returns the bytes that are free for the app. It takes milliseconds.
        anchor: The result of firmware.board.hardware.grow_heap, which must stay alive.

    Attributes:
        lent_bytes: The heap that the USB tap (firmware.board.usb_tap) is using. It counts as free,
            because the tap closes when the app needs the memory.
    """

    lent_bytes = 0

    def __init__(
        self, collect: Callable[[], object], measure: Callable[[], int], anchor: object = None
    ) -> None:
        self._anchor = anchor
        self._collect = collect
        self._measure = measure
        self._free: tuple[int, int] | None = None
        self.measure(0)

    def free(self) -> tuple[int, int] | None:
        """Return the app's free heap in bytes, as (latest measurement, lowest measurement).

        Only measurements since `forget_lowest` count. Returns None if there has been none.
        """
        return self._free

    def forget_lowest(self) -> None:
        """Forget the measurements so far, because another app begins. The next is due at once."""
        self._free = None
        # On an old board, these two are objects, which may lie in a heap area that must be freed.
        self._collect_at = 0
        self._measure_at = 0

    def collect_if_quiet(self, frames: int, is_quiet: Callable[[], bool]) -> bool:
        """Collect garbage if that is due and the node is quiet. Return True if it was collected.

        `frames` counts the frames sent and received since boot. A collection is due when it reaches
        `_collect_at`. Once it reaches `_measure_at`, the collection includes a heap measurement. If
        that measurement is _OVERDUE_FRAMES late, collect even on a busy node.
        """
        if frames < self._collect_at:
            return False
        if frames < self._measure_at + _OVERDUE_FRAMES and not is_quiet():
            return False
        if frames >= self._measure_at:
            self.measure(frames)
        else:
            self._collect()
            self._collect_at = frames + _GARBAGE_FRAMES
        return True

    def measure(self, frames: int) -> int:
        """Collect garbage, and return the bytes free for the app. `frames` counts from the boot."""
        self._collect()
        self._collect_at = frames + _GARBAGE_FRAMES
        self._measure_at = frames + _MEASURE_FRAMES
        free_bytes = self._measure() + self.lent_bytes
        # `_free` holds the latest measurement and the lowest one so far.
        lowest_bytes = min(free_bytes, self._free[1]) if self._free else free_bytes
        self._free = free_bytes, lowest_bytes
        return free_bytes
