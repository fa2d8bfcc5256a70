"""The life cycle of an app, shared by boards and simulated nodes.

The node keeps running whatever the app does. If any of its tasks raises, the app is restarted, with
exponential backoff unless an outage was the cause. If it blocks the node for a second, or uses the
memory that Wi-Fi needs, it is stopped and not restarted. If the node crashes repeatedly, it boots
without the app, so that a new one can be deployed by radio. Each error of the app is printed,
logged, and sent to clients.

This module neither uses hardware nor drives the event loop. A `Platform` does both
(firmware.apps.board_runner, tools.demo.apps), in this order:

    while not runner.is_replaced():
        if runner.start_if_due():
            while runner.supervise():
                ...  # wake_tasks(runner.run.cluster), one time slice of the app, one node step
            runner.finish()
"""

import asyncio

from raftnow.firmware.cluster import Cluster, end_leases, needs_polling
from raftnow.firmware.errors import Indeterminate, LockLost, Unavailable
from raftnow.firmware.storage.files import FULL
from raftnow.raft.message import const

# The violations for which a platform stops an app.
BLOCKED = "blocked this node for a second"
MEMORY_EXCEEDED = "took the memory that Wi-Fi needs"
INTERRUPTS_MAX = const(2)  # an app that catches more in one time slice forces a node restart
# The functions of `machine` that switch off the radio. A platform replaces them while an app runs.
POWER_FUNCTIONS = ("deepsleep", "lightsleep", "sleep", "bootloader")

# The heap that an app may hold. `make ram` checks that on a busy node with a full store.
APP_KB = 8
GATEWAY_APP_KB = 2  # on a node that can be the MQTT gateway
_ADVICE = {BLOCKED: "use await asyncio.sleep", MEMORY_EXCEEDED: "it may use %d KB" % APP_KB}
# These are not the app's fault, so they are neither logged nor reported, and cause no backoff.
_OUTAGES = (Unavailable, Indeterminate, LockLost)
_BACKOFF_MIN_MS = const(1000)  # delay before restarting the app, doubled after each failure
_BACKOFF_MAX_MS = const(60_000)
_STABLE_MS = const(60_000)  # an app that has run for this long without a failure is stable
_GRACE_MS = const(500)  # how long the `finally` blocks of a cancelled app may wait
_FORCED_TURNS = const(8)  # time slices after that; each cancels one more nested `await`
_UPDATE_MS = const(30_000)  # how long a node postpones deep sleep to fetch a newer app
_DISABLED = b"raftnow: "  # prefix in RTC memory of the reason to boot once without the app


class Platform:
    """The interface that a Runner needs from a board or a simulated node."""

    def load(self, number: int) -> list[str]:
        """Make app `number` importable, where 0 is the local app. Raises if it cannot be read.

        Returns:
            The names of its modules, starting with the one that has `main`.
        """
        raise NotImplementedError

    def open(self, run: "Run") -> None:
        """Create an empty event loop for `run`.

        From now on, asyncio.create_task and POWER_FUNCTIONS are redirected to `run`, and unhandled
        task exceptions to `run.fail`.
        """
        raise NotImplementedError

    def close(self) -> bool:
        """Drop the event loop and the app's modules. Return False if memory was not reclaimed."""
        raise NotImplementedError

    def create_task(self, coroutine) -> "asyncio.Task":
        """Start a task in that event loop."""
        raise NotImplementedError

    def import_module(self, name: str):
        """Import and return a module of the app."""
        raise NotImplementedError

    def classify(self, error: BaseException) -> str | None:
        """Return the violation if the platform raised `error` to stop the app, otherwise None.

        Re-raise `error` if it must terminate the node, as Ctrl-C does.
        """
        raise NotImplementedError

    def traceback(self, error: BaseException) -> list[tuple[str, int]]:
        """Return (file, line) for each frame in the traceback of `error`, innermost last."""
        raise NotImplementedError

    def print_line(self, text: str) -> None:
        """Print a line on the console."""
        raise NotImplementedError

    def rtc_memory(self, *data: bytes):
        """Read or write bytes that survive a restart, like machine.RTC().memory."""
        raise NotImplementedError

    def restart(self, why: str) -> None:
        """Restart the node; this does not count as a crash."""
        raise NotImplementedError

    def deepsleep(self, *time_ms: int) -> None:
        """Enter deep sleep, like machine.deepsleep."""
        raise NotImplementedError

    def log(self, error: BaseException, prefix: str) -> None:
        """Write `error` to the crash log, if there is one."""

    def on_stable(self) -> None:
        """Called when the app has run for a minute without a failure."""


class _SleepRequest(BaseException):
    """Raised to terminate an app that calls machine.deepsleep. Carries that call's arguments."""


class Run:
    """One run of an app, from its import until its last task has finished.

    Attributes:
        cluster: The argument for the app's `main`.
        error: The first exception that terminated the app, or None.
        violation: BLOCKED or MEMORY_EXCEEDED if the platform raised that exception, otherwise None.
    """

    def __init__(self, replica, platform: Platform):
        self.cluster = Cluster(replica)
        self.error: BaseException | None = None
        self.violation: str | None = None
        self._platform = platform
        self._tasks = []
        self._deadline_ms: int | None = None  # end of the grace period; None: not cancelled yet
        self._forced_turns = 0

    async def main(self, module: str) -> None:
        """Import the app and run its `main`. Its other tasks outlive this task."""
        try:
            await self._platform.import_module(module).main(self.cluster)
        except Exception as error:
            self.fail(error)

    def create_task(self, coroutine) -> "asyncio.Task":
        """Replace asyncio.create_task to track the app's tasks, which MicroPython does not do."""
        if not hasattr(coroutine, "send"):
            raise TypeError("coroutine expected")
        self._tasks = [task for task in self._tasks if not task.done()]
        self._tasks.append(self._platform.create_task(self._guard(coroutine)))
        return self._tasks[-1]

    async def _guard(self, coroutine):
        """Convert an interrupt or sys.exit() into a cancellation.

        It would otherwise break out of MicroPython's event loop, and tasks that await this one
        would never resume.
        """
        try:
            return await coroutine
        except (Exception, asyncio.CancelledError, GeneratorExit):
            raise
        except BaseException as error:
            self.fail(error, self._platform.classify(error))
        raise asyncio.CancelledError

    def power_functions(self) -> dict:
        """Return {name: replacement} for each of POWER_FUNCTIONS."""
        return {
            name: self._deepsleep if name == "deepsleep" else _reject_power_down
            for name in POWER_FUNCTIONS
        }

    def _deepsleep(self, *time_ms: int) -> None:
        """Replace machine.deepsleep: terminate the app, and let the Runner decide on sleeping."""
        request = _SleepRequest(*time_ms)
        self.fail(request)  # even if the app catches it
        raise request

    def fail(self, error: BaseException, violation: str | None = None) -> None:
        """Fail the entire app with `error`: its other tasks may depend on the one that raised."""
        if self.error is None:
            self.error, self.violation = error, violation

    def needs_polling(self) -> bool:
        """Return True if the app needs frequent time slices even while none of its tasks is due."""
        is_ending = self.error is not None or self._deadline_ms is not None
        return is_ending or needs_polling(self.cluster)

    def wind_down(self, now_ms: int) -> bool:
        """Cancel the app. Call this before each time slice until it returns False.

        Tasks are first cancelled only once, so that their `finally` blocks can await. Those that
        outlive the grace period are cancelled in every time slice, and eventually dropped.
        """
        if self._deadline_ms is None:
            # The node cannot send until a greedy app has freed its memory.
            self._deadline_ms = now_ms + (0 if self.violation == MEMORY_EXCEEDED else _GRACE_MS)
            self._cancel()
        elif now_ms >= self._deadline_ms:
            self._forced_turns += 1
            self._cancel()
        return self._forced_turns <= _FORCED_TURNS and not all([t.done() for t in self._tasks])

    def _cancel(self) -> None:
        for task in self._tasks:
            task.cancel()

    def close(self) -> bool:
        """Drop what is left of the app. Return False if its memory could not be reclaimed."""
        self._cancel()  # detach the tasks from events that the node's loop may still set
        self._tasks = []
        end_leases(self.cluster)
        return self._platform.close()


class Runner:
    """The supervisor of a node's current app, until that app is replaced.

    Args:
        replica: The node's firmware.replica.Replica.
        apps: The node's firmware.apps.current.AppManager.
        platform: The board or simulated node.
        crashes: The node's firmware.health.crashes.Crashes.
        is_boot: True if this is the first app since boot.

    Attributes:
        run: The Run between `start_if_due` and `finish`, otherwise None.
    """

    def __init__(self, replica, apps, platform: Platform, crashes, is_boot: bool):
        self.run: Run | None = None
        self._replica = replica
        self._apps = apps
        self._platform = platform
        self._crashes = crashes
        self._number = self._apps.running_app
        self._modules = ["app"]  # the one with `main` first
        self._start_ms: int | None = replica.now_ms()  # of the current or next run; None: never
        self._backoff_ms = _BACKOFF_MIN_MS
        self._is_stable = False
        self._is_retired = False
        self._is_suspended = False  # until the node is repaired, which restarts it
        self._sleep: tuple[_SleepRequest, int] | None = None  # (request, latest time to sleep)
        problem = None
        try:
            self._modules = platform.load(self._number)
        except Exception as error:  # whatever is in the file, the node keeps running
            problem = "the new app cannot be read: %r" % error
        self._apps.started(self._modules[0])
        if is_boot:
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
        """Return True once the node must switch to another app.

        This stays True if the same app is requested again while it is being stopped: the next
        Runner then starts it afresh.
        """
        if self._apps.running_app != self._number:
            self.retire()
        return self._is_retired

    def start_if_due(self) -> Run | None:
        """Start the app if it is due, and return its Run or None. Poll this between runs."""
        now_ms = self._replica.now_ms()
        if self._replica.is_diverged and not self._is_suspended:
            self._is_suspended, self._start_ms, self._sleep = True, None, None
            self._report("%s is stopped, because this node's store has diverged" % self.file)
        if self._sleep is not None:
            request, latest_ms = self._sleep
            if now_ms >= latest_ms or not self._apps.is_outdated():
                self._sleep = None
                self._sleep_unless_voter(request)
        if self._start_ms is None or now_ms < self._start_ms:
            return None
        self._start_ms = now_ms
        self._is_stable = False
        self.run = Run(self._replica, self._platform)
        self._platform.open(self.run)
        self.run.create_task(self.run.main(self._modules[0]))
        return self.run

    def supervise(self) -> bool:
        """Check the app before each of its time slices. Return False when `finish` is due."""
        now_ms = self._replica.now_ms()
        if self.run.error is not None or self.is_replaced() or self._replica.is_diverged:
            return self.run.wind_down(now_ms)
        if not self._is_stable and now_ms - self._start_ms >= _STABLE_MS:
            self._is_stable = True
            self._backoff_ms = _BACKOFF_MIN_MS
            self._apps.mark_stable()
            self._platform.on_stable()
        return True

    def finish(self) -> None:
        """Unload the app, report why it terminated, and decide whether to restart it."""
        error, violation = self.run.error, self.run.violation
        is_reclaimed = self.run.close()
        self.run = self._start_ms = None
        if not is_reclaimed:
            self.restart_without_app(MEMORY_EXCEEDED)
        elif isinstance(error, SystemExit):
            self._platform.print_line("%s has ended" % self.file)
        elif isinstance(error, _SleepRequest):
            self._prepare_sleep(error)
        elif error is not None:
            if not isinstance(error, _OUTAGES):
                self._log(error)
            if self.is_replaced():
                return  # do not report it: clients would blame the next app
            if violation is None:
                self._retry(error)
            else:
                details = self._locate(error), violation, _ADVICE[violation]
                self._give_up("%s %s and was stopped: %s" % details)

    def restart_without_app(self, violation: str) -> None:
        """Restart the node without the app, which could not be stopped."""
        text = "%s %s and could not be stopped: it is disabled until the next boot"
        text %= (self.file, violation)
        self._platform.rtc_memory(_DISABLED + text.encode())
        self._platform.restart(text)

    def _why_left_out(self) -> str | None:
        """Return the reason not to start the app after this boot, or None."""
        memory = self._platform.rtc_memory()
        if memory.startswith(_DISABLED):
            self._platform.rtc_memory(b"")
            return str(memory[len(_DISABLED) :], "utf8")
        if self._crashes.is_last_try():
            text = "%s is disabled until the next boot: this node has crashed repeatedly with it"
            return text % self.file
        return None

    def _retry(self, error: BaseException) -> None:
        text = "%s: %s" % (self._locate(error), _describe(error))
        if isinstance(error, _OUTAGES):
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
        """Do not start the app again before the next boot, and vote for a rollback."""
        self._start_ms = None
        self._report(text)
        self._apps.give_up()

    def _report(self, text: str) -> None:
        self._platform.print_line(text)
        self._apps.failed(text)

    def _log(self, error: BaseException) -> None:
        try:
            self._platform.log(error, self.file + ": ")
        except Exception as reason:  # it needs memory, and calls the app's __repr__
            self._platform.print_line(
                "%s: the error cannot be logged: %s" % (self.file, type(reason))
            )

    def _locate(self, error: BaseException) -> str:
        """Return the location in the app where `error` was raised, like "app.py line 6"."""
        for file, line in reversed(self._platform.traceback(error)):
            if file[:-3] in self._modules:
                return "%s line %d" % (file, line)
        return self.file

    def _prepare_sleep(self, request: _SleepRequest) -> None:
        """Catch up with the leader through a linearizable read before sleeping.

        A node that always sleeps before it learns of a newer app could never be fixed by radio.
        """

        def done(code):  # sleep even without a leader, to save the battery
            self._sleep = request, self._replica.now_ms() + _UPDATE_MS

        self._replica.read(done)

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


def _reject_power_down(*arguments) -> None:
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
