"""Measures whether the texts in a widget can be read, from the pixels that it paints."""

from collections import Counter
from collections.abc import Iterator
from unittest import mock

from PyQt6.QtCore import QPoint, QPointF, QRect, QRectF, QSize, Qt
from PyQt6.QtGui import QColor, QFontMetricsF, QImage, QPainter, QRegion
from PyQt6.QtWidgets import (
    QAbstractButton,
    QAbstractItemView,
    QApplication,
    QComboBox,
    QDialog,
    QHeaderView,
    QLabel,
    QLineEdit,
    QMenu,
    QTextEdit,
    QToolButton,
    QWidget,
)

from raftnow.host_ui.viewer.widgets.drawing import Canvas

CONTRAST_MIN = 4.5  # for text, in WCAG 2
SCREEN = QSize(1280, 720)
_SCALE = 2  # At its own size, no pixel of a thin letter has the letter's full colour.


def contrast(one: QColor, other: QColor) -> float:
    """Return the ratio that WCAG 2 defines."""
    dark, light = sorted(map(_luminance, (one, other)))
    return (light + 0.05) / (dark + 0.05)


def _luminance(colour: QColor) -> float:
    parts = colour.redF(), colour.greenF(), colour.blueF()
    # Undo the gamma curve of sRGB.
    red, green, blue = (p / 12.92 if p <= 0.03928 else ((p + 0.055) / 1.055) ** 2.4 for p in parts)
    return 0.2126 * red + 0.7152 * green + 0.0722 * blue


def _faintness(widget: QWidget, area: QRect, text: str) -> Iterator[str]:
    """Yield a fault if nothing in `area` stands out against its most common colour."""
    window = widget.window()
    area = area.intersected(widget.rect())
    image = QImage(area.size() * _SCALE, QImage.Format.Format_RGB32)
    image.setDevicePixelRatio(_SCALE)
    with QPainter(image) as painter:
        source = area.translated(widget.mapTo(window, QPoint()))
        window.render(painter, QPoint(), QRegion(source))
    pixels = Counter(memoryview(image.constBits().asstring(image.sizeInBytes())).cast("I"))
    ((ground, _),) = pixels.most_common(1)
    best = max(contrast(QColor(pixel), QColor(ground)) for pixel in pixels)
    if best < CONTRAST_MIN:
        yield f"{text!r} has a contrast of {best:.1f}"


def faults_in(root: QWidget) -> Iterator[str]:
    """Yield each text in `root` that is cut short, or too faint, also while it is highlighted."""
    if root.isWindow() and root.size().boundedTo(SCREEN) != root.size():
        yield f"{type(root).__name__} is larger than the screen"
    for widget in (root, *root.findChildren(QWidget)):
        if widget.isVisible() and widget.window() is root.window():
            yield from _own_faults(widget)


def _own_faults(widget: QWidget) -> Iterator[str]:
    inside = widget.rect().adjusted(3, 3, -3, -3)  # without a border
    match widget:
        case QMenu():
            if widget.sizeHint().width() > SCREEN.width():
                yield f"the menu {widget.title()!r} is wider than the screen"
            yield from _menu_faults(widget)
        case QHeaderView():
            pass  # Its view checks it.
        case QAbstractItemView():
            yield from _view_faults(widget)
        case QLabel() | QAbstractButton() if widget.text():
            needed = widget.sizeHint()
            if isinstance(widget, QLabel) and widget.wordWrap():
                needed = QSize(0, widget.heightForWidth(widget.width()))
            if (needed - QSize(2, 2)).boundedTo(widget.size()) != needed - QSize(2, 2):
                yield f"{widget.text()!r} is cut short"
            if widget.isEnabled():
                yield from _faintness(widget, inside, widget.text())
        case QLabel() if not widget.pixmap().isNull():
            yield "a label has an icon"
        case QComboBox() if widget.currentText() and widget.isEnabled():
            yield from _faintness(widget, inside, widget.currentText())
        case QLineEdit() if text := widget.text() or widget.placeholderText():
            yield from _faintness(widget, inside, text)
        case QTextEdit() if widget.toPlainText():
            yield from _faintness(widget, inside, widget.toPlainText()[:20])
        case Canvas():
            yield from _canvas_faults(widget)
    is_in_dialog = isinstance(widget.window(), QDialog)
    if isinstance(widget, QAbstractButton) and is_in_dialog and _shows_icon(widget):
        yield f"{widget.text() or widget.objectName()!r} has an icon"


def _shows_icon(button: QAbstractButton) -> bool:
    style = button.toolButtonStyle() if isinstance(button, QToolButton) else None
    return not button.icon().isNull() and style != Qt.ToolButtonStyle.ToolButtonTextOnly


def _menu_faults(menu: QMenu) -> Iterator[str]:
    for action in menu.actions():
        if action.text() and action.isEnabled() and action.isVisible():
            for highlighted in None, action:
                menu.setActiveAction(highlighted)
                # The mark of a switch stands on the left.
                row = menu.actionGeometry(action).adjusted(24, 2, -2, -2)
                yield from _faintness(menu, row, action.text())
            if action.menu():
                action.menu().hide()


def _view_faults(view: QAbstractItemView) -> Iterator[str]:
    model, viewport = view.model(), view.viewport()
    # A delegate of ours paints its text through `elided`.
    is_ours = type(view.itemDelegate()).__module__.startswith("raftnow")
    points = [(x, y) for y in range(2, viewport.height(), 8) for x in range(2, viewport.width(), 8)]
    cells = {view.indexAt(QPoint(*point)) for point in points}
    cells = sorted((cell for cell in cells if str(cell.data() or "").strip("·– ")), key=_place)
    # A row that is scrolled half out of view does not count.
    cells = [cell for cell in cells if 0 < view.visualRect(cell).center().y() < viewport.height()]
    with mock.patch.object(QFontMetricsF, "elidedText", return_value="…") as elide:
        viewport.grab()
    yield from (f"{call.args[0]!r} is cut short" for call in elide.mock_calls)

    selection = view.selectionModel()
    for cell in cells:
        can_scroll = view.horizontalScrollBar().isVisible()
        box = view.visualRect(cell)
        room = (box if can_scroll else box.intersected(viewport.rect())).width()
        is_users_path = view.objectName() == "sidebar" or str(cell.data()).startswith("/")
        if not is_ours and not is_users_path and view.sizeHintForIndex(cell).width() > room:
            yield f"{cell.data()!r} is cut short"
        if not model.flags(cell) & Qt.ItemFlag.ItemIsEnabled:
            continue
        # Some rows of each kind suffice.
        if cell.row() - cells[0].row() < 5 and box.left() + 30 < viewport.width():
            area = view.visualRect(cell).adjusted(2, 2, -2, -2)
            selection.clearSelection()
            yield from _faintness(viewport, area, cell.data())
            selection.select(cell, selection.SelectionFlag.Select | selection.SelectionFlag.Rows)
            yield from _faintness(viewport, area, f"highlighted {cell.data()}")
    selection.clearSelection()


def _place(cell) -> tuple[int, int]:
    return cell.row(), cell.column()


def _canvas_faults(canvas: Canvas) -> Iterator[str]:
    texts = []

    class Recorder(QPainter):
        def drawText(self, where, *arguments):
            text = arguments[-1]
            if isinstance(where, QPointF):
                box = QFontMetricsF(self.font()).boundingRect(text).translated(where)
            else:
                box = self.boundingRect(QRectF(where), *arguments)
            texts.append((self.transform().mapRect(box).toRect(), text))

    image = QImage(1, 1, QImage.Format.Format_RGB32)
    with Recorder(image) as painter:
        canvas.paint(painter)
    for box, text in texts:
        if text.endswith("…") or not canvas.rect().adjusted(-2, -2, 2, 2).contains(box):
            yield f"{text!r} is cut short"
        elif text:
            yield from _faintness(canvas, box, text)


def tooltip() -> QWidget:
    return next(w for w in QApplication.topLevelWidgets() if w.inherits("QTipLabel"))
