"""The Rules menu, Figure 8 by mouse from a new game, and what each unsafe rule breaks.

A new game has two entries of term 1, so each entry is one index later than in the paper.
"""

import pytest

from raftnow.client.observer.state.rules import (
    COMMIT_OLD,
    NO_OP,
    PRE_VOTE_RULE,
    RULES,
    VOTE_BLINDLY,
)
from raftnow.host_ui.presentation.log_table import APPENDED, COMMITTED
from raftnow.host_ui.presentation.stage_cards import TIME_OUT, WRITE
from raftnow.host_ui.viewer.controls.free_play import HINT
from tests.host_ui.viewer.picture import read_log
from tests.host_ui.viewer.student import Student
from tests.host_ui.viewer.user import LEFT, event_words, message_boxes
from tests.support.free_play import play_on

pytestmark = [pytest.mark.costly, pytest.mark.needs("font")]


@pytest.fixture
def student(open_window, qtbot):
    student = Student.in_new_game(open_window, qtbot)
    student.pause_or_play()
    return student


def shows_logs(student, *logs):
    """Return True if the logs are those of the paper's figure."""
    return student.terms() == ["1" + log for log in logs]


def campaign(student, node, term):
    while student.card(node).term < term:
        student.press(node, TIME_OUT)
        student.next_event()


def elect(student, node, term):
    campaign(student, node, term)
    student.steps_until(f"node {node} leads", lambda: node in student.leaders())
    assert student.card(node).term == term


def play_to_c(student):
    """Play (a), (b), and (c) up to the write of term 4."""
    student.switch(1)
    student.switch(1)
    elect(student, 1, term=2)
    student.wall_off(1, 2)
    student.press(1, WRITE)
    student.steps_until("(a)", lambda: shows_logs(student, "12", "12", "1", "1", "1"))

    student.switch(1)
    student.heal()
    elect(student, 5, term=3)
    student.wall_off(5)
    student.press(5, WRITE)
    student.steps_until("(b)", lambda: shows_logs(student, "12", "12", "1", "1", "13"))

    student.switch(5)
    student.switch(1)
    student.wall_off(4, 5)
    elect(student, 1, term=4)
    matches = lambda: student.window.panels.logs.table.matches  # noqa: E731
    student.steps_until("a majority has it", lambda: matches()[2] == matches()[3] == 3)


def bring_back_node_5(student):
    student.switch(1)
    student.switch(5)
    student.heal()
    campaign(student, 5, term=5)


def test_figure_8_from_a_new_game_to_d(student):
    play_to_c(student)
    student.wall_off(1)
    student.press(1, WRITE)
    student.sees("(c)", lambda: shows_logs(student, "124", "12", "12", "1", "13"))
    assert student.states(3)[1] == APPENDED
    note = student.window.free_play
    assert "Entry 3 of term 2 is on 3 of 5 nodes, but is not" in note.label.text()

    bring_back_node_5(student)
    student.steps_until("node 5 leads", lambda: student.leaders() == [5])
    assert "The leader of term 5 lacks it" in note.label.text()
    student.switch(1)
    student.pause_or_play()

    student.sees("(d)", lambda: shows_logs(student, *["13"] * 5))


def test_figure_8_from_a_new_game_to_e(student):
    play_to_c(student)
    student.press(1, WRITE)
    student.steps_until("the commit", lambda: student.states(4).get(1) == COMMITTED)
    student.sees("(e)", lambda: shows_logs(student, "124", "124", "124", "1", "13"))
    assert HINT in student.window.free_play.label.text()

    bring_back_node_5(student)
    student.steps_until("a no", lambda: "my log is more up to date" in student.texts())
    student.pause_or_play()

    student.sees("another leader", student.leaders)
    assert student.leaders() in ([2], [3])


def assert_game_stops(student, qtbot, explanation):
    window = student.window
    student.pause_or_play()
    qtbot.waitUntil(window.violation.isVisible)
    qtbot.wait(200)

    assert explanation in window.free_play.label.text()
    assert "Unsafe in this game" in window.violation.label.text()
    assert window.header.label.text().startswith("Leader Completeness is broken")
    assert "leader completeness" in window.invariants.summary.text()
    assert not window.player.playing
    assert not message_boxes(window)
    assert window.side.verticalScrollBar().maximum() == 0


def test_counting_old_entries_loses_a_committed_one_in_figure_8(student, qtbot):
    student.switch_rule(COMMIT_OLD)
    play_to_c(student)
    assert student.states(3)[1] == COMMITTED

    bring_back_node_5(student)

    explanation = "Leader Completeness: node 5 leads term 5, and lacks committed entry 3"
    assert_game_stops(student, qtbot, explanation)


def test_blind_vote_elects_a_node_without_a_committed_entry_until_the_user_goes_back(
    student, qtbot
):
    student.switch_rule(VOTE_BLINDLY)
    student.wall_off(5)
    student.press(1, WRITE)
    student.steps_until("the commit", lambda: student.states(3).get(1) == COMMITTED)
    student.heal()
    student.press(5, TIME_OUT)

    explanation = "Leader Completeness: node 5 leads term 2, and lacks committed entry 3"
    assert_game_stops(student, qtbot, explanation)

    qtbot.mouseClick(student.window.violation.buttons["← Go back"], LEFT)
    student.switch(5)
    student.pause_or_play()
    student.sees("the game goes on", student.leaders)
    assert not student.window.violation.isVisible()


def test_menu_and_footer_show_the_rules_of_the_displayed_moment(student):
    switches = student.window.free_play.switches
    before_ms = student.window.player.at_ms - 20
    assert student.window.header.buttons["Rules"].menu().actions() == list(switches.values())
    for name, rule in RULES.items():
        assert "§" in switches[name].text()
        assert switches[name].text().startswith("Unsafe") == rule.is_unsafe

    for name in PRE_VOTE_RULE, NO_OP, VOTE_BLINDLY, NO_OP:
        student.switch_rule(name)
    student.next_event()
    checked = {name for name, action in switches.items() if action.isChecked()}
    assert checked == {PRE_VOTE_RULE, VOTE_BLINDLY}
    footer = "Rules: as in the paper + PreVote + Vote without comparing logs (unsafe)"
    assert footer in student.texts()

    student.rewind(before_ms)
    student.sees("the earlier rules", lambda: "Rules: as in the paper" in student.texts())
    assert not any(action.isChecked() for action in switches.values())


def test_counting_old_entries_may_be_switched_on_in_a_pause_at_c(student, qtbot):
    play_to_c(student)
    student.switch_rule(COMMIT_OLD)

    bring_back_node_5(student)

    assert_game_stops(student, qtbot, "node 5 leads term 5, and lacks committed entry 3")


@pytest.fixture
def broken(student, qtbot):
    """Return a game that blind votes have stopped. The rule was switched off while they flew."""
    player = student.window.player
    for commands, ms in (
        (["partition 1 | 2 3 4 5", "append 1 x=1", "timeout 2"], 50),
        (["append 2 x=2"], 80),
        (["crash 1 2", "heal", "restart 1", "rules vote_blindly", "timeout 1", "timeout 1"], 30),
        (["rules"], 30),
    ):
        for command in commands:
            player.act(command)
        play_on(player, ms)
    qtbot.waitUntil(student.window.violation.isVisible)
    qtbot.wait(200)
    return student.window


def test_banner_names_the_unsafe_rule(broken):
    assert RULES[VOTE_BLINDLY].title in broken.violation.label.text()
    assert RULES[COMMIT_OLD].title not in broken.violation.label.text()


def test_events_list_a_violation_once(broken):
    assert "".join(event_words(broken)).lower().count("leader completeness") == 1


def test_legend_is_outside_the_log_and_does_not_predict_which_entry_survives(broken):
    legend = broken.panels.sections["logs"].subtitle
    rows = read_log(broken.panels.logs).rows

    assert legend.isVisible()
    assert legend.text().startswith("hollow: not known to be committed")
    assert (rows[1][-1].text, rows[1][-1].is_hollow) == ("x = 1", True)
    assert not any(cell.is_struck for cells in rows.values() for cell in cells)


@pytest.mark.parametrize("left_out", [None, COMMIT_OLD, VOTE_BLINDLY])
def test_footer_has_space_for_many_rules(student, qtbot, left_out):
    student.window.player.act(" ".join(["rules", *RULES.keys() - {left_out}]))
    qtbot.wait(100)

    (footer,) = [text for text in student.texts() if text.startswith("Rules")]

    assert "unsafe" in footer
    assert "…" not in footer


def test_rule_that_is_off_has_an_empty_box(student):
    menu = student.window.free_play.menu
    menu.popup(student.window.pos())
    row = menu.actionGeometry(student.window.free_play.switches[NO_OP])

    image = menu.grab().toImage()

    before_text = [image.pixel(row.left() + x, row.center().y()) for x in range(28)]
    left, right = [x for x, pixel in enumerate(before_text) if pixel != before_text[0]]
    assert right - left >= 10
