"""The Output panel."""

from PyQt6.QtWidgets import QPlainTextEdit

from raftnow.host_ui.client.logs import RESTARTED
from raftnow.host_ui.model.output import LINES_MAX, NodeOutput


class Output(QPlainTextEdit):
    """A panel that shows the lines of `output`."""

    def __init__(self, output: NodeOutput) -> None:
        super().__init__()
        self._output = output
        self._shown = 0
        self._has_printed = False
        self.setReadOnly(True)
        self.setMinimumHeight(40)  # tables get their height first
        self.setMaximumBlockCount(LINES_MAX)
        self.setAccessibleName("output of the apps")
        self.setPlaceholderText("What the apps print, and their errors, appear here.")

    def refresh(self) -> bool:
        """Show the new lines, and return whether they include the first that a node has printed."""
        lines, self._shown = self._output.after(self._shown), self._output.count
        for line in lines:
            self.appendPlainText(line)
        had_printed = self._has_printed
        self._has_printed |= any(not line.endswith(RESTARTED) for line in lines)
        return self._has_printed and not had_printed
