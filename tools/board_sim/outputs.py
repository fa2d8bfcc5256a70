"""The outputs as a test sees them. One that no app uses is a mistake, since it is always off."""

from collections import defaultdict, deque
from collections.abc import Callable, Iterator

from raftnow.host_ui.client.protocol.simulated import Part, PartKind
from raftnow.tools.board_sim.app_node import AppNode
from raftnow.tools.sim.observer import Observer

_Parts = dict[int, Part]
_USES = {"lamp": "as an output", "lights": "for a NeoPixel strip"}


class Outputs(Observer[AppNode]):
    """The outputs of all nodes together, because a standby may never create its own.

    `check` is called at each change. But a step in which an app blocks is simulated at once, so
    two nodes' pulses would never meet. If another node switches during such a step, the changes are
    replayed: `check` is called again at the time of each, and sees all outputs as of that time.
    """

    def __init__(self, check: Callable[[], object]) -> None:
        self._check = check
        self._is_replaying = False
        self._must_replay = False
        self._reached: dict[AppNode, _Parts] = {}
        self._ahead: defaultdict[AppNode, deque[_Parts]] = defaultdict(deque)
        self._used: set[tuple[PartKind, int]] = set()
        self._expected: set[tuple[PartKind, int]] = set()
        self._expects_display = False

    def of(self, node: AppNode) -> _Parts:
        """Return the outputs of `node`, by pin."""
        if self._is_replaying and self._ahead[node]:
            return self._reached[node]
        return node.circuit.outputs

    def skip_replay(self, node: AppNode) -> None:
        """Do not replay the changes that `node` has made so far."""
        self._ahead.pop(node, None)
        self._reached[node] = dict(node.circuit.outputs)

    def booted(self, node: AppNode) -> None:
        self.skip_replay(node)

    def died(self, node: AppNode, how: str) -> None:
        self.skip_replay(node)

    def output_changed(self, node: AppNode) -> None:
        parts = dict(node.circuit.outputs)
        self._used.update((part.kind, pin) for pin, part in parts.items())
        self._check()

        blocked = {each for each, changes in self._ahead.items() if changes}
        if blocked != {node}:
            self._must_replay = bool(blocked)
        ahead = self._ahead[node]
        if ahead or node.app_time_us() > node.world.now_us:
            ahead.append(parts)
            node.world.at(node.app_time_us(), self._reach_next, node, ahead)
        else:
            self._reached[node] = parts
            self._check_reached()

    def _reach_next(self, node: AppNode, ahead: deque[_Parts]) -> None:
        if ahead is self._ahead[node]:  # Otherwise this replay has been skipped.
            self._reached[node] = ahead.popleft()
            self._check_reached()

    def _check_reached(self) -> None:
        if not self._must_replay:
            return
        self._is_replaying = True
        try:
            self._check()
        finally:
            self._is_replaying = False

    def expect(self, node: AppNode, kind: PartKind, pin: int) -> None:
        """Note that the test reads this output. Raises as `Circuit.check_pin` does."""
        node.circuit.check_pin(pin)
        output = node.circuit.outputs.get(pin)
        if kind == "lamp" and output and output.kind == "lights":
            raise ValueError(f"pin {pin} has a NeoPixel strip: read it with `pixels`")
        self._expected.add((kind, pin))

    def expect_display(self) -> None:
        self._expects_display = True

    def mistakes(self) -> Iterator[str]:
        """Yield an error for each expected output that has not been used."""
        if self._expects_display and not any(kind == "display" for kind, _ in self._used):
            yield "no app has written to a display. If that is what you test, read `node.display()`"
        for kind, pin in sorted(self._expected - self._used):
            pins = [str(used) for used_kind, used in sorted(self._used) if used_kind == kind]
            yield (
                f"no app has used pin {pin} {_USES[kind]}, so the test has always seen it off."
                f" The apps have used: {', '.join(pins) or 'none'}."
                f" If that is what you test, read `node.board.output({pin})`"
            )
