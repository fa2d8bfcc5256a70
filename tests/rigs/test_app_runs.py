"""Fuzz runs with apps and the gateway reach their timers, and detect a broken one."""

import pytest

from raftnow.firmware.api import runner
from raftnow.firmware.services.gateway import gateway
from raftnow.tools.sim.liveness import settle
from raftnow.tools.sim.world import World
from rigs.fuzz import campaign
from rigs.fuzz.app_runs import PLANS, TIMERS

NEVER_MS = 1 << 29
SINGLE_NODE_SEED = 0


@pytest.mark.slow
def test_a_correct_cluster_passes_and_every_timer_expires():
    missing = set(TIMERS)
    for seed in range(2 * len(PLANS)):
        result = campaign.run(seed, profile="apps")
        assert result["ok"], result["violation"]
        missing -= set(result["expired"])
        if not missing:
            return
    pytest.fail("never expired: %s" % missing)


@pytest.mark.slow
def test_app_that_never_becomes_stable_is_detected(monkeypatch):
    monkeypatch.setattr(runner, "_STABLE_MS", NEVER_MS)
    result = campaign.run(SINGLE_NODE_SEED, profile="apps")
    assert result["ok"] and "app_stable" not in result["expired"]


@pytest.mark.slow
def test_gateway_that_never_retries_is_detected_reproducibly(monkeypatch):
    monkeypatch.setattr(gateway, "_RETRY_MS", NEVER_MS)
    first = campaign.run(SINGLE_NODE_SEED, profile="apps")
    assert "a change from the broker" in first["violation"]["facts"]
    assert campaign.run(SINGLE_NODE_SEED, profile="apps")["hash"] == first["hash"]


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
