"""Fuzz runs in which apps call the API. The mutant catalogue shows that their checks can fail."""

import itertools

import pytest

from rigs.fuzz import campaign, expiry_runs
from rigs.fuzz.profiles import profile_of


@pytest.mark.slow
def test_correct_api_passes_reproducibly_as_part_of_the_campaign():
    seed = next(seed for seed in itertools.count(0, 3) if profile_of(seed) == "api")  # three nodes
    result = campaign.run(seed)
    assert result["ok"], result["violation"]
    assert campaign.run(seed, profile="api")["hash"] == result["hash"]


@pytest.mark.slow
def test_correct_api_passes_with_ttls_timeouts_and_events():
    result = campaign.run(1, 3, 10, profile="expiry")
    assert result["ok"], result["violation"]


@pytest.mark.slow
def test_events_that_are_counted_by_repeating_an_add_are_detected(monkeypatch):
    recipe = expiry_runs.recipe()
    naive = {"count_event": lambda cluster, key: recipe["retry"](cluster.add, key)}
    monkeypatch.setattr(expiry_runs, "recipe", lambda: recipe | naive)
    results = (campaign.run(seed, 3, 1, only="delay", profile="expiry") for seed in range(1, 9))
    assert any(one.get("violation", {}).get("property") == "api events" for one in results)
