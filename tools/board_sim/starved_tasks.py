"""Notices a task that cannot run, because another one waits in blocking calls and never awaits."""

import inspect
from collections import defaultdict

from raftnow.firmware.api.backend import Backend
from raftnow.firmware.api.cluster import Cluster
from raftnow.firmware.apps.lock_guard import IN_SOCKET
from raftnow.tools.board_sim.app_loop import Loop

_STARVED_S = 30
_CHECK_S = 1
_LATE_WRITE_MS = 1000
_WRITES = [getattr(Cluster, name).__code__ for name in "set delete add cas update set_time".split()]
_FOR_A_SOCKET = (
    "use `asyncio.start_server` or `asyncio.open_connection`, or poll a non-blocking socket with"
    " `await asyncio.sleep` in between"
)
_FOR_A_SLEEP = "wait with `await asyncio.sleep`"


class StarvedTasks:
    """The tasks that wait for the end of one step of `loop`. Listening `servers` are always due."""

    def __init__(self, loop: Loop, servers: set[object]) -> None:
        self._loop = loop
        self._servers = servers
        self._late_ms: dict[object, int] = defaultdict(int)  # for each write that has not started
        self._check_at_s = loop.time() + _CHECK_S
        self._due_since_s: dict[object, float] = {}
        self._has_warned = False

    def warning(self, backend: Backend, call: str) -> str | None:
        """Return the warning for the running task, which waits in `call`, at most once."""
        now_s = self._loop.time()
        if self._has_warned or now_s < self._check_at_s:
            return None
        self._check_at_s = now_s + _CHECK_S
        due = [*self._loop.due_tasks(_woken_watchers(backend)), *self._servers]
        self._due_since_s = {task: self._due_since_s.get(task, now_s) for task in due}
        if now_s - min(self._due_since_s.values(), default=now_s) < _STARVED_S:
            return None

        self._has_warned = True
        who = "a server" if self._servers else "another task"
        return (
            f"{who} has been due for {_STARVED_S} s, but cannot run, because this task waits"
            f" in {call} and does not await: {_advice(call)}"
        )

    def late_write(self, ms: int, call: str) -> str | None:
        """Count a finished wait in `call`. Return a warning if a write has been held back long."""
        for task in self._loop.unchecked:
            write = task.body
            if not inspect.iscoroutine(write) or write.cr_code not in _WRITES or task.cancelling():
                continue
            if inspect.getcoroutinestate(write) == inspect.CORO_CREATED:
                self._late_ms[task] += ms
                if self._late_ms[task] >= _LATE_WRITE_MS:
                    return (
                        f"the task of `cluster.{write.__name__}(...)` has not started, because this"
                        f" one waits in {call}: `await` that write, or {_advice(call)}"
                    )
        return None


def _advice(call: str) -> str:
    return _FOR_A_SOCKET if call == IN_SOCKET else _FOR_A_SLEEP


def _woken_watchers(backend: Backend) -> list[object]:
    """Return the futures that `Backend.wake_tasks` will complete before the loop's next step."""
    has_changed = vars(backend)["_watched_revision"] != backend.replica.state_machine.revision
    return list(vars(backend)["_changed"]._waiters) if has_changed else []  # noqa: SLF001  no getter
