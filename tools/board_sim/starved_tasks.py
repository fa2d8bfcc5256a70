"""Notices a task that cannot run, because another one waits in blocking calls and never awaits."""

import asyncio

from raftnow.firmware.api.backend import Backend
from raftnow.firmware.apps.lock_guard import IN_SOCKET
from raftnow.tools.board_sim.app_loop import Loop

_STARVED_S = 30
_CHECK_S = 1
_FOR_A_SOCKET = (
    "use `asyncio.start_server` or `asyncio.open_connection`, or poll a non-blocking socket with"
    " `await asyncio.sleep` in between"
)
_FOR_A_SLEEP = "wait with `await asyncio.sleep`"


class StarvedTasks:
    """The tasks that wait for the end of one step of `loop`."""

    def __init__(self, loop: Loop) -> None:
        self._loop = loop
        self._check_at_s = loop.time() + _CHECK_S
        self._due_since_s: dict[asyncio.Task[object], float] = {}
        self._has_warned = False

    def warning(self, backend: Backend, call: str) -> str | None:
        """Return the warning for the running task, which waits in `call`, at most once."""
        now_s = self._loop.time()
        if self._has_warned or now_s < self._check_at_s:
            return None
        self._check_at_s = now_s + _CHECK_S
        due = self._loop.due_tasks(_woken_watchers(backend))
        self._due_since_s = {task: self._due_since_s.get(task, now_s) for task in due}
        if now_s - min(self._due_since_s.values(), default=now_s) < _STARVED_S:
            return None

        self._has_warned = True
        advice = _FOR_A_SOCKET if call == IN_SOCKET else _FOR_A_SLEEP
        return (
            f"another task has been due for {_STARVED_S} s, but cannot run, because this one waits"
            f" in {call} and does not await: {advice}"
        )


def _woken_watchers(backend: Backend) -> list[object]:
    """Return the futures that `Backend.wake_tasks` will complete before the loop's next step."""
    has_changed = vars(backend)["_watched_revision"] != backend.replica.state_machine.revision
    return list(vars(backend)["_changed"]._waiters) if has_changed else []  # noqa: SLF001  no getter
