"""The asyncio loop of an app on a simulated node, and its tasks, which behave as on a board."""

import asyncio
import sys
from collections import deque
from collections.abc import Callable, Coroutine, Generator
from types import AsyncGeneratorType, CoroutineType
from typing import Any
from weakref import WeakSet

from raftnow.firmware.api.asyncio_internals import awaits
from raftnow.firmware.apps.run import Run
from raftnow.tools.board_sim import stdlib
from raftnow.tools.board_sim.dropped_coroutines import WATCH
from raftnow.tools.board_sim.fake_chip import FakeChip

# An app is scheduled at this interval, as in firmware.board.loop.
STEP_MS = 10
_ITERATIONS_MAX = 8  # maximum number of asyncio loop iterations per step
type AppCoroutine = Coroutine[object, None, object]


class Loop(asyncio.BaseEventLoop):
    """An asyncio loop on the clock `now_s()`. It never blocks: `step` runs whatever is due."""

    _ready: deque[asyncio.Handle]
    _scheduled: list[asyncio.TimerHandle]

    def __init__(self, now_s: Callable[[], float]) -> None:
        """Create a loop that reads its time from `now_s`.

        The loop does no I/O, so it stands in for asyncio's selector itself: see `select`.
        """
        super().__init__()
        self.time = now_s
        self._selector = self
        self._is_idle = False
        self._step_began_s = 0.0
        self._iterations_left = 0
        self.set_debug(False)  # Debug mode rejects the world's calls while an app is paused.
        # Unlike `asyncio.all_tasks`, this also has the tasks that another thread has created.
        self.tasks: WeakSet[AppTask] = WeakSet()
        self.unchecked: list[AppTask] = []  # the tasks whose end has not been checked

    def select(self, timeout: float | None) -> tuple[()]:
        """Return at once. A real selector would wait for I/O at this point.

        asyncio passes a `timeout` of 0 if more callbacks are ready. Any other value means that the
        loop is idle.
        """
        self._is_idle = timeout != 0
        return ()

    def _process_events(self, events: object) -> None:
        """Do nothing. asyncio requires this method, but the loop has no I/O events."""
        pass

    def _write_to_self(self) -> None:
        """Do nothing. asyncio calls this to wake a waiting loop, but this loop never waits."""
        pass

    def is_due(self, now_us: int) -> bool:
        """Return True if a callback is ready, or a timer expires by `now_us`."""
        timers = self._scheduled
        return bool(self._ready or (timers and timers[0].when() <= now_us / 1_000_000))

    def other_tasks(self, task: object) -> list[AppTask]:
        """Return the tasks that have not ended, except for `task`."""
        return [other for other in self.tasks if other is not task and not other.done()]

    def due_tasks(self, completing: list[object]) -> list[asyncio.Task[object]]:
        """Return the tasks that could run next, also those that await a future in `completing`."""
        expired = [timer for timer in self._scheduled if timer.when() <= self.time()]
        futures = list(completing)
        for handle in [*self._ready, *expired]:
            futures += handle._args or ()  # noqa: SLF001  a sleep passes its future to its timer
        others = self.other_tasks(asyncio.current_task(self))
        awaited = {task: getattr(task, "_fut_waiter", None) for task in others}
        return [task for task, it in awaited.items() if it is None or it.done() or it in futures]

    def step(self) -> None:
        """Run what is due, but stop once STEP_MS have passed, so that the node gets its turn."""
        self._step_began_s = self.time()
        self._iterations_left = _ITERATIONS_MAX
        self.run_forever()

    def _run_once(self) -> None:
        """Run an iteration for `run_forever`, and stop that unless a step has more to do."""
        super()._run_once()  # pyright: ignore[reportAttributeAccessIssue]
        self._iterations_left -= 1
        if self._is_idle or self.time() - self._step_began_s >= STEP_MS / 1000:
            # If a task has raised, first find out whether another one catches that.
            if not any(task.unread_error for task in self.unchecked):
                self._iterations_left = 0
        self._stopping = self._iterations_left <= 0


class AppTask(asyncio.Task[object]):
    """A task of `run`. If it is cancelled, a lock counts the tasks that await it as cancelled too.

    That is the rule on a board, because MicroPython does not record which of them was cancelled.
    """

    def __init__(self, coroutine: AppCoroutine, loop: Loop, run: Run) -> None:
        super().__init__(coroutine, loop=loop)
        loop.tasks.add(self)
        self._app_loop = loop
        self._backend = run.backend
        self.is_awaited = False
        self.body: object = None  # the app's coroutine, which the run has wrapped

    @property
    def unread_error(self) -> BaseException | None:
        """The exception that has ended it, unless another task has received that."""
        return self._exception if self._log_traceback else None

    def add_done_callback(self, *arguments: Any, **options: Any) -> None:
        self.is_awaited = True  # `await`, `gather` and `wait_for` all call this method.
        super().add_done_callback(*arguments, **options)

    def cancel(self, msg: object = None) -> bool:
        is_from_app = WATCH in sys._getframe(1).f_builtins  # noqa: SLF001  documented
        if is_from_app and self is asyncio.current_task(self.get_loop()):
            raise RuntimeError("can't cancel self")
        if (children := self._backend.children) is not None:
            others = self._app_loop.other_tasks(self)
            waiters = [task for task in others if awaits(task, self)]
            if not any(waiter.cancelling() for waiter in waiters):

                def note_waiters(_: object) -> None:
                    for waiter in waiters if self.cancelled() else ():
                        children.note_cancellation(waiter)

                self.add_done_callback(note_waiters)
        return super().cancel(msg)


def new_loop(run: Run, chip: Callable[[], FakeChip]) -> Loop:
    """Return a new event loop for `run`, on the clock of `chip()`.

    An unhandled error in the loop makes the run fail.
    """
    app_loop = Loop(lambda: chip().ticks_us() / 1_000_000)

    def task_factory(
        loop: asyncio.AbstractEventLoop,
        coroutine: AppCoroutine | Generator[object, None, object],
        /,
        **options: object,
    ) -> asyncio.Task[Any]:
        """Create a task that belongs to `run`, and check it for an exception when it ends."""
        if isinstance(coroutine, AsyncGeneratorType):
            text = "only boards can run an `async def` that yields: supply a fake of its module"
            raise TypeError(f"{text} {stdlib.HOW_TO_SUPPLY}")
        task = run.create_task(coroutine)
        assert isinstance(task, AppTask)
        task.body = coroutine
        app_loop.unchecked.append(task)
        task.add_done_callback(lambda task: loop.call_soon(check_done, task, coroutine))
        task.is_awaited = False  # That callback is our own.
        return task

    def check_done(
        task: AppTask, coroutine: AppCoroutine | Generator[object, None, object]
    ) -> None:
        """Fail the run if `task` has raised an exception that no other task has retrieved."""
        app_loop.unchecked.remove(task)
        if task.cancelled():
            # A task that never started has not awaited the coroutines among its arguments.
            chip().coroutines.excuse()
        # Closing avoids a warning if the task was cancelled before it started.
        coroutine.close()
        if task.unread_error and (error := task.exception()):
            run.fail(error)

    def on_error(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        if "exception" in context:
            run.fail(context["exception"])

    app_loop.set_task_factory(task_factory)
    app_loop.set_exception_handler(on_error)
    app_loop.set_exception_handler = lambda handler: None  # The app's own would hide errors.
    return app_loop


def suspended_at(task: asyncio.Task[object]) -> list[tuple[str, int]]:
    """Return (file, line) of the calls in which `task` waits, outermost first.

    If `task` awaits another task, the result describes that other task.
    """
    while isinstance(awaited := getattr(task, "_fut_waiter", None), asyncio.Task):
        task = awaited
    frames = []
    coroutine = task.get_coro()
    while isinstance(coroutine, CoroutineType) and coroutine.cr_frame is not None:
        frames.append((coroutine.cr_code.co_filename, coroutine.cr_frame.f_lineno))
        coroutine = coroutine.cr_await
    return frames
