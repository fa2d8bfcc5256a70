"""Every use of asyncio's private names in the firmware.

MicroPython's asyncio has no public way to see what is due or awaited, or to survive an interrupt.
Importing this module checks that the private names still exist. A simulated node runs on CPython,
where only the public functions from `awaited_by` to `stop_watching` work.
"""

# ruff: noqa: SLF001
import asyncio
import sys

from raftnow.raft.wire.message import const

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

WAIT_FOR_HELPER = const("wake_if_waiting()")  # how `Platform.origin_of` names that task

# The tasks of `watch_for_cancel`, each until other code cancels it.
_watched: list[Any] = []


def _require(owner: object, names: str) -> None:
    """Raise ImportError unless `owner` has all attributes in the space-separated `names`."""
    for name in names.split():
        if not hasattr(owner, name):
            raise ImportError("asyncio lacks %r: flash the MicroPython that raftnow uses" % name)


def _load_repaired(name: str) -> object:
    """Load `asyncio.<name>` on first use, and repair `wait_for`. Loading early costs 256 bytes.

    When its task ends, `wait_for` wakes the caller by cancelling its sleep. It does so even if the
    caller has been cancelled meanwhile, and now sleeps elsewhere, typically in a `finally` block.
    """
    value = _load(name)
    if name.startswith("wait_for"):
        funcs: Any = sys.modules["asyncio.funcs"]
        wake = funcs._run

        async def wake_if_waiting(waiter: Any, task: Any) -> None:
            timeout_ticks = waiter.ph_key if waiter.data is None else None
            try:
                await task
            except (Exception, asyncio.CancelledError):
                pass  # `wake` awaits the task again, and gets the same result.
            if waiter.ph_key == timeout_ticks:
                await wake(waiter, task)

        funcs._run = wake_if_waiting
    return value


if sys.implementation.name == "micropython":
    _require(asyncio, "__getattr__ core Task")
    _core: Any = asyncio.core  # type: ignore[not in the stubs]
    _require(_core, "cur_task create_task run_until_complete _exc_context _io_queue _task_queue")
    _require(_core._io_queue, "map wait_io_event")
    _require(_core._task_queue, "peek push remove")
    _require(_core.Task(None), "coro data ph_key")
    _sleeper: Any = asyncio.sleep_ms(0)  # All sleeps share this object.
    _require(_sleeper, "state")
    _sleeper.state = None
    # Keep asyncio's original functions, because `replace_functions` overwrites them.
    create_task = _core.create_task
    run_until_complete = _core.run_until_complete
    _load: Any = asyncio.__getattr__
    asyncio.__getattr__ = _load_repaired


def awaited_by(task: Any) -> asyncio.Task | None:
    """Return the task that `task` awaits directly, or None."""
    # Only CPython's tasks have `uncancel`.
    awaited = task._fut_waiter if hasattr(task, "uncancel") else task.data
    return awaited if isinstance(awaited, asyncio.Task) else None


def awaits(task: asyncio.Task | None, target: asyncio.Task | None) -> bool:
    """Return True if `task` is `target` or awaits it. Cancelling `task` then cancels `target`."""
    while task is not None:
        if task is target:
            return True
        task = awaited_by(task)
    return False


def is_cancelling(task: Any) -> bool:
    """Return True if `task` has been cancelled, or awaits a task that has.

    MicroPython knows that only until the task runs, and again if the cancellation has ended it.
    """
    while task is not None:
        if hasattr(task, "uncancel"):  # Only CPython's tasks have this method.
            if task.cancelling():
                return True
        elif task.data is asyncio.CancelledError:
            return True
        elif type(task.data) is asyncio.CancelledError:
            return task.done() or not task.data.args  # Arguments are a result of `wait_for`.
        task = awaited_by(task)
    return False


def cancel(task: Any, kind: type[asyncio.CancelledError]) -> None:
    """Cancel `task` without hiding a simultaneous cancellation by other code.

    CPython counts cancellations, but MicroPython keeps only the last one. So on MicroPython, this
    function leaves a cancelled task alone. Any other task gets an exception of class `kind`.
    """
    if hasattr(task, "uncancel"):  # Only CPython's tasks have this method.
        task.cancel()
        return

    # MicroPython cancels the innermost awaited task, by storing the exception class in its `data`.
    task = _innermost(task)
    if not is_cancelling(task) and task.cancel():
        task.data = kind


def watch_for_cancel(task: Any) -> int:
    """Note from now on whether other code cancels `task`. Return a count for `stop_watching`.

    The exception does not show that: `helper.cancel(); await helper` raises a CancelledError too.
    CPython counts a task's cancellations, but MicroPython must be watched between its tasks' steps.
    """
    if hasattr(task, "uncancel"):  # Only CPython's tasks have this method.
        return task.cancelling()
    _core._io_queue.wait_io_event = _between_steps  # The event loop calls this before each step.
    _watched.append(task)
    return 0


def _between_steps(timeout_ms: int) -> None:
    """Poll, as asyncio does. Then look for a new cancellation, which alone allocates."""
    queue = _core._io_queue
    if not _watched:
        del queue.wait_io_event
    type(queue).wait_io_event(queue, timeout_ms)
    for task in _watched:
        if _innermost(task).data is asyncio.CancelledError:
            _note_cancellations()
            return


def _note_cancellations() -> None:
    """Stop watching each task that another has cancelled in the last step."""
    cancelled = [task for task in _watched if _innermost(task).data is asyncio.CancelledError]
    for task in cancelled:
        if awaits(task, _core.cur_task):
            # It has begun to await a cancelled task. A further `cancel` would restore the class.
            _innermost(task).data = asyncio.CancelledError()
        else:
            _watched.remove(task)


def stop_watching(task: Any, count: int, have_cancelled: bool, has_our_error: bool) -> bool:
    """Return True if other code has cancelled `task` since `watch_for_cancel` returned `count`.

    Args:
        task: The watched task.
        count: The cancellations that CPython had counted before.
        have_cancelled: True if we have cancelled it too. As in asyncio.timeout, that is taken back.
        has_our_error: True if it is raising the `kind` of `cancel`. On MicroPython, it has then
            caught any other cancellation, which may have been meant for a task that it awaited.
    """
    if hasattr(task, "uncancel"):
        return (task.uncancel() if have_cancelled else task.cancelling()) > count
    if task not in _watched:
        return not has_our_error
    _watched.remove(task)
    return False


def throw(task: asyncio.Task, error: BaseException) -> None:
    """Raise `error` inside `task` immediately, at its current `await`.

    If that ends the waiting coroutine, its exception or StopIteration propagates to the caller.
    """
    _innermost(task).coro.throw(error)


def _innermost(task: Any) -> Any:
    """Return the last task in a chain of awaits. If `task` awaits B, and B awaits C, return C."""
    while isinstance(task.data, asyncio.Task):
        task = task.data
    return task


def is_waiting_for_io() -> bool:
    """Return True if a task waits for a stream or a ThreadSafeFlag."""
    return bool(_core._io_queue.map)


def next_due_ticks() -> int | None:
    """Return the time.ticks_ms() at which the next task is due, or None if none is scheduled."""
    task = _core._task_queue.peek()
    return None if task is None else task.ph_key


def replace_functions(
    create: Callable[..., object] | None = None, run: Callable[..., object] | None = None
) -> None:
    """Replace `create_task` and `run_until_complete`, also for asyncio's own calls.

    An argument that is None restores the original function.
    """
    _core.create_task = create or create_task
    asyncio.create_task = _core.create_task
    _core.run_until_complete = run or run_until_complete


def requeue_current_task() -> None:
    """Queue the current task again after an interrupt of the event loop.

    The loop takes a task from its queue before it runs it, so an interrupt can lose that task.
    """
    task = _core.cur_task
    if task is None or task.done():
        return
    # `data` is what the task waits for, such as an event's queue or another task. A waiting task
    # will be woken from there, so it must not be queued here.
    data = task.data
    is_in_other_queue = hasattr(data, "remove") or isinstance(data, asyncio.Task)
    if not is_in_other_queue:
        # The task may still be queued, so remove it first. `push` clears `data`, so restore that
        # afterwards.
        _core._task_queue.remove(task)
        _core._task_queue.push(task, task.ph_key)
        task.data = data


def reset_sleep() -> None:
    """Reset the object that all calls of asyncio.sleep share.

    If an interrupt has cut one such call short, all later calls fail until this reset.
    """
    _sleeper.state = None


def forget_last_error() -> None:
    """Drop asyncio's references to the last task that has failed, and to its exception."""
    _core._exc_context["exception"] = None
    _core._exc_context["future"] = None
