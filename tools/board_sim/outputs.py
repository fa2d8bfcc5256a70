"""Finds the outputs that a test reads, but no app uses. These are off whatever the app does."""

from collections.abc import Iterator

from raftnow.host_ui.client.protocol.simulated import PartKind
from raftnow.tools.board_sim.app_node import AppNode
from raftnow.tools.sim.observer import Observer

_USES = {"lamp": "as an output", "lights": "for a NeoPixel strip"}


class Outputs(Observer[AppNode]):
    """The outputs of all nodes together, because a standby may never create its own."""

    def __init__(self) -> None:
        self._used: set[tuple[PartKind, int]] = set()
        self._expected: set[tuple[PartKind, int]] = set()

    def output_changed(self, node: AppNode) -> None:
        self._used.update((part.kind, pin) for pin, part in node.circuit.outputs.items())

    def expect(self, node: AppNode, kind: PartKind, pin: int) -> None:
        """Note that the test reads this output. Raises as `Circuit.check_pin` does."""
        node.circuit.check_pin(pin)
        self._expected.add((kind, pin))

    def mistakes(self) -> Iterator[str]:
        """Yield an error for each expected output that has not been used."""
        for kind, pin in sorted(self._expected - self._used):
            pins = [str(used) for used_kind, used in sorted(self._used) if used_kind == kind]
            yield (
                f"no app has used pin {pin} {_USES[kind]}, so the test has always seen it off."
                f" The apps have used: {', '.join(pins) or 'none'}."
                f" If that is what you test, read `node.board.output({pin})`"
            )
