"""What the viewer shows only for the demo: the choice of examples."""

from PyQt6.QtWidgets import QLabel, QToolBar, QVBoxLayout, QWidget

from raftnow.host_ui.client.simulation_control import SimulationControl
from raftnow.host_ui.model.examples import EXAMPLES
from raftnow.host_ui.viewer import theme
from raftnow.host_ui.viewer.qt import not_null

OWN_APP = "The nodes run your app. To replace it, drop its file on this window."


class ExampleBar(QWidget):
    """A button for each example, and a line that says what to try with the running one."""

    def __init__(self, simulated: SimulationControl) -> None:
        super().__init__()
        self._simulated = simulated
        self.bar = QToolBar("Examples")
        self.choices = {}
        for name, example in EXAMPLES.items():
            action = self.choices[name] = not_null(self.bar.addAction(example.title))
            action.setCheckable(True)
            action.setToolTip(example.hint)
            action.triggered.connect(lambda _, name=name: simulated.run_example(name))
        self.hint = QLabel()
        self.hint.setWordWrap(True)
        layout = QVBoxLayout(self)
        layout.setContentsMargins(theme.GAP, 4, 0, 0)
        layout.setSpacing(4)
        layout.addWidget(self.bar)
        layout.addWidget(self.hint)

    def refresh(self) -> None:
        """Mark the example that the nodes report."""
        running = self._simulated.state.example if self._simulated.state else ""
        for name, action in self.choices.items():
            action.setChecked(name == running)
        self.hint.setText(EXAMPLES[running].hint if running in EXAMPLES else OWN_APP)
