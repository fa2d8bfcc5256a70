"""The demo's first screen, its examples, and the output of its apps."""

from itertools import pairwise

import pytest
from PyQt6.QtCore import Qt
from PyQt6.QtWidgets import QLineEdit, QMenuBar, QPushButton, QToolButton

from raftnow.client.observer.state.node_state import APP_ERROR
from raftnow.host_ui.presentation.examples import ABOUT, EXAMPLES, FIRST, NO_APP
from raftnow.host_ui.viewer.controls.demo_panels import WALL
from raftnow.tools.demo.demo import Demo
from tests.host_ui.viewer.user import (
    LEFT,
    click,
    click_switch,
    click_wall,
    column,
    cut_off,
    drawn_texts,
    event_words,
    fill,
    log_texts,
    node_fact,
    wait_until_calm,
)
from tests.support.demo_cluster import DemoCluster


@pytest.fixture
def window(open_window, qtbot, tmp_path):
    """Return the window of a demo whose nodes had a leader before it opened."""
    demo = Demo(file=tmp_path / "cluster.toml", awaits_client=True)
    demo.live.run_example(FIRST)
    demo.world.run(1000)
    with demo:
        window = open_window(demo, is_demo=True)
        window.resize(1366, 768)
        qtbot.waitUntil(lambda: log_texts(window) == [["lamp = true"]] * 5)
        yield window


@pytest.mark.costly
def test_first_screen_has_few_controls_and_its_hint_works(window, qtbot):
    wait_until_calm(window, qtbot)
    qtbot.wait(200)
    controls = window.findChildren((QPushButton, QToolButton, QLineEdit, QMenuBar))
    visible = [control for control in controls if control.isVisible()]
    assert sorted(control.text() or control.accessibleName() for control in visible) == [
        *("Details", "Examples ▾", "Free play", "Lessons ▾", "Write"),
        *("key", "node", "slows down for each write", "value", "❚❚"),
    ]
    assert ABOUT in window.demo.label.text()
    assert EXAMPLES[FIRST].hint in window.demo.label.text()
    assert not any("session" in event.text for event in window.panels.events.model.rows)

    # Follow the hint: press a node's button, then switch the leader off and on.
    click(window, qtbot, 2, "button", 0)
    qtbot.waitUntil(lambda: log_texts(window) == [["lamp = true", "lamp = false"]] * 5)
    assert WALL in window.demo.label.text(), "the first hint has been obeyed"

    leader = window.model.leader()
    click_switch(window, qtbot, leader)
    qtbot.waitUntil(lambda: "4 of 5 nodes are up · 3 are a majority" in window.header.label.text())

    click_switch(window, qtbot, leader)
    qtbot.waitUntil(lambda: "has restarted" in window.panels.output.toPlainText())
    # A restart neither opens the Output panel nor adds a labelled entry to the Log panel.
    assert not window.panels.output.isVisible()
    assert len(log_texts(window)[0]) == 2

    wait_until_calm(window, qtbot)
    cut_off(window, qtbot, leader)
    qtbot.waitUntil(window.demo.isHidden)


@pytest.mark.parametrize("how", ["button", "form"])
@pytest.mark.costly
def test_first_click_shows_the_write_and_no_session(window, qtbot, how):
    wait_until_calm(window, qtbot)
    follower = window.model.leader() % 5 + 1
    captions = []

    def is_written():
        captions.extend(flight.mark.caption for flight in window.topology.scene.flights)
        return all(column(window, position)["lamp"] == "false" for position in range(5))

    if how == "button":
        click(window, qtbot, follower, "button", 0)
    else:
        fill(window, follower, "lamp", "false")
        window.panels.form.submit()
    qtbot.waitUntil(is_written)

    assert captions[0] == "lamp = false"
    assert not [caption for caption in captions if "session" in caption]
    row = window.panels.logs.table.rows[follower]
    assert [cell.text for cell in row] == ["lamp = true", "lamp = false"]


@pytest.mark.costly
def test_a_student_needs_three_clicks_at_most(window, qtbot):
    """The student writes a value, makes and heals a partition, and views the terms."""
    # The student chooses "Five integers" from the menu "Examples".
    window.demo.choices[NO_APP].trigger()
    qtbot.waitUntil(lambda: column(window, 2) == dict.fromkeys("01234", "0"))

    assert not [words for words in event_words(window) if "lamp" in words]
    assert not [text for row in log_texts(window) for text in row if "lamp" in text]

    # Row 1 shows key 1, and column 2 shows node 3.
    window.panels.store.cellClicked.emit(1, 2)
    qtbot.keyClicks(window.focusWidget(), "34")
    qtbot.keyClick(window.focusWidget(), Qt.Key.Key_Return)
    qtbot.waitUntil(lambda: all(row[-1:] == ["[1] = 34"] for row in log_texts(window)))
    assert window.panels.form.command.node == 3

    cut_off(window, qtbot, window.model.leader())
    qtbot.waitUntil(lambda: "its side has 4 of 5 nodes" in window.header.label.text())

    click_wall(window, qtbot)
    qtbot.waitUntil(lambda: "5 of 5 nodes are up" in window.header.label.text())

    qtbot.mouseClick(window.header.buttons["Details"], LEFT)
    qtbot.waitUntil(lambda: node_fact(window, 1, "term") == str(window.model.term))

    # Choosing another example resets the form.
    window.demo.choices[FIRST].trigger()
    assert window.panels.form.result.text().startswith("Any node")
    assert not window.panels.form.value.text()


@pytest.mark.costly
def test_write_makes_one_event_and_escape_leaves_the_form(window, qtbot):
    # A click on a cell of the store fills the form for a write.
    window.panels.store.cellClicked.emit(0, 0)
    qtbot.keyClicks(window.focusWidget(), "false\r")
    qtbot.waitUntil(lambda: window.panels.form.command.finished)

    wait_until_calm(window, qtbot)
    write_events = [event for event in window.panels.events.model.rows if "false" in event.text]
    assert len(write_events) == 1

    qtbot.keyClick(window.focusWidget(), Qt.Key.Key_Escape)
    assert window.focusWidget() is window.topology


@pytest.mark.costly
@pytest.mark.needs("font")
def test_titles_of_a_partition_stay_on_their_sides_in_a_small_window(window, qtbot):
    window.resize(800, 550)
    window.faults.inject("partition 1 2 / 3 4 5")
    qtbot.waitUntil(lambda: window.topology.scene.titles)

    edges = 0, *(wall.x1() for wall in window.topology.walls), window.topology.width()
    margin = 4
    # The title of each side says whether that side has a majority.
    titles = [label for label in drawn_texts(window.topology) if "voters" in label.text]
    for (side_left, side_right), title in zip(pairwise(edges), titles, strict=True):
        assert side_left + margin < title.left < title.left + title.width < side_right - margin


@pytest.mark.costly
def test_example_replaces_the_users_app_and_its_output(open_window, qtbot, tmp_path):
    app = {"app": b"async def main(c):\n  print('mine')"}
    with Demo(3, app=app, file=tmp_path / "cluster.toml") as demo:
        window = open_window(demo, is_demo=True)
        qtbot.waitUntil(
            lambda: "mine" in window.panels.output.toPlainText() and window.model.leader()
        )
        assert window.panels.output.isVisible()
        assert window.panels.events.isVisible()

        window.demo.choices[NO_APP].trigger()
        qtbot.waitUntil(lambda: window.demo.choices[NO_APP].isChecked())

        # Give any late output of the old app time to arrive.
        qtbot.wait(1500)
        assert not window.panels.output.toPlainText()
        assert not window.panels.output.isVisible()
        # No event mentions the admin request "run that app on all nodes".
        assert not any("that app" in event.text for event in window.model.events)


@pytest.mark.costly
def test_output_and_app_errors_of_real_boards_are_shown(open_window, qtbot):
    with DemoCluster(2, names=["fan", "shed"]) as cluster:
        window = open_window(cluster)
        # The app prints 1 on node 1, "fan", and divides by zero on node 2, "shed".
        cluster.world.own_app = {"app": b"async def main(c):\n  print(1 // (2 - c.node.id))"}
        qtbot.waitUntil(lambda: "fan: 1" in window.panels.output.toPlainText())
        qtbot.waitUntil(
            lambda: 'shed:   File "app.py", line 2' in window.panels.output.toPlainText()
        )
        qtbot.waitUntil(lambda: "shed: app.py line 2: Zero" in window.error_banner.label.text())

        assert [label.text for label in drawn_texts(window.topology)].count(APP_ERROR) == 1


@pytest.mark.costly
def test_nodes_are_unknown_once_the_demo_has_ended(open_window, qtbot, tmp_path):
    with Demo(3, file=tmp_path / "cluster.toml") as demo:
        window = open_window(demo)
        qtbot.waitUntil(lambda: "3 of 3 nodes are up" in window.header.label.text())

    qtbot.waitUntil(lambda: "No connection" in window.header.label.text(), 10)
    assert {node.word for node in window.topology.scene.nodes.values()} == {"unknown"}


@pytest.mark.costly
def test_pump_lists_its_lock_as_taken_once(window, qtbot):
    window.demo.choices["pump"].trigger()
    qtbot.waitUntil(lambda: window.model.lock_holders() and window.model.example_index)
    wait_until_calm(window, qtbot)

    taken, *others = event_words(window)
    assert taken.startswith("lock pump (for node ")
    assert all(words.startswith("lock pump is rejected") for words in others)


@pytest.mark.costly
def test_change_of_example_is_no_event(window, qtbot):
    window.demo.choices[NO_APP].trigger()
    qtbot.waitUntil(lambda: window.model.example_index)

    assert not [event for event in window.model.events if "example" in event.text]


def test_refused_save_replaces_the_short_hint_of_an_own_app(open_window, qtbot, tmp_path):
    problems = []
    app = {"app": b"async def main(cluster):\n    pass\n"}
    with Demo(3, app=app, file=tmp_path / "cluster.toml") as demo:
        options = {"app_hint": "save it", "app_problems": problems.copy}
        window = open_window(demo, is_demo=True, **options)
        qtbot.waitUntil(lambda: window.demo.label.text() == "<b>Save it.</b>")

        problems.append("not pushed: <b>")
        qtbot.waitUntil(lambda: "not pushed: &lt;b&gt;" in window.error_banner.label.text())
        assert not window.demo.isVisible()

        problems.clear()
        qtbot.waitUntil(lambda: window.demo.isVisible() and not window.error_banner.isVisible())
