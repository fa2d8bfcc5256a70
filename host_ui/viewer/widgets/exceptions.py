"""Keeps the viewer running after an exception in a slot or an event handler.

PyQt aborts the process for such an exception, unless `sys.excepthook` has been replaced.
"""

import logging
import sys
from collections.abc import Callable
from traceback import walk_tb
from types import TracebackType
from typing import Self

from PyQt6.QtCore import QTimer

from raftnow.client.tracebacks import safe_traceback

_log = logging.getLogger(__name__)


class ExceptionReporter:
    """In a `with` block, passes each new exception to `show_error` and to the previous hook."""

    def __init__(self, show_error: Callable[[str], None]) -> None:
        self._show_error = show_error
        self._previous_hook = sys.excepthook
        self._origins: set[tuple[object, ...]] = set()

    def __enter__(self) -> Self:
        sys.excepthook = self._report
        return self

    def __exit__(self, *_: object) -> None:
        sys.excepthook = self._previous_hook

    @property
    def has_reported(self) -> bool:
        return bool(self._origins)

    def _report(
        self, kind: type[BaseException], error: BaseException, traceback: TracebackType | None
    ) -> None:
        # The same line may fail for each frame, with a different message every time.
        lines = [(frame.f_code, line) for frame, line in walk_tb(traceback)]
        origin = kind, *lines[-1:]
        if origin in self._origins:
            return
        self._origins.add(origin)
        _log.error("the viewer continues after %s", safe_traceback(error))
        self._previous_hook(kind, error, traceback)
        text = (
            f"The viewer has a bug ({kind.__name__}: {error}), so what it shows may be wrong."
            " Please report it, with the log whose path your terminal shows when you quit."
        )
        # No window may open during a paint event.
        QTimer.singleShot(0, lambda: self._show_error(text))
