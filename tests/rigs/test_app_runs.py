"""Fuzz runs with apps and the gateway detect a broken timer. `make fuzz` has the passing ones."""

import pytest

from raftnow.firmware.services.gateway import gateway
from raftnow.tools.sim.liveness import settle
from raftnow.tools.sim.world import World
from rigs.fuzz import campaign
from rigs.fuzz.app_runs import PLANS

NEVER_MS = 1 << 29


@pytest.mark.slow
def test_gateway_that_never_retries_is_detected(monkeypatch):
    monkeypatch.setattr(gateway, "_RETRY_MS", NEVER_MS)
    result = campaign.run(PLANS.index((1, "no_router")), profile="apps")
    assert "a change from the broker" in result["violation"]["facts"]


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
