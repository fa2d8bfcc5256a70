"""The shell of `make boards` says when the computer is too busy for its boards."""

import time

from tests.rigs.blank.pace import PaceMonitor
from tests.rigs.simulated_time.clock import simulated_time


def warnings_in_30_s(clock, real_s, is_flashing=False):
    """`real_s` converts the seconds that have passed on the boards' `clock` to real ones."""
    warnings = []
    began_s = time.monotonic()
    monitor = PaceMonitor(
        clock, warnings.append, lambda: is_flashing, lambda: real_s(time.monotonic() - began_s)
    )
    clock.add(monitor)
    time.sleep(30)
    clock.remove(monitor)
    return warnings


def test_a_busy_computer_is_named_once():
    with simulated_time() as clock:
        (warning,) = warnings_in_30_s(clock, lambda boards_s: 2 * boards_s)

    assert "they only take longer" in warning
    assert "50%" in warning


def test_the_pause_for_a_boot_is_not_blamed_on_the_computer():
    with simulated_time() as clock:
        warnings = warnings_in_30_s(clock, lambda boards_s: boards_s + (5 if boards_s > 2 else 0))

    assert warnings == []


def test_slow_flashing_is_not_blamed_on_the_computer():
    with simulated_time() as clock:
        warnings = warnings_in_30_s(clock, lambda boards_s: 2 * boards_s, is_flashing=True)

    assert warnings == []
