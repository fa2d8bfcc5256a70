"""Stops an app that blocks the board for a second, or takes the memory that Wi-Fi needs.

A timer checks the app, even while that sleeps or computes, and sends it a Ctrl-C. So the
traceback shows where the app was. The Ctrl-C comes from a second console, which exists only for
that moment. If the app catches it, it gets another one.
"""

import io
import os
import time

import esp32
import machine

from raftnow.firmware.apps.runner import BLOCKED, GREEDY, INTERRUPTS_MAX
from raftnow.raft.message import const

_CHECK_MS = const(100)
_BLOCKED_MS = const(800)  # and some time for the next check: the app is stopped within a second
_LOADING_MS = const(5000)  # a long app takes seconds to compile
_ARRIVES_MS = const(400)  # a Ctrl-C, at the latest
_WAITS_MAX = const(7)  # checks in a row in which the node does not let the app run
# Bytes. MicroPython's heap takes ESP-IDF's memory in large steps: after one, 40 KB are left, after
# the next, 1.5 KB. Of the 40 KB, waiting frames may take 10, and a server in a Wi-Fi network 13.
_WIFI_NEEDS = const(12_000)
_COLLECTS_MS = const(2)  # the heap only grows after a garbage collection, which takes longer


class _CtrlC(io.IOBase):
    """A console that delivers one Ctrl-C each time `is_pending` is set. If the app has disabled
    Ctrl-C, dupterm_notify reads until there is no more input."""

    is_pending = False

    def readinto(self, buffer):
        if not self.is_pending:
            return None
        self.is_pending = False
        buffer[0] = 3
        return 1


_console = _CtrlC()


def send_ctrl_c() -> None:
    """Interrupt the code that is running. The KeyboardInterrupt may arrive a moment later."""
    _console.is_pending = True
    previous = os.dupterm(_console)
    os.dupterm_notify(_console)
    os.dupterm(previous)


def is_ctrl_c(error: BaseException) -> bool:
    """True if `error` came from a console, False if Python code has created it. MicroPython raises
    the same preallocated object for every Ctrl-C, so this sends one and compares."""
    try:
        send_ctrl_c()
        for _ in range(_ARRIVES_MS // 10):  # the interpreter raises it at a jump, at the latest
            time.sleep_ms(10)
    except KeyboardInterrupt as ctrl_c:
        return error is ctrl_c
    return False  # the app has disabled Ctrl-C


class Stopper:
    """Watches an app. `give_up(why)` is called if it cannot be stopped."""

    def __init__(self, give_up):
        self._why = None  # BLOCKED or GREEDY from a violation until the end of that turn
        self._earlier_why = None  # the same of an earlier turn: the app is being stopped
        self._interrupts = 0  # in this turn
        self.is_interrupting = False  # an interrupt was sent, and may not have arrived yet
        self._waits = 0
        self._give_up = give_up
        self._began_ms = 0
        self._due_ms = None  # when to interrupt the app, None while it does not run
        self._timer = _last_timer()
        self._timer.init(mode=machine.Timer.PERIODIC, period=_CHECK_MS, callback=self._check)

    def close(self):
        """The app does not run any more."""
        self._timer.deinit()

    @property
    def is_running(self):
        """True while the app has the processor: between `begins` and `ends`."""
        return self._due_ms is not None

    def begins(self, is_loading=False):
        """The app gets the processor now. `is_loading`: it is imported, which may take
        longer."""
        self._began_ms = time.ticks_ms()
        allowed_ms = _LOADING_MS if is_loading else _BLOCKED_MS
        self._due_ms = time.ticks_add(self._began_ms, allowed_ms)

    def acknowledge(self) -> str | None:
        """The app has raised a KeyboardInterrupt. Returns why we sent it; None if we sent none. It
        may be from an earlier turn, if a `finally` block has awaited meanwhile."""
        self.is_interrupting = False
        return self._why or self._earlier_why

    def ends(self) -> str | None:
        """The app has returned the processor. Returns BLOCKED or GREEDY if it has to be stopped,
        else None. The stopper keeps watching, as the app's `finally` blocks may block, too."""
        self._due_ms = None
        if self._why is None and time.ticks_diff(time.ticks_ms(), self._began_ms) >= _COLLECTS_MS:
            self._check_memory()  # before the node sends, which needs memory
        if self.is_interrupting:
            try:
                time.sleep_ms(_ARRIVES_MS)  # a Ctrl-C that is still to come must not hit the node
            except KeyboardInterrupt:
                pass
            self.is_interrupting = False
        why = self._why
        if why is not None:
            self._earlier_why = why
            self._why = None
            self._interrupts = self._waits = 0
        return why

    def _check(self, timer):
        """The timer calls this between two instructions of any code."""
        if self._why is None:
            self._check_memory()
        if self._due_ms is None:
            if self._why is not None:  # `ends` will stop it, once the node lets it run again
                self._waits += 1
                if self._waits > _WAITS_MAX:
                    self._give_up(self._why)
            return
        if time.ticks_diff(time.ticks_ms(), self._due_ms) >= 0:
            self._why = self._why or BLOCKED
        elif self._why is None or self._interrupts:
            return
        self._interrupts += 1
        if self._interrupts > INTERRUPTS_MAX:
            self._give_up(self._why)
        self.begins()
        self.is_interrupting = True
        send_ctrl_c()

    def _check_memory(self):
        # Memory is only freed when the app has ended, so an app that is being stopped may hold it.
        if self._earlier_why is None and is_wifi_short():
            self._why = GREEDY


def is_wifi_short():
    """True if MicroPython's heap has taken memory that Wi-Fi needs."""
    try:
        left = 0
        for region in esp32.idf_heap_info(esp32.HEAP_DATA):
            left += region[1]
        return left < _WIFI_NEEDS
    except MemoryError:
        return True


def _last_timer():
    """The last timer: apps use the first ones. A chip has four or two."""
    try:
        return machine.Timer(3)
    except ValueError:
        return machine.Timer(1)
