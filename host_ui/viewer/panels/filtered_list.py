"""What the Events and Frames panels share: rows, the newest last, below a filter."""

from collections.abc import Callable, Sequence

from PyQt6.QtCore import QAbstractTableModel, QModelIndex, QSize, Qt, pyqtSignal
from PyQt6.QtGui import QBrush
from PyQt6.QtWidgets import (
    QAbstractItemView,
    QHBoxLayout,
    QLabel,
    QLineEdit,
    QVBoxLayout,
    QWidget,
)

from raftnow.client.observer.timeline.filter import Filter, FilterError
from raftnow.host_ui.viewer.widgets import theme
from raftnow.host_ui.viewer.widgets.copying import Copier
from raftnow.host_ui.viewer.widgets.qt import follow_end, not_null

NO_PARENT = QModelIndex()
_Role = Qt.ItemDataRole


class Rows[Row](QAbstractTableModel):
    """A model of `rows`.

    Args:
        heads: The title of each column.
        texts: Returns a row's text for each column.
        tip: Returns a row's tooltip.
        colour: Returns a row's colour, by its name in the theme.
    """

    def __init__(
        self,
        heads: Sequence[str],
        texts: Callable[[Row], Sequence[str]],
        tip: Callable[[Row], str],
        colour: Callable[[Row], str] = lambda _: "text",
    ) -> None:
        super().__init__()
        self._heads = heads
        self.texts = texts
        self._tip = tip
        self._colour = colour
        self.rows: list[Row] = []

    def rowCount(self, parent: QModelIndex = NO_PARENT) -> int:
        # With a valid `parent`, Qt asks for the children of a row. These rows have none.
        return 0 if parent.isValid() else len(self.rows)

    def columnCount(self, parent: QModelIndex = NO_PARENT) -> int:
        return 0 if parent.isValid() else len(self._heads)

    def headerData(
        self, section: int, orientation: Qt.Orientation, role: int = _Role.DisplayRole
    ) -> str | None:
        is_title = role == _Role.DisplayRole and orientation == Qt.Orientation.Horizontal
        return self._heads[section] if is_title else None

    def data(self, index: QModelIndex, role: int = _Role.DisplayRole) -> str | QBrush | None:
        if role == _Role.DisplayRole:
            return self.texts(self.rows[index.row()])[index.column()]
        if role == _Role.ToolTipRole:
            return theme.plain(self._tip(self.rows[index.row()]))
        if role == _Role.ForegroundRole:
            return QBrush(theme.colour(self._colour(self.rows[index.row()])))
        return None


class FilteredList[Row](QWidget):
    """The rows of `model` in `view`, with a filter field above them.

    Emits `chosen(row)` when the user clicks a row or presses Enter.

    Args:
        name: The accessible name.
        example: An example filter, for the placeholder text.
        names: The field names that a filter may use.

    Attributes:
        top_row: Has the filter, and the label `status`.
    """

    chosen = pyqtSignal(object)

    def __init__(
        self,
        name: str,
        example: str,
        names: Sequence[str],
        model: Rows[Row],
        view: QAbstractItemView,
    ) -> None:
        super().__init__()
        self.setAttribute(Qt.WidgetAttribute.WA_StyledBackground)
        self._names = names
        self.filter = Filter("", names)

        # Build the filter's input line, and the label for its syntax errors.
        self.line = QLineEdit()
        self.line.setPlaceholderText(f"Filter, for example: {example}")
        self.line.setToolTip("You can filter by: " + ", ".join(names))
        self.line.setClearButtonEnabled(True)
        self.line.setAccessibleName(f"Filter for {name}")
        self.line.textChanged.connect(self._set_filter)
        self.status = QLabel()
        self.status.setObjectName("dim")
        self.error_label = QLabel()
        self.error_label.setWordWrap(True)
        self.error_label.hide()

        # Build the list.
        self.model = model
        self.view = view
        self.view.setModel(self.model)
        # Let the list shrink to two lines, to leave more room for the tables.
        self.view.setMinimumHeight(2 * self.fontMetrics().height())
        self.view.setAccessibleName(name)
        Copier(self.view, lambda: map(model.texts, model.rows))
        follow_end(not_null(self.view.verticalScrollBar()))
        for signal in (self.view.clicked, self.view.activated):
            signal.connect(lambda index: self.chosen.emit(self.model.rows[index.row()]))

        top = self.top_row = QHBoxLayout()
        top.setContentsMargins(4, 0, 0, 0)
        top.addWidget(self.line, 1)
        top.addWidget(self.status)
        layout = QVBoxLayout(self)
        layout.setContentsMargins(4, 0, theme.GAP, 0)
        layout.setSpacing(2)
        layout.addLayout(top)
        layout.addWidget(self.error_label)
        layout.addWidget(self.view, 1)
        self.show_status("")

    def sizeHint(self) -> QSize:
        return self.minimumSizeHint()  # The list gets the height that the tables leave.

    def show_status(self, text: str) -> None:
        self.status.setText(text)
        self.status.setVisible(bool(text))

    def _set_filter(self, text: str) -> None:
        """Use `text` as the filter. If it is invalid, show the error and keep the old filter."""
        problem = ""
        try:
            self.filter = Filter(text, self._names)
        except FilterError as error:
            problem = str(error)
        self.error_label.setText(theme.plain(problem))
        self.error_label.setVisible(bool(problem))

    def show_rows(self, rows: list[Row]) -> None:
        """Show `rows`, preserving the selection. Scroll to the end, unless the user scrolled up."""
        model = self.model
        view = self.view
        old_rows = self.model.rows
        if rows == old_rows:
            return

        # Remember the selected row and, if the user has scrolled up, the first visible row.
        bar = not_null(view.verticalScrollBar())
        selected_index = view.currentIndex().row()
        column = view.currentIndex().column()
        top_index = bar.value()
        is_scrolled_up = top_index < min(bar.maximum(), len(old_rows))
        top_row = old_rows[top_index] if is_scrolled_up else None
        selected_row = old_rows[selected_index] if 0 <= selected_index < len(old_rows) else None

        model.beginResetModel()
        model.rows = rows
        model.endResetModel()

        # Restore the selection and the scroll position, if those rows still exist.
        if selected_row is not None and selected_row in rows:
            view.setCurrentIndex(model.index(rows.index(selected_row), column))
        view.scrollToBottom()
        if top_row is not None and top_row in rows:
            bar.setValue(rows.index(top_row))
