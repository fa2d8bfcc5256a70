"""The measurements on a stopped board."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from raftnow.client.connection.link import Link
from raftnow.client.connection.tasks import complete
from raftnow.client.usb.port_record import Port
from raftnow.firmware.store.kvstore import set_command
from raftnow.tools.flasher.hardware.serial import BoardError, CodeFailed, SerialBoard
from raftnow.tools.rates import airtime_us
from raftnow.tools.selftest import inspection
from tests.rigs.virtual.cluster import VirtualCluster
from tests.support.harness.waiting import WAIT_S

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards")]


def port_of(demo, node):
    return Port(demo.boards.port(demo.board(node)))


def test_each_time_is_measured_unless_its_step_fails(monkeypatch):
    monkeypatch.setattr(inspection, "_MEMORY", "1 // 0")
    with VirtualCluster("inspection", nodes=1, erase_us=20_000) as demo:
        found = inspection.inspect(port_of(demo, 1), cpu_mhz=240)

    chip, work, flash, heap = found.rows
    assert "at 240 MHz, MicroPython v1." in chip.value
    assert work.value.endswith(" ms")
    assert flash.value.startswith("20 ms, ")
    assert heap.value.startswith("left out: ZeroDivisionError")
    labels = [row.name for row in found.details if row.model.endswith(" ms")]
    assert len(set(labels)) == len(labels)
    for work in "leader: step", "leader: in Ack", "follower: out Ack", "follower: collect":
        assert any(label.startswith(work) for label in labels)


@pytest.mark.parametrize(
    "heap_bytes, is_released, gain", [(118_200, False, "nothing"), (149_500, True, "32 KB more")]
)
def test_heap_and_its_gain_from_bluetooth_are_in_the_unit_of_the_model(
    heap_bytes, is_released, gain
):
    memory = heap_bytes - 50_000, 50_000, is_released, [(0, 30_000, 20_000, 0)]
    found = inspection.Inspection()

    inspection._measure_heap(SimpleNamespace(run=lambda code: repr(memory)), found)

    heap, bluetooth = found.rows
    assert heap.value == f"{heap.model}, of which 50 KB are free"
    assert bluetooth.value.startswith(gain)


def test_failed_measurement_gives_only_the_type_of_its_exception():
    found = inspection.Inspection()
    step = Mock(side_effect=CodeFailed("COM3", "KeyError: the secret"))

    found.attempt("heap", step, Mock())

    assert found.rows == [("heap", "left out: KeyError", "")]


def test_frames_are_counted_at_each_data_rate():
    with VirtualCluster("rates", nodes=2) as demo:
        rows = inspection.try_rates(port_of(demo, 1), port_of(demo, 2), txpower=20)

    took_ms = [int(row.value.split()[0]) for row in rows]
    received = [int(row.value.split()[2]) for row in rows]
    assert took_ms[0] >= 100 * airtime_us(100, rate=1) // 1000
    assert min(received) > 90


def test_power_cut_during_a_measurement_preserves_the_journal():
    with VirtualCluster("cut", nodes=1) as demo, Link.to(demo.cluster) as link:
        command = complete(
            link.propose(complete(link.wait_leader(WAIT_S)), set_command(2, 34), WAIT_S)
        )
        assert command.state == "committed"
        name = demo.board(1)
        with SerialBoard(demo.boards.port(name)) as board:
            board.run(inspection.CODE.read_text())
            # The measurement fails before its final erase, as it would in a power cut.
            board.run("ring_storage.RingStorage.erase_sector = None")

            with pytest.raises(BoardError, match="TypeError"):
                board.run("flash_us(256)")
        assert complete(link.read(complete(link.wait_leader(WAIT_S)), WAIT_S)).values["2"] == 34

        with SerialBoard(demo.boards.port(name)) as board:
            board.run(inspection.CODE.read_text())
            # A later measurement works, and prints its tuple of times.
            assert "(" in board.run("print(flash_us(256))")
