"""Costly tests are divided between the fast and the slow tests, and none is lost."""

import time

import pytest

from tests import conftest

TESTS = """
import pytest

@pytest.mark.costly(fast_cases=3)
@pytest.mark.parametrize("seed", range(5))
def test_seeds(seed): pass

@pytest.mark.costly
def test_long(): pass
"""


@pytest.mark.parametrize(
    ("selection", "names"),
    [
        ("not slow", ["test_seeds[0]", "test_seeds[2]", "test_seeds[4]"]),
        ("slow", ["test_seeds[1]", "test_seeds[3]", "test_long"]),
    ],
)
def test_each_case_is_either_fast_or_slow(pytester, selection, names):
    pytester.makeini("[pytest]\nmarkers =\n slow\n costly")
    pytester.makepyfile(TESTS)
    options = "--collect-only", "-q", "-m", selection, "--disable-plugin-autoload"

    result = pytester.runpytest_inprocess(*options, plugins=[conftest])

    assert [line.partition("::")[2] for line in result.outlines if "::" in line] == names


@pytest.mark.costly
def test_costly_test_keeps_simulated_time():
    began_ns = time.monotonic_ns()
    time.sleep(1)

    assert time.monotonic_ns() - began_ns == 1_000_000_000
