"""Single runs and fuzz campaigns of the simulator, for `make sim` and `make fuzz`."""

import sys
import time
import traceback
from collections import Counter
from collections.abc import Callable
from contextlib import closing
from functools import partial
from random import Random

from raftnow.host_ui.model.recording import RecordingError
from raftnow.raft.membership import VOTERS_MAX
from raftnow.tools.sim.environment import Violation
from raftnow.tools.sim.faults import DRIFT_MAX_PPM, RandomFaults
from raftnow.tools.sim.histories import check_linearizability
from raftnow.tools.sim.liveness import settle
from raftnow.tools.sim.recorder import Recorder, Transcript
from raftnow.tools.sim.timing import Timing
from raftnow.tools.sim.world import World
from rigs.fuzz.profiles import HOUSEHOLD, PROFILES, profile_of
from rigs.workers import workers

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
    "relayed",
    "locks",
    "committed",
)
LEAST_PRESENT = 0.3  # each of KINDS must occur in this share of the runs
_COVERAGE_RUNS = 100  # smaller campaigns skip the coverage check
_COVERAGE_TIMER_RUNS = 1000  # campaigns of this size must see each timer expire
_COVERAGE_HOUSEHOLDS = 200  # with so many of those runs, each action of the owner must succeed
_COVERAGE_NODES = 3  # smaller clusters skip the coverage check: conflicts and snapshots are rare
_CAPACITIES = {"bytes_max": 300}, {}  # a small store, which is often full, or a normal one
_DRIFTS_PPM = (100, DRIFT_MAX_PPM)
_PROGRESS_S = 5
_SUMS = ("events", "virtual_seconds", "operations", *KINDS)


def choose_profile(seed: int, seconds: float = FAULTS_S, only: str = "", profile: str = "") -> str:
    """Return `profile` if given, else "basic" for a shortened or restricted run, else the seed's.

    Raises:
        ValueError: There is no such profile.
    """
    if profile and profile not in PROFILES:
        raise ValueError("unknown profile; choose from: " + ", ".join(PROFILES))
    return profile or ("basic" if only or seconds < FAULTS_S else profile_of(seed))


def prepare(
    seed: int,
    nodes: int = 0,
    seconds: float = FAULTS_S,
    transcript: list | None = None,
    only: str = "",
    profile: str = "",
) -> tuple[World, RandomFaults]:
    """Create the World of a run and schedule its faults.

    Args:
        seed: Determines the run.
        nodes: The cluster size, or 0 to derive it from the seed.
        seconds: The duration of the fault phase, in virtual time.
        transcript: A list to which all actions are appended (see Transcript).
        only: Restricts the kinds of faults (see RandomFaults).
        profile: A key of PROFILES, or "" to derive it from the seed.
    """
    profile = choose_profile(seed, seconds, only, profile)
    options = options_for_seed(seed, nodes, profile)
    if mhz := PROFILES[profile].mhz:
        options["timing"] = Timing(mhz, PROFILES[profile].has_partition)
    replay = _replay(seed, profile, options["nodes"], seconds, only)
    world = PROFILES[profile].new_world(seed, **options, replay=replay)
    if transcript is not None:
        Transcript(world, transcript)
    return world, PROFILES[profile].new_faults(world, seconds, only)


def _replay(seed: int, profile: str, nodes: int, seconds: float, only: str) -> str:
    values = seed, profile, nodes, seconds, only and " ONLY=" + only
    return "make sim SEED=%d PROFILE=%s NODES=%d SECONDS=%g%s" % values


def new_household(seed: int, nodes: int, seconds: float, only: str = ""):
    """Return a run of the profile HOUSEHOLD. The arguments are those of `prepare`."""
    from rigs.fuzz.household.run import HouseholdRun  # it loads esptool, which takes a while

    options = options_for_seed(seed, nodes, HOUSEHOLD)
    options = {name: options[name] for name in ("nodes", "drift_ppm")}
    replay = _replay(seed, HOUSEHOLD, options["nodes"], seconds, only)
    return HouseholdRun(seed, seconds=seconds, only=only, replay=replay, **options)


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


def options_for_seed(seed: int, nodes: int = 0, profile: str = "basic") -> dict:
    """Return the World options that a run with faults derives from its seed."""
    sizes = PROFILES[profile].sizes
    nodes = nodes or sizes[seed % len(sizes)]
    return {
        "nodes": nodes,
        "drift_ppm": Random("%d/drift" % seed).choice(_DRIFTS_PPM),
        "settings": _limits(seed, nodes) if PROFILES[profile].has_small_limits else {},
        "joined": Random("%d/joined" % seed).random() < 0.8,
    }


def run(
    seed: int,
    nodes: int = 0,
    seconds: float = FAULTS_S,
    record: str | None = None,
    only: str = "",
    profile: str = "",
) -> dict:
    """Run one simulation: inject faults, clear them, and require all nodes to converge.

    The last phase of the run's profile follows. `record` is the path of a recording to write, or
    None. The other arguments are those of `prepare`.

    Returns:
        A JSON-serializable report. If a property was violated, `ok` is False and `violation` holds
        its name, the details, the virtual time and the command that reproduces it.

    Raises:
        RecordingError: The recording cannot be written.
        ValueError: `only` or `profile` is unknown.
    """
    profile = choose_profile(seed, seconds, only, profile)
    if profile == HOUSEHOLD:
        household = new_household(seed, nodes, seconds, only)
        with closing(household.world):
            result = _play(household.world, household.features, household.play, record)
        result |= {"profile": profile, "expired": [], "actions": household.succeeded}
        return result | {"steps": household.steps, "diary": household.diary}
    world, faults = prepare(seed, nodes, seconds, only=only, profile=profile)

    def play():
        world.run_until(seconds * 1000)
        settle(world)
        last_phase.play()
        check_linearizability(world)

    with closing(world), PROFILES[profile].last_phase(world, seconds) as last_phase:
        result = _play(world, faults.kinds, play, record)
    return result | {"profile": profile, "expired": sorted(last_phase.expired)}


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
            recorder.note("%s does not hold: %s" % (broken.property, broken.facts))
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
        "operations": len(world.proposals) + len(world.readings),
        "hash": world.hash(),
    }
    if broken is not None:
        result["violation"] = vars(broken)
    return result


def _limits(seed, nodes):
    """Return small log limits, so that most runs take many snapshots, some in several chunks."""
    random = Random("%d/limits" % seed)
    return {
        "snapshot_entries": random.choice((4, 8, 16, 64)),
        "keep_entries": random.choice((0, 2, 16)),
        "log_bytes": random.choice((1024, 8192)),
        "window": random.choice((4, 64)),
        **random.choice(_CAPACITIES),
        # Short timers, so that a run has many membership changes.
        "planned_voters": min(VOTERS_MAX, random.choice((nodes, nodes, max(1, nodes - 2))) | 1),
        "promote_ms": random.choice((100, 500, 2000)),
        "replace_ms": random.choice((1000, 3000, 60_000)),
        "bootstrap_ms": 1000,
    }


def fuzz(
    runs: int,
    nodes: int = 0,
    seconds: float = FAULTS_S,
    first_seed: int = 1,
    profile: str = "",
) -> dict:
    """Run `runs` seeds from `first_seed` on, on all cores, and stop at the first violation.

    The other arguments are those of `prepare`. Progress and errors go to standard error.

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
        _print_progress("broken: %(property)s, at %(at_ms).3f ms: %(facts)s" % violation)
        _print_progress("to run it again: %(replay)s" % violation)
        _print_progress(
            "to see it: add '--record run.raftlog', then run 'raftnow replay run.raftlog'"
        )
        shrink = violation["replay"].replace("make sim", "make shrink")
        _print_progress("to get a short scenario: %s > new.txt" % shrink)
    return report


def _print_progress(text):
    print(text, file=sys.stderr, flush=True)
