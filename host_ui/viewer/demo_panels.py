"""What the viewer shows only for the demo: what this is, what to try, and the examples."""

from html import escape

from PyQt6.QtWidgets import QMenu

from raftnow.host_ui.client.simulation_control import SimulationControl
from raftnow.host_ui.model.examples import ABOUT, EXAMPLES
from raftnow.host_ui.viewer.banner import Banner
from raftnow.host_ui.viewer.qt import not_null
from raftnow.host_ui.viewer.theme import look

OWN_APP = "The nodes have your app. To replace it, drop its file or folder on this window."


class DemoBanner(Banner):
    """Says what raftnow is, and what to try with the running example. `menu` starts another."""

    def __init__(self, simulated: SimulationControl) -> None:
        super().__init__("guide")
        self._simulated = simulated
        self.menu = QMenu("Examples", self)
        self.choices = {}
        for name, example in EXAMPLES.items():
            action = not_null(self.menu.addAction(example.title))
            self.choices[name] = action
            action.setCheckable(True)
            action.triggered.connect(lambda _, name=name: simulated.run_example(name))

    @property
    def example(self) -> str | None:
        """The running example: a key of EXAMPLES, "" for another app, or None if it is unknown."""
        state = self._simulated.state
        return state.example if state else None

    def refresh(self) -> None:
        """Mark the example that the nodes report, and show its hint."""
        for name, action in self.choices.items():
            action.setChecked(name == self.example)

        if self.example is None:  # The simulation has not reported its state.
            hint = ""
        elif self.example in EXAMPLES:
            hint = EXAMPLES[self.example].hint
        else:
            hint = OWN_APP
        hint = escape(hint, quote=False)
        self.show_text(f"{ABOUT}<br><b style='color: {look.accent}'>{hint}</b>", lines=2)
