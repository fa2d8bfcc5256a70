"""The layout of Details, and what a small window or a small cluster must still show."""

from itertools import combinations, count
from types import SimpleNamespace

import pytest
from PyQt6.QtCore import QPoint, QPointF, QRectF, QSizeF
from PyQt6.QtWidgets import QMenuBar, QToolButton

from raftnow.client.observer.state.events import COMMIT, Event
from raftnow.client.observer.timeline.timeline import Live
from raftnow.firmware.services.expiry import with_ttl
from raftnow.firmware.store.kvstore import set_command
from raftnow.host_ui.presentation.player import Player
from raftnow.host_ui.viewer.panels import frames
from raftnow.host_ui.viewer.panels.timeline import TimelinePanel
from raftnow.host_ui.viewer.topology_view import host_link, layout
from raftnow.host_ui.viewer.widgets.drawing import centred
from raftnow.tools.demo.demo import Demo
from tests.host_ui.viewer.user import drawn_texts, fill, show_panel, submit

pytestmark = [pytest.mark.costly, pytest.mark.needs("font")]
DAY_MS = 86_400_000


def test_details_has_one_row_of_tabs_and_more_events_in_a_larger_window(
    open_window, qtbot, tmp_path
):
    demo = Demo(file=tmp_path / "cluster.toml", awaits_client=True)
    demo.live.run_example("thermostat")
    rows = []
    with demo:
        window = open_window(demo, is_demo=True)
        window.setUpdatesEnabled(False)
        qtbot.waitUntil(lambda: len(window.model.keys()) == 7, timeout_s=20)
        window.header.buttons["Details"].click()
        view = window.panels.events.view
        for size in (1280, 720), (1920, 1080):
            window.resize(*size)
            qtbot.wait(500)
            rows.append(view.viewport().height() // view.sizeHintForRow(0))

            tabs = [tab for tab in window.findChildren(QToolButton) if tab.isVisible()]
            assert rows[-1] >= {720: 8, 1080: 10}[window.height()]
            assert len({tab.mapTo(window, QPoint()).y() for tab in tabs}) == 1
            assert all(tab.width() >= tab.sizeHint().width() for tab in tabs)

    assert rows[1] > 1.15 * rows[0]
    corner = window.findChild(QMenuBar).mapTo(window, QPoint())
    assert corner.manhattanLength() < 20


def test_long_key_cuts_no_heading(window, cluster, qtbot):
    window.resize(1280, 720)
    cluster.world.propose(2, with_ttl(set_command("temperature/living room", 1), 3600, bytes(8)))
    store = window.panels.store
    qtbot.waitUntil(lambda: [cell.text for cell in store.lines[-1].cells] == ["1"] * 5)
    qtbot.wait(200)
    header = store.horizontalHeader()

    header.paint = lambda painter: [
        header.paintSection(painter, QRectF(0, 0, header.sectionSize(at), 20).toRect(), at)
        for at in range(5)
    ]

    assert [drawn.text[-1] for drawn in drawn_texts(header)] == list("12345")
    assert store.horizontalScrollBar().maximum() == 0


def test_radio_frames_keep_off_the_udp_line(window, qtbot):
    window.resize(1280, 720)
    window.commands.by_name["real time"].trigger()
    topology = window.topology
    boxes = []

    for node in 2, 3:
        fill(window, node, 2, node)
        window.panels.form.submit()
        for _ in range(80):
            qtbot.wait(1)
            boxes += [placed.box for placed in topology.marks_in_flight()]

    wire = QRectF(host_link.COLLECTOR.topRight(), host_link.COMPUTER.bottomLeft())
    assert boxes
    assert not any(map(topology._host_link_transform().mapRect(wire).intersects, boxes))


@pytest.mark.parametrize("size", [(1280, 720), (1920, 1080)], ids=["720", "1080"])
def test_three_cards_grow_with_the_window(open_window, qtbot, tmp_path, size):
    with Demo(3, file=tmp_path / "cluster.toml") as demo:
        window = open_window(demo)
        window.resize(*size)
        qtbot.waitUntil(lambda: "3 of 3 nodes are up" in window.header.label.text())

    assert window.topology.boxes[1].width() > window.topology.width() / 3


def test_frames_are_a_table_and_a_filter_says_when_it_has_finished(window, qtbot, monkeypatch):
    submit(window, qtbot, "set", 2, 34)
    qtbot.wait(2000)
    show_panel(window, "frames")
    panel = window.panels.frames.list
    seconds = count(0, 0.001)  # Each item that is searched takes 1 ms.
    monkeypatch.setattr(frames, "time", SimpleNamespace(perf_counter=lambda: next(seconds)))

    panel.line.setText("entry:5")
    qtbot.waitUntil(lambda: panel.status.text().startswith("searching"))
    qtbot.waitUntil(lambda: panel.status.text() == "1 found")

    _, *cells, size, summary = (panel.model.index(0, at).data() for at in range(7))
    assert cells == ["1", "all", "Append", "1"]
    assert 50 < int(size) <= 250
    assert summary.startswith("[2] = 34")


def test_timeline_fits_a_day_and_draws_one_commit_for_each_pixel(qtbot):
    timeline = Live("day", 0)
    timeline.tick(DAY_MS)
    timeline.events.extend(Event(at_ms, COMMIT, 1, "") for at_ms in range(0, DAY_MS, 1000))
    panel = TimelinePanel(Player(timeline, live=False))
    qtbot.addWidget(panel)
    panel.resize(800, 200)
    lanes = panel.lanes

    lanes.span.setCurrentText("fit all")
    panel.refresh()
    panel.grab()

    assert lanes.time_range() == (0, DAY_MS)
    assert 0.8 * lanes.width() < len(list(lanes._commit_positions())) <= lanes.width()
    assert 4 <= len(lanes.ticks()) <= 8
    assert all(word in panel.legend.text() for word in ("leader", "candidate", "unreachable"))


def test_narrow_entry_shows_its_command(window, qtbot):
    window.resize(1280, 720)
    for value in range(30, 37):
        submit(window, qtbot, "set", 2, value)
    qtbot.wait(200)
    columns = window.panels.logs._columns()

    texts = {drawn.text for drawn in drawn_texts(window.panels.logs)}

    narrow = [one.cells[0].text for one in columns if one.is_narrow]
    assert narrow
    assert all(text.removeprefix("[2] ") in texts for text in narrow)


def test_frames_hold_still_while_one_is_selected_and_are_found_by_their_words(window, qtbot):
    show_panel(window, "frames")
    panel = window.panels.frames
    panel.list.line.setText("type:heartbeat from:1")
    qtbot.waitUntil(lambda: panel.list.status.text().endswith("found") and panel.list.model.rows)

    panel.list.view.setCurrentIndex(panel.list.model.index(0, 0))
    held = panel.list.model.rows
    qtbot.wait(1000)
    assert panel.list.model.rows == held

    panel.follow_button.click()
    qtbot.waitUntil(lambda: panel.list.model.rows != held)
    assert panel.fields.isHidden()


@pytest.mark.parametrize("size", [(770, 260), (1900, 260), (800, 330)])
@pytest.mark.parametrize("nodes", [3, 5, 9])
def test_cards_in_a_low_view_do_not_overlap(size, nodes):
    area = layout.Area(0, 0, size[0], size[1] - 130)
    zoom, (centres,) = layout.arrange((nodes,), (area,), (212, 114), 1, 1)

    boxes = [centred(QPointF(*at), QSizeF(212, 114) * zoom) for at in centres]
    assert not any(one.intersects(other) for one, other in combinations(boxes, 2))
