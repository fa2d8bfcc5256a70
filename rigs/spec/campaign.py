"""`make spec`, and the tables in docs/design/specification.md."""

import json
import time
from collections.abc import Callable, Sequence

from rigs import scenarios
from rigs.mutants.campaign import catalogue
from rigs.mutants.killers import Killer
from rigs.spec import searches, tlc, validation

RESULTS = tlc.FOLDER / "results.json"
SEARCHES = {
    "quick": searches.QUICK,
    "thorough": searches.THOROUGH,
    "simulations": searches.SIMULATIONS,
}
PARTS = (*SEARCHES, "controls", "guards", "traces", "mutants")
_GUARD_SEED = 1  # a simulation that must find a violation must not depend on luck
_FRESH_RUNS = 3
_MUTANT_SEED = "1"
# With both mutants, the core allows two leaders in one term. Validation must detect that.
_TWO_LEADERS = (
    "a candidate accepts entries while it counts votes",
    "a candidate's configuration can change undetected",
)
# Between them, these take every action that a trace can contain.
SCENARIOS = [
    "two_leaders",
    "sent_entries_replace",
    "members_in_snapshot",
    "vote_survives_power_cut",
]

Progress = Callable[[str], object]


def run(parts: Sequence[str], seed: int, save: bool, progress: Progress) -> dict:
    """Run some of PARTS or, if there are none, the quick searches and a few traces.

    Args:
        parts: What to run.
        seed: The seed of the simulations, and of the first fuzz run.
        save: Whether to update spec/results.json, from which the docs are generated.
        progress: Called with a line of text for each result.

    Returns:
        A JSON-serializable report. `ok` is true if nothing is listed in `failed`.
    """
    tlc.jar()  # fail early
    began_s = time.perf_counter()
    results = {}
    failed = []
    states = []

    def search(
        part: str, name: str, bounds: searches.Bounds, guard: str = "", must_violate: bool = False
    ) -> None:
        row = searches.search(bounds, {guard} - {""}, _GUARD_SEED if guard else seed)
        counterexample = row.pop("counterexample")
        states.append(row["states"])
        if counterexample:  # the docs give the states and time only of a search that finds none
            row = {"bounds": row["bounds"], "violated": row["violated"]}
        results.setdefault(part, {})[name] = row | {"without": guard} if part == "controls" else row
        label = f"{part}: {name}" + (", without " + guard) * (guard not in ("", name))
        progress(f"{label}: {_verdict(row)}")
        if bool(counterexample) != must_violate:
            failed.append(label)
            progress(counterexample or "a violation was expected")

    for part, group in SEARCHES.items():
        for name, (bounds, control) in group.items():
            if part in (parts or ["quick"]):
                search(part, name, bounds)
            if "controls" in parts:
                search("controls", name, bounds, control, must_violate=True)
    if "guards" in parts:
        for guard, bounds in (searches.NECESSARY | searches.NOT_SHOWN).items():
            search("guards", guard, bounds, guard, must_violate=guard in searches.NECESSARY)
    if "traces" in parts or not parts:
        names = [each.path.stem for each in scenarios.load_all()] if parts else SCENARIOS
        results["traces"] = _traces(names, seed, failed)
    if "mutants" in parts:
        results["mutants"] = _mutants(progress)
    if save and not failed:
        RESULTS.write_text(json.dumps(json.loads(RESULTS.read_text()) | results, indent=1) + "\n")
    report = {"ok": not failed, "failed": failed, "seconds": round(time.perf_counter() - began_s)}
    report["states"] = sum(states)
    return report | {part: results[part] for part in PARTS[-2:] if part in results}


def _traces(names: list[str], seed: int, failed: list[str]) -> dict:
    traces = validation.record(names + [str(seed + n) for n in range(_FRESH_RUNS)])
    failed += ["run {run}: {error}".format(**trace) for trace in traces if trace["error"]]
    sources = {}
    for mutant in catalogue():
        sources |= mutant.texts() if mutant.name in _TWO_LEADERS else {}
    *verdicts, control = validation.validate(traces + validation.record(["two_leaders"], sources))
    failed += filter(None, verdicts)
    if "AcceptCatchUp" not in (control or ""):
        failed.append("the bug that allows two leaders in one term was not detected")
    events = sum(len(trace["events"]) for trace in traces)
    return {"scenarios": len(names), "runs": _FRESH_RUNS, "first_seed": seed, "events": events}


def _mutants(progress: Progress) -> dict:
    """Validate, for each mutant of the core, the scenarios that kill it and one fuzz run."""
    mutants = [m for m in catalogue() if any(file.startswith("raft/") for file in m.texts())]
    traces: dict[str, dict] = {}  # by their events, because many mutants do not affect a run
    keys = {}
    for mutant in mutants:
        progress("recording: " + mutant.name)
        killers = map(Killer.parse, mutant.killers)
        runs = [killer.name for killer in killers if killer.is_scenario] + [_MUTANT_SEED]
        recorded = {str(t["events"]): t for t in validation.record(runs, mutant.texts())}
        keys[mutant.name] = list(recorded)
        traces |= recorded
    verdicts = dict(zip(traces, validation.validate(list(traces.values())), strict=True))
    detected = [name for name in keys if any(verdicts[key] for key in keys[name])]
    return {"mutants": len(mutants), "detected": detected}


def _verdict(row: dict) -> str:
    if row["violated"]:
        return "`{}` is violated".format(row["violated"])
    if row["seed"] is None:
        return "no violation"
    return "no violation in a **simulation** (seed %d)" % row["seed"]


def _cells(row: dict) -> tuple:
    return row["bounds"], format(row["states"], ","), row["cpu_s"], _verdict(row)


def search_rows(*parts: str) -> list[tuple]:
    """Return (name, bounds, states, CPU seconds, result, control) for the saved `parts`."""
    saved = json.loads(RESULTS.read_text())
    controls = {
        name: 'without "{}", {}'.format(row["without"], _verdict(row))
        for name, row in saved["controls"].items()
    }
    return [
        (name, *_cells(row), controls[name]) for part in parts for name, row in saved[part].items()
    ]


def unneeded_guard_rows() -> list[tuple]:
    """Return (guard, bounds, states, CPU seconds, result) for each guard without which the saved
    search has found no violation.
    """
    saved = json.loads(RESULTS.read_text())
    return [(guard, *_cells(row)) for guard, row in saved["guards"].items() if not row["violated"]]


def traces_text() -> str:
    """Return the saved results of trace validation, as Markdown."""
    saved = json.loads(RESULTS.read_text())
    text = "All %(events)d events of %(scenarios)d scenarios and %(runs)d fuzz runs"
    text = (text + " (from seed %(first_seed)d) were accepted.\n\n") % saved["traces"]
    text += "Trace validation alone detects %d of the core's %d mutants. "
    text %= len(saved["mutants"]["detected"]), saved["mutants"]["mutants"]
    return text + "[results.json](../../spec/results.json) names them.\n"
