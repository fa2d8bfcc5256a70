"""The crash log, and the number of crashes in a row.

The number is in NVS. The log is two files of limited size: when the newer one is full, it replaces
the older one. Imports nothing of ours, so that the log works even if other modules are broken.
"""

import io
import os

LOG = "crash.log"
OLD_LOG = "crash.old"
LOG_MAX = 4096  # bytes in each file
_ENTRY_MAX = 1500  # bytes: the traceback of a deep recursion repeats itself

CRASHES_MAX = 3  # after this many crashes in a row, the board stays at the prompt

CAUSES = ("unknown", "power on", "reset", "watchdog", "deep sleep", "soft reset")
_RESET = 2
_WATCHDOG = 3


class Crashes:
    """Counts starts and crashes in `numbers`, a firmware.storage.nvs.NvsIntegers. If that is None,
    nothing is counted."""

    def __init__(self, numbers):
        self._numbers = numbers
        self._was_reset = False  # this boot follows a reset, not a power cut or deep sleep
        self._can_count = True

    def starts(self):
        """How often the firmware has started on this board."""
        return self.get("starts")

    def began(self):
        """The firmware starts now."""
        self._can_count = self.set("starts", (self.starts() + 1) & 0x3FFFFFFF)
        self.set("running", 1)

    def ended(self):
        """The firmware has ended without a crash."""
        self.set("running", 0)

    def crashed(self):
        """The firmware has crashed. Returns False if that could not be counted."""
        self.set("running", 0)
        return self.set("crashes", self.get("crashes") + 1)

    def forget(self):
        """The firmware runs well: count crashes from 0 again."""
        self.set("crashes", 0)

    def count_unlogged(self, cause):
        """Call this first at boot: counts a crash that the firmware could not log itself. Returns
        what happened, None if there was none. `cause`: of machine.reset_cause()."""
        self._was_reset = cause in (_RESET, _WATCHDOG)
        if not self.get("running"):
            return None
        if cause == _WATCHDOG:
            self.crashed()
            return "the watchdog has restarted the board: the firmware was blocked"
        if cause == _RESET:
            self.crashed()
            return "the chip was reset, or has panicked"
        self.ended()
        return None

    def consecutive(self):
        """Crashes since the firmware last ran well."""
        return self.get("crashes")

    def is_last_try(self) -> bool:
        """True if one more crash would leave the board at the prompt. If NVS is full, so that
        crashes cannot be counted, that is assumed after any reset."""
        return self.consecutive() >= CRASHES_MAX - 1 or (self._was_reset and not self._can_count)

    def limit_reached(self):
        """True after CRASHES_MAX crashes in a row, but only once: the next boot tries again."""
        if self.consecutive() < CRASHES_MAX:
            return False
        self.forget()
        return True

    def get(self, name):
        """The saved number `name`, 0 if there is none."""
        return 0 if self._numbers is None else self._numbers.get(name)

    def set(self, name, value):
        """Save number `name`. Returns False if that fails."""
        return self._numbers is not None and self._numbers.set(name, value)


def write(head, tell=None):
    """Append an entry to the log: the line `head`, then what `tell(stream)` writes, up to a limit.
    If the flash is full, older entries are deleted. Raises OSError."""
    try:
        if os.stat(LOG)[6] > LOG_MAX - _ENTRY_MAX:
            os.rename(LOG, OLD_LOG)
    except OSError:
        pass  # there is no log yet
    for path in (OLD_LOG, LOG):
        try:
            _append(head, tell)
            return
        except OSError:
            _remove(path)
    _append(head, tell)


def _append(head, tell):
    with open(LOG, "ab") as file:
        stream = _Bounded(file, _ENTRY_MAX - 1)
        stream.write(head.encode())
        stream.write(b"\n")
        if tell is not None:
            tell(stream)
        file.write(b"\n")


def _remove(path):
    try:
        os.remove(path)
    except OSError:
        pass


class _Bounded(io.IOBase):
    """Writes at most `free_bytes` bytes to `file`, and drops the rest."""

    def __init__(self, file, free_bytes):
        self._file = file
        self._free_bytes = free_bytes

    def write(self, data):
        chunk = data[: self._free_bytes]
        self._free_bytes -= len(chunk)
        self._file.write(chunk)
        return len(data)
