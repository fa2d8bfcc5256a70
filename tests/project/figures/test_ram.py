"""`make ram`: how much of a board's heap the firmware needs."""

import re

import pytest

from tests.rigs.ram.board import FIRST_AREA_BYTES, second_area_bytes
from tests.rigs.ram.life import Case, Overload

pytestmark = [pytest.mark.slow, pytest.mark.needs("images", "compiler")]


def test_app_with_too_many_tasks_or_data_is_stopped_and_runs_again_without_a_node_restart():
    """`Overload` raises if the board restarts, or if the app does not write again."""
    overload = Overload(Case(0, tasks=1), [("tasks", 200), ("held", 50_000)], lambda text: None)
    for cause in ("tasks = 200", "held = 50000"):
        assert re.match(r"app.py line \d+ ran out of memory", overload.messages[cause])


def test_heap_of_an_esp32_is_smaller_if_the_node_may_use_a_router():
    without_router = FIRST_AREA_BYTES + second_area_bytes(uses_router=False)
    with_router = FIRST_AREA_BYTES + second_area_bytes(uses_router=True)

    assert round(without_router, -3) == 121_000
    assert round(with_router, -3) == 114_000
