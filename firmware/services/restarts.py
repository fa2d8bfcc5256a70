"""A restart at a client's request, and the trial boot.

A change that arrives by radio, and takes effect at a restart, could cut its node off. Then it could
not be corrected by radio either. So whoever makes one sets the persistent integer TRIAL to its
number. If the node then finds a leader, TRIAL becomes 0. If it finds none, or keeps crashing
(firmware.board.supervisor), TRIAL is negated, and the node restarts without the change.
"""

from raftnow.firmware.node import admin
from raftnow.firmware.node.replica import IDLE_MS, LEADER_CHANGE
from raftnow.firmware.storage import nvs
from raftnow.raft.message import NOBODY, const

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

    from raftnow.firmware.interfaces import Integers
    from raftnow.firmware.node.replica import Replica

_ANSWER_MS = const(100)  # time to send the reply to the client
_TRIAL_MS = const(30_000)  # clients wait longer than this for a restarted node


class Restarts:
    """The restarts of one node that are requested by radio, or end a trial.

    Args:
        replica: Its replica.
        numbers: Its persistent integers.
        restart: `restart(reason)` resets the chip.
    """

    due_ms = 0
    wakes_on = LEADER_CHANGE

    def __init__(
        self, replica: "Replica", numbers: "Integers", restart: "Callable[[str], object]"
    ) -> None:
        self._replica = replica
        self._numbers = numbers
        self._restart = restart
        self._trial = max(0, numbers.get(nvs.TRIAL))
        self._restart_ms = 0  # when to restart; 0 if that is not requested
        replica.on_admin(admin.ADMIN_RESTART, self._on_request)

    def _on_request(self, sender: int, epoch: int) -> None:
        """Restart soon if `epoch` is ours. So a request that is repeated restarts a node once."""
        if epoch == self._replica.raft.epoch:
            self._restart_ms = self._replica.now_ms() + _ANSWER_MS
            self._replica.schedule(self, self._restart_ms)

    def tick(self, now_ms: int) -> int:
        """Restart if that is due, and end a trial that has succeeded or failed."""
        if 0 < self._restart_ms <= now_ms:
            self._restart_ms = 0
            self._restart("requested by a client")
        due_ms = self._restart_ms or now_ms + IDLE_MS
        if not self._trial:
            return due_ms
        end_ms = self._replica.started_ms + _TRIAL_MS
        if self._replica.raft.leader != NOBODY:
            self._numbers.set(nvs.TRIAL, 0)
            self._trial = 0
        elif now_ms >= end_ms:
            self._numbers.set(nvs.TRIAL, -self._trial)
            self._trial = 0
            self._restart("it has found no leader since the last change")
        return min(due_ms, end_ms) if self._trial else due_ms
