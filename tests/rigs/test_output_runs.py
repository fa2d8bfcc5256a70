"""Fuzz runs with careless apps. The mutant catalogue has more bugs that their check must find."""

import pytest

from raftnow.tools.sim.board.apps import SimulatedPlatform
from rigs.fuzz import campaign, output_runs

pytestmark = pytest.mark.slow


def test_correct_firmware_passes_reproducibly():
    result = campaign.run(1, 3, 10, profile="outputs")
    assert result["ok"] and result["locks"], result
    assert campaign.run(1, 3, 10, profile="outputs")["hash"] == result["hash"]


def test_firmware_that_ends_without_stopping_its_app_is_detected(monkeypatch):
    monkeypatch.setattr(SimulatedPlatform, "halt", lambda self, crash: None)
    results = (campaign.run(seed, 3, 5, profile="outputs") for seed in range(1, 20))
    assert any(
        one.get("violation", {}).get("property") == output_runs.ONE_OUTPUT for one in results
    )
