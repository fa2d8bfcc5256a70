"""At every step of a lesson, `raftnow play` and the demo page show what the text says."""

import json
import re
import time
from collections.abc import Iterator

import pytest

from raftnow.host_ui.model.presentation.lessons import LESSONS
from raftnow.host_ui.model.presentation.log_table import LogCell
from raftnow.tools.demo.browser_demo import REFRESH_S, BrowserDemo
from raftnow.tools.sim.scenario.scenario import Scenario, path_of
from tests.support.lesson_claims import Entry, Node, Picture, disagreements

ROW = re.compile(r"^(\d+) ([a-z-]+) +(\d+) +(\d+|-) *(?:\[(.*)\])?(.*)$", re.M)
STEP = re.compile(r"^((?:# .*\n)*)(explain|guess|answer).*\n----\n((?:.+\n)+)", re.M)


def printed_steps(name: str) -> Iterator[tuple[str, Picture]]:
    """Yield (text, Picture) for each step of a lesson, as `raftnow play` prints it.

    The output is read from the lesson's file, which test_scenarios.py keeps up to date.
    """
    lesson = Scenario(path_of(name))
    for comment, command, output in STEP.findall(lesson.text):
        texts = {"guess": lesson.question, "answer": lesson.moral}
        nodes = {}
        for node_id, role, term, vote, committed, uncommitted in ROW.findall(output):
            log = [Entry(int(entry_term), is_committed=True) for entry_term in committed.split()]
            log += [
                Entry(int(entry_term), is_committed=False) for entry_term in uncommitted.split()
            ]
            nodes[int(node_id)] = Node(role, int(term), None if vote == "-" else int(vote), log)

        explanation = " ".join(comment.replace("#", "").split())
        # The steps "guess" and "answer" show the question and the moral. An "explain" step shows
        # its comment.
        yield texts.get(command) or explanation, Picture(nodes)


def web_steps(name: str) -> Iterator[tuple[str, Picture]]:
    """Yield each step as the browser demo sends it to the page."""
    demo = BrowserDemo()
    demo.execute(json.dumps(["lesson", name]))
    demo._presenter._player.lesson_speed = 50

    while True:
        time.sleep(2 * REFRESH_S)
        state = json.loads(demo.step())
        lesson = state["lesson"]
        # The lesson pauses at each step. Until it does, there is nothing to yield.
        if state["time"]["playing"]:
            continue

        # Convert the page's state into a Picture.
        nodes = {}
        for node, (_, cells) in zip(state["nodes"], state["logs"]["rows"], strict=True):
            cells = [LogCell(**cell) for cell in cells if cell]
            log = [Entry(cell.term, cell.is_committed, cell.tip) for cell in cells]
            nodes[node["node_id"]] = Node.from_card(node["lines"], log)
        in_flight = {(mark["kind"], mark["src"], mark["dst"]) for mark in state["marks"]}
        store_rows = state["store"][1]
        stores = {
            head.strip("[]"): [text for text, *_ in cells] for head, _, cells, _ in store_rows
        }
        yield lesson["text"], Picture(nodes, in_flight, state["groups"], stores, state["title"])

        if lesson["is_over"]:
            return
        demo.execute(json.dumps(["guess", "No"] if lesson["asks"] else ["continue"]))


@pytest.mark.parametrize("name", LESSONS)
def test_play_shows_what_each_step_says(name):
    steps = list(printed_steps(name))

    assert len(steps) >= 4
    for text, shown in steps:
        assert disagreements(text, shown) == [], text


@pytest.mark.parametrize("name", LESSONS)
@pytest.mark.costly(fast_cases=2)
def test_page_shows_what_each_step_says_and_agrees_with_the_simulator(name, simulated_time):
    def facts(picture):
        """Return each node's role, term and log, and its vote if the lesson shows votes."""
        shows_votes = "votes" in Scenario(path_of(name)).shows
        rows = []
        for node in picture.nodes.values():
            log = [(entry.term, entry.is_committed) for entry in node.log]
            vote = node.vote if shows_votes else None
            rows.append((node.role, node.term, vote, log))
        return rows

    # `text` and `shown` come from the page. `printed` and `actual` come from the simulator.
    for (text, shown), (printed, actual) in zip(web_steps(name), printed_steps(name), strict=True):
        assert text.endswith(printed), text
        assert disagreements(text, shown) == [], text
        assert facts(shown) == facts(actual), text

        # If several nodes believe that they lead, the headline names the one with the highest term.
        leaders = actual.with_role("leader")
        newest = max(leaders, key=lambda node_id: actual.nodes[node_id].term, default=None)
        if newest is None:
            assert shown.headline in ("No leader", "Election", "No node is reachable"), text
        else:
            assert shown.headline == f"Node {newest} leads", text


@pytest.mark.parametrize(
    "text,expected_problem",
    [
        ("Node 1 has crashed, and node 2 has voted for node 1.", None),
        ("Node 2 has crashed.", "not shown: Node 2 has crashed"),
        ("Nodes 1 and 2 have voted for node 2.", "not shown"),
        ("Raft is safe. Has node 2 crashed?", "no checkable claim"),
        ("Node 1 has crashed, and node 2 is sad.", "a number is not checked"),
    ],
)
def test_false_and_uncheckable_texts_are_rejected(text, expected_problem):
    shown = Picture({1: Node("crashed", 1, 1, []), 2: Node("follower", 1, 1, [])})
    problems = disagreements(text, shown)

    if expected_problem:
        assert problems[0].startswith(expected_problem)
    else:
        assert not problems


@pytest.mark.parametrize("name", LESSONS)
def test_no_lesson_would_pass_with_the_picture_of_the_previous_step(name):
    """Whenever a step changes the picture, its text must contradict the previous picture."""
    steps = list(printed_steps(name))
    for (text, shown), (_, before) in zip(steps[1:], steps, strict=False):
        assert shown == before or disagreements(text, before), text
