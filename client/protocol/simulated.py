"""What a client learns from simulated nodes: their true state and their virtual time.

This adds three kinds of datagram to `collector.protocol`. All are signed and carry JSON:

| kind | direction | content |
|---|---|---|
| ACT | host -> nodes | an action, such as `["kill", 3, 10]` |
| STATE | nodes -> host | a `SimulationState`, on every change and every 200 ms |
| REPORTS | nodes -> host | lines of a recording (client.observer.state.report), among the frames |

simulation_control.py sends the actions, and tools/demo/collector.py executes them.
"""

import json
import math
import re
import zlib
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Literal, NamedTuple

from raftnow.collector import protocol
from raftnow.firmware.auth import Authenticator
from raftnow.raft.wire.framing import TAG_SIZE

ACT = 101
STATE = 102
REPORTS = 103
# The simulation sends a STATE at this interval.
EVERY_MS = 200
# The client's clock is paused while a STATE is overdue. After this long without one, the clock
# continues in real time.
HOLDS_MS = 2500

type PartKind = Literal["lamp", "lights", "display", "button", "slider", "thermometer"]
INPUT_KINDS = ("button", "slider", "thermometer")


@dataclass(slots=True, frozen=True)
class Part:
    """What is attached to a pin of a simulated node. The user's own controls have negative pins.

    Attributes:
        name: Its name in the app, or "".
        level: The level or duty cycle of a lamp, from 0 to 1. Any plain output is a lamp.
        hz: The frequency of a lamp with PWM.
        colours: The LEDs of lights, each as RGB or RGBW.
        rows: The rows of a display, each with 128 pixels in hex, from the left.
        value: 1 while a button is pressed, 0 to 1 for a slider, degrees Celsius for a thermometer.
        range: The lowest and highest `value` of the user's own slider.
        latching: Whether the user's own button stays pressed until the next click.
        tip: A tooltip in place of the usual one. It is not recorded.
    """

    kind: PartKind
    pin: int
    name: str = ""
    level: float = 0
    hz: int | None = None
    colours: Sequence[Sequence[int]] = ()
    rows: Sequence[str] = ()
    value: float = 0
    range: tuple[float, float] | None = None
    latching: bool | None = None
    tip: str = ""

    # For reading a recording: the values come from the user's code, which may give 1 for True.
    __pydantic_config__ = {"strict": False}

    def is_drawable(self) -> bool:
        """Return True if all fields are in range. An app or a recording may supply any value."""
        try:
            return type(self.pin) is int and type(self.name) is str and self._is_state_valid()
        except OverflowError, TypeError, ValueError:
            return False

    def _is_state_valid(self) -> bool:
        if self.hz is not None and self.kind != "lamp":
            return False
        if self.range is not None and self.kind != "slider":
            return False
        if self.kind == "lights":
            channel_counts = (len(bytes(list(led))) for led in self.colours)
            return set(channel_counts) <= {3, 4}
        if self.kind == "display":
            return all(re.fullmatch("[0-9a-f]{32}", row) for row in self.rows)
        if self.kind == "lamp":
            return 0 <= self.level <= 1 and (self.hz is None or self.hz >= 0)
        low, high = (0, 1) if self.range is None else self.range
        return low < high and all(map(math.isfinite, (self.value, low, high - low)))


def first_button(parts: Iterable[Part]) -> int | None:
    """Return the pin of the first button among a node's parts, or None if it has no button."""
    return next((part.pin for part in parts if part.kind == "button"), None)


def datagram_of(kind: int, content: object, signer: Authenticator, name: bytes) -> bytes:
    """Encode a STATE or REPORTS for the client `name`. `signer` is a `protocol.authenticator`."""
    # macOS sends at most 9 KB in a datagram.
    payload = zlib.compress(json.dumps(content).encode())
    return protocol.signed(signer, kind, name, bytes(protocol.NONCE_SIZE), 0, payload)


def content_of(datagram: bytes, signer: Authenticator, name: bytes) -> Any:
    """Decode a STATE or REPORTS. Return None if it is malformed, forged, or not for `name`."""
    end = len(datagram) - TAG_SIZE
    is_for_us = datagram[protocol.HEAD_SIZE :].startswith(name)
    if not is_for_us or end < protocol.CONTENT_AT or not signer.verify(memoryview(datagram), end):
        return None
    try:
        return json.loads(zlib.decompress(datagram[protocol.CONTENT_AT : end]))
    except ValueError, RecursionError, zlib.error:
        return None


@dataclass(slots=True)
class ReceivedReport:
    """A `line` of a recording from the simulator. Its times are as in a ReceivedFrame."""

    at_ms: int
    ticks_ms: int
    line: str


class SimulationState(NamedTuple):
    """The state of a simulation.

    Attributes:
        ms: The simulated time.
        power: {node id: whether it has power}.
        example: The key of the model's `examples.EXAMPLES` that runs, or "" for another app.
        app_start: {id: the position in the node's output at which that example was started}.
        example_index: The log's entries up to this index belong to earlier examples.
    """

    ms: int
    power: dict[int, bool]
    example: str
    app_start: dict[int, int] = {}
    example_index: int = 0

    @classmethod
    def read(cls, content: Any) -> SimulationState | None:
        """Convert the content of a STATE. Return None if it is malformed."""
        try:
            ms, power, example, start, index = content
            power = {int(node_id): bool(is_on) for node_id, is_on in power.items()}
            start = {int(node_id): int(position) for node_id, position in start.items()}
            return cls(int(ms), power, str(example), start, int(index))
        except AttributeError, TypeError, ValueError:
            return None


class SimulationClock:
    """A clock that follows simulated time, so that no timeout fires while the nodes are paused.

    Args:
        host_clock: Returns the host's time in ms. With real boards, it is used unchanged.
    """

    def __init__(self, host_clock: Callable[[], int]) -> None:
        self._host_clock = host_clock
        self._state: SimulationState | None = None
        # The time on the host's clock at which `_state` arrived.
        self._received_ms = 0
        self._ahead_ms = 0  # offset of this clock from simulated time
        self._last_ms = 0

    def synchronize(self, state: SimulationState | None) -> None:
        """Adjust the clock to the newest state, if there is one."""
        if state is None or state is self._state:
            return

        # This clock shows the simulation's time plus `_ahead_ms`. The simulation's time may jump
        # after missed states or a restart. `_ahead_ms` is then adjusted to cancel the jump.
        has_missed_states = self._host_clock() - self._received_ms > HOLDS_MS
        if has_missed_states or not self._is_continuous(state):
            self._ahead_ms = self.now_ms() - state.ms
        self._state = state
        self._received_ms = self._host_clock()

    def _is_continuous(self, state: SimulationState) -> bool:
        """Return True if simulated time has advanced plausibly from the previous state to `state`.

        The time must neither have gone backwards, nor have run faster than real time.
        """
        if self._state is None:
            return False
        simulated_elapsed_ms = state.ms - self._state.ms
        host_elapsed_ms = self._host_clock() - self._received_ms
        # HOLDS_MS is a margin, because the previous state may have arrived late.
        return 0 <= simulated_elapsed_ms <= host_elapsed_ms + HOLDS_MS

    def now_ms(self) -> int:
        """Return monotonic time in ms."""
        host_ms = self._host_clock()
        if self._state is None:
            return host_ms  # The nodes are real, or the simulation has sent no state yet.

        state_age_ms = host_ms - self._received_ms
        # Extrapolate only until the next state is due.
        extrapolated_ms = min(state_age_ms, EVERY_MS)
        # If no state has come after HOLDS_MS, the clock runs on in real time.
        overdue_ms = max(0, state_age_ms - HOLDS_MS)
        simulated_ms = self._state.ms + extrapolated_ms + overdue_ms

        # Taking the maximum keeps the clock from going backwards.
        self._last_ms = max(self._last_ms, self._ahead_ms + int(simulated_ms))
        return self._last_ms

    def behind_ms(self) -> int:
        """Return how far this clock lags behind the host's."""
        return self._host_clock() - self.now_ms()
