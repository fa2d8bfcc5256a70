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
    assert replayed.modules["raft.core"] > 1000 and "firmware.cluster" in replayed.modules


def test_gateway_leaves_heap_for_apps():
    taken = measure.gateway_memory()
    assert 1000 < taken["gateway_bytes"] < taken["active_gateway_bytes"]
    assert all(size <= measure.LIMITS[name] for name, size in taken.items())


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
