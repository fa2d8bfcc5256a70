"""The panels beside the nodes, and the user preferences."""

import csv
from itertools import count
from types import SimpleNamespace

import pytest
from PyQt6.QtCore import QPoint, QPointF, QSettings, QSize, Qt
from PyQt6.QtGui import QColor, QFontDatabase, QWheelEvent
from PyQt6.QtWidgets import QApplication, QLabel, QPushButton, QToolButton

from raftnow.client.observer.state.events import FAILURE, Event
from raftnow.client.observer.state.model import Model
from raftnow.client.observer.state.node_state import NodeState
from raftnow.client.observer.timeline.output import NodeOutput, clock_time
from raftnow.client.observer.timeline.recording import RecordingWriter
from raftnow.client.observer.timeline.timeline import Live
from raftnow.client.protocol.client import ReceivedFrame
from raftnow.client.status.counters import Wear
from raftnow.firmware.store.encoding import encode_key
from raftnow.firmware.store.kvstore import set_command, swap_command
from raftnow.host_ui.presentation.player import Moment, Player
from raftnow.host_ui.presentation.scene import scene_of
from raftnow.host_ui.presentation.store_table import UNKNOWN
from raftnow.host_ui.viewer.panels import frames, tables
from raftnow.host_ui.viewer.panels.log_view import LogView
from raftnow.host_ui.viewer.panels.output import Output
from raftnow.host_ui.viewer.widgets import theme
from raftnow.host_ui.viewer.widgets.preferences import Preferences
from raftnow.raft.wire.message import COMMAND
from tests.client.observer.frame_source import FrameSource
from tests.host_ui.viewer.legibility import CONTRAST_MIN, contrast
from tests.host_ui.viewer.user import (
    close_popup,
    drawn_texts,
    event_words,
    fill,
    log_texts,
    message_boxes,
    node_fact,
    show_panel,
    submit,
)
from tests.support.random_recording import CLUSTER, RandomRecording
from tests.support.recordings import load_timeline

LEFT = Qt.MouseButton.LeftButton
DEFAULT_PANELS = {"store", "logs", "events"}


@pytest.fixture
def load_preferences(tmp_path):
    """Return a function that loads the preferences, always from the same file."""
    path = str(tmp_path / "viewer.ini")
    yield lambda: Preferences(QSettings(path, QSettings.Format.IniFormat))
    QApplication.setFont(QFontDatabase.systemFont(QFontDatabase.SystemFont.GeneralFont))


def open_panels(window):
    return {name for name, one in window.panels.sections.items() if one.panel.isVisible()}


@pytest.mark.costly
def test_the_window_remembers_its_settings(open_window, qtbot, cluster, load_preferences):
    window = open_window(cluster, preferences=load_preferences())
    qtbot.waitUntil(lambda: window.model.leader() == 1)
    assert open_panels(window) == DEFAULT_PANELS

    window.time_bar.speed.click()
    for name in ("theme", "bigger", "details"):
        window.commands.by_name[name].trigger()
    window.close()
    # A new window starts with all the changes made above.
    reopened = open_window(cluster, look=None, preferences=load_preferences())
    assert reopened.time_bar.speed.text() == "real time"
    assert theme.look == theme.LIGHT
    assert reopened.appearance.percent == 110
    assert reopened.header.buttons["Details"].isChecked()


@pytest.mark.costly
def test_corrupt_preferences_are_ignored(open_window, cluster, load_preferences):
    preferences = load_preferences()
    with open(preferences._settings.fileName(), "wb") as file:
        file.write(b"[General]\nlayout=\x00\xff[[[\ngeometry={{\nletters=x")
    window = open_window(cluster, preferences=load_preferences())

    assert open_panels(window) == DEFAULT_PANELS
    assert window.appearance.percent == 100


@pytest.mark.costly
@pytest.mark.needs("font")
def test_click_on_a_log_entry_shows_its_frame(window, qtbot):
    submit(window, qtbot, "set", 2, 34)
    show_panel(window, "logs")
    logs = window.panels.logs
    qtbot.waitUntil(lambda: log_texts(window)[4][-1:] == ["[2] = 34"])
    # The write is entry 5. Find the cell of the last node.
    points = [QPointF(x, y) for y in range(0, logs.height(), 4) for x in range(0, logs.width(), 8)]
    point = next(one for one in reversed(points) if (logs.cell_at(one) or [0])[0] == 5)
    assert "set key 2 to 34\ncommitted" in logs.cell_at(point)[1].tip

    qtbot.mouseClick(logs, LEFT, pos=point.toPoint())
    message = window.panels.frames.received.message
    assert [term for term, *_ in message.entries] == [1]
    assert message.prev_index == 4

    fields = window.panels.frames.fields.toPlainText().split("\n")
    assert fields[fields.index("entry 5") + 1].startswith("set key 2 to 34 ")


@pytest.mark.costly
def test_new_frames_do_not_scroll_the_fields_of_the_selected_frame(window, qtbot):
    show_panel(window, "frames")
    frames = window.panels.frames
    qtbot.waitUntil(lambda: frames.list.model.rows)
    frames.list.view.setCurrentIndex(frames.list.model.index(len(frames.list.model.rows) - 1, 0))
    qtbot.wait(50)
    bar = frames.fields.verticalScrollBar()
    bar.setValue(10)

    qtbot.wait(500)

    assert bar.value() == 10


def test_frame_search_after_a_click_is_time_limited(qtbot, monkeypatch):
    timeline = Live(CLUSTER, 0)
    read_numbers = []
    now_s = count(0, 0.001)
    timeline.take(
        frame for frame in RandomRecording(3).items(900) if isinstance(frame, ReceivedFrame)
    )
    player = Player(timeline, live=False)
    player.go(timeline.last_ms)
    panel = frames.Frames(player)
    read_item = timeline.item

    def record_and_read(number):
        read_numbers.append(number)
        return read_item(number)

    monkeypatch.setattr(timeline, "item", record_and_read)
    # Each look at the clock advances it by 1 ms.
    monkeypatch.setattr(frames, "time", SimpleNamespace(perf_counter=lambda: next(now_s)))
    qtbot.addWidget(panel)
    # No frame matches, so an unlimited search would read all items, backwards.
    panel.show_only("src:99")

    assert read_numbers[0] == timeline.count > 600
    assert 100 < len(read_numbers) < 300


def test_invalid_filter_shows_an_error_and_valid_filter_applies(window, qtbot):
    window.commands.by_name["details"].trigger()
    for name, panel in (("events", window.panels.events), ("frames", window.panels.frames.list)):
        window.panels.show(name)
        panel.line.setText("colour:red")
        assert "no field" in panel.error_label.text()
        assert panel.error_label.isVisible()
        panel.line.clear()
        assert panel.error_label.isHidden()

    window.panels.show("events")
    window.panels.events.line.setText("node:3")
    rows = window.panels.events.model
    qtbot.waitUntil(lambda: {event.node for event in rows.rows} == {3})


def test_flash_lifetime_is_unknown_until_a_node_has_an_estimate():
    """A node that has just started reports 0 years, however fast it wears its flash."""
    node = NodeState(node_id=1, last_seen_ms=0, wear=Wear(years=0))

    rows = {
        line.head: line.cells
        for line in tables.nodes_table(Model(nodes={1: node}), tables.BOARD_FACTS)
    }

    assert [cell.text for cell in rows["flash, years"]] == [UNKNOWN]


@pytest.mark.parametrize(
    ("count", "is_distant", "text", "tip"),
    [
        (5, False, "✕ no reply", "✕ unreachable"),
        (5, True, "· distant", "· far from host"),
        (7, False, "✕", "✕ unreachable"),
        (7, True, "·", "· far from host"),
    ],
)
def test_tooltip_names_a_role_that_does_not_fit(count, is_distant, text, tip):
    nodes = {node: NodeState(node_id=node, last_seen_ms=0) for node in range(1, count + 1)}
    nodes[1].unreachable = True
    nodes[1].is_distant = is_distant

    rows = {
        line.head: line.cells for line in tables.nodes_table(Model(nodes=nodes), tables.RAFT_FACTS)
    }

    assert (rows["role"][0].text, rows["role"][0].tip) == (text, tip)


@pytest.mark.costly
def test_node_health_is_shown_and_recorded(window, qtbot, cluster, tmp_path):
    cluster.nodes[3].storage.years = lambda uptime_s: 1
    qtbot.waitUntil(lambda: node_fact(window, 3, "flash, years") == "1")
    qtbot.waitUntil(lambda: node_fact(window, 3, "app") not in (None, "·"))
    assert int(node_fact(window, 3, "signal, dBm")) < 0
    assert node_fact(window, 3, "loss, %") == "0"
    assert node_fact(window, 3, "free heap, KB") == "·", "a simulated node cannot tell"

    # Make the node report 9,000 free bytes now, and 2,100 at the lowest.
    cluster.nodes[3].driver.transport._status._free_heap = lambda: (9000, 2100)
    qtbot.waitUntil(lambda: node_fact(window, 3, "min free, KB") == "⚠ 2")
    assert node_fact(window, 3, "free heap, KB") == "8"

    RecordingWriter(tmp_path / "one.raftlog", window.timeline.encode_recording()).close()
    assert load_timeline(tmp_path / "one.raftlog").model.nodes[3].wear.years == 1


@pytest.mark.costly
@pytest.mark.needs("font")
def test_a_click_on_a_mark_shows_its_frame(window, qtbot):
    topology = window.topology
    window.commands.by_name["real time"].trigger()
    fill(window, 1, 2, 34)
    window.panels.form.submit()
    qtbot.waitUntil(lambda: any(one.flight.progress > 0.4 for one in topology.marks_in_flight()))
    (placed, *_) = topology.marks_in_flight()
    assert not topology.flight_at(placed.box.center()), "a moving mark is not clickable"

    window.player.toggle()
    qtbot.wait(100)
    qtbot.mouseClick(topology, LEFT, pos=placed.box.center().toPoint())

    assert "<b>Forward</b>" in close_popup(window, qtbot)


def test_mouse_and_keyboard_select_nodes_and_keys(window, qtbot):
    qtbot.mouseClick(window.topology, LEFT, pos=window.topology.boxes[1].center().toPoint())
    assert window.topology.selected == 1
    assert "Node 1 is selected" in window.topology.accessibleDescription()

    # The rows are the keys "0" to "4", and the columns 0 to 4 are the nodes 1 to 5.
    window.panels.store.cellClicked.emit(4, 2)
    assert (window.topology.selected, window.panels.form.key.text()) == (3, "[4]")

    window.panels.store.setFocus()
    window.panels.store.setCurrentCell(1, 0)
    qtbot.keyClick(window.panels.store, Qt.Key.Key_Right)
    qtbot.keyClick(window.panels.store, Qt.Key.Key_Return)
    assert (window.topology.selected, window.panels.form.key.text()) == (2, "[1]")
    assert window.player.live
    assert window.panels.form.node.text() == "2"


def test_screen_readers_get_the_text_of_each_label(window):
    """An accessible name would replace the label's text for screen readers."""
    named_labels = [label.text() for label in window.findChildren(QLabel) if label.accessibleName()]
    assert named_labels == []


@pytest.mark.parametrize("look", [theme.DARK, theme.LIGHT])
def test_text_has_enough_contrast(look):
    backgrounds = [look.window, look.panel, look.field, look.differs, look.fresh]
    backgrounds += [getattr(look, theme.term_colour(term)) for term in range(theme._TERM_COLOURS)]
    pairs = [(look.text, background) for background in backgrounds]
    pairs += [(look.dim, background) for background in (look.window, look.panel, look.field)]
    for meaning in look.lead, look.campaign, look.good, look.bad, look.flight:
        pairs += [(meaning, look.panel), (meaning, look.board), (look.on_bright, meaning)]
    for text, background in pairs:
        assert contrast(QColor(text), QColor(background)) >= CONTRAST_MIN, (text, background)


def assert_nothing_is_cut_off(window):
    """Assert that all labels and buttons fit. Only lists may scroll."""
    assert (window.width(), window.height()) == (1366, 768), "the window must not have grown"
    tolerance_px = 2
    for widget in window.findChildren((QLabel, QPushButton, QToolButton)):
        if widget.isVisible():
            needed = widget.sizeHint()
            if isinstance(widget, QLabel) and widget.wordWrap():
                needed = QSize(widget.width(), widget.heightForWidth(widget.width()))
            shown = widget.visibleRegion().boundingRect()
            assert shown.width() >= needed.width() - tolerance_px, (widget.text(), shown, needed)
            assert shown.height() >= needed.height() - tolerance_px, (widget.text(), shown, needed)

    for table in (window.panels.store, window.panels.nodes, window.panels.boards):
        if table.isVisible():
            assert table.rowCount()
            assert table.verticalScrollBar().maximum() == 0
            assert table.horizontalScrollBar().maximum() == 0

    assert window.panels.events.view.minimumHeight() >= window.panels.events.view.sizeHintForRow(0)


def settle(window, qtbot):
    """Wait until the texts have been refreshed, and the panels have been resized for them."""
    # Wait for three refreshes. Each one moves `_text_due_ms` forward.
    for _ in range(3):
        due_ms = window._text_due_ms
        qtbot.waitUntil(lambda due_ms=due_ms: window._text_due_ms > due_ms)


@pytest.mark.slow
@pytest.mark.needs("font")
def test_nothing_is_cut_off_on_a_small_laptop(open_window, cluster, qtbot):
    window = open_window(cluster)
    window.resize(1366, 768)
    qtbot.waitUntil(lambda: window.model.leader() == 1 and len(window.model.keys()) == 5)
    qtbot.waitUntil(lambda: len(window.model.nodes) == 5)

    submit(window, qtbot, "set", 2, 34)
    window.commands.by_name["details"].trigger()
    for panel in window.panels.tabs.buttons:
        window.panels.show(panel)
        settle(window, qtbot)
        assert_nothing_is_cut_off(window)

    # The longest cell sets the width of all columns.
    window.panels.show("nodes")
    cluster.kill(5)
    qtbot.waitUntil(lambda: window.model.nodes[5].unreachable)
    settle(window, qtbot)
    assert_nothing_is_cut_off(window)


@pytest.mark.needs("font")
def test_a_new_window_fits_on_the_screen_with_its_title_bar(window):
    space = window.screen().availableSize()

    typical_title_bar_px = 40
    assert window.height() + typical_title_bar_px <= space.height()
    assert window.width() < space.width()


def test_details_adds_the_panel_of_its_tab_to_the_store_and_the_log(window):
    window.header.buttons["Details"].click()
    assert open_panels(window) == DEFAULT_PANELS
    for name, tab in window.panels.tabs.buttons.items():
        tab.click()
        assert open_panels(window) == {"store", "logs", name}

    window.header.buttons["Details"].click()
    assert open_panels(window) == DEFAULT_PANELS


@pytest.mark.costly
def test_plot_shows_the_values_of_the_clicked_key_over_a_time_axis(window, qtbot):
    curve = window.panels.plot.curve
    # Set key 3 to 7, and then key 2 to 34 and to -5. The plot shows only the key that was clicked
    # last. Each step of its curve is (start, end, value).
    for row, value in ((3, 7), (2, 34), (2, -5)):
        window.panels.store.cellClicked.emit(row, 0)
        submit(window, qtbot, "set", row, value)
        show_panel(window, "plot")
        qtbot.waitUntil(lambda value=value: curve.steps()[-1][2] == value)
    assert [value for _, _, value in curve.steps()] == [0, 34, -5]
    assert window.panels.plot.choice.currentText() == "[2]"
    qtbot.waitUntil(lambda: bool(curve.ticks()))

    # A tick's label is the time at its position, rounded to a second.
    x, text = curve.ticks()[0]
    tick_wall_ms = curve.ms_at(x) + window.timeline.wall_ms
    rounding_ms = 500
    assert clock_time(tick_wall_ms + rounding_ms).startswith(text)

    # Wait until the last step is 12 pixels wide, and then sample a pixel near its middle.
    start_ms, _, _ = curve.steps()[-1]
    qtbot.waitUntil(lambda: curve.axis()(start_ms) < curve.axis()(window.player.at_ms) - 12)

    lowest_value_y = int(curve.bottom_px() - curve.fontMetrics().height() / 2)
    colour = curve.grab().toImage().pixelColor(round(curve.axis()(start_ms)) + 5, lowest_value_y)
    assert colour.lightness() > 120, "the lowest value is drawn at the bottom"


@pytest.mark.slow
def test_theme_toggles_and_follows_the_system_unless_overridden(
    open_window, cluster, load_preferences, monkeypatch
):
    def set_system_scheme(scheme):
        hints = SimpleNamespace(colorScheme=lambda: scheme)
        monkeypatch.setattr(theme, "QGuiApplication", SimpleNamespace(styleHints=lambda: hints))

    set_system_scheme(Qt.ColorScheme.Light)
    window = open_window(cluster, look=None, preferences=load_preferences())
    seen = [theme.look.name]
    for _ in range(2):
        window.commands.by_name["theme"].trigger()
        seen.append(theme.look.name)
    assert seen == ["light", "dark", "light"]

    # Toggling twice returned to the system's theme, so the window follows the system again.
    set_system_scheme(Qt.ColorScheme.Dark)
    window.appearance.follow_system()
    assert theme.look == theme.DARK, "the theme of the system is not saved as a choice"


@pytest.mark.costly
def test_each_key_is_typed_as_it_is_shown_and_no_two_look_the_same(window, cluster, qtbot):
    store = window.panels.store
    keys = "[2]", "2 ", "temperature/living room 1", "temperature/living room 2"
    for key in keys:
        cluster.world.propose(2, set_command(key, 0))
    qtbot.waitUntil(lambda: len(store.lines) == 9)
    heads = [line.head.strip() for line in store.lines]
    assert len(set(heads)) == 9

    for value, head in enumerate(heads):
        submit(window, qtbot, "set", head, value)

    qtbot.waitUntil(lambda: [line.cells[0].text for line in store.lines] == list("012345678"))


def test_mouse_wheel_does_not_turn_set_into_delete(window):
    what = window.panels.form.what
    keys = Qt.MouseButton.NoButton, Qt.KeyboardModifier.NoModifier
    for _ in range(what.count()):
        turn = QPointF(), QPointF(), QPoint(), QPoint(0, -120)
        QApplication.sendEvent(what, QWheelEvent(*turn, *keys, Qt.ScrollPhase.NoScrollPhase, False))

    assert what.currentText() == "set"


@pytest.mark.costly
def test_form_does_not_send_the_deletion_of_a_missing_key(window):
    form = window.panels.form
    form.what.setCurrentText("delete")
    fill(window, 3, "ghost")

    form.submit()

    assert form.command is None
    assert "key ghost does not exist" in form.result.text()


@pytest.mark.costly
def test_error_box_replaces_the_previous_one(window):
    for text in "one", "two", "three":
        window.messages.show_error(text)

    assert message_boxes(window) == ["three"]


@pytest.mark.needs("font")
def test_log_shows_a_write_although_this_host_has_missed_the_newest_entries(qtbot):
    source = FrameSource()
    for index in range(12):
        entry = 1, COMMAND, set_command("temperature", index)
        source.append(1, prev=index, prev_term=min(index, 1), commit=index, entries=[entry])
    for missed in (13, 14):
        source.append(1, prev=missed, prev_term=1, commit=missed)
    logs = LogView()
    qtbot.addWidget(logs)
    logs.resize(520, 200)

    logs.refresh(source.model, scene_of(Moment(source.model, source.now_ms, [], False)))

    assert logs.table.indexes[-1] == 14
    assert "temperature = 11" in {drawn.text for drawn in drawn_texts(logs)}


def copied_after_click(window, qtbot, widget, at):
    """Click `widget`, press Ctrl+C wherever the focus then is, and return the rows of the copy."""
    QApplication.clipboard().clear()
    qtbot.mouseClick(widget, Qt.MouseButton.LeftButton, pos=at)
    qtbot.keyClick(window.focusWidget(), Qt.Key.Key_C, Qt.KeyboardModifier.ControlModifier)
    return list(csv.reader(QApplication.clipboard().text().splitlines(), "excel-tab"))


@pytest.mark.costly
def test_ctrl_c_copies_the_panel_that_was_clicked(window, qtbot):
    panels = window.panels
    at = QPoint(10, 10)
    panels.form.value.setText("34")  # A click in the store selects this text.
    qtbot.waitUntil(lambda: panels.store.item(4, 2).text() == "0")

    head, *rows = copied_after_click(window, qtbot, panels.store.viewport(), at)
    assert [name.split()[-1] for name in head[1:]] == ["1", "2", "3", "4", "5"]
    assert rows == [[f"[{key}]", *["0"] * 5] for key in range(5)]

    rows = copied_after_click(window, qtbot, panels.logs, at)
    assert [row[0] for row in rows] == ["index", *(f"node {node}" for node in range(1, 6))]

    window.cluster.feed.note("a note")
    qtbot.waitUntil(lambda: panels.events.model.rows)
    rows = copied_after_click(window, qtbot, panels.events.view.viewport(), at)
    assert [words for _, words in rows] == event_words(window)

    panels.events.show_rows([Event(0, FAILURE, 1, "an \x1b[31m alarm")])
    rows = copied_after_click(window, qtbot, panels.events.view.viewport(), at)
    assert "an \\u001b[31m alarm" in [words for _, words in rows]

    window.commands.by_name["details"].trigger()
    qtbot.waitUntil(panels.tabs.isVisible)
    panels.show("nodes")
    qtbot.waitUntil(lambda: panels.nodes.lines)
    _, *rows = copied_after_click(window, qtbot, panels.tabs.buttons["nodes"], at)
    assert [row[0] for row in rows] == [line.head for line in panels.nodes.lines]


@pytest.mark.costly
def test_ctrl_c_copies_a_value_whole_although_its_cell_is_too_narrow(window, cluster, qtbot):
    cluster.world.propose(1, set_command("greeting", "hello, wide world"))
    store = window.panels.store
    qtbot.waitUntil(lambda: "…" in store.lines[-1].cells[0].text)

    rows = copied_after_click(window, qtbot, store.viewport(), QPoint(10, 10))

    assert "hello, wide world" in rows[-1][1]


@pytest.mark.costly
def test_ctrl_c_copies_no_formula_and_no_open_quote(window, cluster, qtbot):
    for key in "=1+1", "@SUM(1)", "+A1", "-A1":
        cluster.world.propose(1, set_command(key, -2.5))
    store = window.panels.store
    qtbot.waitUntil(lambda: len(store.lines) == 9)

    rows = copied_after_click(window, qtbot, store.viewport(), QPoint(10, 10))

    assert {row[0] for row in rows[-4:]} == {"'=1+1", "'@SUM(1)", "'+A1", "'-A1"}
    assert "-2.5" in rows[-1]

    output = Output(NodeOutput(), 0)
    qtbot.addWidget(output)
    output.setPlainText('"open\n =1+1\na "b"')
    output.show()
    qtbot.keyClick(output, Qt.Key.Key_C, Qt.KeyboardModifier.ControlModifier)

    assert QApplication.clipboard().text() == '"""open"\n\' =1+1\na "b"\n'


@pytest.mark.costly
def test_form_refuses_an_integer_that_a_float_key_would_change(window, cluster, qtbot):
    cluster.world.propose(1, set_command("meter", 0.5))
    qtbot.waitUntil(lambda: len(window.panels.store.lines) == 6)
    form = window.panels.form
    form.key.setText("meter")
    form.value.setText("123456789")

    form.submit()

    assert form.command is None
    assert any("would become 123456790.0" in label.text() for label in form.findChildren(QLabel))


@pytest.mark.costly
def test_copied_log_says_that_an_entry_was_rejected(window, cluster, qtbot):
    cluster.world.propose(1, swap_command(encode_key("lamp"), "dim", "bright"))
    logs = window.panels.logs
    qtbot.waitUntil(lambda: any(one and one.is_refused for one in logs.table.rows[1]))

    _, first, *_ = copied_after_click(window, qtbot, logs, QPoint(10, 10))

    assert first[-1] == "lamp = bright (term 1, committed, if it was dim: rejected)"


def test_copied_log_has_one_line_for_each_node_although_a_cell_has_two(open_window, qtbot):
    window = open_window(lesson="replace_node")
    logs = window.panels.logs
    qtbot.waitUntil(lambda: any(one and "\n" in one.text for one in logs.table.rows.get(1, ())))

    _, *rows = copied_after_click(window, qtbot, logs, QPoint(10, 10))

    assert len(rows) == len(logs.table.rows)


@pytest.mark.costly
def test_ctrl_c_copies_the_text_that_was_selected_in_the_form(window, qtbot):
    copied_after_click(window, qtbot, window.panels.store.viewport(), QPoint(10, 10))
    field = window.panels.form.value
    qtbot.keyClicks(field, "34")
    field.selectAll()

    qtbot.keyClick(field, Qt.Key.Key_C, Qt.KeyboardModifier.ControlModifier)

    assert QApplication.clipboard().text() == "34"


@pytest.mark.costly
def test_line_below_the_form_follows_the_theme(window, qtbot):
    window.appearance.toggle_theme()

    qtbot.waitUntil(lambda: theme.LIGHT.dim in window.panels.form.result.styleSheet())
