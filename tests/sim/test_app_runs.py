"""Fuzz runs with apps and the gateway reach their timers, and detect a broken one."""

import pytest

from raftnow.firmware.apps import runner
from raftnow.firmware.gateway import gateway
from raftnow.tools.sim import campaign
from raftnow.tools.sim.faults import settle
from raftnow.tools.sim.world import World
from rigs import app_runs
from rigs.app_runs import EVERY, FIRST_SEED, PLANS, TIMERS

NEVER_MS = 1 << 29


def run_without_expiries(seed: int, nodes: int, seconds: float) -> dict:
    return {"ok": True, "expired": ["reached"], **dict.fromkeys(campaign._SUMS, 1)}


def test_a_campaign_fails_if_a_timer_never_expires():
    report = campaign.fuzz(1000, one_run=run_without_expiries, timers=("reached", "missed"))
    assert not report["ok"] and report["rare"] == ["missed"]


@pytest.mark.slow
def test_a_correct_cluster_passes_and_every_timer_expires():
    missing = set(TIMERS)
    for number in range(2 * len(PLANS)):
        result = app_runs.run(FIRST_SEED + number * EVERY)
        assert result["ok"], result["violation"]
        missing -= set(result["expired"])
        if not missing:
            return
    pytest.fail("never expired: %s" % missing)


@pytest.mark.slow
def test_app_that_never_becomes_stable_is_detected(monkeypatch):
    monkeypatch.setattr(runner, "_STABLE_MS", NEVER_MS)
    result = app_runs.run(FIRST_SEED)
    assert result["ok"] and "app_stable" not in result["expired"]


@pytest.mark.slow
def test_gateway_that_never_retries_is_detected_reproducibly(monkeypatch):
    monkeypatch.setattr(gateway, "_RETRY_MS", NEVER_MS)
    first = app_runs.run(FIRST_SEED)
    assert "a change from the broker" in first["violation"]["facts"]
    assert app_runs.run(FIRST_SEED, first["nodes"])["hash"] == first["hash"]


def test_final_write_is_repeated_if_its_node_restarts():
    """An app may call machine.reset() after the faults are healed. That was a false alarm."""
    world = World(1, nodes=3)
    propose = world.propose

    def propose_and_restart(node_id, command):
        world.propose = propose
        proposal = propose(node_id, command)
        world.reset(node_id)
        return proposal

    world.propose = propose_and_restart
    settle(world)
    assert world.propose == propose
