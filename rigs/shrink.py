"""Makes a short scenario of a failing run of the fuzzer.

First the run is written as lines of a scenario (`World.transcript`). Then lines are removed, many
at a time and later fewer, as long as the same property still breaks (ddmin by Zeller and
Hildebrandt, 2002). Timeouts, loss and delay depend on the seed and on all frames before: so each
attempt tries several seeds."""

import textwrap
import time
from functools import partial

from raftnow.tools.sim import campaign
from raftnow.tools.sim.faults import settle
from raftnow.tools.sim.histories import LINEARIZABILITY, check_linearizability
from raftnow.tools.sim.scenario_parser import CommandError, milliseconds
from raftnow.tools.sim.scenario_runner import ScenarioRunner, run_line
from raftnow.tools.sim.world import BOOT_SPREAD_MS

LIMIT_S = 600
_SLACK_US = 1_000_000  # with fewer lines, the property may break this much later
_SEEDS = 4  # seeds that are tried for each attempt
_WIDTH = 96


class NotShrunk(Exception):
    """The run cannot be shrunk; the text says why."""


class _Failure:
    """A violation and the scenario that shows it: `options` of its first line, `actions` [(time_us,
    line)], and whether everything is repaired at the end (`settles`)."""

    def __init__(self, options, actions, settles, violation):
        self.options = options
        self.actions = actions
        self.settles = settles
        self.violation = violation

    def breaks(self, options=None, actions=None, seeds=1):
        """Try these options and actions instead, with up to `seeds` seeds. If the same property
        breaks, keep them and return True."""
        options = options or self.options
        actions = self.actions if actions is None else actions
        for more in range(seeds):
            thrown = {**options, "seed": options["seed"] + more}
            violation, done = self._played(thrown, actions)
            if violation is not None and violation.property == self.violation.property:
                self.options, self.actions, self.violation = thrown, done, violation
                self.settles &= len(done) == len(actions)
                return True
        return False

    def _played(self, options, actions):
        """(Violation or None, the actions before it)"""
        runner, done = ScenarioRunner(), []
        try:
            run_line(runner, nodes_line(options))
        except CommandError:
            return None, done  # a setting is missing that another one needs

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

        return campaign.broken_in(runner.world, go), done

    def text(self, seed):
        """The scenario as text."""
        violation = self.violation
        moral = "Moral: (say it) %s: %s" % (violation.property, violation.facts)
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
    """The first line of a scenario, for a World with these options."""
    options = dict(options)
    words = ["nodes", "%d" % options.pop("nodes")]
    if not options.pop("joined", True):
        words.append("blank")
    settings = options.pop("settings", {})
    return " ".join(words + ["%s=%s" % pair for pair in (*options.items(), *settings.items())])


def shrink(
    seed, nodes=0, seconds: float = campaign.FAULTS_S, limit_s: float = LIMIT_S, on_progress=None
):
    """The text of a short scenario that breaks the same property as the run of `seed`.

    `limit_s`: stop trying after this time. Raises NotShrunk if the run breaks no property, or does
    not break it as a scenario.
    """
    on_progress = on_progress or (lambda text: None)
    until_s = time.monotonic() + limit_s
    scenario = _told(seed, nodes, seconds)
    on_progress("%d actions: %s" % (len(scenario.actions), scenario.violation))
    if not scenario.breaks():
        raise NotShrunk("seed %d breaks a property, but not if it is played as a scenario" % seed)
    for tried in _smaller(scenario):
        if time.monotonic() > until_s:
            break
        if scenario.breaks(**tried, seeds=_SEEDS):
            on_progress(
                "%d actions, at %.0f ms" % (len(scenario.actions), scenario.violation.at_ms)
            )
    return scenario.text(seed)


def _told(seed, nodes, seconds):
    actions = []
    world, _ = campaign.prepare(seed, nodes, seconds, transcript=actions)
    options = {"seed": seed, "boot_spread_ms": BOOT_SPREAD_MS, **campaign.drawn(seed, nodes)}
    violation = campaign.broken_in(world, lambda: world.run_until(seconds * 1000))
    if violation is not None:
        return _Failure(options, actions, False, violation)
    told = list(actions)
    for rest in (settle, check_linearizability):
        violation = violation or campaign.broken_in(world, partial(rest, world))
    if violation is not None:
        return _Failure(options, told, True, violation)
    if campaign.endurance_seconds(seed, seconds) and not campaign.run(seed, nodes, seconds)["ok"]:
        text = "seed %d fails in its endurance phase, which is no scenario: use 'make sim'"
        raise NotShrunk(text % seed)
    raise NotShrunk("seed %d breaks nothing: choose a seed that fails in 'make fuzz'" % seed)


def _smaller(scenario):
    """What to try next: without all lines of one command; without a half of the lines, a quarter,
    and so on; without single options."""
    commands = [line.split()[0] for _, line in scenario.actions]
    for command in sorted(set(commands), key=commands.count, reverse=True):
        yield {
            "actions": [action for action in scenario.actions if action[1].split()[0] != command]
        }
    size = len(scenario.actions)
    while size:
        before = at = len(scenario.actions)
        while at > 0:
            # Begin at the end: later lines depend on earlier ones.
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
