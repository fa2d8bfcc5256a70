"""Fuzz runs in which apps call the API. The mutant catalogue shows that their checks can fail."""

import itertools

import pytest

from rigs.fuzz import campaign
from rigs.fuzz.profiles import profile_of


@pytest.mark.slow
def test_correct_api_passes_reproducibly_as_part_of_the_campaign():
    seed = next(seed for seed in itertools.count(0, 3) if profile_of(seed) == "api")  # three nodes
    result = campaign.run(seed)
    assert result["ok"], result["violation"]
    assert campaign.run(seed, profile="api")["hash"] == result["hash"]
