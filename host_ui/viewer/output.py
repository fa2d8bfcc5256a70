"""The Output panel."""

from PyQt6.QtWidgets import QPlainTextEdit

from raftnow.host_ui.model.output import LINES_MAX, NodeOutput


class Output(QPlainTextEdit):
    """A panel that shows the lines of `output`."""

    def __init__(self, output: NodeOutput) -> None:
        super().__init__()
        self._output = output
        self._lines_seen = 0  # `output.count` at the last refresh
        self._clears_seen = 0  # `output.clears` at the last refresh
        self.setReadOnly(True)
        # Let this panel shrink, to leave more room for the tables.
        self.setMinimumHeight(40)
        self.setMaximumBlockCount(LINES_MAX)
        self.setAccessibleName("output of the apps")
        self.setPlaceholderText("Nothing has been printed yet.")

    def refresh(self) -> None:
        """Append the new lines. If the output has been cleared meanwhile, clear the panel first."""
        if self._clears_seen != self._output.clears:
            self._clears_seen = self._output.clears
            self.clear()
        lines = self._output.after(self._lines_seen)
        self._lines_seen = self._output.count
        for line in lines:
            self.appendPlainText(line)
