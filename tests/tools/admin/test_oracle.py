"""`status`, `app push` and the viewer tell the truth about random clusters."""

import random

import pytest

from tests.support.harness.marks import nightly_except
from tests.tools.admin.oracle import mistakes


@pytest.mark.slow
@pytest.mark.parametrize("draw", nightly_except(range(3), range(100)))
def test_verdicts_on_a_random_cluster_agree_with_experiments(draw):
    assert not mistakes(random.getrandbits(30))
