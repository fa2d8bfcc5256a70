"""The kinds of killers: scenarios, portable tests, and fuzz runs without and with the API."""

import functools
import importlib

from raftnow.tools.sim import campaign
from rigs import api_runs, scenarios

SEEDS = 120  # at most this many fuzz runs are tried, until one violates the invariant
SEED_S = 15
_NODES = (3, 5)


def scenario(name):
    """Play a scenario, and return what is wrong with its output, or None."""
    scenario = scenarios.named(name)
    if scenario.played() != scenario.text:
        return "prints something else"
    return None


def portable(name):
    """Run a test of tests/portable/, which raises if it fails."""
    module, _, test = name.rpartition(".")
    getattr(importlib.import_module("tests.portable." + module), test)()


def seeds(name, run=campaign.run):
    """Fuzz until this invariant, or `any`, is violated. Return the seed and invariant, or None."""
    wanted = name.replace("_", " ")
    for seed in range(1, SEEDS + 1):
        broken = _broken_by(seed, run)
        if broken is not None and wanted in (broken, "any"):
            return "seed %d: %s" % (seed, broken)
    return None


def api_seeds(name: str) -> str | None:
    """As `seeds`, with apps that call the API."""
    return seeds(name, api_runs.run)


@functools.cache
def _broken_by(seed, run):
    result = run(seed, _NODES[seed % 2], SEED_S)
    return None if result["ok"] else result["violation"]["property"]


def run_killer(killer):
    """Run a killer, and return (whether it detected a bug, what it reported)."""
    kind, colon, name = killer.partition(":")
    try_it = (
        {"portable": portable, "seeds": seeds, "api_seeds": api_seeds}[kind] if colon else scenario
    )
    try:
        seen = try_it(name if colon else killer)
    except Exception as error:
        text = (str(error).splitlines() or [""])[0]
        seen = "%s: %s" % (type(error).__name__, text[:160])
    return seen is not None, seen
