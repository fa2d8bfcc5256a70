"""A function call that can pause, so that the simulation can go on while an app is in time.sleep.

The call has a thread, but never runs at the same time as its caller, so runs stay deterministic.
"""

import _thread
from collections.abc import Callable


class PausableCall:
    """A call of `function`, which begins at the first `resume`."""

    def __init__(self, function: Callable[[], object]) -> None:
        self._error: BaseException | None = None
        self._is_done = False
        # The caller and the thread take turns. Each waits on its own lock until the other releases
        # it.
        self._own_turn = _thread.allocate_lock()
        self._callers_turn = _thread.allocate_lock()
        self._own_turn.acquire()
        self._callers_turn.acquire()
        _thread.start_new_thread(self._run, (function,))

    def resume(self) -> bool:
        """Run the function until it pauses or ends, and return True if it has paused.

        An exception from the function is raised here.
        """
        self._own_turn.release()
        self._callers_turn.acquire()
        if self._error is not None:
            raise self._error
        return not self._is_done

    def pause(self) -> None:
        """Wait for the next `resume`. Call this only from the function that the thread runs."""
        self._callers_turn.release()
        self._own_turn.acquire()

    def _run(self, function: Callable[[], object]) -> None:
        self._own_turn.acquire()
        try:
            function()
        except BaseException as error:
            self._error = error
        self._is_done = True
        self._callers_turn.release()
