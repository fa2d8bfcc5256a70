"""Firmware that goes wrong after its trial, on virtual boards with two slots."""

import pytest

from raftnow.client.config.cluster_config import editing
from raftnow.client.connection.link import Link
from raftnow.client.connection.tasks import complete
from raftnow.client.operations.slots import Content, RemoteSlots
from raftnow.firmware.node.update_requests import SECTOR
from raftnow.tools.admin import status
from raftnow.tools.admin.monitor import event_finder
from raftnow.tools.image import partitions
from tests.rigs.network.ports import free_udp_port
from tests.support.harness.waiting import wait_until
from tests.tools.flasher.radio_cluster import DIGEST, Cluster, digest_of
from tests.tools.selftest.owner import PIN, owner_in

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards", "images")]

WENT_BACK = ": back to the firmware from before the update"
SAFE_MODE = "safe mode: 3 crashes in a row"
_CRASHES_S = 200  # Six hangs, and the boots between them, take less than this.


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    with owner_in(tmp_path) as owner:
        yield Cluster(owner, monkeypatch)


def set_off_fault(cluster, ending):
    """Restart node 3, and wait until its console says `ending`."""
    cluster.power_cycle(3)
    wait_until(lambda: ending in cluster.console(3), _CRASHES_S)


@pytest.mark.parametrize(
    "fault", ["crashes", *(pytest.param(f, marks=pytest.mark.nightly) for f in ("hangs", "stops"))]
)
def test_node_goes_back_with_its_settings_and_its_app_and_takes_the_next_release(cluster, fault):
    with editing(cluster.owner.file) as file:
        file.boards[2].name = "shed"
    cluster.run("config", "push", "--yes")
    cluster.update(fault, 3)

    set_off_fault(cluster, WENT_BACK)

    wait_until(lambda: cluster.boards.level("board3", PIN))
    assert cluster.firmwares()[2] == (DIGEST, 0)
    report = status.collect(cluster.owner.cluster)
    assert report["nodes"][2].name == "shed"
    assert report["differences"] == []
    text = cluster.run("status", code=None)
    assert "firmware kept failing on shed after its trial. Do not send it again" in text
    assert "update --" not in text
    assert WENT_BACK in cluster.run("logs", 3)
    assert [seen.condition.state for seen in event_finder.firmware(report)] == [
        "",
        "",
        "rolled back",
    ]

    cluster.release = 2
    assert "run 'raftnow update --radio" in cluster.run("status", code=None)
    cluster.update(2, 3)
    assert cluster.firmwares()[2] == (digest_of(2), 1)
    assert "rolled back" not in cluster.run("status", code=None)


@pytest.mark.nightly
def test_sending_the_firmware_that_a_node_has_given_up_brings_a_warning(cluster):
    assert "warning" not in cluster.update("crashes", 3)
    set_off_fault(cluster, WENT_BACK)
    wait_until(lambda: cluster.boards.level("board3", PIN))

    assert "node 3: warning: it has had this firmware" in cluster.update("crashes", 3)


def begin_an_update(cluster):
    """Leave a whole image in the idle slot, which no trial has seen."""
    start = partitions.SECOND_SLOT.address
    with Link.to(cluster.owner.cluster) as link:
        complete(link.wait_leader(10))
        image = cluster.flash_of(3)[start : start + 20 * SECTOR]
        RemoteSlots(link, 3).fill(Content.of(image), print)


def change_by_usb(cluster):
    with editing(cluster.owner.file) as file:
        file.boards[2].name = "shed"
    assert "writing" not in cluster.run("flash", "--yes", names=["board3"], code=None)


@pytest.mark.parametrize(
    "change", [change_by_usb, pytest.param(begin_an_update, marks=pytest.mark.nightly)]
)
def test_change_ends_the_way_back(cluster, change):
    cluster.update("crashes", 3)

    change(cluster)
    set_off_fault(cluster, SAFE_MODE)

    assert WENT_BACK not in cluster.console(3)


@pytest.mark.nightly
def test_node_whose_earlier_firmware_crashes_too_ends_in_safe_mode(cluster):
    cluster.update("crashes", 3)
    cluster.update("stops", 3)

    set_off_fault(cluster, SAFE_MODE)

    assert cluster.console(3).count(WENT_BACK) == 1


@pytest.mark.nightly
def test_node_goes_back_even_if_the_remedy_for_settings_is_what_crashes(cluster):
    cluster.update("settings", 3)
    with editing(cluster.owner.file) as file:
        file.boards[2].name = "shed"

    cluster.run("config", "push", "--yes", code=None)

    wait_until(lambda: WENT_BACK in cluster.console(3), _CRASHES_S)


def test_update_stops_when_an_updated_node_crashes_as_the_leader(cluster):
    cluster.run("transfer-leader", 3)

    output = cluster.update("leader", code=1)

    assert output.count("transferring leadership") == 1
    assert "node 1 has crashed or lost power on the new firmware, so the update stops" in output
    assert "This run has updated nodes 1, 2: to undo that" in output
    assert cluster.firmwares()[2] == (DIGEST, 0)


@pytest.mark.nightly
@pytest.mark.needs("broker")
def test_update_keeps_the_gateway_working(tmp_path, monkeypatch, broker):
    settings = broker.settings()
    router = {"ssid": settings["wifi"], "key": settings["wifi_password"], "channel": 1}
    with owner_in(tmp_path) as owner:
        cluster = Cluster(owner, monkeypatch, wifi=router, dns_port=free_udp_port())

        def has_gateway():
            return "is the gateway" in cluster.run("status", code=None)

        with editing(owner.file) as file:
            file.gateway = settings
        cluster.run("config", "push", "--yes")
        wait_until(has_gateway)
        assert cluster.update(2).count(": confirmed") == 3

        output = cluster.update("gateway", code=1)

        assert "because the gateway to Home Assistant has stopped working" in output
        wait_until(has_gateway)
