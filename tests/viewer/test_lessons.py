"""Lessons: each pauses at its steps, where the viewer shows what the text says."""
# ruff: noqa: F811

import pytest
from PyQt6.QtCore import Qt

from raftnow.host_ui.model.export import frames_csv
from raftnow.host_ui.model.lessons import LESSONS
from raftnow.host_ui.model.scene import sign_of
from raftnow.host_ui.model.timeline import load_history
from raftnow.host_ui.viewer.keys import LESSON
from raftnow.host_ui.viewer.tables import NOTHING
from raftnow.host_ui.viewer.theme import look
from raftnow.host_ui.viewer.window import TEXT_MS, Window
from raftnow.raft.message import LEADER
from raftnow.tools.sim.scenario.scenario import Scenario, found, run_scenario
from tests.support.lesson_claims import Entry, Node, Picture, disagreements
from tests.viewer.test_viewer import cluster, open_window  # noqa: F401


def open_lesson(name, qtbot):
    window = Window(None, name, replay=run_scenario(name), run_scenario=run_scenario, lesson=name)
    qtbot.addWidget(window)
    window.resize(1366, 720)
    window.show()
    window.player.change_speed(100)
    return window


def next_step(window, qtbot):
    """Wait until the lesson has paused, and the panels show that moment."""
    qtbot.waitUntil(lambda: not window.player.playing)
    qtbot.wait(3 * TEXT_MS)


def picture(window):
    """Read the tables and the topology view, and check what does not depend on the text."""
    table, logs, nodes = window.nodes, window.logs, {}
    heads = [table.verticalHeaderItem(row).text().strip() for row in range(table.rowCount())]
    assert heads == ["role", "term", "voted for"]
    for one in (table, logs):
        assert one.horizontalScrollBar().maximum() == one.verticalScrollBar().maximum() == 0
    assert logs.font().pointSizeF() >= 2 * window.font().pointSizeF()
    for at, (node_id, seen) in enumerate(sorted(window.topology.scene.nodes.items())):
        role, term, vote = (table.item(row, at).text() for row in range(3))
        assert seen.word.startswith(role[2:].removesuffix(".")) and str(seen.term) == term
        log = []
        for cell in (logs.item(at, column) for column in range(logs.columnCount())):
            if cell.text():
                log.append(
                    Entry(int(cell.text().strip("( ✕)")), cell.text().isdigit(), cell.toolTip())
                )
                assert cell.background().color() == look.term(log[-1].term)
        nodes[node_id] = Node(seen.word, int(term), None if vote == NOTHING else int(vote), log)
    marks = [mark for mark, _, _ in window.topology.marks_in_flight()]
    in_flight = {(sign_of(mark), mark.src, mark.dst) for mark in marks}
    return Picture(nodes, in_flight, window.topology.groups)


@pytest.mark.parametrize("name", LESSONS)
def test_viewer_shows_what_each_step_says(name, qtbot):
    scenario, window = Scenario(found(name)), open_lesson(name, qtbot)
    assert scenario.title == LESSONS[name] and scenario.question.endswith("?")
    banner, heights, texts = window.guide, set(), []
    yes, _, resume, following = banner.buttons.values()
    for _ in banner.lesson.steps:
        next_step(window, qtbot)
        texts.append(banner.label.text().partition("<br>")[2])
        assert disagreements(texts[-1], picture(window)) == [], texts[-1]
        assert yes.isVisible() == (texts[-1] == scenario.question)
        heights.add(window.topology.height())
        if not banner.lesson.is_over:
            assert window.focusWidget() in (yes, resume) and not following.isVisible()
            window.focusWidget().click()
    verdict = "✓ Right." if scenario.answer == "Yes" else "✗ Not quite."
    assert f"<b>{verdict}</b> The answer is {scenario.answer.lower()}. {scenario.moral}" in texts
    assert window.model.alarms == 0 and len(heights) == 1 and not resume.isVisible()
    assert following.isVisible() == (name != list(LESSONS)[-1])


def test_text_is_shown_only_at_its_step_and_the_question_cannot_be_skipped(qtbot):
    window = open_lesson("split_vote", qtbot)
    lesson, player = window.guide.lesson, window.player
    first = lesson.text
    player.go(player.at_ms + 1)
    assert lesson.text != first and not lesson.asks
    player.go_live()
    next_step(window, qtbot)
    assert lesson.asks and window.model.leader() is None
    player.toggle()
    next_step(window, qtbot)
    assert lesson.asks


def test_saved_lesson_keeps_the_state_of_its_nodes(tmp_path):
    history, path = run_scenario("missed_change"), tmp_path / "lesson.raftlog"
    path.write_bytes(b"".join(history.written()))
    assert load_history(str(path)).model.nodes == history.model.nodes
    assert history.model.nodes[1].is_off and b"".join(frames_csv(history))


def test_lessons_open_from_the_menu_and_link_to_the_next_one(open_window, cluster, qtbot):
    live = open_window(cluster.port, cluster.secret)
    live.menus[LESSON].actions()[0].trigger()
    first = Window.others[-1]
    qtbot.waitUntil(first.isVisible)
    assert first.windowTitle() == "Two nodes ask for votes at once"
    first.player.go_live()
    qtbot.waitUntil(lambda: first.focusWidget() is first.guide.buttons["&Yes"])
    first.activateWindow()
    qtbot.waitUntil(first.isActiveWindow)
    for key in (Qt.Key.Key_Tab, Qt.Key.Key_Space):  # from Yes to No
        qtbot.keyClick(first.focusWidget(), key)
    assert first.guide.lesson.guessed == "No" and first.player.playing
    first.guide.buttons["Ne&xt lesson"].click()
    second = Window.others[-1]
    assert second is not first and not first.isVisible() and second.isVisible()
    live.close()
    assert not second.isVisible()


def test_lesson_timeline_shows_successive_leaders(qtbot):
    window = Window(None, "", replay=run_scenario("minority_heals"), lesson="minority_heals")
    qtbot.addWidget(window)
    lanes, nodes = window.timeline.lanes, window.history.model.nodes
    leads = [part[2:] for node in nodes for part in lanes.segments(node) if part[2] == LEADER]
    assert len(set(leads)) > 1


def test_custom_scenario_plays_without_a_question(tmp_path, qtbot):
    path = tmp_path / "mine.txt"
    path.write_text("# Mine\n\nnodes 3\nelect 2\ncheck\n----\n")
    window = Window(None, "", replay=run_scenario(str(path)), lesson=str(path))
    qtbot.addWidget(window)
    window.show()
    window.player.change_speed(100)
    qtbot.waitUntil(lambda: window.model.leader() == 2)
    assert window.windowTitle() == "Mine" and not window.guide.buttons["&Yes"].isVisible()
