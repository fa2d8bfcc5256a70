"""At every step of a lesson, `raftnow play` shows what the text says, in few words."""

import re
from collections.abc import Iterator
from functools import cache

import pytest

from raftnow.client.observer.state.notes import Note
from raftnow.host_ui.presentation.lessons import LESSONS, Lesson
from raftnow.host_ui.presentation.scenario_player import ScenarioPlayer
from raftnow.host_ui.presentation.scene import scene_of
from raftnow.tools.sim.scenario.scenario import Scenario, ScenarioError, path_of, run_scenario
from tests.support.lesson_claims import Entry, Node, Picture, disagreements, unused_phrases

ROW = re.compile(r"^(\d+) ([a-z-]+) +(\d+) +(\d+|-) *(?:\[(.*)\])?(.*)$", re.M)
PRINTED = re.compile(r"^(?:explain|guess|answer).*\n----\n((?:.+\n)+)", re.M)
COLOUR = re.compile(
    r"\b(red|green|blue|yellow|orange|purple|violet|pink|gold|gr[ae]y|white|black)\b"
)
# In the first clause of a caption, these words can only refer to another caption.
REFERS_BACK = re.compile(
    r"^(So|But|It|Its|They|Their|That|These|Those|First|Second)\b"
    r"|^[^.,:?]*\b(such an?|(to|does) that|commit it|have it)\b"
)
PAPERS_TERMS = (
    "consensus",
    "replicated state machine",
    "AppendEntries",
    "RequestVote",
    "election timeout",
    "Election Safety",
    "next index",
    "Log Matching",
    "State Machine Safety",
    "Leader Completeness",
    "up to date",
    "no-op",
)


@cache
def lesson_of(name: str) -> Lesson:
    return Lesson(name, ScenarioPlayer(run_scenario(name)))


def steps_of(name: str) -> list[Note]:
    return list(lesson_of(name).steps.values())


def texts_of(name: str) -> Iterator[str]:
    """Yield the texts of a lesson, in the order in which a class reads them."""
    yield LESSONS[name]
    for figure in lesson_of(name).player.run.figures.values():
        yield from figure.summary
    for step in steps_of(name):
        if step.announcement not in ("", step.text):
            yield step.announcement
        yield " ".join(Lesson.caption_of(step, guessed=None))


def printed_steps(name: str) -> Iterator[tuple[str, Picture]]:
    """Yield (text, Picture) for each step of a lesson, as `raftnow play` prints it.

    The output is read from the lesson's file, which test_scenarios.py keeps up to date.
    """
    outputs = PRINTED.findall(Scenario(path_of(name)).text)
    for step, output in zip(steps_of(name), outputs, strict=True):
        nodes = {}
        for node_id, role, term, vote, committed, uncommitted in ROW.findall(output):
            log = [Entry(int(entry_term), is_committed=True) for entry_term in committed.split()]
            log += [
                Entry(int(entry_term), is_committed=False) for entry_term in uncommitted.split()
            ]
            nodes[int(node_id)] = Node(role, int(term), None if vote == "-" else int(vote), log)
        yield step.text, Picture(nodes)


@pytest.mark.costly(fast_cases=2)
@pytest.mark.parametrize("name", LESSONS)
def test_play_shows_what_each_step_says(name):
    steps = list(printed_steps(name))

    assert 4 <= len(steps) <= 30
    for text, shown in steps:
        assert disagreements(text, shown) == [], text


@pytest.mark.parametrize(
    "text,expected_problem",
    [
        ("Node 1 has crashed, and node 2 has voted for node 1.", None),
        ("Node 2 has crashed.", "not shown: Node 2 has crashed"),
        ("Nodes 1 and 2 have voted for node 2.", "not shown"),
        ("Node 2 is a *candidate*.", "not shown: Node 2 is a candidate"),
        ("Raft is safe. Has node 2 crashed?", None),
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
def test_texts_are_short_and_name_no_colour(name):
    assert [text for text in texts_of(name) if len(text.split()) > 25] == []
    assert [text for text in texts_of(name) if COLOUR.search(text.lower())] == []


@pytest.mark.parametrize("name", LESSONS)
def test_no_step_begins_by_referring_to_another_caption(name):
    assert [step.text for step in steps_of(name) if REFERS_BACK.search(step.text)] == []


@pytest.mark.parametrize("term", PAPERS_TERMS)
def test_term_of_the_paper_is_bold_once_where_it_is_first_used(term):
    course = " ".join(text for name in LESSONS for text in texts_of(name))

    first, *later = re.findall(rf"\*?{term}\*?", course, re.IGNORECASE)

    assert first == f"*{term}*"
    assert "*" not in "".join(later)


def test_each_phrase_of_the_claims_is_used():
    assert unused_phrases([step.text for name in LESSONS for step in steps_of(name)]) == []


@pytest.mark.parametrize("command", ["hide", "reveal"])
def test_misspelt_part_is_rejected(tmp_path, command):
    path = tmp_path / "mine.txt"
    path.write_text(f"# Mine\n\nnodes 3\n{command} log timer\n# Look.\nexplain\n----\n")

    with pytest.raises(ScenarioError, match="unknown part 'timer'; there are .*timers"):
        run_scenario(str(path))


def own_lesson(folder, commands: str) -> ScenarioPlayer:
    """Return a player at the only step of a user's own lesson, which follows `commands`."""
    path = folder / "mine.txt"
    lines = ["nodes 3", "latency 20ms", "rules", "elect 1", "run 200ms", *commands.split("; ")]
    path.write_text(
        "# Mine\n# Shows: basics, log.\n\n" + "\n".join(lines) + "\n# Look.\nexplain\n----\n"
    )
    return Lesson("mine", ScenarioPlayer(run_scenario(str(path)))).player


@pytest.mark.parametrize(
    "commands,outcome",
    [
        ("write 1 x=3; run 120ms", ("x = 3", False)),  # Only its session has been committed.
        ("write 1 x=3; run 200ms", ("x = 3", True)),
        ("write 1 x=0; run 200ms; write 1 x=3; run 200ms", ("x = 3", True)),
        ("write 1 lamp=0; run 200ms", ("lamp = 0", True)),
        ("write 1 0=0 1=0 2=0 3=0 4=0; run 200ms; write 1 1=34; run 200ms", ("[1] = 34", True)),
    ],
)
def test_client_lists_only_its_writes_after_the_start_up(tmp_path, commands, outcome):
    assert own_lesson(tmp_path, commands).moment().outcomes == [outcome]


def test_later_write_of_zero_is_not_taken_for_the_start_up(tmp_path):
    player = own_lesson(tmp_path, "write 1 x=3; run 200ms; write 1 x=0; run 200ms")

    cards = scene_of(player.moment(), shows=player.run.shows).nodes.values()
    assert player.moment().outcomes == [("x = 3", True), ("x = 0", True)]
    assert {card.value[:2] for card in cards} == {("x = 0", 1)}


def test_each_question_has_its_own_guess():
    lesson = Lesson("figure_8", ScenarioPlayer(run_scenario("figure_8")))
    verdicts = []

    while not lesson.is_over:
        lesson.guess("Yes") if lesson.asks else lesson.resume()
        lesson.resume()  # This skips the motion.
        verdicts.append(lesson.text.verdict)
    lesson.guesses.clear()
    lesson.hold_at_question()

    assert list(filter(None, verdicts)) == ["✗ Not quite.", "✓ Right."]
    assert lesson.text.question == "Will the leader commit it?"


def test_about_half_of_the_answers_are_yes():
    answers = [answer for name in LESSONS for answer in Scenario(path_of(name)).answers]

    assert 0.4 <= answers.count("Yes") / len(answers) <= 0.6


@pytest.mark.parametrize(
    "header, comment, question",
    [
        ("", "# Does node 1 lead?", "Does node 1 lead?"),
        ("# Question: Is it up?", "# A remark.", "Is it up?"),
        ("", "", "Yes or no?"),
    ],
)
def test_question_comes_from_the_header_or_else_from_above_guess(
    tmp_path, header, comment, question
):
    path = tmp_path / "mine.txt"
    steps = f"{comment}\nguess\n----\n\n# It has won.\nanswer 1 leads\n----\n"
    path.write_text(f"# Mine\n{header}\n\nnodes 3\nelect 1\n{steps}")

    asked, answered = steps_of(str(path))

    assert (asked.text, answered.text) == (question, "It has won.")


@pytest.mark.parametrize("word, commit_index", [("strict", 0), ("run 0ms", 1)])
def test_only_a_strict_node_forgets_its_commit_index(tmp_path, word, commit_index):
    player = own_lesson(tmp_path, f"{word}; crash 1 2 3; restart 2; run 1ms")

    assert player.model.nodes[2].commit_index == commit_index


def test_cut_link_of_a_hidden_node_is_not_drawn(tmp_path):
    player = own_lesson(tmp_path, "cut 1 - 2; hide others")

    assert scene_of(player.moment(), shows=player.run.shows).cuts == []
