"""`make ram`: how much of a board's heap the firmware needs."""

import re

import pytest

from rigs.chip.interpreter import OfficialInterpreter, ProgramError, with_firmware
from rigs.ram import measure
from rigs.ram.board import FIRST_AREA_BYTES, second_area_bytes
from rigs.ram.life import Case, Overload

pytestmark = [pytest.mark.slow, pytest.mark.needs("images")]


@pytest.fixture(scope="module")
def simulation():
    return measure.MeasuredCluster(measure.PROFILES["full"], idle_ms=1000, writes=2)


def test_replay_on_the_official_image_matches_the_simulator(simulation):
    """`Replayed` raises if the node diverges."""
    replayed = measure.Replayed(simulation, next(iter(simulation.traces)))
    assert replayed.peak > replayed.heap > replayed.code > 10_000
    assert replayed.modules["raft.core"] > 1000 and "firmware.api.cluster" in replayed.modules


def test_app_with_too_many_tasks_or_data_is_stopped_and_runs_again_without_a_node_restart():
    """`Overload` raises if the board restarts, or if the app does not write again."""
    life = Overload(Case(0, tasks=1), [("tasks", 200), ("held", 50_000)], lambda text: None)
    for way in ("tasks = 200", "held = 50000"):
        assert re.match(r"app.py line \d+ ran out of memory", life.messages[way])


def test_heap_of_an_esp32_leaves_wifi_more_if_the_node_may_use_a_router():
    plain, with_router = (FIRST_AREA_BYTES + second_area_bytes(uses) for uses in (False, True))
    assert (round(plain, -3), round(with_router, -3)) == (121_000, 112_000)


def test_heap_is_watched_after_each_collection():
    source = (
        b"import gc\na, b = bytearray(4000), bytearray(9000)\ngc.collect()\na = 0\ngc.collect()\n"
    )
    seen = []
    with OfficialInterpreter(with_firmware({"free.py": source}), 30_000) as chip:
        chip.watch_heap(lambda *sizes: seen.append(sizes))
        chip.run("free")
    (free, block), (more_free, same_block) = seen
    assert block == same_block <= free < 17_000 and more_free - free in range(4000, 4100)


def test_heap_grows_by_as_much_as_it_is_offered():
    source = b"held = []\nwhile True:\n    held.append(bytearray(9000))\n    print(len(held))\n"
    taken = []
    with OfficialInterpreter(with_firmware({"hoard.py": source}), 30_000) as chip:
        chip.offer_memory(lambda: 30_000 - sum(taken), taken.append)
        with pytest.raises(ProgramError, match=r"(?s)\b6\s+Traceback.*MemoryError"):
            chip.run("hoard")


def test_diverging_replay_is_detected(simulation):
    node_id, trace = next(iter(simulation.traces.items()))
    trace.lines[-1]["sent"] += 1
    with pytest.raises(ProgramError, match="differently from the simulator"):
        measure.Replayed(simulation, node_id)
