"""`make spec`, and its results in spec/results.json."""

import json
import time
from collections.abc import Callable, Iterator, Sequence

from tests.rigs.common import scenarios
from tests.rigs.mutants.campaign import catalogue
from tests.rigs.mutants.killers import Killer
from tests.rigs.spec import searches, tlc, validation

RESULTS = tlc.FOLDER / "results.json"
SEARCHES = {
    "quick": searches.QUICK,
    "thorough": searches.THOROUGH,
    "simulations": searches.SIMULATIONS,
}
PARTS = (*SEARCHES, "controls", "guards", "traces", "mutants")
# Some simulations must find a violation. A fixed seed keeps them from depending on luck.
_GUARD_SEED = 1
_FRESH_RUNS = 3
_MUTANT_SEED = "1"
# With both of these mutants applied, the core allows two leaders in one term. Validation must
# detect that.
_TWO_LEADERS = (
    "a candidate accepts entries while it counts votes",
    "a candidate's configuration can change undetected",
)
# Together, these scenarios take every action that a trace can contain.
SCENARIOS = [
    "two_leaders",
    "sent_entries_replace",
    "members_in_snapshot",
    "vote_survives_power_cut",
]

Progress = Callable[[str], object]


def run(parts: Sequence[str], seed: int, save: bool, progress: Progress) -> dict:
    """Run the given `parts` (see PARTS). By default, run the quick searches and a few traces.

    Args:
        parts: What to run.
        seed: The seed of the simulations, and of the first fuzz run.
        save: Whether to update spec/results.json, from which the docs are generated.
        progress: Called with a line of text for each result.

    Returns:
        A JSON-serializable report. `ok` is true if nothing is listed in `failed`.
    """
    # If TLC is missing, fail before any work is done.
    tlc.jar()
    began_s = time.perf_counter()
    results = {}
    failed = []
    states = []

    def search(
        part: str, name: str, bounds: searches.Bounds, guard: str, must_violate: bool
    ) -> None:
        """Run one search and record its result. `guard` is the guard to disable, or "" for none."""
        if guard:
            row = searches.search(bounds, {guard}, _GUARD_SEED)
        else:
            row = searches.search(bounds, set(), seed)
        counterexample = row.pop("counterexample")
        states.append(row["states"])
        # After a violation, drop the state count and the time, because the docs do not show them.
        if counterexample:
            row = {"bounds": row["bounds"], "violated": row["violated"]}
        if part == "controls":
            row["without"] = guard
        results.setdefault(part, {})[name] = row

        label = f"{part}: {name}"
        if guard and guard != name:
            label += f", without {guard}"
        progress(f"{label}: {_verdict(row)}")
        is_violated = bool(counterexample)
        if is_violated != must_violate:
            failed.append(label)
            progress(counterexample or "a violation was expected")

    for arguments in _planned_searches(parts):
        search(*arguments)
    if not parts or "traces" in parts:
        every = [each.path.stem for each in scenarios.load_all()] if parts else SCENARIOS
        names = [trace["run"] for trace in validation.of_core(validation.record(every))]
        left_out = [name for name in every if name not in names]
        results["traces"] = _validate_traces(names, seed, failed) | {"left_out": left_out}
    if "mutants" in parts:
        results["mutants"] = _validate_mutants(progress)

    if save and not failed:
        saved = json.loads(RESULTS.read_text())
        RESULTS.write_text(json.dumps(saved | results, indent=1) + "\n")
    report = {"ok": not failed, "failed": failed, "seconds": round(time.perf_counter() - began_s)}
    report["states"] = sum(states)
    return report | {part: results[part] for part in ("traces", "mutants") if part in results}


def _planned_searches(
    parts: Sequence[str],
) -> Iterator[tuple[str, str, searches.Bounds, str, bool]]:
    """Yield (part, name, bounds, disabled guard or "", whether a violation is expected).

    A control repeats a search with one guard disabled, and so must find a violation.
    """
    for part, group in SEARCHES.items():
        for name, (bounds, control_guard) in group.items():
            if part in (parts or ["quick"]):
                yield part, name, bounds, "", False
            if "controls" in parts:
                yield "controls", name, bounds, control_guard, True
    if "guards" in parts:
        for guard, bounds in (searches.NECESSARY | searches.NOT_SHOWN).items():
            must_violate = guard in searches.NECESSARY
            # The search is named after the guard that it disables.
            yield "guards", guard, bounds, guard, must_violate


def _validate_traces(names: list[str], seed: int, failed: list[str]) -> dict:
    """Validate the scenarios `names` and a few fuzz runs, and add each failure to `failed`."""
    traces = validation.record(names + [str(seed + n) for n in range(_FRESH_RUNS)])
    failed += [f"run {trace['run']}: {trace['error']}" for trace in traces if trace["error"]]

    # As a control, one more run has a known bug, which the validation must reject.
    sources = {}
    for mutant in catalogue():
        if mutant.name in _TWO_LEADERS:
            sources |= mutant.texts()

    control_traces = validation.record(["two_leaders"], sources)

    # A verdict is None for an accepted trace, and otherwise describes the rejected step.
    *verdicts, control_verdict = validation.validate(traces + control_traces)
    failed += [verdict for verdict in verdicts if verdict]
    # The control counts only if it is rejected at the step that has the bug.
    if control_verdict is None or "AcceptCatchUp" not in control_verdict:
        failed.append("the bug that allows two leaders in one term was not detected")
    events = sum(len(trace["events"]) for trace in traces)
    return {"scenarios": len(names), "runs": _FRESH_RUNS, "first_seed": seed, "events": events}


def _validate_mutants(progress: Progress) -> dict:
    """Report which mutants of raft/ are detected by trace validation.

    Each mutant is traced in the scenarios that kill it, and in one fuzz run.
    """
    mutants = [m for m in catalogue() if any(file.startswith("raft/") for file in m.texts())]
    # Many mutants give equal traces. The traces are keyed by their events, so that each is
    # validated only once.
    traces: dict[str, dict] = {}
    trace_keys = {}
    for mutant in mutants:
        progress("recording: " + mutant.name)
        killers = map(Killer.parse, mutant.killers)
        runs = [killer.name for killer in killers if killer.is_scenario] + [_MUTANT_SEED]
        of_core = validation.of_core(validation.record(runs, mutant.texts()))
        recorded = {str(trace["events"]): trace for trace in of_core}
        trace_keys[mutant.name] = list(recorded)
        traces |= recorded

    rejections = dict(zip(traces, validation.validate(list(traces.values())), strict=True))
    detected = [name for name in trace_keys if any(rejections[key] for key in trace_keys[name])]
    return {"mutants": len(mutants), "detected": detected}


def _verdict(row: dict) -> str:
    if row["violated"]:
        return f"`{row['violated']}` is violated"
    is_exhaustive = row["seed"] is None  # Only a simulation has a seed.
    if is_exhaustive:
        return "no violation"
    return f"no violation in a **simulation** (seed {row['seed']})"
