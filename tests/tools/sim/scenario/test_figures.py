"""A lesson can draw only those majorities and comparisons that are true of its run."""

import pytest

from raftnow.tools.sim.scenario.scenario import Scenario, ScenarioError

# Node 1 commits entry 2 of term 3 on nodes 1 to 3. The others are cut off.
START = """nodes 5
flash 1 log 1 3
flash 2 log 1 3
flash 3 log 1 3
flash 4 log 1 2 2 2
flash 5 log 1 2
rules
partition 1 2 3 | 4 5
elect 1
until 2 commits 3
"""


def figure_of(folder, commands: str):
    path = folder / "mine.txt"
    path.write_text(START + commands.replace("; ", "\n") + "\nexplain\n----\nexplain\n----\n")
    figure, next_figure = Scenario(path).record().figures.values()
    assert not any(next_figure)
    return figure


def test_groups_are_labelled_from_the_run(tmp_path):
    holders, voters = figure_of(tmp_path, "group 1 2 3 with 2; group 3 4 5").groups

    assert holders == ({1, 2, 3}, "have entry 2\nof term 3\n(committed)", True)
    assert voters == ({3, 4, 5}, "any 3 votes\nelect a leader", False)


def test_list_of_voters_is_old_as_soon_as_a_log_has_a_newer_one(tmp_path):
    (before,) = figure_of(tmp_path, "group 3 4 5 of 3").groups
    (after,) = figure_of(tmp_path, "admin remove 5; group 3 4 5 of 3").groups

    assert (before.label, after.label) == ("a new\nmajority", "an old\nmajority")


@pytest.mark.parametrize(
    "command,labels",
    [
        ("compare 1 > 4", {1: "higher term", 4: "lower term"}),
        ("compare 4 > 5", {4: "longer", 5: "shorter"}),
        ("compare 4 5", {4: "same term", 5: "same term"}),
    ],
)
def test_last_entries_are_labelled_by_the_rule_that_decides(tmp_path, command, labels):
    assert dict(figure_of(tmp_path, command).compared) == labels


@pytest.mark.parametrize(
    "commands,problem",
    [
        ("group 1 2 4 with 2", "the voters with entry 2 are 1, 2, 3"),
        ("group 1 2 3 with 1", "the voters with entry 1 are 1, 2, 3, 4, 5"),
        ("append 1 x=1; group 1 with 4", "entry 4 is not committed"),
        ("group 1 2", "list a majority of the voters 1, 2, 3, 4, 5"),
        ("group 1 1 2", "list a majority"),
        ("admin remove 5; run 50ms; group 1 2 5", "a majority of the voters 1, 2, 3, 4$"),
        ("group 1 2 9", "9"),
        ("group 1 2 3 of 2", "not a committed list of members"),
        ("group 1 2 of 3", "list a majority"),
        ("group 1 2 3; group 2 3 4; group 3 4 5", "at most two"),
        ("compare 4 > 1", "the last entries have the terms 2, 4"),
        ("compare 5 > 4", "the logs have the lengths 2, 4"),
        ("compare 1 > 2", "the logs have the lengths 3, 3"),
        ("compare 1 4", "the last entries have the terms 4, 2"),
        ("compare 1 2; compare 4 5", "only one comparison"),
        ("prefix 2", "the logs have the terms 3, 3, 3, 2, 2 at index 2"),
        ("prefix 9", "the logs have the terms 0, 0, 0, 0, 0 at index 9"),
        ("count 2", "no leader has an uncommitted entry 2"),
        ("compare 1 2; run 1ms", "'run' could make the figure above it false"),
    ],
)
def test_false_figure_is_rejected(tmp_path, commands, problem):
    with pytest.raises(ScenarioError, match=rf"mine.txt:1\d: .*{problem}"):
        figure_of(tmp_path, commands)
