"""Marks that divide the tests among `make test`, `make test-all` and `make nightly`."""

from collections.abc import Iterable

import pytest


def slow_except(fast: Iterable, cases: Iterable) -> list:
    """Return `cases` for `parametrize`. Each case that is not in `fast` is marked as slow."""
    return [case if case in fast else pytest.param(case, marks=pytest.mark.slow) for case in cases]


def nightly_except(daily: Iterable, cases: Iterable) -> list:
    """Return the `cases` of a slow test. Each that is not in `daily` is left to `make nightly`."""
    mark = pytest.mark.nightly
    return [case if case in daily else pytest.param(case, marks=mark) for case in cases]


def defer_costly(items: Iterable[pytest.Item]) -> None:
    """Mark the `costly` tests as slow.

    With `costly(fast_cases=n)`, n cases stay fast, evenly spread from the first case to the last.
    """
    cases_by_function: dict[str, list[pytest.Item]] = {}
    for item in items:
        if item.get_closest_marker("costly") and not item.get_closest_marker("slow"):
            function, _, _ = item.nodeid.partition("[")
            cases_by_function.setdefault(function, []).append(item)

    for cases in cases_by_function.values():
        fast_count = cases[0].get_closest_marker("costly").kwargs.get("fast_cases", 0)
        # For example, 3 fast cases among 11 are at the positions 0, 5 and 10.
        last_position = len(cases) - 1
        gaps = max(1, fast_count - 1)
        fast_positions = {number * last_position // gaps for number in range(fast_count)}
        for position, case in enumerate(cases):
            if position not in fast_positions:
                case.add_marker(pytest.mark.slow(is_only_costly=True))


def runs_like_a_fast_test(item: pytest.Item) -> bool:
    """Return whether the test gets simulated time and short waits."""
    slow = item.get_closest_marker("slow")
    # `defer_costly` sets `is_only_costly`. Such a test is deferred, but otherwise treated as fast.
    return slow is None or "is_only_costly" in slow.kwargs
