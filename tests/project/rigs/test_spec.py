"""What can be checked about the TLA+ specification without Java. `make spec` does the rest."""

import json
import re

import pytest

from docs.generators import tables
from tests.rigs.common import scenarios
from tests.rigs.spec import campaign, searches, tlc, validation


def _actions(module):
    return set(re.findall(r'action = "(\w+)"', (tlc.FOLDER / (module + ".tla")).read_text()))


def test_every_guard_has_a_search_that_switches_it_off():
    assert sorted([*searches.NECESSARY, *searches.NOT_SHOWN]) == sorted(searches.guards())


def test_published_results_are_for_the_current_bounds_and_controls():
    saved = json.loads(campaign.RESULTS.read_text())

    def published_searches(part):
        """Return {name: (bounds, guard)} for the saved searches of `part`.

        `guard` names the guard that the search has switched off, or is None.
        """
        return {name: (row["bounds"], row.get("without")) for name, row in saved[part].items()}

    # Each search has a control: the same bounds, with one guard switched off.
    controls = {}

    for part, group in campaign.SEARCHES.items():
        assert published_searches(part) == {
            name: (str(search.bounds), None) for name, search in group.items()
        }
        controls |= {name: (str(search.bounds), search.control) for name, search in group.items()}

    assert published_searches("controls") == controls
    guards = searches.NECESSARY | searches.NOT_SHOWN
    assert published_searches("guards") == {
        guard: (str(bounds), None) for guard, bounds in guards.items()
    }


def _is_explored(action, bounds):
    return isinstance(bounds, searches.RaftBounds) and action not in bounds.omitted.split()


def test_make_spec_proposes_a_client_write():
    quick = [search.bounds for search in searches.QUICK.values()]
    # A new leader appends an entry of its own first, so a write needs room for a second entry.
    assert any(_is_explored("Propose", bounds) and bounds.index > 1 for bounds in quick)


def test_one_search_combines_membership_changes_with_overheard_commit_and_catch_up():
    actions = ("ChangeVoters", "OverheardCommit", "AcceptCatchUp")
    quick = [search.bounds for search in searches.QUICK.values()]
    with_all_actions = [
        bounds for bounds in quick if all(_is_explored(action, bounds) for action in actions)
    ]

    assert any(bounds.changes for bounds in with_all_actions)


def test_search_that_leaves_states_unvisited_is_an_error(monkeypatch):
    output = "9 states generated, 5 distinct states found, 2 states left on queue.\nFinished in 1s"
    monkeypatch.setattr(tlc, "run", lambda *_: output)

    with pytest.raises(RuntimeError, match="2 states left"):
        searches.search(searches.RaftBounds(), set(), seed=1)


def test_table_of_rules_names_every_action_and_only_what_is_specified():
    rules = tables.SPECIFICATION.with_name("protocol.md").read_text()
    named = set(re.findall(r"\| `test_\w+` \| `(\w+)` \|$", rules, re.M))
    modules = "".join(path.read_text() for path in tlc.FOLDER.glob("*.tla"))
    defined = set(re.findall(r"^(\w+)(?:\(.*\))? +==", modules, re.M))

    assert _actions("Bounded") <= named, "the table lacks an action"
    assert named <= defined, "the table names something that no module defines"


@pytest.mark.slow
def test_tracer_observes_every_action_that_a_trace_can_contain():
    traces = validation.record(campaign.SCENARIOS)
    assert [trace["error"] for trace in traces] == [None] * len(traces)
    assert {event["action"] for trace in traces for event in trace["events"]} == _actions("Traced")


@pytest.mark.slow
def test_tracer_observes_a_heartbeat_that_proves_a_match():
    """A commit may rest on that event. No scenario of the core has one, so TextbookRaft runs."""
    (trace,) = validation.record(["stale_tail"])

    accepted = [event for event in trace["events"] if event["action"] == "AcceptEntries"]
    # A heartbeat carries no entries, so its last index equals its previous index.
    assert any(event["prev"] == event["last"] for event in accepted)


def _appends_before_it_leads(trace):
    """Apply one rule of the specification: AppendEntries follows BecomeLeader in that term."""
    leaders = set()
    for event in trace["events"]:
        if event["action"] == "BecomeLeader":
            leaders.add((event["node"], event["after"][0]))
        elif event.get("type") == "AppendEntries" and (event["node"], event["term"]) not in leaders:
            return True
    return False


@pytest.mark.slow
def test_validation_gets_the_published_scenarios_and_none_that_it_must_reject():
    traces = validation.record([each.path.stem for each in scenarios.load_all()])
    validated = validation.of_core(traces)
    published = json.loads(campaign.RESULTS.read_text())["traces"]

    assert [trace["run"] for trace in validated if _appends_before_it_leads(trace)] == []
    assert [trace["run"] for trace in validated if trace["error"]] == []
    assert [trace["run"] for trace in traces if trace not in validated] == published["left_out"]
    assert any(map(_appends_before_it_leads, traces)), "this check can no longer fail"
