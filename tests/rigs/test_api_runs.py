"""Fuzz runs in which apps call the API. The mutant catalogue shows that their checks can fail."""

import pytest

from rigs.fuzz import campaign, expiry_runs


@pytest.mark.slow
def test_correct_api_passes_reproducibly():
    """This profile has all that the profile `api` has."""
    result = campaign.run(1, 3, 10, profile="expiry")
    assert result["ok"], result["violation"]
    assert campaign.run(1, 3, 10, profile="expiry")["hash"] == result["hash"]


@pytest.mark.slow
def test_events_that_are_counted_by_repeating_an_add_are_detected(monkeypatch):
    recipe = expiry_runs.recipe()
    naive = {"count_event": lambda cluster, key: recipe["retry"](cluster.add, key)}
    monkeypatch.setattr(expiry_runs, "recipe", lambda: recipe | naive)
    results = (campaign.run(seed, 3, 1, only="delay", profile="expiry") for seed in range(1, 9))
    assert any(one.get("violation", {}).get("property") == "api events" for one in results)
