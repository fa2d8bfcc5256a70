"""Each step of each lesson, as a projector shows it: nothing is false, and nothing is covered.

What arriving messages do to a node is in tests/host_ui/presentation/test_lesson_motion.py.
"""

from itertools import pairwise

import pytest

from raftnow.host_ui.presentation.lessons import LESSONS
from raftnow.host_ui.viewer.widgets.theme import colour
from tests.host_ui.viewer.picture import Shapes, covered_parts, read_log, tile_colour
from tests.host_ui.viewer.user import settle, wait_for_step


def false_commits(window):
    """Yield what is drawn as committed, but is not."""
    model = window.model
    logs = window.panels.logs
    if logs.isVisible():
        log = read_log(logs)
        if log.committed not in (None, next(iter(log.commit_indexes.values()))):
            yield f"'committed' stands at {log.committed}, and not at the top of the line"
        for node_id, cells in log.rows.items():
            own = model.nodes[node_id].log
            for index in (index for cell in cells if not cell.is_hollow for index in cell.indexes):
                if not model.is_committed(index, own.term_at(index)):
                    yield f"entry {index} of node {node_id} is solid"

    tiles = [box for box in Shapes(window.topology).painted_boxes if tile_colour(box)]
    for placed in window.topology.marks_in_flight():
        if placed.has_label and placed.flight.label.tiles:
            own = [tile for tile in tiles if placed.box.adjusted(-1, -1, 1, 1).contains(tile.area)]
            entries = placed.flight.mark.entries[-len(own) :]
            for tile, entry in zip(own, entries, strict=True):
                if tile.edge is None and not model.is_committed(*entry):
                    yield f"entry {entry[0]} is solid in flight"


def small_reasons(window):
    """Yield each reason for a refusal that is smaller than a "no vote", or that is repeated."""
    topology = window.topology
    no_vote_px = 24 * topology._label_zoom
    reasons = [card.rejection for card in topology.scene.nodes.values() if card.rejection]
    yield from (f"{text!r} is repeated" for text in set(reasons) if reasons.count(text) > 1)
    for box, text in Shapes(topology).texts:
        if any(text in reason.splitlines() for reason in reasons) and box.height() < no_vote_px:
            yield f"{text!r} is only {box.height():.0f} px high"


@pytest.fixture
def open_step(open_window, qtbot):
    """Return a function that opens a lesson at the first step whose text has `words`."""

    def open_at(name, words):
        window = open_window(lesson=name)
        window.resize(1280, 720)
        wait_for_step(window, qtbot)
        lesson = window.lesson.lesson
        lesson.skip_questions()
        number = next(number for number, step in lesson.steps.items() if words in step.text)
        window.player.step(number - window.player.number)
        settle(window)
        return window

    return open_at


@pytest.mark.parametrize("name", LESSONS)
@pytest.mark.costly(fast_cases=1)
@pytest.mark.needs("font")
def test_no_step_draws_a_false_commit_or_covers_anything(name, open_window, qtbot):
    window = open_window(lesson=name)
    window.resize(1280, 720)
    wait_for_step(window, qtbot)
    lesson = window.lesson.lesson
    lesson.skip_questions()
    faults = []

    for step, number in enumerate(lesson.steps, 1):
        window.player.step(number - window.player.number)
        settle(window)
        if not window.topology.scene.figure.summary:
            found = *false_commits(window), *covered_parts(window), *small_reasons(window)
            faults += [(step, fault) for fault in found]

    assert faults == []


@pytest.mark.needs("font")
def test_word_committed_stands_above_the_logs_beside_its_unbroken_line(open_step):
    shapes = Shapes(open_step("figure_8_e", "*no-op*").panels.logs)

    boxes = {text: box for box, text in shapes.texts}
    lines = [line for line, shade in shapes.lines if shade == colour("good")]
    assert boxes["committed"].bottom() <= boxes["node 1"].top()
    assert 0 < lines[0].x1() - boxes["committed"].right() < 10
    assert lines[0].y1() < boxes["committed"].center().y()
    assert all(line.p2() == following.p1() for line, following in pairwise(lines))


@pytest.mark.needs("font")
def test_log_matching_marks_the_equal_prefixes(open_step):
    logs = open_step("stale_tail", "*Log Matching*").panels.logs

    signs = [box.center().x() for box, text in Shapes(logs).texts if text == "="]
    marked = [logs._cell_box(column, 0).center().x() for column in logs._columns()[:3]]
    assert sorted(signs) == pytest.approx(sorted(2 * marked))


@pytest.mark.needs("font")
def test_two_changes_at_once_are_drawn_as_disjoint_majorities(open_step):
    topology = open_step("replace_node", "Figure 10").topology

    old, new = Shapes(topology).paths
    assert not old.intersects(new)
    assert {"an old", "a new"} <= {text for _, text in Shapes(topology).texts}


@pytest.mark.needs("font")
def test_each_list_of_members_says_what_it_changes(open_step):
    logs = open_step("replace_node", "survive one crash again").panels.logs

    shapes = Shapes(logs)
    headings = [shapes.texts_in(logs._cell_box(column, 0))[0] for column in logs._columns()]
    assert headings == ["voters", "remove 3", "add 4", "promote 4"]


@pytest.mark.costly
@pytest.mark.needs("font")
def test_next_index_may_lie_beyond_all_logs_and_moves_only_on_a_refusal(
    tmp_path, open_window, qtbot
):
    logs = "flash 1 log 1 2 4 4 4\nflash 2 log 1 2 4 4 4\nflash 3 log 1 3 3\nflash 4 log 1 2 4 4 4"
    path = tmp_path / "mine.txt"
    path.write_text(
        f"# Mine\n# Shows: log, terms, next.\n\nnodes 4\n{logs}\nrules\nstrict\nlatency 20ms\n"
        "crash 4\nelect 1\nappend 1 x=1\nuntil equal\nrun 50ms\n# Look.\nexplain\n----\n"
    )
    window = open_window(lesson=str(path))
    wait_for_step(window, qtbot)

    assert read_log(window.panels.logs).next_indexes == {2: 7, 3: 7, 4: 6}
