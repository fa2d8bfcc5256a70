"""Playback in the viewer: shortcuts, the timeline and recordings."""

import pytest
from PyQt6.QtCore import QPointF, Qt
from PyQt6.QtWidgets import QFileDialog

from raftnow.client.observer.timeline.recording import RecordingWriter
from raftnow.client.observer.timeline.roles import Roles
from raftnow.host_ui.viewer.controls.header import BACK
from raftnow.raft.wire.message import CANDIDATE, FOLLOWER, LEADER
from raftnow.tools.cli import view
from tests.host_ui.viewer.user import column, message_boxes, show_panel, submit
from tests.support.cli import run_cli
from tests.support.random_recording import state
from tests.support.recordings import load_timeline

Key = Qt.Key


@pytest.fixture
def recorded(window, qtbot):
    """Return a window after one committed write."""
    submit(window, qtbot, "set", 2, 34)
    qtbot.wait(500)
    return window


@pytest.mark.costly
def test_space_pauses_and_end_returns_to_live(recorded, qtbot, cluster):
    qtbot.keyClick(recorded, Key.Key_Space)
    qtbot.waitUntil(recorded.time_bar.back.isVisible)

    at_ms = recorded.player.at_ms
    before = state(recorded.model)
    assert recorded.time_bar.speed.text() == "paused"

    # The leader changes during the pause. The timeline records that, but the view stays as it was.
    cluster.kill(1)
    qtbot.waitUntil(lambda: recorded.timeline.model.leader() == 2)
    assert recorded.player.at_ms == at_ms
    assert state(recorded.model) == before
    assert "Node 1 leads" in recorded.header.label.text()
    assert not recorded.panels.form.isEnabled()

    qtbot.keyClick(recorded, Key.Key_End)
    qtbot.waitUntil(lambda: "Node 2 leads" in recorded.header.label.text())
    assert recorded.player.live
    assert recorded.panels.form.isEnabled()
    assert not recorded.time_bar.back.isVisible()


@pytest.mark.costly
def test_time_bar_shows_who_has_led_and_a_click_goes_back(recorded, qtbot, cluster):
    cluster.kill(1)
    qtbot.waitUntil(lambda: recorded.model.leader() == 2)
    qtbot.wait(500)
    bar = recorded.time_bar.bar

    roles = [(node, role, term) for _, _, node, role, term in sorted(bar.segments())]
    assert roles[-3:] == [(1, LEADER, 1), (2, CANDIDATE, 2), (2, LEADER, 2)]

    qtbot.mouseClick(bar, Qt.MouseButton.LeftButton, pos=bar.rect().center() / 2)
    qtbot.waitUntil(lambda: "Node 1 leads" in recorded.header.label.text())

    recorded.time_bar.back.click()
    qtbot.waitUntil(lambda: "Node 2 leads" in recorded.header.label.text())


@pytest.mark.costly
def test_timeline_shows_leaders_and_click_seeks(recorded, qtbot, cluster):
    # Make a timeline in which node 1 leads, falls silent, and returns as a follower of node 2.
    cluster.kill(1)
    qtbot.waitUntil(lambda: recorded.model.nodes[1].unreachable)

    cluster.revive(1)
    old_leader = recorded.model.nodes[1]
    qtbot.waitUntil(lambda: (old_leader.role, old_leader.term) == (FOLLOWER, 2))

    show_panel(recorded, "timeline")
    lanes = recorded.panels.timeline.lanes
    qtbot.waitUntil(lambda: not lanes.visibleRegion().isEmpty())

    # Pause, and zoom in.
    recorded.player.toggle()
    qtbot.keyClick(lanes, Key.Key_Up)

    # Each node's lane has one segment for each role that the node had.
    segments = list(lanes.segments(1))
    roles = [(role, term) for _, _, role, term in segments]
    assert (LEADER, 1) in roles
    assert (Roles.SILENT, None) in roles
    assert roles[-1] == (FOLLOWER, 2)
    _, _, role, term = list(lanes.segments(2))[-1]
    assert (role, term) == (LEADER, 2)

    # Find the segment in which node 1 led, and click its middle.
    start_ms, end_ms, _, _ = segments[roles.index((LEADER, 1))]
    top, height = lanes._lane_extent(0)
    point = QPointF((lanes.axis()(start_ms) + lanes.axis()(end_ms)) / 2, top + height / 2)
    assert "node 1: leader in term 1" in lanes.describe(point)

    qtbot.mouseClick(lanes, Qt.MouseButton.LeftButton, pos=point.toPoint())
    assert not recorded.player.live
    assert recorded.player.model.leader() == 1


@pytest.mark.costly
def test_click_on_an_event_seeks_to_its_time(recorded, qtbot):
    recorded.commands.by_name["details"].trigger()
    rows = recorded.panels.events.model
    qtbot.waitUntil(lambda: len(rows.rows) > 3)

    row = next(at for at, event in enumerate(rows.rows) if "leads term 1" in event.text)
    recorded.panels.events.view.clicked.emit(rows.index(row, 1))
    assert recorded.player.at_ms == rows.rows[row].at_ms
    assert recorded.topology.selected == 1


@pytest.mark.slow
def test_saved_recording_replays_the_same_state(
    recorded, open_window, qtbot, tmp_path, monkeypatch
):
    # The user saves, chooses the same file again, and then cancels the dialog.
    chosen = iter([str(tmp_path / "one"), str(tmp_path / "one.raftlog"), ""])
    monkeypatch.setattr(QFileDialog, "getSaveFileName", lambda *_, **options: (next(chosen), ""))
    for _ in range(3):
        recorded.commands.by_name["save"].trigger()
    assert len(message_boxes(recorded)) == 1
    assert "exists already" in message_boxes(recorded)[0]

    # Key 2 has its value at the end of the replay, and is absent at the beginning.
    replay_window = open_window(replay=load_timeline(tmp_path / "one.raftlog"))
    qtbot.keyClick(replay_window, Key.Key_End)
    qtbot.waitUntil(lambda: column(replay_window, 0).get("2") == "34")

    replay_window.player.go(replay_window.timeline.first_ms)
    qtbot.waitUntil(lambda: "2" not in column(replay_window, 0))

    # These shortcuts need a live cluster, and must do no harm in a replay.
    for key in (Key.Key_W, Key.Key_K, Key.Key_B, Key.Key_1):
        qtbot.keyClick(replay_window, key)
    # The replay stops at its end.
    replay_window.player.playing = True
    qtbot.waitUntil(lambda: not replay_window.player.playing)
    assert replay_window.player.at_ms == replay_window.timeline.last_ms
    qtbot.waitUntil(lambda: "Node 1 leads" in replay_window.header.label.text())


@pytest.mark.slow
def test_a_recording_is_opened_from_the_menu(recorded, qtbot, tmp_path, monkeypatch):
    path = tmp_path / "one.raftlog"
    RecordingWriter(path, recorded.timeline.encode_recording()).close()
    (tmp_path / "two.raftlog").write_text("a shopping list")
    # The user chooses a recording, chooses another kind of file, and then cancels the dialog.
    chosen = iter([path, tmp_path / "two.raftlog", ""])
    monkeypatch.setattr(QFileDialog, "getOpenFileName", lambda *_: (str(next(chosen)), ""))

    for _ in range(3):
        recorded.commands.by_name["open"].trigger()

    assert len(message_boxes(recorded)) == 1
    assert "not a recording" in message_boxes(recorded)[0]
    assert recorded.windowTitle() == "one.raftlog"
    qtbot.waitUntil(lambda: recorded._is_loaded)

    # In a recording, the command "live" jumps to the end.
    recorded.commands.by_name["live"].trigger()
    qtbot.waitUntil(lambda: column(recorded, 0).get("2") == "34")
    assert not recorded.player.live

    recorded.header.buttons[BACK].click()
    assert recorded.player.live


@pytest.mark.costly
def test_only_the_first_alarm_saves_a_recording(recorded, qtbot, tmp_path):
    recorded.timeline.model.alarms += 1

    def notes():
        return [event.text for event in recorded.model.events if "recorded" in event.text]

    qtbot.waitUntil(lambda: bool(notes()))

    # Raise a second alarm. It must not save another recording, so wait a little and check.
    recorded.timeline.model.alarms += 1
    qtbot.wait(200)
    [path] = (tmp_path / "recordings").iterdir()
    assert notes() == [f"alarm: recorded in {path}"]
    assert load_timeline(path).model.leader() == 1


def test_replay_without_a_display_suggests_text_output(monkeypatch, tmp_path):
    monkeypatch.setattr(view, "has_screen", lambda: False)

    result = run_cli("replay", tmp_path / "x")

    assert result.exit_code == 1
    assert "--no-gui" in result.stderr


@pytest.mark.costly
def test_menu_sets_the_time_of_day(recorded, qtbot):
    recorded.commands.by_name["clock"].trigger()
    done = "set the time of day: node 1 has it"
    qtbot.waitUntil(lambda: any(done in event.text for event in recorded.model.events))


@pytest.mark.costly
def test_click_in_a_table_between_a_jump_and_the_next_repaint_is_harmless(window):
    window.player.hold_at(window.timeline.first_ms)
    window.player.step(-window.player.number)
    assert not window.model.nodes

    window.panels.store.chosen.emit(0, 4)
    window.panels.nodes.chosen.emit(0, 4)

    assert window.topology.selected is None
