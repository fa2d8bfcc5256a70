"""The tasks that were started inside a lock. As in a task group, they end with the lock's body.

Otherwise such a task could drive an output while another node holds the lock. Only an app that
starts a task while it holds a lock loads this module. `wait_for` and `gather` start tasks too.

A second cancellation would cut a `finally` block short. So a task is cancelled only if nobody has
done so yet, and only after its parent has ended: the parent may cancel it, as `wait_for` does.
"""

import asyncio
import sys

from raftnow.firmware.api.asyncio_internals import (
    WAIT_FOR_HELPER,
    awaited_by,
    awaits,
    is_cancelling,
)
from raftnow.raft.wire.message import const

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

    from raftnow.firmware.api.backend import Backend
    from raftnow.firmware.api.lock import LockState
    from raftnow.firmware.apps.interfaces import Platform

_POLL_MS = const(10)
_SLOW_MS = const(1000)  # A task that delays a release for this long is named on the console.
_STUCK_MS = const(60_000)  # After this long, it is also reported to clients.
DELAY_ADVICE = const("let it end when cancelled")


class _Child:
    """A task inside `lock`, started by the task `parent`. `origin` names it for the user."""

    task: Any = None
    was_cancelled = False
    # On MicroPython, the task through which this one would receive a cancellation.
    awaited: Any = None

    def __init__(self, lock: LockState, parent: Any, origin: str) -> None:
        self.lock = lock
        self.parent = parent
        self.origin = origin


class ChildTasks:
    """The children of all locks, in one run of an app.

    Attributes:
        problem: The report for clients while a task delays a release for long, or None.
    """

    problem: str | None = None

    def __init__(self, backend: Backend, platform: Platform) -> None:
        self._backend = backend
        self._platform = platform
        self._children: list[_Child] = []
        self._warnings: list[str] = []

    def __contains__(self, task: object) -> bool:
        return any([child.task is task for child in self._children])

    def start(self, coroutine: Any, start: Callable[[Any], asyncio.Task]) -> asyncio.Task:
        """Return `start(coroutine)`. That task is a child if the current one is inside a lock."""
        # A pin or timer handler is no part of the task that it interrupts.
        parent = None if self._platform.is_in_handler() else asyncio.current_task()
        lock = None if parent is None else self._innermost_lock(parent)
        if lock is None:
            return start(coroutine)

        child = _Child(lock, parent, self._platform.origin_of(coroutine))
        # Allocate first, so that a MemoryError cannot leave a running task unlisted.
        children = [other for other in self._children if not other.task.done()] + [child]
        if child.origin == WAIT_FOR_HELPER:
            child.was_cancelled = True  # `wait_for` always ends its helper itself.
        elif sys.implementation.name == "micropython":
            coroutine = self._track_cancellation(child, coroutine)
        child.task = start(coroutine)
        self._children = children
        return child.task

    def _innermost_lock(self, task: asyncio.Task) -> LockState | None:
        for lock in reversed(self._backend.locks):
            if lock.task is task:
                return lock
        for child in self._children:
            if child.task is task:
                return child.lock
        return None

    def _track_cancellation(self, child: _Child, coroutine: Any) -> Any:
        """Run `coroutine`, and note when it is cancelled. MicroPython's tasks forget that."""
        error = None
        try:
            while True:
                try:
                    if error is None:
                        coroutine.send(None)
                    else:
                        coroutine.throw(error)
                except StopIteration as stop:
                    return stop.value

                # `other.cancel(); await other` raises CancelledError in an uncancelled task.
                awaited = awaited_by(child.task)
                child.awaited = awaited if awaited and not self.is_cleaning_up(awaited) else None
                error = None
                try:
                    yield
                except BaseException as thrown:
                    error = thrown
                # `wait_for` delivers its result as the arguments of a CancelledError.
                is_direct = type(error) is asyncio.CancelledError and not error.args
                if is_direct or (child.awaited and is_cancelling(child.awaited)):
                    child.was_cancelled = True
        except KeyboardInterrupt:
            # It may have hit this loop instead of `coroutine`, whose `finally` blocks must run too.
            try:
                coroutine.close()
            except Exception:  # One of them has awaited or failed, so an output may still be on.
                self._backend.switch_off()
                why = "restarting, because an interrupt has cut a `finally` block short"
                self._platform.print_line(why)
                self._platform.force_restart(why)
            raise

    def is_cleaning_up(self, task: Any) -> bool:
        """Return True if `task` has been cancelled, or awaits a task that has."""
        for lock in self._backend.locks:
            if lock.is_cancelled and awaits(task, lock.task):
                return True
        awaited = task
        while awaited is not None:
            for child in self._children:
                if child.task is awaited and child.was_cancelled:
                    return True
            awaited = awaited_by(awaited)
        return is_cancelling(task)

    def note_cancellation(self, task: asyncio.Task | None) -> None:
        """Count `task` as cancelled, although its `cancel` method has not been called."""
        for child in self._children:
            if awaits(child.task, task):
                child.was_cancelled = True

    async def end(self, lock: LockState, kind: type | None) -> BaseException | None:
        """Cancel the children of `lock`, and wait until all have ended.

        The lock is still held meanwhile, so the deadlines of `lock_guard` apply. `kind` is the
        class of the exception that has ended the body, or None.

        Returns:
            The cancellation that the current task has received during the wait, or None.
        """
        cancellation = None
        began_ms = self._backend.replica.now_ms()
        while child := self._cancel_orphans(lock):
            lock.last_child = child.task
            waited_ms = self._backend.replica.now_ms() - began_ms
            if waited_ms >= _SLOW_MS and self.problem is None:
                self._note_delay(child, kind, waited_ms)
            try:
                # Awaiting the child would pass a cancellation on to its `finally` block.
                await asyncio.sleep(_POLL_MS / 1000)
            except asyncio.CancelledError as error:
                # The subclass for a lost outer lock must not hide a plain cancellation.
                if type(cancellation) is not asyncio.CancelledError:
                    cancellation = error
        self.problem = None
        return cancellation

    def _note_delay(self, child: _Child, kind: type | None, waited_ms: int) -> None:
        text = "the task of %s delays the release of the lock %r"
        if kind is not None:
            text += " after " + kind.__name__  # Nothing else shows that error before the release.
        text += ": " + DELAY_ADVICE
        self._warn(text, child)
        if waited_ms >= _STUCK_MS:
            self.problem = text % (child.origin, child.lock.name)

    def _cancel_orphans(self, lock: LockState) -> _Child | None:
        """Cancel the children of `lock` whose parent has ended. Return one that is left, if any."""
        self._children = [child for child in self._children if not child.task.done()]
        oldest = None
        orphans = []
        for child in self._children:
            if child.lock is not lock:
                continue
            oldest = oldest or child
            is_orphan = child.parent is lock.task or child.parent.done()
            # Its next step will show whether it was cancelled along with the task that it awaits.
            is_resuming = child.awaited and child.awaited.done()
            if is_orphan and not is_resuming and not self.is_cleaning_up(child.task):
                orphans.append(child)
                text = (
                    "the task of %s ends with the lock %r: to keep it, start it outside,"
                    " but only if its pins are declared with cluster.output"
                )
                self._warn(text, child)

        # A task that waits for an older one then passes its cancellation on before that one runs.
        for child in reversed(orphans):
            child.task.cancel()
            child.was_cancelled = True
        return oldest

    def _warn(self, text: str, child: _Child) -> None:
        """Print each `text` once per run, unless all tasks are ending anyway."""
        if text not in self._warnings and not self._backend.is_stopping:
            self._warnings.append(text)
            self._platform.print_line(text % (child.origin, child.lock.name))

    def clear(self) -> None:
        """Stop waiting for the children, because none of them will run again."""
        self._children.clear()
