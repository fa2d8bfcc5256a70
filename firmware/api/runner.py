"""The life cycle of an app, shared by boards and simulated nodes.

The node keeps running whatever the app does. If any of its tasks raises, or it runs out of memory,
blocks for too long or resets the board, the app is restarted, with exponential backoff unless an
outage was the cause. If the node crashes repeatedly, the app gets a long pause, so that a new one
can be deployed by radio. Each error of the app is printed, logged, and sent to clients.

A lock's body must have left before another node can enter. If it has not, or was interrupted, the
node restarts in a way that releases its pins. However the firmware ends, the app is stopped first.

This module neither uses hardware nor drives the event loop. An `interfaces.Platform` does both
(firmware.board.board_runner, tools.sim.board.apps), in this order:

    while not runner.is_replaced():
        if runner.start_if_due():
            while runner.supervise():
                ...  # wake_tasks(runner.run.cluster), one time slice of the app
                runner.check_locks()
                ...  # one node step
            runner.finish()

Meanwhile it calls `watch_locks` from a timer. Before the firmware ends, it calls `halt`,
continues the inner loop, and calls `confirm_stopped`.

If a task calls time.sleep and `must_serve`, the platform ends the time slice. It alternates
between node steps and `check_sleep` until the time is over, and then begins a new slice
(docs/design/decisions/sleep-steps-the-node.md).
"""

import asyncio

from raftnow.firmware.api.cluster import (
    Cluster,
    abandoned_lock,
    awaits,
    begin_stopping,
    count_calls,
    end_leases,
    held_lock,
    lost_locks,
    needs_polling,
    overdue_lock,
)
from raftnow.firmware.api.errors import Indeterminate, LockLost, Unavailable
from raftnow.firmware.services.settings import SettingsManager
from raftnow.firmware.storage.base import FULL
from raftnow.raft.message import NOBODY, const

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence
    from typing import Any

    from raftnow.firmware.api.lock import Lock
    from raftnow.firmware.interfaces import CrashCounter, Platform
    from raftnow.firmware.node.replica import Replica
    from raftnow.firmware.services.apps import AppManager

# The violations for which a platform stops an app.
BLOCKED = "blocked this node for too long"
OUT_OF_MEMORY = "ran out of memory"
LOCK_OVERDUE = (
    "did not leave the lock %r in time:"
    " look for a blocking call, a bare `except:` or a slow `finally`"
)
WATCH_MS = const(100)  # between two calls of `watch_locks`; two fit into half of a lock's margin
INTERRUPTS_MAX = const(2)  # an app that catches more in one time slice forces a node restart
BLOCKED_MS = const(8000)  # the longest time slice: a socket may have a timeout of 5 s
SLOW_MS = const(100)  # two heartbeats: a time slice this long counts as blocking
IDLE_APP_MS = const(250)  # an app none of whose tasks is due is supervised this often
# The functions of `machine` that switch off the radio. A platform replaces them while an app runs.
POWER_FUNCTIONS = ("deepsleep", "reset", "lightsleep", "sleep", "bootloader")

_CALL_BYTES = const(512)  # at most this much heap for a new task, or for a call that waits
# Cancelling a task takes heap too. The node's reserve covers the first few, as `make ram` checks.
_CANCEL_BYTES = const(224)
_COVERED_TASKS = const(10)
# These are not the app's fault, so they are neither logged nor reported, and cause no backoff.
_OUTAGES = (Unavailable, Indeterminate, LockLost)
_BACKOFF_MIN_MS = const(1000)  # delay before restarting the app, doubled after each failure
_BACKOFF_MAX_MS = const(60_000)
_STABLE_MS = const(60_000)  # an app that has run for this long without a failure is stable
_PAUSE_MS = const(600_000)  # before another try of an app that has been disabled
_STOPPING_MS = const(800)  # the longest time slice of an app that is being stopped
_BLOCKED_RATIO = const(3)  # in the long run, an app may block this much longer than its node runs
_WARN_MS = const(10_000)  # minimum interval between warnings about blocking
_EXACT_MS = const(20)  # a shorter sleep does not step the node, so that it stays exact,
_OVERDUE_MS = const(30)  # unless the node has already waited this long
_PATIENCE_MS = const(50)  # a task may finish sleeps this short before it is cancelled: it may await
_GRACE_MS = const(500)  # how long the `finally` blocks of a cancelled app may wait
_FORCED_TURNS = const(8)  # time slices after that; each cancels one more nested `await`
_UPDATE_MS = const(30_000)  # how long a node postpones deep sleep for a newer app or settings
_FOLLOWED_MS = const(1000)  # a client that follows the logs polls more often than this
# A forced restart has no time to write to flash, so it leaves a note in RTC memory: this prefix,
# a byte for what the next boot does, one for the backoff in s, and the reason, which is logged.
_NOTE = b"raftnow:"
_LOG = const(0)
_REPORT = const(1)
_RETRY = const(2)


class _SleepRequest(BaseException):
    """Raised to terminate an app that calls machine.deepsleep. Carries that call's arguments."""


class _ResetRequest(BaseException):
    """Raised to terminate an app that calls machine.reset."""


class _OutOfMemory(BaseException):
    """Raised to terminate an app that has begun to use the memory that its node needs."""


class Run:
    """One run of an app, from its import until its last task has finished.

    Attributes:
        cluster: The argument for the app's `main`.
        error: The first exception that terminated the app, or None.
        violation: The violation for which the platform raised that exception, otherwise None.
        interrupt: The first exception that the platform raised to stop the app, or None.
        interrupted: (lock, violation, ms) if the app was interrupted while it held a lock, or None.
        cancel_ms: The current task is cancelled if it would sleep until then. None: never.
        is_out_of_memory: True once the node lacks memory until this run has ended.
    """

    def __init__(self, replica: "Replica", platform: "Platform"):
        self.cluster = Cluster(replica, self._before_growing)
        self.error: BaseException | None = None
        self.violation: str | None = None
        self.interrupt: BaseException | None = None
        self.interrupted: tuple[Lock, str, int] | None = None
        self.cancel_ms: int | None = None
        self.is_out_of_memory = False
        self._platform = platform
        self._tasks = []
        self._prune_at = 0  # with this many tasks, the finished ones are dropped
        self._no_memory = _OutOfMemory()  # made while there is memory for it
        self._load_max = 1  # with more tasks and calls than this, the free memory is measured
        self._deadline_ms: int | None = None  # end of the grace period; None: not cancelled yet
        self._forced_turns = 0
        self._was_interrupted = False
        self._repaid_ms = 0  # when the node will have had its share of time for all blocking

    async def main(self, module: str) -> None:
        """Import the app and run its `main`. Its other tasks outlive this task."""
        try:
            await self._platform.import_module(module).main(self.cluster)
        except Exception as error:
            self.fail(error)

    def create_task(self, coroutine: "Any") -> "asyncio.Task":
        """Replace asyncio.create_task to track the app's tasks, which MicroPython does not do."""
        if not hasattr(coroutine, "send"):
            raise TypeError("coroutine expected")
        if len(self._tasks) >= self._prune_at:
            self._prune()
        self._before_growing()
        self._tasks.append(self._platform.create_task(self._guard(coroutine)))
        return self._tasks[-1]

    def _prune(self) -> None:
        self._tasks = [task for task in self._tasks if not task.done()]
        self._prune_at = len(self._tasks) * 9 // 8  # so that starting n tasks takes linear time

    def _before_growing(self) -> None:
        """Terminate the app unless there is memory for one more task or call.

        In one time slice, they could otherwise take more than the platform can ever reclaim.
        """
        if self.is_out_of_memory:
            raise asyncio.CancelledError
        load = len(self._tasks) + count_calls(self.cluster)
        if load >= self._load_max or self._platform.is_heap_full():
            self.check_memory()
            if self.is_out_of_memory:
                raise self._no_memory  # its traceback shows where

    def check_memory(self) -> None:
        """Fail the app if it has left the node too little memory. This collects the garbage."""
        if self.is_out_of_memory:
            return
        free_bytes = self._platform.free_memory()
        if free_bytes >= 0 and len(self._tasks) > _COVERED_TASKS:
            self._prune()
            free_bytes -= _CANCEL_BYTES * max(0, len(self._tasks) - _COVERED_TASKS)
        self._load_max = len(self._tasks) + count_calls(self.cluster) + free_bytes // _CALL_BYTES
        if free_bytes < 0:
            self.fail(self._no_memory, OUT_OF_MEMORY)

    async def _guard(self, coroutine: "Any"):
        """Convert an interrupt or sys.exit() into a cancellation.

        It would otherwise break out of MicroPython's event loop, and tasks that await this one
        would never resume.
        """
        try:
            return await coroutine
        except BaseException as error:
            coroutine = None  # on MicroPython, a finished task would keep all its variables alive
            if isinstance(error, (Exception, asyncio.CancelledError, GeneratorExit)):
                raise
            self.fail(error, self._platform.classify(error))
        raise asyncio.CancelledError

    def power_functions(self) -> dict:
        """Return {name: replacement} for each of POWER_FUNCTIONS."""
        functions: dict = {name: _reject_power_down for name in POWER_FUNCTIONS}
        functions["deepsleep"] = lambda *time_ms: self._terminate(_SleepRequest(*time_ms))
        functions["reset"] = lambda: self._terminate(_ResetRequest())
        return functions

    def _terminate(self, request: BaseException) -> None:
        """Terminate the app, so that its `finally` blocks run before the Runner takes `request`."""
        self.fail(request)  # even if the app catches it
        raise request

    def fail(self, error: BaseException, violation: str | None = None) -> None:
        """Fail the entire app with `error`: its other tasks may depend on the one that raised."""
        if isinstance(error, MemoryError):
            violation = OUT_OF_MEMORY
        if self.error is None:
            self.error, self.violation = error, violation
        if violation is not None and self.interrupt is None:
            self.interrupt = error
        if violation == OUT_OF_MEMORY:
            self.is_out_of_memory = True

    def on_interrupt(self, violation: str, now_ms: int) -> None:
        """Call this before interrupting the app: that may cut a lock's `finally` block short."""
        self._was_interrupted = True
        lock = held_lock(self.cluster)
        if lock is not None and self.interrupted is None:
            self.interrupted = lock, violation, now_ms

    def allowed_ms(self, began_ms: int) -> int:
        """Return how long a time slice from `began_ms` may last before the app is BLOCKED.

        Recent blocking counts too, or one step between two long calls would satisfy the limit.
        """
        if self._was_interrupted or self._deadline_ms is not None:
            return _STOPPING_MS
        return max(SLOW_MS, BLOCKED_MS - _BLOCKED_RATIO * max(0, self._repaid_ms - began_ms))

    def charge(self, began_ms: int, took_ms: int) -> None:
        """Count a time slice that has blocked the node against the later ones."""
        self._repaid_ms = max(self._repaid_ms, began_ms) + took_ms + took_ms // _BLOCKED_RATIO

    def cancel_if_late(self, now_ms: int) -> None:
        """Raise CancelledError in a task that sleeps although the app has had its time to stop.

        Call this before the time slice ends: an app that keeps catching it is then BLOCKED.
        """
        is_late = self._deadline_ms is not None and now_ms >= self._deadline_ms
        if is_late and held_lock(self.cluster) is None:
            raise asyncio.CancelledError

    def cancel_sleep_if_due(self, must_stop: bool, now_ms: int, end_ms: int) -> None:
        """Raise in the current task, which sleeps until `end_ms`, what it would get at an `await`.

        As there, a task is cancelled only once, so that its `finally` blocks can sleep too.
        """
        self.cancel_if_late(now_ms)
        sleeper, lost = asyncio.current_task(), lost_locks(self.cluster, now_ms)
        own = [lock for lock in lost if awaits(lock._task, sleeper)]
        is_leaving = self._deadline_ms is not None or any([lock._is_cancelled for lock in own])
        if is_leaving or not (must_stop or lost):
            self.cancel_ms = None
            return
        self.cancel_ms = self.cancel_ms or now_ms + _PATIENCE_MS
        if end_ms < self.cancel_ms:
            return
        self.cancel_ms = None
        if own:
            cancellations = [lock._cancel_in_sleep() for lock in own]
            raise cancellations[0]
        if not must_stop:
            # The body cannot leave until this sleep ends, and a sleep must not return early.
            self.fail(LockLost("the lock %r was lost during time.sleep" % lost[0].name))
        self.wind_down(now_ms, sleeper)
        if isinstance(self.error, (_SleepRequest, _ResetRequest)):
            return  # this may be the sleep of a `finally` block that is already running
        if self.interrupt is not None and self.violation == OUT_OF_MEMORY:
            raise self.interrupt  # its traceback shows where
        raise asyncio.CancelledError

    def stuck_lock(self, now_ms: int) -> "Lock | None":
        """Return a lock whose body has had its time to leave, or has ended without leaving."""
        lock = abandoned_lock(self.cluster)
        if lock is not None:
            return lock
        if self._deadline_ms is not None and now_ms >= self._deadline_ms:
            return held_lock(self.cluster)
        return overdue_lock(self.cluster, now_ms)

    def needs_polling(self) -> bool:
        """Return True if the app needs frequent time slices even while none of its tasks is due."""
        is_ending = self.error is not None or self._deadline_ms is not None
        return is_ending or needs_polling(self.cluster)

    def wind_down(self, now_ms: int, sleeper: "Any" = None) -> bool:
        """Cancel the app. Call this before each time slice until it returns False.

        Tasks are first cancelled only once, so that their `finally` blocks can await. Those that
        outlive the grace period are cancelled in every time slice, and eventually dropped. A task
        inside a lock is neither: see `stuck_lock`. The caller must cancel the task `sleeper`.
        """
        if self._deadline_ms is None:
            if not begin_stopping(self.cluster):
                return True
            # The node cannot send until a greedy app has freed its memory.
            self._deadline_ms = now_ms + (0 if self.is_out_of_memory else _GRACE_MS)
            self._cancel(sleeper)
        elif held_lock(self.cluster) is not None:
            return True
        elif now_ms >= self._deadline_ms:
            self._forced_turns += 1
            self._cancel()
        return self._forced_turns <= _FORCED_TURNS and not all([t.done() for t in self._tasks])

    def _cancel(self, sleeper: "Any" = None) -> None:
        for task in self._tasks:
            if not awaits(task, sleeper):
                task.cancel()

    def close(self) -> None:
        """Drop what is left of the app."""
        self._cancel()  # detach the tasks from events that the node's loop may still set
        self._tasks = []
        end_leases(self.cluster)
        self._platform.close()


class Runner:
    """The supervisor of a node's current app, until that app is replaced.

    Args:
        replica: The node's firmware.node.replica.Replica.
        apps: The node's firmware.services.apps.AppManager.
        platform: The board or simulated node.
        crashes: The node's firmware.board.crashes.Crashes.
        is_boot: True if this is the first app since boot.

    Attributes:
        run: The Run between `start_if_due` and `finish`, otherwise None.
    """

    def __init__(
        self,
        replica: "Replica",
        apps: "AppManager",
        platform: "Platform",
        crashes: "CrashCounter",
        is_boot: bool,
    ):
        self.run: Run | None = None
        self._replica = replica
        self._apps = apps
        self._platform = platform
        self._crashes = crashes
        self._number = self._apps.running_app
        apps.must_restart = False
        self._modules = ["app"]  # the one with `main` first
        self._start_ms: int | None = replica.now_ms()  # of the current or next run; None: never
        self._backoff_ms = _BACKOFF_MIN_MS
        self._is_stable = False
        self._free_bytes = 0  # for the app, when its current run began
        self._is_retired = False
        self._is_disabled = False  # at `_start_ms`, a new Runner takes over
        self._warned_ms: int | None = None  # of blocking; None if that was long ago
        self._is_suspended = False  # until the node is repaired, which restarts it
        self._is_halting = False
        self._sleep: _SleepRequest | None = None
        self._read_ms: int | None = None  # when the read before that sleep ended
        problem = None
        try:
            self._modules = platform.load(self._number)
        except MemoryError as error:
            problem = "the heap is too small: %s" % error
        except Exception as error:  # whatever is in the file, the node keeps running
            problem = "the new app cannot be read: %r" % error
        self._apps.started(self._modules[0])
        if is_boot:
            self._resume_backoff()
            problem = self._why_left_out() or problem
        else:
            crashes.forget()  # crashes with the previous app do not count against this one
        if problem:
            self._give_up(problem)

    @property
    def file(self) -> str:
        """The name of the file that has `main`."""
        return self._modules[0] + ".py"

    def retire(self) -> None:
        """Stop the app permanently, to make way for the next one."""
        self._is_retired = True

    def is_replaced(self) -> bool:
        """Return True once the node must switch to another app, or load this one again.

        This stays True if the same app is requested again while it is being stopped: the next
        Runner then starts it afresh.
        """
        if self._apps.running_app != self._number or self._apps.must_restart:
            self.retire()
        return self._is_retired

    def start_if_due(self) -> Run | None:
        """Start the app if it is due, and return its Run or None. Poll this between runs."""
        now_ms = self._replica.now_ms()
        if self._replica.is_diverged and not self._is_suspended:
            self._is_suspended, self._start_ms, self._sleep = True, None, None
            self._report("%s is stopped, because this node's store has diverged" % self.file)
        if self._sleep is not None and self._may_sleep(now_ms):
            request, self._sleep = self._sleep, None
            self._sleep_unless_voter(request)
        if self._start_ms is None or now_ms < self._start_ms:
            return None
        if self._is_disabled:
            self.retire()
            return None
        self._start_ms = now_ms
        self._is_stable, self._warned_ms = False, None
        self._free_bytes = self._platform.free_memory()
        self.run = Run(self._replica, self._platform)
        self._platform.open(self.run)
        self.run.create_task(self.run.main(self._modules[0]))
        return self.run

    def supervise(self) -> bool:
        """Check the app before each of its time slices. Return False when `finish` is due."""
        now_ms = self._replica.now_ms()
        self.run.cancel_ms = None
        if self._must_stop():
            return self.run.wind_down(now_ms)
        self._note_progress(now_ms)
        return True

    def _must_stop(self) -> bool:
        is_ending = self._is_halting or self._replica.is_diverged
        return self.run.error is not None or self.is_replaced() or is_ending

    def _note_progress(self, now_ms: int) -> None:
        assert self._start_ms is not None  # the app is running
        if self._warned_ms is not None and now_ms - self._warned_ms >= _STABLE_MS:
            self._warned_ms = None
            self._apps.started(self._modules[0])  # clears the warning
        if not self._is_stable and now_ms - self._start_ms >= _STABLE_MS:
            self._is_stable = True
            self._backoff_ms = _BACKOFF_MIN_MS
            self._apps.mark_stable()
            self._platform.on_stable()

    def check_sleep(self, end_ms: int) -> None:
        """Do the work of `check_locks` and `supervise` in a task that sleeps until `end_ms`.

        Raises:
            asyncio.CancelledError: The task must leave a lock, or the app must stop.
        """
        run, now_ms = self.run, self._replica.now_ms()
        lock = run.stuck_lock(now_ms)
        if lock is not None and run.interrupted is None and not lock._task.done():
            # Only an exception shows the line of a task that is running. Force follows.
            run.on_interrupt(LOCK_OVERDUE, now_ms)
            run.interrupt = asyncio.CancelledError()
            raise run.interrupt
        self.check_locks()
        must_stop = self._must_stop()
        if not must_stop:
            self._note_progress(now_ms)
        run.cancel_sleep_if_due(must_stop, now_ms, end_ms)

    def note_blocking(self, began_ms: int, took_ms: int, frames: list[tuple[str, int]]) -> None:
        """Account for a time slice of at least SLOW_MS, and warn of it, at `frames` if known."""
        self.run.charge(began_ms, took_ms)
        if self._must_stop():
            return
        is_repeated = self._apps.note_blocking()
        if self._warned_ms is None or began_ms - self._warned_ms >= _WARN_MS:
            text = "%s blocked this node for %d ms: look for a slow call, or a loop without await"
            text %= self._line_of(frames), took_ms
            if is_repeated:
                self._warned_ms = began_ms
                self._apps.failed(text)
            self._platform.print_line(text)

    def check_locks(self) -> None:
        """End the app by force if that is due. Call this before the node can release a lock."""
        run = self.run
        if run.interrupted is not None:
            self._end_interrupted(run.interrupted)
        lock = run.stuck_lock(self._replica.now_ms())
        if lock is not None:
            self._end_stuck(lock)

    def watch_locks(self, now_ms: int) -> bool:
        """Do the work of `check_locks` while the app or the node blocks. Call it every WATCH_MS.

        Returns:
            True if a blocking app must be interrupted for LOCK_OVERDUE. That runs its `finally`
            blocks, and shows its line. The next call no longer waits for `check_locks`.
        """
        run = self.run
        if run is None:
            return False
        if run.interrupted is not None and now_ms - run.interrupted[2] >= WATCH_MS // 2:
            self._end_interrupted(run.interrupted)
        if overdue_lock(run.cluster, now_ms) is None:
            return False
        lock = overdue_lock(run.cluster, now_ms - WATCH_MS)
        if lock is not None:
            self._end_by_force(lock, ())
        return True

    def halt(self, crash: Exception | None) -> None:
        """Begin to stop the app, because the firmware ends: with the error `crash`, or on request.

        The platform then gives it time slices as usual, but no longer steps the node.
        """
        self._is_halting = True
        self.run.error = crash

    def confirm_stopped(self) -> None:
        """End the app by force if stopping it has failed, for example for lack of memory."""
        run = self.run
        lock = held_lock(run.cluster) if run.interrupted is None else run.interrupted[0]
        if lock is not None:
            self._end_by_force(lock, ())

    def finish(self) -> None:
        """Unload the app, report why it terminated, and decide whether to restart it."""
        error, violation = self.run.error, self.run.violation
        self.run.close()
        self.run = self._start_ms = None
        if isinstance(error, SystemExit):
            if not self.is_replaced():
                self._report("%s has ended" % self.file)
        elif isinstance(error, _SleepRequest):
            self._prepare_sleep(error)
        elif isinstance(error, _ResetRequest):
            self._crashes.record_app_reset(0 if self.is_replaced() else self._backoff_ms // 1000)
            self._platform.reset()
        elif error is not None:
            if not isinstance(error, _OUTAGES):
                self._log(error)
            if self.is_replaced():
                return  # do not report it: clients would blame the next app
            where = self._locate(error)
            if violation is None:
                self._retry("%s: %s" % (where, _describe(error)), isinstance(error, _OUTAGES))
            elif violation == OUT_OF_MEMORY:
                text = "%s %s and was stopped: %d KB were free for its code, data and tasks"
                self._retry(text % (where, violation, max(0, self._free_bytes) // 1024))
            else:
                self._raise_backoff(violation)
                self._retry("%s %s and was stopped: use await" % (where, violation))

    def stop_by_force(self, violation: str) -> None:
        """Restart the node, because its app could not be stopped."""
        self._raise_backoff(violation)
        try:
            self._force_restart(_RETRY, "%s %s and could not be stopped", self.file, violation)
        except MemoryError:  # even without a note, the pins must be released
            self._platform.force_restart(violation)

    def _raise_backoff(self, violation: str) -> None:
        """Leave the node as much time as the app may block it, or it could not get a new app."""
        if violation == BLOCKED:
            self._backoff_ms = max(self._backoff_ms, BLOCKED_MS)

    def _end_interrupted(self, interrupted: "tuple[Lock, str, int]") -> None:
        lock, violation, _ = interrupted
        interrupt = self.run.interrupt
        try:
            frames = [] if interrupt is None else self._platform.traceback(interrupt)
            if isinstance(interrupt, asyncio.CancelledError):  # it has slept, not blocked
                self._end_by_force(lock, frames)
            if violation == LOCK_OVERDUE:
                self._force_restart(_RETRY, "%s " + violation, self._line_of(frames), lock.name)
            self._raise_backoff(violation)
            text = "%s %s inside the lock %r"
            self._force_restart(_RETRY, text, self._line_of(frames), violation, lock.name)
        except MemoryError:
            self.stop_by_force(OUT_OF_MEMORY)

    def _end_stuck(self, lock: "Lock") -> None:
        if lock._task.done():
            text = "%s has a task that ended inside the lock %r: use `async with`"
            self._force_restart(_RETRY, text, self.file, lock.name)
        self.run.on_interrupt(LOCK_OVERDUE, self._replica.now_ms())  # the task may block now
        self._end_by_force(lock, self._platform.suspended_at(lock._task))

    def _end_by_force(self, lock: "Lock", frames: "Sequence[tuple[str, int]]") -> None:
        """Restart the node, whose app is still inside `lock` at `frames`."""
        error = self.run.error
        # What would happen again after each boot needs a backoff.
        action = _REPORT if error is None or isinstance(error, _OUTAGES) else _RETRY
        try:
            self._force_restart(action, "%s " + LOCK_OVERDUE, self._line_of(frames), lock.name)
        except MemoryError:
            self.stop_by_force(OUT_OF_MEMORY)

    def _force_restart(self, action: int, text: str, *details: str) -> None:
        """Release the pins and restart the node, which then does `action` with `text % details`."""
        try:
            text %= details
            # Clients would blame the next app.
            action = _LOG if self.is_replaced() else action
            head = _NOTE + bytes((action, self._backoff_ms // 1000))
            self._platform.rtc_memory(head + text.encode())
        finally:
            self._platform.force_restart(text)

    def _resume_backoff(self) -> None:
        """If the app has caused this boot, report that, and go on as after any other failure."""
        action, backoff_s = _RETRY, self._crashes.take_app_reset()
        text = "%s has called machine.reset" % self.file
        memory = self._platform.rtc_memory()
        if memory.startswith(_NOTE):
            self._platform.rtc_memory(b"")
            action, backoff_s = memory[len(_NOTE)], memory[len(_NOTE) + 1]
            text = str(memory[len(_NOTE) + 2 :], "utf8")
            self._platform.log_line("was restarted by force: " + text)
        if action == _LOG:
            self._platform.print_line(text)
        elif backoff_s:
            self._backoff_ms = 1000 * backoff_s
            if action == _RETRY:
                self._retry(text)
            else:
                self._report(text)

    def _why_left_out(self) -> str | None:
        """Return the reason not to start the app after this boot, or None."""
        if self._crashes.is_last_try():
            text = "%s is disabled for %d minutes: this node has crashed repeatedly with it"
            return text % (self.file, _PAUSE_MS // 60_000)
        return None

    def _retry(self, text: str, is_outage: bool = False) -> None:
        if is_outage:
            self._platform.print_line(text)
            delay_ms = _BACKOFF_MIN_MS
        else:
            self._report(text)
            delay_ms = self._backoff_ms
            self._backoff_ms = min(2 * delay_ms, _BACKOFF_MAX_MS)
        if delay_ms > _BACKOFF_MIN_MS:
            self._apps.give_up()  # the second failure in a row is a vote for a rollback
        self._platform.print_line("%s restarts in %d s" % (self.file, delay_ms // 1000))
        self._start_ms = self._replica.now_ms() + delay_ms

    def _give_up(self, text: str) -> None:
        """Vote for a rollback, and load the app again only after a long pause."""
        self._is_disabled, self._start_ms = True, self._replica.now_ms() + _PAUSE_MS
        self._report(text)
        self._apps.give_up()

    def _report(self, text: str) -> None:
        self._platform.print_line(text)
        self._apps.failed(text)

    def _log(self, error: BaseException) -> None:
        try:
            self._apps.write_files(self._platform.log(error, self.file + ": "))
        except Exception as reason:  # it needs memory, and calls the app's __repr__
            self._platform.print_line(
                "%s: the error cannot be logged: %s" % (self.file, type(reason))
            )

    def _locate(self, error: BaseException) -> str:
        """Return the location in the app where `error` was raised, like "app.py line 6"."""
        return self._line_of(self._platform.traceback(error))

    def _line_of(self, frames: "Sequence[tuple[str, int]]") -> str:
        for file, line in reversed(frames):
            if file[:-3] in self._modules:
                return "%s line %d" % (file, line)
        return self.file

    def _prepare_sleep(self, request: _SleepRequest) -> None:
        """Catch up with the leader through a linearizable read before sleeping.

        A node that always sleeps before it learns of a newer app could never be fixed by radio.
        """

        def done(code: int):  # sleep even without a leader, to save the battery
            self._read_ms = self._replica.now_ms()

        self._sleep, self._read_ms = request, None
        self._replica.read(done)

    def _may_sleep(self, now_ms: int) -> bool:
        settings = self._replica.find(SettingsManager)
        if settings.is_trying():
            return False  # each wake-up would use up one of the boots that new settings get
        if self._read_ms is not None:
            polled_ms = self._replica.logs_polled_ms
            if max(0, now_ms - _FOLLOWED_MS) < polled_ms < self._read_ms:
                return False  # somebody follows the logs, and has yet to fetch the last lines
            is_outdated = self._apps.is_outdated() or settings.is_outdated()
            return now_ms >= self._read_ms + _UPDATE_MS or not is_outdated
        # The time since the boot counts as waiting for a leader, or an app would wait twice.
        raft = self._replica.raft
        has_waited = now_ms - self._replica.started_ms >= raft.settings.proposal_ms
        return has_waited and raft.leader == NOBODY

    def _sleep_unless_voter(self, request: _SleepRequest) -> None:
        raft = self._replica.raft
        if raft.identity in raft.configuration.voters:
            text = "%s: a voter must not deep-sleep, as the quorum needs it: use asyncio.sleep"
            self._give_up(text % self._locate(request))
            return
        self._crashes.forget()  # a sleeping node is never up long enough to reset the count
        try:
            self._platform.deepsleep(*request.args)
        except Exception as error:  # invalid arguments or wake-up sources
            self._give_up("%s: %s" % (self._locate(request), _describe(error)))


def must_serve(sleep_ms: int, slice_ms: int) -> bool:
    """Return True if the node must run during a sleep that begins `slice_ms` into a time slice."""
    return sleep_ms >= _EXACT_MS or slice_ms >= _OVERDUE_MS


def _reject_power_down(*arguments: object) -> None:
    """Reject a call that stops the radio and the watchdog: the node could not be fixed remotely."""
    raise RuntimeError("this would switch off the radio: use asyncio.sleep or machine.deepsleep")


def _describe(error: BaseException) -> str:
    """Return the type and message of an app's exception, even if its methods raise."""
    name = type(error).__name__
    try:
        if isinstance(error, OSError) and error.errno == FULL:
            return name + ": the flash is full, so delete old files"
        text = "%s: %s" % (name, getattr(error, "msg", error))  # `msg` lacks the file and line
        text.encode()  # raises for lone surrogates
        return text
    except Exception:
        return name
