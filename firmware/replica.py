"""The node's replica, for code that runs between two steps of the driver: apps and the gateway.

The driver runs the core only when a frame has arrived or a timer is due. Each method here that
changes the core also wakes the driver, so that its next step saves and sends the change.
"""

try:
    from collections.abc import Callable
except ImportError:
    pass  # MicroPython does not have it, and ignores type hints

from raftnow.firmware.cluster_clock import ClusterClock
from raftnow.raft.core import Raft
from raftnow.raft.message import LINEARIZABLE
from raftnow.raft.proposals import Proposals
from raftnow.raft.reads import ReadQueue


class Replica:
    """The core with its state machine, its pending requests and its clocks.

    Args:
        raft: The core. Between two steps, only read this attribute: see `for_update`.
        state_machine: The core's state machine.
        now_ms: Returns the node's time, in milliseconds that never wrap.
        wake: Makes the driver's next step run the core and the timers.

    Attributes:
        started_ms: When the driver was started.
    """

    def __init__(
        self, raft: Raft, state_machine, now_ms: Callable[[], int], wake: Callable[[], None]
    ) -> None:
        self.raft = raft
        self.state_machine = state_machine
        self.now_ms = now_ms
        self.proposals = Proposals(raft)
        self.reads = ReadQueue(raft)
        self.cluster_clock = ClusterClock()
        self.started_ms = 0
        self.wake = wake

    def for_update(self) -> Raft:
        """The core, for a caller that is about to change it. The next step handles the change."""
        self.wake()
        return self.raft

    def propose(
        self, command: bytes, answer: Callable[[int, int, int], object], fence: bytes = b""
    ) -> None:
        """Propose `command` for the log. `answer(code, index, term)` is called once.
        `fence`: see raft.proposals.Proposals.propose."""
        self.for_update().set_time(self.now_ms())
        self.proposals.propose(command, answer, fence)

    def read(self, done: Callable[[int], object], level: int = LINEARIZABLE) -> None:
        """Prepare a read of the state machine. `done(code)` is called once. If `code` is COMMITTED,
        the state machine is as new as this call, but only within `done`
        (raft.reads.ReadQueue.begin)."""
        # A lease may have ended since the last step.
        self.for_update().set_time(self.now_ms())
        self.reads.begin(done, level)
