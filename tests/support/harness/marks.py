"""Marks that divide the tests among `make test`, `make test-all` and `make nightly`."""

from collections.abc import Iterable, Iterator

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
    fast = [item for item in items if not item.get_closest_marker("slow")]
    for case in _surplus_cases(fast, "costly", "fast_cases"):
        case.add_marker(pytest.mark.slow(is_only_costly=True))


def defer_repeated(items: Iterable[pytest.Item]) -> None:
    """Leave the slow cases of a `repeated(daily_cases=n)` test to `make nightly`, except for n."""
    daily = [
        item
        for item in items
        if item.get_closest_marker("slow") and not item.get_closest_marker("nightly")
    ]
    for case in _surplus_cases(daily, "repeated", "daily_cases"):
        case.add_marker(pytest.mark.nightly)


def _surplus_cases(items: Iterable[pytest.Item], mark: str, argument: str) -> Iterator[pytest.Item]:
    """Yield the cases of each test with `mark`, except for as many as its `argument` says."""
    cases_by_function: dict[str, list[pytest.Item]] = {}
    for item in items:
        if item.get_closest_marker(mark):
            function, _, _ = item.nodeid.partition("[")
            cases_by_function.setdefault(function, []).append(item)

    for cases in cases_by_function.values():
        marker = cases[0].get_closest_marker(mark)
        assert not marker.args, f"write {mark}({argument}=...)"
        kept_count = marker.kwargs.get(argument, 0)
        # For example, 3 cases among 11 are kept at the positions 0, 5 and 10.
        last_position = len(cases) - 1
        gaps = max(1, kept_count - 1)
        kept_positions = {number * last_position // gaps for number in range(kept_count)}
        yield from (case for position, case in enumerate(cases) if position not in kept_positions)


def runs_like_a_fast_test(item: pytest.Item) -> bool:
    """Return whether the test gets simulated time and short waits."""
    slow = item.get_closest_marker("slow")
    # `defer_costly` sets `is_only_costly`. Such a test is deferred, but otherwise treated as fast.
    return slow is None or "is_only_costly" in slow.kwargs
