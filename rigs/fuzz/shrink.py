"""Reduce a failing fuzz run to a short scenario.

The run is first transcribed as scenario commands (`Transcript`). Then ever smaller groups of
commands are removed, as long as the same invariant is still violated (ddmin; Zeller and
Hildebrandt, 2002). Timeouts, loss and delay depend on the seed and on all earlier frames, so each
attempt tries several seeds. A household's run loses its steps and its features instead.
"""

import textwrap
import time
from functools import partial

from raftnow.tools.sim.actions.forms import CommandError, milliseconds
from raftnow.tools.sim.scenario.runner import ScenarioRunner, run_line
from raftnow.tools.sim.workloads.histories import LINEARIZABILITY, check_linearizability
from raftnow.tools.sim.workloads.liveness import settle
from raftnow.tools.sim.world import BOOT_SPREAD_MS, World
from rigs.fuzz import campaign
from rigs.fuzz.profiles import FAULTS_S, plan_run
from rigs.fuzz.runs import FaultRun, Plan

LIMIT_S = 600
_SLACK_US = 1_000_000  # with fewer commands, the violation may occur this much later
_SEEDS = 4  # seeds that are tried for each attempt
_WIDTH = 96
_NO_VIOLATION = "seed %d violates no invariant: choose a seed that fails in 'make fuzz'"


class NotShrunk(Exception):
    """The run cannot be shrunk. The message says why."""


class _Failure:
    """A violation and the scenario that reproduces it.

    Attributes:
        options: The options of the scenario's first command.
        actions: [(time_us, command)].
        settles: Whether all faults are healed at the end.
    """

    def __init__(self, options, actions, settles, violation):
        self.options = options
        self.actions = actions
        self.settles = settles
        self.violation = violation

    def breaks(self, options=None, actions=None, seeds=1):
        """Try these options and actions with up to `seeds` seeds. If the same invariant is
        violated, keep them and return True.
        """
        options = options or self.options
        actions = self.actions if actions is None else actions
        for more in range(seeds):
            thrown = {**options, "seed": options["seed"] + more}
            violation, done = self._played(thrown, actions)
            if violation is not None and violation.property == self.violation.property:
                self.options = thrown
                self.actions = done
                self.violation = violation
                self.settles &= len(done) == len(actions)
                return True
        return False

    def _played(self, options, actions):
        """Play the scenario, and return (the Violation or None, the actions before it)."""
        runner = ScenarioRunner()
        done = []
        try:
            run_line(runner, nodes_line(options))
        except CommandError:
            return None, done  # a setting that another one depends on was removed

        def go():
            for action in actions:
                if action[0]:
                    runner.world.run_until(action[0] / 1000)
                done.append(action)
                run_line(runner, action[1])
            if self.settles:
                run_line(runner, "settle")
            else:
                runner.world.run_until(self.violation.at_ms + _SLACK_US / 1000)
            if self.violation.property == LINEARIZABILITY:
                check_linearizability(runner.world)

        return campaign.catch_violation(runner.world, go), done

    def text(self, seed):
        """Return the text of the scenario file."""
        violation = self.violation
        moral = f"Moral: (say it) {violation.property}: {violation.facts}"
        lines = ["# Seed %d: %s" % (seed, violation.property), "#"]
        lines += textwrap.wrap(moral, _WIDTH, initial_indent="# ", subsequent_indent="#   ")
        lines += ["# Source: simulator, seed %d." % seed, "", nodes_line(self.options)]
        now_us = 0
        for at_us, line in self.actions:
            if at_us > now_us:
                lines.append("run " + milliseconds((at_us - now_us) / 1000))
                now_us = at_us
            lines.append(line)
        if self.settles:
            lines.append("settle")
        else:
            lines.append("run %dms" % (violation.at_ms - now_us / 1000 + 1))
        return "\n".join([*lines, "check", "----"]) + "\n"


def nodes_line(options):
    """Return the first command of a scenario, for a World with these options."""
    options = dict(options)
    words = ["nodes", "%d" % options.pop("nodes")]
    if not options.pop("joined", True):
        words.append("blank")
    settings = options.pop("settings", {})
    return " ".join(
        words + ["{}={}".format(*pair) for pair in (*options.items(), *settings.items())]
    )


def shrink(
    seed,
    nodes=0,
    seconds: float = FAULTS_S,
    limit_s: float = LIMIT_S,
    on_progress=None,
    profile="",
):
    """Return a short scenario that violates the same invariant as the run of `seed`.

    The search stops after `limit_s` seconds.

    Raises:
        NotShrunk: The run violates no invariant, or does not when it is played as a scenario.
        ValueError: There is no such profile.
    """
    on_progress = on_progress or (lambda text: None)
    until_s = time.monotonic() + limit_s
    plan = plan_run(seed, nodes, seconds, profile=profile)
    if plan.profile == "household":
        return _shrink_household(seed, nodes, seconds, until_s, on_progress)
    scenario = _told(plan)
    on_progress("%d actions: %s" % (len(scenario.actions), scenario.violation))
    if not scenario.breaks():
        raise NotShrunk("seed %d violates an invariant, but not when played as a scenario" % seed)
    for tried in _smaller(scenario):
        if time.monotonic() > until_s:
            break
        if scenario.breaks(**tried, seeds=_SEEDS):
            on_progress(
                "%d actions, at %.0f ms" % (len(scenario.actions), scenario.violation.at_ms)
            )
    return scenario.text(seed)


def _shrink_household(seed, nodes, seconds, until_s, on_progress):
    """Return the diary of a run with fewer steps and features, and the command that plays it."""

    def played(only=""):
        return campaign.run(seed, nodes, seconds, only=only, profile="household")

    result = played()
    if result["ok"]:
        raise NotShrunk(_NO_VIOLATION % seed)
    kept = [*result["faults"], *map(str, result["steps"])]
    untried = list(kept)
    while untried and time.monotonic() < until_s:
        word = untried.pop()
        fewer = [other for other in kept if other != word]
        attempt = played(",".join(fewer) or "0")  # there is no step 0
        if (
            not attempt["ok"]
            and attempt["violation"]["property"] == result["violation"]["property"]
        ):
            result = attempt
            kept = fewer
            untried = list(fewer)
            on_progress("it fails with only " + ",".join(kept))
    ending = "broken: {property}: {facts}\nto run it again: {replay}".format(**result["violation"])
    return "\n".join([*result["diary"], ending])


def _told(plan: Plan) -> _Failure:
    if plan.setup.new_world is not World:
        raise NotShrunk(f"a run of the profile '{plan.profile}' cannot be shrunk: use 'make sim'")
    seed = plan.seed
    actions = []
    world = FaultRun(plan, actions).world
    options = {"seed": seed, "boot_spread_ms": BOOT_SPREAD_MS, **plan.world_options()}
    if world.timing is not None:
        options["mhz"] = world.timing.mhz
    violation = campaign.catch_violation(world, lambda: world.run_until(plan.seconds * 1000))
    if violation is not None:
        return _Failure(options, actions, False, violation)
    told = list(actions)
    for rest in (settle, check_linearizability):
        violation = violation or campaign.catch_violation(world, partial(rest, world))
    if violation is not None:
        return _Failure(options, told, True, violation)
    if not campaign.run(seed, plan.nodes, plan.seconds, profile=plan.profile)["ok"]:
        text = "seed %d fails in its last phase, which cannot be shrunk: use 'make sim'"
        raise NotShrunk(text % seed)
    raise NotShrunk(_NO_VIOLATION % seed)


def _smaller(scenario):
    """Yield smaller candidates: without one kind of command; without a half of the commands, a
    quarter, and so on; and without single options.
    """
    commands = [line.split()[0] for _, line in scenario.actions]
    for command in sorted(set(commands), key=commands.count, reverse=True):
        yield {
            "actions": [action for action in scenario.actions if action[1].split()[0] != command]
        }
    size = len(scenario.actions)
    while size:
        before = at = len(scenario.actions)
        while at > 0:
            # Start at the end, because later commands depend on earlier ones.
            at = max(0, min(at, len(scenario.actions)) - size)
            yield {"actions": scenario.actions[:at] + scenario.actions[at + size :]}
        if len(scenario.actions) == before:
            size //= 2
    for name in ("boot_spread_ms", "drift_ppm"):
        yield {"options": {**scenario.options, name: 0}}
    for name in tuple(scenario.options["settings"]):
        settings = dict(scenario.options["settings"])
        del settings[name]
        yield {"options": {**scenario.options, "settings": settings}}
