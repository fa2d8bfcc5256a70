"""What the app runner needs from the board or the simulated node that it runs on.

Like `firmware.interfaces`, this module exists for readers and type checkers, and is not on boards.
"""

from collections.abc import Callable, Iterable
from typing import Any, Protocol

CodeLine = tuple[str, int]
"""One level of a traceback: (file, line number)."""


class Platform(Protocol):
    """What firmware.apps.runner.Runner needs from a board or a simulated node."""

    def load(self, number: int) -> tuple[list[str], bool]:
        """Make app `number` importable, or raise if it cannot be read. App 0 is the local app.

        Returns:
            (the names of its modules, True if its bundle also has other files). The first module is
            the one that defines `main`.

        Raises:
            MemoryError: Its code does not fit into the heap.
        """
        ...

    def open(self, run: Any) -> None:
        """Create an empty event loop for `run`, a firmware.apps.run.Run.

        From now on, `run` handles the app's calls of asyncio.create_task, machine.deepsleep and the
        like, and `run.fail` gets the exceptions that no task handles. While the app sleeps or waits
        on a socket, the node runs. `network.WLAN` comes from `Runner.guard_wlan`.
        """
        ...

    def close(self) -> None:
        """Drop the event loop and the app's modules. Its timers and pin handlers keep running."""
        ...

    def clean_up(self) -> None:
        """Remove the last run's timers, pin handlers and mounts, which keep it in memory.

        Pins keep their levels. The ext0 wake-up pin and a driver's pin interrupt count as handlers.
        """
        ...

    def sleep_ms(self, ms: int, call: str = "time.sleep") -> None:
        """Sleep in a task of the app, and run the node meanwhile if `run.must_serve` says so.

        `call` names what the app has called, for an error message.
        """
        ...

    def free_memory(self) -> int:
        """Return the bytes that the app may still allocate; below 0 if it has taken too many."""
        ...

    def is_heap_full(self) -> bool:
        """Return True if the app has just filled the heap. This is cheaper than `free_memory`."""
        ...

    def create_task(self, coroutine: Any) -> Any:
        """Start a task in the app's event loop."""
        ...

    def is_in_handler(self) -> bool:
        """Return True if the caller runs inside a pin or timer handler."""
        ...

    def origin_of(self, coroutine: Any) -> str:
        """Describe the new task for `coroutine`, so that a user can find it in the app's code."""
        ...

    def begin_import(self) -> Callable[[str], Any]:
        """Return the function that imports a module of the app.

        The caller does the import itself, so that this method is not on the stack meanwhile. On an
        ESP32, that leaves 400 more bytes of stack for the module's code.
        """
        ...

    def end_import(self) -> None:
        """Note that the import after `begin_import` has succeeded."""
        ...

    def classify(self, error: BaseException) -> str | None:
        """If the platform raised `error` to stop the app, return what the app did wrong, else None.

        For some errors, such as Ctrl-C, this method also arranges for the whole firmware to end.
        """
        ...

    def traceback(self, error: BaseException) -> list[CodeLine]:
        """Return (file, line) for each frame in the traceback of `error`, innermost last."""
        ...

    def suspended_at(self, task: Any) -> list[CodeLine]:
        """Return the frames in which `task` waits, like `traceback`. This may end the task."""
        ...

    def print_line(self, text: str) -> None:
        """Print a line on the console."""
        ...

    def rtc_memory(self, *data: bytes) -> Any:
        """Read or write bytes that survive a restart, like machine.RTC().memory."""
        ...

    def force_restart(self, why: str) -> None:
        """Release all pins at once, and restart the node. This never returns."""
        ...

    def reset(self) -> None:
        """Reset the chip, like machine.reset."""
        ...

    def clear_wake_reason(self) -> None:
        """Make machine.wake_reason return 0 until the next boot."""
        ...

    def deepsleep(self, *time_ms: int) -> None:
        """Enter deep sleep, like machine.deepsleep."""
        ...

    def log(self, error: BaseException, prefix: str) -> Iterable[object]:
        """Print `error`, and return the steps that write it to the crash log."""
        ...

    def log_line(self, text: str) -> None:
        """Write `text` to the crash log, if there is one."""
        ...

    def on_stable(self) -> None:
        """Called when the app has run for a minute without a failure."""
        ...


class CrashCounter(Protocol):
    """What a node remembers of its crashes and resets: firmware.board.crashes.Crashes."""

    def record_app_reset(self, backoff_s: int) -> None: ...
    def take_app_reset(self) -> int: ...
    def forget(self) -> None: ...
    def is_last_try(self) -> bool: ...
