"""Runs of the simulator, as `make sim` and `make fuzz` start them."""

import sys
import time
import traceback
from collections.abc import Callable
from functools import partial
from random import Random

from raftnow.host_ui.model.recording import RecordingError
from raftnow.tools.sim.checks import Violation
from raftnow.tools.sim.endurance import LONG_S, SHORT_S, TIMERS, Endurance
from raftnow.tools.sim.faults import RandomFaults, settle
from raftnow.tools.sim.histories import check_linearizability
from raftnow.tools.sim.recorder import Recorder
from raftnow.tools.sim.workers import workers
from raftnow.tools.sim.world import World

MIX = (3, 5, 7)  # numbers of nodes; the seed chooses one
_LONG_MIX = (3, 5, 3)  # the same for long runs, whose cost grows with the square of it
FAULTS_S = 30
KINDS = (
    "elections",
    "truncations",
    "snapshots",
    "installed",
    "transfers",
    "changes",
    "crashes",
    "apps",
    "committed",
)
LEAST_PRESENT = 0.3  # each of KINDS must occur in this share of the runs
_COVERAGE_RUNS = 100  # with fewer runs, that is not checked
_COVERAGE_TIMER_RUNS = 1000  # from so many runs on, each timer must expire in one of them
_LONG_EVERY = 40  # one seed in so many has the default settings, and outlasts every timer
_SHORT_EVERY = 4  # one in so many has a short endurance phase
_COVERAGE_NODES = 3  # nor with fewer nodes: they have hardly any conflicts and snapshots
_CAPACITIES = {"bytes_max": 300}, {}  # a small store, which is often full, or a normal one
_DRIFTS_PPM = (100, 9000)  # two clocks may run apart by `drift_percent`, 2 by default
_PROGRESS_S = 5
_SHRINK = "make shrink SEED=%d NODES=%d SECONDS=%g > new.txt"
_SUMS = ("events", "virtual_seconds", "operations", "undecided", *KINDS)


def prepare(
    seed: int,
    nodes: int = 0,
    seconds: float = FAULTS_S,
    transcript: list | None = None,
    only: str = "",
    new_world: Callable[..., World] = World,
) -> tuple[World, RandomFaults]:
    """A World, and the RandomFaults that will happen in it. `nodes` 0: the seed chooses.
    `transcript`: a list that gets all actions (see World). `only`: see RandomFaults. `new_world`:
    takes the arguments of World."""
    options = drawn(seed, nodes)
    told = (seed, options["nodes"], seconds, only and " ONLY=" + only)
    world = new_world(
        seed,
        **options,
        replay="make sim SEED=%d NODES=%d SECONDS=%g%s" % told,
    )
    world.transcript = transcript
    return world, RandomFaults(world, seconds, only)


def broken_in(world: World, play: Callable[[], object]) -> Violation | None:
    """Call `play()`; return the Violation that it raises, or None. Any other exception is a
    violation, too, except for RecordingError."""
    try:
        play()
    except Violation as violation:
        return violation
    except RecordingError:
        raise
    except Exception as error:
        return world.violation("no node fails", "".join(traceback.format_exception(error)))
    return None


def drawn(seed: int, nodes: int = 0) -> dict:
    """The options of a World with faults that follow from the seed."""
    is_long = seed % _LONG_EVERY == 0
    nodes = nodes or (_LONG_MIX if is_long else MIX)[seed % len(MIX)]
    return {
        "nodes": nodes,
        "drift_ppm": Random("%d/drift" % seed).choice(_DRIFTS_PPM),
        "settings": {} if is_long else _limits(seed, nodes),
        "joined": Random("%d/joined" % seed).random() < 0.8,
    }


def endurance_seconds(seed: int, seconds: float = FAULTS_S, only: str = "") -> float:
    """How long the endurance phase of a run lasts. Only runs with all their faults have one."""
    if only or seconds < FAULTS_S or seed % _SHORT_EVERY:
        return 0
    return SHORT_S if seed % _LONG_EVERY else LONG_S


def run(
    seed: int,
    nodes: int = 0,
    seconds: float = FAULTS_S,
    record: str | None = None,
    only: str = "",
) -> dict:
    """One run: faults for `seconds` of virtual time; then everything is repaired, and all nodes
    must become equal. Some seeds go on with an endurance phase (tools.sim.endurance).

    `record`: the file for a recording. `only`: see RandomFaults. Returns a dict for JSON. If a
    property did not hold, `ok` is False, and `violation` has its name, the facts, the virtual time
    and the command that shows it again. Raises RecordingError.
    """
    world, faults = prepare(seed, nodes, seconds, only=only)
    endurance = Endurance(world, endurance_seconds(seed, seconds, only))
    return play_run(world, faults, endurance, seconds, record)


def play_run(
    world: World, faults: RandomFaults, last_phase, seconds: float, record: str | None
) -> dict:
    """Play a prepared run; see `run`. `last_phase` has `play()` and `expired`, as an Endurance."""
    first_nodes = len(world.nodes)
    if record:
        recorder = Recorder(world)
        recording = recorder.live.record(record)
        recorder.note("faults: " + ", ".join(faults.kinds))
    began_s = time.perf_counter()
    undecided = 0

    def play():
        nonlocal undecided
        world.run_until(seconds * 1000)
        settle(world)
        last_phase.play()
        undecided = check_linearizability(world)

    broken = broken_in(world, play)
    if record:
        if broken is not None:
            recorder.note("%s does not hold: %s" % (broken.property, broken.facts))
        recording.close()
    result = {
        "ok": broken is None,
        "seed": world.seed,
        "nodes": first_nodes,
        "faults": faults.kinds,
        "virtual_seconds": round(world.now_us / 1e6, 3),
        "seconds": round(time.perf_counter() - began_s, 3),
        "events": world.events,
        **{kind: world.checks.counts[kind] for kind in KINDS},
        "operations": len(world.proposals) + len(world.readings),
        "undecided": undecided,
        "expired": sorted(last_phase.expired),
        "hash": world.hash(),
    }
    if broken is not None:
        result["violation"] = vars(broken)
    return result


def _limits(seed, nodes):
    """Small limits for the log, so that most runs take many snapshots, some of them in chunks."""
    random = Random("%d/limits" % seed)
    return {
        "snapshot_entries": random.choice((4, 8, 16, 64)),
        "keep_entries": random.choice((0, 2, 16)),
        "log_bytes": random.choice((1024, 8192)),
        "window": random.choice((4, 64)),
        **random.choice(_CAPACITIES),
        # Short times, so that the leader changes the members many times in a run.
        "planned_voters": random.choice((nodes, nodes, max(1, nodes - 2))) | 1,
        "promote_ms": random.choice((100, 500, 2000)),
        "remove_ms": random.choice((1000, 3000, 60_000)),
        "bootstrap_ms": 1000,
    }


def fuzz(
    runs: int,
    nodes: int = 0,
    seconds: float = FAULTS_S,
    first_seed: int = 1,
    one_run: Callable[..., dict] = run,
    timers: tuple[str, ...] = TIMERS,
) -> dict:
    """Do `runs` runs, with the seeds from `first_seed` on, on all cores of this host. Stops at the
    first violation. `one_run` replaces `run`, and `timers` are those that its runs can reach.

    Returns a dict for JSON, with sums over all runs, and the share of runs in which each kind of
    event was `present`, and the number of runs in which each long timer `expired`. `ok` is False if
    there was a `violation`, or if some kinds of events or timers were too `rare` to be tested.
    Progress and errors go to standard error.
    """
    began_s = told_s = time.perf_counter()
    results = []
    one = partial(one_run, nodes=nodes, seconds=seconds)
    with workers() as pool:
        for result in pool.map(one, range(first_seed, first_seed + runs)):
            results.append(result)
            if not result["ok"]:
                break
            if time.perf_counter() - told_s >= _PROGRESS_S:
                told_s = time.perf_counter()
                _print_progress("%d of %d runs, no violation" % (len(results), runs))
    sums = {name: round(sum(result[name] for result in results), 3) for name in _SUMS}
    present = {
        kind: round(sum(result[kind] > 0 for result in results) / len(results), 3) for kind in KINDS
    }
    checks_coverage = result["ok"] and runs >= _COVERAGE_RUNS and not 0 < nodes < _COVERAGE_NODES
    rare = [kind for kind in KINDS if checks_coverage and present[kind] < LEAST_PRESENT]
    expired = {name: sum(name in result["expired"] for result in results) for name in timers}
    if checks_coverage and runs >= _COVERAGE_TIMER_RUNS and not nodes and seconds >= FAULTS_S:
        rare += [name for name in timers if not expired[name]]
    told = {
        "ok": result["ok"] and not rare,
        "runs": len(results),
        "violations": int(not result["ok"]),
        "seconds": round(time.perf_counter() - began_s, 3),
        "present": present,
        "expired": expired,
        "nodes": nodes or list(MIX),
        "first_seed": first_seed,
        **sums,
    }
    if rare:
        told["rare"] = rare
        _print_progress("these events happened in too few runs to be tested: " + ", ".join(rare))
    if not result["ok"]:
        violation = result["violation"]
        told |= {"seed": result["seed"], "violation": violation, "replay": violation["replay"]}
        _print_progress("broken: %(property)s, at %(at_ms).3f ms: %(facts)s" % violation)
        _print_progress("to run it again: %(replay)s" % violation)
        _print_progress(
            "to see it: add '--record run.raftlog', then run 'raftnow replay run.raftlog'"
        )
        _print_progress(
            "to get a short scenario: " + _SHRINK % (result["seed"], result["nodes"], seconds)
        )
    return told


def _print_progress(text):
    print(text, file=sys.stderr, flush=True)
