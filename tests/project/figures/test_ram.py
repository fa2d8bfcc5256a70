"""`make ram`: how much of a board's heap the firmware needs."""

import faulthandler
import re

import pytest

from raftnow.tools.app import chips
from tests.rigs.ram.board import FIRST_AREA_BYTES, second_area_bytes
from tests.rigs.ram.leaks import Repetitions
from tests.rigs.ram.life import APP, Case, Overload

pytestmark = [pytest.mark.slow, pytest.mark.needs("images", "compiler")]

WARM_UP_ROUNDS = 5
# A round takes up to 4 s of CPU time, so these fit into 15 minutes with a margin.
ROUNDS = 150
SAMPLES = 10


@pytest.mark.nightly
def test_app_with_too_many_tasks_or_data_is_stopped_and_runs_again_without_a_node_restart():
    """`Overload` raises if the board restarts, or if the app does not write again."""
    overload = Overload(Case(0, tasks=1), [("tasks", 200), ("held", 50_000)], lambda text: None)
    for cause in ("tasks = 200", "held = 50000"):
        assert re.match(r"app.py line \d+ ran out of memory", overload.messages[cause])


def test_lock_ends_its_tasks_in_a_full_heap_without_a_node_restart():
    case = Case(0, nodes=3, tasks=1, is_ordinary=True, also_runs=APP.with_name("timeout_app.py"))

    overload = Overload(case, [("tasks", 200), ("held", 50_000)], lambda text: None)

    assert re.findall(r"pump (\w+)", overload.chip.output())[:4] == ["on", "off", "on", "off"]


def test_heap_of_an_esp32_is_smaller_if_the_node_may_use_a_router():
    without_router = FIRST_AREA_BYTES + second_area_bytes(uses_router=False)
    with_router = FIRST_AREA_BYTES + second_area_bytes(uses_router=True)

    assert round(without_router, -3) == 121_000
    assert round(with_router, -3) == 114_000


@pytest.mark.parametrize("uses_router", [False, True])
def test_heap_of_an_esp32_gains_what_its_model_says_from_bluetooth(uses_router):
    model = chips.MODELS[chips.ESP32]

    heap_bytes = FIRST_AREA_BYTES + second_area_bytes(uses_router, keeps_bluetooth=False)

    assert round(heap_bytes / 1000) == model.heap_kb + model.bluetooth_kb


@pytest.mark.nightly
def test_an_old_board_leaks_nothing_through_pushes_failures_locks_elections_and_snapshots():
    """One block of 16 bytes in each round would exceed the limit. Each round ends with a write."""
    faulthandler.cancel_dump_traceback_later()  # This test is long, and the rig has its own limits.
    free_bytes = Repetitions(WARM_UP_ROUNDS + ROUNDS, print).free_bytes[WARM_UP_ROUNDS:]

    # A collection may come while a frame or a write is being handled, so take the best of a few.
    grown_bytes = max(free_bytes[:SAMPLES]) - max(free_bytes[-SAMPLES:])
    assert grown_bytes < 1024
