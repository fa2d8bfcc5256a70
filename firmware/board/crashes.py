"""The crash log and the count of consecutive crashes.

The count is kept in NVS. The log rotates between two files of limited size. On a board, this
module imports nothing from raftnow, so that logging works even if other modules are broken.
"""

import io

from raftnow.firmware.node.admin import REQUESTED  # The build replaces it by its value.

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from typing import Any

    from raftnow.firmware.interfaces import Files, Integers

# The logs have a folder of their own. firmware.board.files says why.
FOLDER = "raftnow-logs"
LOG = FOLDER + "/crash.log"
OLD_LOG = FOLDER + "/crash.old"
LOG_MAX = 4096  # bytes in each file
# An entry is cut to this many bytes, because a deep recursion has a long, repetitive traceback.
ENTRY_MAX = 1500

CRASHES_MAX = 3  # After this many consecutive crashes, the board enters safe mode.
# The deep sleep that releases the pins. ESP-IDF takes the time, waits until the UARTs have sent
# all, and only then sets the alarm. An alarm that lies in the past may never wake the chip.
RELEASE_PINS_MS = 400

CAUSES = ("unknown", "power on", "reset", "watchdog", "deep sleep", "soft reset")
_POWER_ON = 1  # A brownout has this cause too.
_RESET = 2
_WATCHDOG = 3


class Crashes:
    """Boot and crash counters in `numbers`, a firmware.board.nvs.NvsIntegers.

    If `numbers` is None, nothing is counted.
    """

    def __init__(self, numbers: Integers | None) -> None:
        self._numbers = numbers
        # True if the boot follows a reset, and False after a power cut or deep sleep.
        self._was_reset = False
        self._can_count = True

    def starts(self) -> int:
        """Return how often the firmware has started on this board."""
        return self.get("starts")

    def record_start(self) -> None:
        """Record that the firmware is starting."""
        self._can_count = self.set("starts", (self.starts() + 1) & 0x3FFFFFFF)
        self.set("running", 1)

    def record_clean_stop(self) -> None:
        """Record that the firmware has stopped without a crash."""
        self.set("running", 0)

    def crashed(self) -> bool:
        """Record a crash. Return False if the count could not be saved."""
        self.set("running", 0)
        # There are two counters. Clients see "restarts", and too many "crashes" trigger safe mode.
        self.set("restarts", self.get("restarts") + 1)
        return self.set("crashes", self.get("crashes") + 1)

    def record_app_reset(self, backoff_s: int) -> None:
        """Record that the app resets the chip, and save `backoff_s` for `take_app_reset`.

        If saving fails, no clean stop is recorded, so the next boot counts the reset as a crash.
        """
        if self.set("backoff", backoff_s):
            self.record_clean_stop()

    def take_app_reset(self) -> int:
        """Return and clear the app's backoff (s). It is 0 unless the app has reset the chip."""
        backoff_s = self.get("backoff")
        if backoff_s:
            self.set("backoff", 0)
        return backoff_s

    def forget(self) -> None:
        """Reset the count of consecutive crashes."""
        self.set("crashes", 0)

    def count_unlogged(self, cause: int) -> str | None:
        """Count a crash that the firmware could not log itself. Call this first at boot.

        Args:
            cause: The result of machine.reset_cause().

        Returns:
            A description of the crash, or None if there was none.
        """
        self._was_reset = cause in (_RESET, _WATCHDOG)
        if not self.get("running"):
            return None  # The firmware has itself recorded how its last run ended.
        if cause == _WATCHDOG:
            self.crashed()
            return "the watchdog has restarted the board: the firmware was blocked"
        if cause == _RESET:
            self.crashed()
            return "the chip was reset, or has panicked"

        # There was no crash. But "restarts", the count that clients see, includes power failures.
        if cause == _POWER_ON:
            self.set("restarts", self.get("restarts") + 1)
        else:
            # Usually a wake-up from deep sleep. "restarts" is normally cleared after some uptime,
            # but a node that sleeps may not stay up that long. So clear it here.
            self.set("restarts", 0)
        self.record_clean_stop()
        return None

    def consecutive(self) -> int:
        """Return the number of crashes since the firmware last ran stably."""
        return self.get("crashes")

    def is_last_try(self) -> bool:
        """Return True if one more crash would put the board in safe mode.

        If NVS is full, crashes cannot be counted. The result is then True after any reset.
        """
        return self.consecutive() >= CRASHES_MAX - 1 or (self._was_reset and not self._can_count)

    def limit_reached(self) -> bool:
        """Return True after CRASHES_MAX consecutive crashes.

        The count is then reset, so that the next boot tries to start the firmware again.
        """
        if self.consecutive() < CRASHES_MAX:
            return False
        self.forget()
        return True

    def get(self, name: str) -> int:
        """Return the stored integer `name`, or 0 if there is none."""
        return 0 if self._numbers is None else self._numbers.get(name)

    def set(self, name: str, value: int) -> bool:
        """Store the integer `name`. Return False on failure."""
        return self._numbers is not None and self._numbers.set(name, value)


def write(
    files: Files, head: str, write_details: Callable[[Any], object] | None = None
) -> Iterator[None]:
    """Append an entry of bounded size to the log. If the flash is full, delete older entries.

    This is a generator, which yields between any two operations that may erase a sector.

    Args:
        files: The file system.
        head: The entry's first line.
        write_details: If given, `write_details(stream)` writes details, such as a traceback.

    Raises:
        OSError: The entry could not be written even after deleting the old ones.
    """
    # Begin a new log if the entry might not fit into the current one.
    if files.size(LOG) > LOG_MAX - ENTRY_MAX:
        _ignore_os_error(files.rename, LOG, OLD_LOG)
        yield

    # Try up to three times. After a failure, delete a log to free space, beginning with the older
    # log.
    for path in (OLD_LOG, LOG):
        try:
            yield from _append(files, head, write_details)
            return
        except OSError:
            _ignore_os_error(files.remove, path)
        yield
    yield from _append(files, head, write_details)


def _append(
    files: Files, head: str, write_details: Callable[[Any], object] | None
) -> Iterator[None]:
    """Append one entry to LOG, cut to ENTRY_MAX bytes. Yield between the slow operations."""
    file = files.open(LOG, "ab")
    try:
        yield
        stream = _Bounded(file, ENTRY_MAX - 1)  # One byte is left for the final newline.
        stream.write(head.encode())
        stream.write(b"\n")
        if write_details is not None:
            write_details(stream)
        file.write(b"\n")
        yield
    finally:
        file.close()


def dated(head: str, boot_s: int, now_ms: int) -> str:
    """Put a line with the Unix time before an entry's `head`, if the node knows the time.

    `boot_s` is the time of the boot in seconds since 2000, or 0. `now_ms` is the uptime.
    """
    if not boot_s:
        return head
    unix_2000_s = 946_684_800  # No import may fail here, and a global name would take heap.
    return "Unix time %d\n%s" % (unix_2000_s + boot_s + now_ms // 1000, head)


def restart_entry(why: str) -> str | None:
    """Return the log's entry for a restart, or None if the owner has asked for that restart."""
    return None if why.startswith(REQUESTED) else "restarts: " + why


def _ignore_os_error(operation: Callable[..., object], *paths: str) -> None:
    try:
        operation(*paths)
    except OSError:
        pass


class _Bounded(io.IOBase):
    """A stream that writes at most `free_bytes` bytes to `file`, and discards the rest."""

    def __init__(self, file: Any, free_bytes: int) -> None:
        self._file = file
        self._free_bytes = free_bytes

    def write(self, data: bytes) -> int:
        chunk = data[: self._free_bytes]
        self._free_bytes -= len(chunk)
        self._file.write(chunk)
        return len(data)
