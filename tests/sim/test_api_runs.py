"""Fuzz runs in which apps call the API. The mutant catalogue shows that their checks can fail."""

import pytest

from raftnow.firmware.store.api import StoreApi
from rigs import api_runs, app_runs


@pytest.mark.slow
def test_correct_api_passes_reproducibly_as_part_of_the_campaign():
    result = app_runs.run(api_runs.FIRST_SEED)
    assert result["ok"], result["violation"]
    assert api_runs.run(api_runs.FIRST_SEED)["hash"] == result["hash"]


@pytest.mark.slow
def test_add_that_returns_a_constant_is_detected(monkeypatch):
    add = StoreApi.add

    async def constant_add(*arguments):
        return 1 + 0 * await add(*arguments)

    monkeypatch.setattr(StoreApi, "add", constant_add)
    results = (api_runs.run(seed, 3, 10) for seed in range(1, 20))
    assert any(one.get("violation", {}).get("property") == "api tickets" for one in results)
