"""A test's verdict follows from the app's timeline, in whichever style the app is written."""

import random

import pytest

from tests.rigs.fuzz.timelines import mistake


@pytest.mark.parametrize("draw", range(40))
@pytest.mark.costly(fast_cases=2)
@pytest.mark.repeated(daily_cases=8)
def test_verdict_follows_from_a_random_timeline(draw):
    assert not mistake(random.getrandbits(30))
