"""`make ram`: how much of a board's heap the firmware needs."""

import pytest

from rigs.ram import measure
from rigs.ram.interpreter import OfficialInterpreter, ProgramError, with_firmware

pytestmark = [pytest.mark.slow, pytest.mark.needs("images")]


@pytest.fixture(scope="module")
def simulation():
    return measure.MeasuredCluster(measure.PROFILES["full"], idle_ms=1000, writes=2)


def test_replay_on_the_official_image_matches_the_simulator(simulation):
    """`Replayed` raises if the node diverges."""
    replayed = measure.Replayed(simulation, next(iter(simulation.traces)))
    assert replayed.peak > replayed.heap > replayed.code > 10_000
    assert replayed.modules["raft.core"] > 1000 and "firmware.api.cluster" in replayed.modules


def test_leader_and_gateway_survives_a_short_life_with_a_large_free_block():
    simulation = measure.MeasuredCluster(measure.PROFILES["full"], idle_ms=0, writes=0)
    simulation.live(0, is_short=True)
    heap = measure.replay_life(simulation, next(iter(simulation.traces)), has_gateway=True)
    assert heap and heap["after"][-1][1] >= measure.MINIMA["gateway_largest_block_bytes"]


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


def test_heap_grows_by_one_area_and_no_further():
    source = b"held = []\nwhile True:\n    held.append(bytearray(9000))\n    print(len(held))\n"
    with OfficialInterpreter(with_firmware({"hoard.py": source}), 30_000) as chip:
        chip.offer_second_area(30_000)
        with pytest.raises(ProgramError, match=r"(?s)\b6\s+Traceback.*MemoryError"):
            chip.run("hoard")


def test_diverging_replay_is_detected(simulation):
    node_id, trace = next(iter(simulation.traces.items()))
    trace.lines[-1]["sent"] += 1
    with pytest.raises(ProgramError, match="differently from the simulator"):
        measure.Replayed(simulation, node_id)
