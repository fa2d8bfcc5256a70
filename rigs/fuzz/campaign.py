"""Single runs and fuzz campaigns of the simulator, for `make sim` and `make fuzz`."""

import sys
import time
import traceback
from collections import Counter
from collections.abc import Callable
from contextlib import closing
from functools import partial

from raftnow.host_ui.model.recording import RecordingError
from raftnow.tools.sim.environment import Violation
from raftnow.tools.sim.scenario.recorder import Recorder
from raftnow.tools.sim.world import World
from rigs.fuzz.profiles import FAULTS_S, PROFILES, plan_run
from rigs.workers import workers

KINDS = (
    "elections",
    "truncations",
    "snapshots",
    "installed",
    "transfers",
    "changes",
    "crashes",
    "apps",
    "relayed",
    "locks",
    "committed",
)
LEAST_PRESENT = 0.3  # each of KINDS must occur in this share of the runs
_COVERAGE_RUNS = 100  # smaller campaigns skip the coverage check
_COVERAGE_TIMER_RUNS = 1000  # campaigns of this size must see each timer expire
_COVERAGE_HOUSEHOLDS = 200  # with so many of those runs, each action of the owner must succeed
_COVERAGE_NODES = 3  # smaller clusters skip the coverage check: conflicts and snapshots are rare
_PROGRESS_S = 5
_SUMS = ("events", "virtual_seconds", "operations", *KINDS)


def catch_violation(world: World, play: Callable[[], object]) -> Violation | None:
    """Call `play()` and return the Violation that it raises, or None.

    RecordingError propagates. Any other exception is converted to a Violation.
    """
    try:
        play()
    except Violation as violation:
        return violation
    except RecordingError:
        raise
    except Exception as error:
        return world.violation("no node fails", "".join(traceback.format_exception(error)))
    return None


def run(
    seed: int,
    nodes: int = 0,
    seconds: float = FAULTS_S,
    record: str | None = None,
    only: str = "",
    profile: str = "",
) -> dict:
    """Play one run.

    `record` is the path of a recording to write, or None. The other arguments are those of
    `plan_run`.

    Returns:
        A JSON-serializable report. If a property was violated, `ok` is False and `violation` holds
        its name, the details, the virtual time and the command that reproduces it.

    Raises:
        RecordingError: The recording cannot be written.
        ValueError: `only` or `profile` is unknown.
    """
    plan = plan_run(seed, nodes, seconds, only, profile)
    planned = PROFILES[plan.profile].new_run(plan)
    with closing(planned.world):
        result = _play(planned.world, planned.kinds, planned.play, record)
    return result | {"profile": plan.profile, "traits": plan.traits} | planned.report()


def _play(world: World, kinds: list[str], play: Callable[[], None], record: str | None) -> dict:
    first_nodes = len(world.nodes)
    if record:
        recorder = Recorder(world)
        recording = recorder.live.record(record)
        recorder.note("faults: " + ", ".join(kinds))
    began_s = time.perf_counter()
    broken = catch_violation(world, play)
    if record:
        if broken is not None:
            recorder.note(f"{broken.property} does not hold: {broken.facts}")
        recording.close()
    result = {
        "ok": broken is None,
        "seed": world.seed,
        "nodes": first_nodes,
        "faults": kinds,
        "virtual_seconds": round(world.now_us / 1e6, 3),
        "seconds": round(time.perf_counter() - began_s, 3),
        "events": world.events,
        **{kind: world.checks.counts[kind] for kind in KINDS},
        "operations": len(world.history.proposals) + len(world.history.readings),
        "hash": world.hash(),
    }
    if broken is not None:
        result["violation"] = vars(broken)
    return result


def fuzz(
    runs: int,
    nodes: int = 0,
    seconds: float = FAULTS_S,
    first_seed: int = 1,
    profile: str = "",
) -> dict:
    """Run `runs` seeds from `first_seed` on, on all cores, and stop at the first violation.

    The other arguments are those of `plan_run`. Progress and errors go to standard error.

    Returns:
        A JSON-serializable report with totals over all runs. `present` is the share of runs with
        each kind of event, `expired` the number of runs in which each timer expired, and `actions`
        how often each action of a household's owner succeeded. `ok` is False if there was a
        `violation`, or if some of these were too `rare` to count as tested. Events and timers are
        checked only in a campaign with all profiles.

    Raises:
        ValueError: There is no such profile.
    """
    began_s = reported_s = time.perf_counter()
    results = []
    run_seed = partial(run, nodes=nodes, seconds=seconds, profile=profile)
    with workers() as pool:
        for result in pool.map(run_seed, range(first_seed, first_seed + runs)):
            results.append(result)
            if not result["ok"]:
                break
            if time.perf_counter() - reported_s >= _PROGRESS_S:
                reported_s = time.perf_counter()
                _print_progress("%d of %d runs, no violation" % (len(results), runs))
    sums = {name: round(sum(result[name] for result in results), 3) for name in _SUMS}
    present = {
        kind: round(sum(result[kind] > 0 for result in results) / len(results), 3) for kind in KINDS
    }
    is_broad = not profile and runs >= _COVERAGE_RUNS and not 0 < nodes < _COVERAGE_NODES
    checks_coverage = result["ok"] and is_broad
    rare = [kind for kind in KINDS if checks_coverage and present[kind] < LEAST_PRESENT]
    timers = [name for each in PROFILES.values() for name in each.timers]
    expired = {name: sum(name in result["expired"] for result in results) for name in timers}
    if checks_coverage and runs >= _COVERAGE_TIMER_RUNS and not nodes and seconds >= FAULTS_S:
        rare += [name for name in timers if not expired[name]]
    households = [result["actions"] for result in results if "actions" in result]
    actions = {
        name: sum(each[name] for each in households) for one in households[:1] for name in one
    }
    if result["ok"] and len(households) >= _COVERAGE_HOUSEHOLDS:
        rare += [name for name, count in actions.items() if not count]
    report = {
        "ok": result["ok"] and not rare,
        "runs": len(results),
        "violations": int(not result["ok"]),
        "seconds": round(time.perf_counter() - began_s, 3),
        "present": present,
        "expired": expired,
        "actions": actions,
        "profiles": Counter(result["profile"] for result in results),
        "profile_seconds": {
            name: round(sum(each["seconds"] for each in results if each["profile"] == name), 1)
            for name in PROFILES
        },
        "nodes": sorted({result["nodes"] for result in results}),
        "first_seed": first_seed,
        **sums,
    }
    if rare:
        report["rare"] = rare
        _print_progress("these events happened in too few runs to be tested: " + ", ".join(rare))
    if not result["ok"]:
        violation = result["violation"]
        report |= {"seed": result["seed"], "violation": violation, "replay": violation["replay"]}
        _print_progress("broken: {property}, at {at_ms:.3f} ms: {facts}".format(**violation))
        _print_progress("to run it again: {replay}".format(**violation))
        _print_progress(
            "to see it: add '--record run.raftlog', then run 'raftnow replay run.raftlog'"
        )
        shrink = violation["replay"].replace("make sim", "make shrink")
        _print_progress(f"to get a short scenario: {shrink} > new.txt")
    return report


def _print_progress(text):
    print(text, file=sys.stderr, flush=True)
