"""Controls what only simulated nodes have: a power switch, parts to touch, and their own time.

There are two more kinds of datagrams than in `collector.protocol`. Both are signed and carry JSON:

| kind | way | content |
|---|---|---|
| ACT | host -> nodes | what to do, such as `["kill", 3, 10]` |
| STATE | nodes -> host | a `SimulationState`: when it changes, and every 200 ms |

The collector of simulated nodes, tools/demo/collector.py, takes an ACT and does it.
"""

import json
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from raftnow.collector import protocol
from raftnow.host_ui.client.faults import FaultError
from raftnow.raft.wire import TAG_SIZE

if TYPE_CHECKING:
    from raftnow.host_ui.client.link import Link

ACT = 101
STATE = 102
EVERY_MS = 200  # between two STATEs; on a busy computer, the nodes' time passes more slowly
HOLDS_MS = 2500  # without a STATE for so long, time goes on without the nodes


class SimulationState(NamedTuple):
    """`ms`: the nodes' time. `speed`: how many seconds pass there in one of ours; 0: none.
    `nodes`: {id: parts of the node, None: it has no power}."""

    ms: int
    speed: float
    nodes: dict[int, list[dict[str, Any]] | None]

    def datagram(self, signer, name: bytes) -> bytes:
        """The datagram for the client `name`; `signer`: see `protocol.authenticator`."""
        said = json.dumps(self).encode()
        return protocol.signed(signer, STATE, name, bytes(protocol.NONCE_SIZE), 0, said)

    @classmethod
    def read(cls, datagram: bytes, signer, name: bytes) -> "SimulationState | None":
        """Decode a datagram; None if it is damaged, not signed, or not for the client `name`."""
        end = len(datagram) - TAG_SIZE
        if datagram[protocol.HEAD_SIZE :][: len(name)] != name or end < protocol.CONTENT_AT:
            return None
        if not signer.verify(memoryview(datagram), end):
            return None
        try:
            ms, speed, nodes = json.loads(datagram[protocol.CONTENT_AT : end])
            return cls(
                int(ms), float(speed), {int(node_id): parts for node_id, parts in nodes.items()}
            )
        except (AttributeError, TypeError, ValueError, RecursionError):
            return None


class SimulationControl:
    """Controls the simulated nodes of `link`. Raises FaultError if there is no such node."""

    def __init__(self, link: "Link"):
        self._link = link

    def __bool__(self) -> bool:
        """True if the nodes have said that they are simulated."""
        return self.state is not None

    @property
    def state(self) -> SimulationState | None:
        return self._link.client.subscription.state

    def kill(self, node: int, lasts_s: int = 0) -> None:
        """Switch node `node` off, for `lasts_s` seconds; 0: until `start`."""
        self._touch("kill", node, lasts_s)

    def start(self, node: int) -> None:
        """Switch node `node` on."""
        self._touch("start", node)

    def set_input(self, node: int, pin: int, value: float) -> None:
        """Set the part at `pin` of a node: a button to 1 (pressed) or 0, a slider to 0 to 1."""
        self._touch("set_input", node, pin, value)

    def part(self, groups: Sequence[Sequence[int]]) -> None:
        """Each node hears only the nodes of its own group; the collector hears all."""
        self._act("part", [list(group) for group in groups])

    def heal(self) -> None:
        """All nodes hear each other."""
        self._act("heal")

    def run_at(self, speed: float) -> None:
        """Set the speed of the nodes' time: 1 is normal, 0 stops it."""
        self._act("run_at", speed)

    def _touch(self, what, node, *how):
        if self.state is not None and node not in self.state.nodes:
            raise FaultError("there is no node %d" % node)
        self._act(what, node, *how)

    def _act(self, *words):
        self._link.send(self._link.client.subscription.signed(ACT, json.dumps(words).encode()))


class SimulationClock:
    """A clock that follows the time of simulated nodes: it is slow or stands still as they do. So
    no timeout passes meanwhile. `ours()`: ms of this computer, for real boards."""

    def __init__(self, ours: Callable[[], int]):
        self._ours = ours
        self._state: SimulationState | None = None
        self._received_ms = 0  # when the state came, by `ours`
        self._ahead_ms = 0  # of this clock, compared to the nodes' time
        self._last_ms = 0

    def synchronize(self, state: SimulationState | None) -> None:
        """Take the newest state; None: there is none."""
        if state is None or state is self._state:
            return
        # After a restart of the nodes, or a gap in which this clock ran on without them (the
        # host slept), continue from here. Waiting for them would take as long as the gap.
        has_run_on = self._ours() - self._received_ms > HOLDS_MS
        if self._state is None or state.ms < self._state.ms or has_run_on:
            self._ahead_ms = self.now_ms() - state.ms
        self._state = state
        self._received_ms = self._ours()

    def now_ms(self) -> int:
        """The time in ms; it never goes back."""
        ours_ms = self._ours()
        if self._state is None:
            return ours_ms
        since_ms = ours_ms - self._received_ms
        there_ms = self._state.ms + min(since_ms, EVERY_MS) * self._state.speed
        there_ms += max(0, since_ms - HOLDS_MS)
        self._last_ms = max(self._last_ms, self._ahead_ms + int(there_ms))
        return self._last_ms

    def behind_ms(self) -> int:
        """How far this clock is behind that of this computer."""
        return self._ours() - self.now_ms()
