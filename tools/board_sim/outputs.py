"""The outputs as a test sees them. One that no app uses is a mistake, since it is always off."""

from collections.abc import Iterator

from raftnow.client.protocol.simulated import PartKind
from raftnow.tools.board_sim.app_node import AppNode
from raftnow.tools.sim.observer import Observer

_USES = {"lamp": "as an output", "lights": "for a NeoPixel strip"}


class Outputs(Observer[AppNode]):
    """The outputs of all nodes together, because a standby may never create its own."""

    def __init__(self) -> None:
        self._used: set[tuple[PartKind, int]] = set()
        self._expected: set[tuple[PartKind, int]] = set()
        self._expects_display = False

    def output_changed(self, node: AppNode) -> None:
        self._used.update((part.kind, pin) for pin, part in node.circuit.outputs.items())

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
