"""`raftnow update --radio`, and the commands on USB, on virtual boards with two slots."""

import time

import pytest

from raftnow.client.connection.link import Link
from raftnow.client.connection.tasks import complete
from raftnow.client.operations.slots import Content, Refused, RemoteSlots
from raftnow.firmware import versions
from raftnow.firmware.store.kvstore import set_command
from raftnow.tools.admin import status
from raftnow.tools.admin.firmware_trial import Trial
from raftnow.tools.admin.monitor import event_finder
from raftnow.tools.flasher.commands import radio_update
from raftnow.tools.image import images, partitions
from tests.support.harness.waiting import WAIT_S, wait_until
from tests.tools.flasher import fake_host
from tests.tools.flasher.radio_cluster import APP, DIGEST, FAULTS, OLD, Cluster, digest_of
from tests.tools.flasher.usb_boards import JtagC3, UsbBoard
from tests.tools.selftest.owner import PIN, owner_in

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards", "images")]


@pytest.fixture
def cluster(request, tmp_path, monkeypatch):
    with owner_in(tmp_path) as owner:
        yield Cluster(owner, monkeypatch, getattr(request, "param", (8, 8, 8)))


@pytest.mark.parametrize("cluster", [(8, 4, 8)], indirect=True)
def test_nodes_with_two_slots_are_updated_twice_and_keep_everything(cluster):
    cluster.run("transfer-leader", 1)
    before = cluster.owner.state()

    output = cluster.update(2, code=1)

    assert output.index("node 2: has 4 MB of flash") < output.index("sending")
    assert output.index("node 3: confirmed") < output.index("node 1: sending")
    assert cluster.firmwares() == [(digest_of(2), 1), (DIGEST, 0), (digest_of(2), 1)]
    assert f"firmware 2_______ on nodes 1, 3; {DIGEST} on node 2" in cluster.run("status")
    assert cluster.update(2, 1, 3).count("is up to date") == 2

    assert "sending 2 of 18 sectors" in cluster.update(3, 1)
    assert cluster.firmwares()[0] == (digest_of(3), 0)
    assert cluster.owner.cluster.boards[0].firmware == digest_of(3)
    assert cluster.owner.state() == before
    assert cluster.flash_of(1).count(b"open sesame") == 3, "the app is still frozen"


@pytest.mark.parametrize(
    "fault",
    [
        fault
        if fault in ("hang", "app", "writer")
        else pytest.param(fault, marks=pytest.mark.nightly)
        for fault in FAULTS
    ],
)
def test_faulty_firmware_returns_by_itself_and_stops_the_update(cluster, fault):
    cluster.run("transfer-leader", 3)

    output = cluster.update(fault, code=1)

    assert "node 1 runs its old firmware again" in output
    assert "node 2: sending" not in output
    assert cluster.firmwares() == [(DIGEST, 0)] * 3
    assert "Do not send" not in cluster.run("status", code=None)
    wait_until(lambda: cluster.boards.level("board1", PIN))
    cluster.release = OLD
    assert "rolled back on node 1" in cluster.run("status", code=None)
    noted = [one.state for one in event_finder.firmware(status.collect(cluster.owner.cluster))]
    assert noted == [f"{DIGEST} again", DIGEST, DIGEST]


@pytest.mark.nightly
def test_three_failed_trials_do_not_end_in_safe_mode(cluster):
    for _ in range(3):
        cluster.update("raise", 1, code=1)

    assert "confirmed" in cluster.update(2, 1)
    assert not cluster.reports()[0].is_rolled_back


PUMP = 16
HOLDER = f"""
import asyncio, machine, time
async def main(cluster):
    if time.ticks_ms() < 5000:
        raise OSError("the sensor is not ready")
    lock = cluster.lock("pump")
    async with lock:
        try:
            machine.Pin({PUMP}, machine.Pin.OUT, value=1)
            await asyncio.sleep(9999)
        finally:
            machine.Pin({PUMP}, machine.Pin.OUT, value=0)
            await cluster.set("pump", "off")
"""


def push(cluster, source):
    (cluster.owner.folder / "pushed.py").write_text(source)
    cluster.run("app", "push", cluster.owner.folder / "pushed.py")


@pytest.mark.nightly
def test_app_that_is_slow_to_stop_and_fails_once_at_boot_is_no_obstacle(cluster):
    push(cluster, HOLDER)
    time.sleep(15)
    (holder,) = [node for node in (1, 2, 3) if cluster.boards.level(f"board{node}", PUMP)]

    assert "confirmed" in cluster.update(2, holder)


ON_THE_LEADER = """
import asyncio
async def main(cluster):
    while True:
        if cluster.leader and cluster.leader.id == cluster.node.id:
            await cluster.add("runs", 1)
        await asyncio.sleep(1)
"""


@pytest.mark.nightly
def test_node_is_not_confirmed_if_its_job_fails_on_the_node_that_took_it_over(cluster, monkeypatch):
    no_add = b"    __import__('raftnow').Cluster.add = None\n    def open("
    monkeypatch.setitem(FAULTS, "no_add", ("firmware/board/board_runner", b"    def open(", no_add))
    push(cluster, ON_THE_LEADER)
    cluster.run("transfer-leader", 3)

    output = cluster.update("no_add", 1, 3, code=1)

    assert "node 3 runs its old firmware again, because the app of node 1 fails" in output
    assert "This run has updated node 1: to undo that" in output


GLITCH = """
import asyncio
async def main(cluster):
    while not await cluster.get("glitch", False, stale=True):
        await asyncio.sleep(0.1)
    if await cluster.get("glitch") == cluster.node.id:
        await cluster.set("glitch", False)
        raise OSError(116)
    await asyncio.sleep(9999)
"""


@pytest.mark.nightly
def test_passing_error_of_a_sensor_on_an_updated_node_stops_no_update(cluster, monkeypatch):
    fill = RemoteSlots.fill

    def fill_with_glitch(slots, content, on_plan):
        fill(slots, content, on_plan)
        if slots.node == 2:
            complete(slots.link.propose(None, set_command("glitch", 1), WAIT_S))
            complete(slots.link.sleep(2))

    monkeypatch.setattr(RemoteSlots, "fill", fill_with_glitch)
    push(cluster, GLITCH)
    cluster.run("transfer-leader", 3)

    assert cluster.update(2, 1, 2).count(": confirmed") == 2
    assert "OSError" in cluster.console(1)


SLEEPER = """
import machine
async def main(cluster):
    await cluster.add("wakes", 1)
    machine.deepsleep(40_000)
"""


@pytest.mark.nightly
def test_node_that_sleeps_is_left_out_unless_it_is_named_and_then_sleeps_again(cluster):
    app = cluster.owner.folder / "sleeper.py"
    app.write_text(SLEEPER)
    cluster.owner.usb_host.add(UsbBoard, megabytes=8)
    cluster.run("flash", "--yes", "--may-be-offline", "--app", app, names=["board4"], code=None)
    wait_until(lambda: not cluster.is_awake(4))

    assert "node 4: does not answer: it may be asleep" in cluster.update(OLD, code=1)
    output = cluster.update(2, 4)

    assert output.index("waiting up to 60 minutes") < output.index("node 4: confirmed")
    time.sleep(35)
    wait_until(lambda: not cluster.is_awake(4))


def interrupt_the_trial(cluster, release, node):
    def interrupt(*_):
        time.sleep(10)
        raise KeyboardInterrupt

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Trial, "confirm_if_well", interrupt)
        assert "returns to its old firmware" in cluster.update(release, node, code=None)
    assert cluster.reports()[node - 1].is_on_trial


@pytest.mark.nightly
def test_interrupted_trial_keeps_its_way_back_and_delays_the_next_update(cluster):
    interrupt_the_trial(cluster, 2, node=1)
    with Link.to(cluster.owner.cluster) as link, pytest.raises(Refused, match="trying new"):
        RemoteSlots(link, 1).fill(Content.of(b"the way back"), print)

    output = cluster.update(2, 2)

    assert output.index("waiting up to 2 minutes for node 1") < output.index("node 2: sending")
    assert cluster.firmwares()[0] == (DIGEST, 0)
    output = cluster.update(2, 1)
    assert "sending" not in output
    cluster.run("restart", 1)
    assert cluster.firmwares()[0] == (digest_of(2), 1)


@pytest.mark.nightly
def test_usb_update_in_a_trial_lasts(cluster):
    interrupt_the_trial(cluster, 2, node=1)

    cluster.run("update", names=["board1"])

    cluster.run("restart", 1)
    assert cluster.firmwares()[0] == (digest_of(2), 0)


@pytest.mark.nightly
def test_slot_that_runs_only_because_the_other_is_damaged_is_not_confirmed(cluster):
    cluster.update(2, 1)
    with cluster.boards.image("board1").open("r+b") as flash:
        flash.seek(partitions.SECOND_SLOT.address + 5000)
        flash.write(b"damaged")
    cluster.run("restart", 1)

    assert "the slot that it should run is damaged: update it" in cluster.update(2, 1, code=1)
    cluster.release = OLD
    cluster.run("update", names=["board1"])
    assert "confirmed" in cluster.update(2, 1)


@pytest.mark.nightly
def test_second_host_is_told_to_try_again(cluster, monkeypatch):
    fill = RemoteSlots.fill

    def fill_too_late(slots, content, on_plan):
        fill(slots, content, on_plan)
        Trial(slots, content).begin()  # as the first host does
        time.sleep(10)
        fill(slots, Content.of(b"another"), on_plan)

    monkeypatch.setattr(RemoteSlots, "fill", fill_too_late)

    output = cluster.update(2, 1, code=1)

    assert "trying new firmware: another update is under way, so run this again" in output


@pytest.mark.nightly
def test_trial_that_a_power_cut_ends_points_to_the_power(cluster, monkeypatch):
    begin = Trial.begin

    def begin_and_cut(trial):
        begin(trial)
        time.sleep(5)
        cluster.power_cycle(3)

    monkeypatch.setattr(Trial, "begin", begin_and_cut)

    assert "check the node's power, and run this again" in cluster.update(2, 3, code=1)


def test_node_without_a_fitting_image_is_named_and_the_others_are_updated(tmp_path, monkeypatch):
    image = tmp_path / "esp32.bin"
    image.write_bytes(fake_host.small_image(images.KINDS["ESP32"]))
    with owner_in(tmp_path) as owner:
        for kind in JtagC3, UsbBoard:
            owner.usb_host.add(kind, megabytes=8)
        owner.run("flash", "--all", "--yes")
        with monkeypatch.context() as patch:
            patch.setattr(radio_update, "_SECTORS_MAX", 3)
            too_large = owner.run("update", "--radio", code=1, version=2)

        output = owner.run("update", "--radio", "--image", image, code=1, version=2)

    assert too_large.count("fills its slot: update it by USB") == 2
    assert "node 1: gets no image, because" in output
    assert "node 2: confirmed" in output


def test_nothing_is_sent_to_a_node_with_another_version_or_without_all_voters(cluster):
    reasons = {"START_FILES": "boot.py", "CONFIG": "config", "STORED_FORMATS": "another format"}
    for version, reason in reasons.items():
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(versions, version, 2)
            output = cluster.update(2, code=1)
        assert output.count(reason) == 3
        assert "sending" not in output

    cluster.owner.usb_host.usb["board3"].unplug()
    time.sleep(5)

    output = cluster.update(2, code=1)

    assert "node 3 is unreachable, and the others must restart" in output
    assert "sending" not in output


def test_usb_commands_work_from_the_second_slot_and_leave_no_old_app_in_it(cluster):
    cluster.update(2, 1)
    boots = cluster.boards.boots("board1")
    assert "writing" not in cluster.run("update", names=["board1"])
    assert cluster.boards.boots("board1") > boots
    assert cluster.flash_of(1).count(b"open sesame") == 3  # in its file, and in both slots
    (cluster.owner.folder / "app.py").write_text(APP.replace("open sesame", "none"))

    cluster.run("flash", "--yes", "--app", cluster.owner.folder / "app.py", names=["board1"])

    assert cluster.firmwares()[0] == (digest_of(2), 0)
    assert b"open sesame" not in cluster.flash_of(1)[: partitions.SECOND_SLOT.end]
    assert cluster.run("get", "motto").strip() == "carry on"


@pytest.mark.nightly
def test_rebuild_erases_the_idle_slot(cluster):
    cluster.update(2, 1)

    cluster.run("cluster", "rebuild", "--yes", "--app", cluster.owner.folder / "app.py")

    assert cluster.flash_of(1).count(b"open sesame") == 2
    assert cluster.run("get", "motto").strip() == "carry on"


@pytest.mark.nightly
def test_firmware_that_refuses_a_token_base_runs_until_a_rebuild_and_then_returns(
    cluster, monkeypatch
):
    load = b"        config = load()"
    refusal = b"\n        if b'token_base' in open('raftnow-config.json', 'rb').read():"
    refusal += b" raise ConfigError('unknown setting')"
    monkeypatch.setitem(FAULTS, "baseless", ("firmware/board/start", load, load + refusal))
    assert "node 1: confirmed" in cluster.update("baseless", 1)
    cluster.release = OLD
    cluster.run("cluster", "rebuild", "--yes", "--app", cluster.owner.folder / "app.py")

    assert "node 1 runs its old firmware again" in cluster.update("baseless", 1, code=1)
    assert "node 1: confirmed" in cluster.update(2, 1)
    assert cluster.run("get", "motto").strip() == "carry on"


@pytest.mark.nightly
def test_selftest_tries_a_rollback_and_an_update_on_one_follower(cluster):
    cluster.run("transfer-leader", 1)

    output = cluster.run("selftest", "--update", "--yes")

    assert "All 4 checks passed." in output
    assert "All 4 checks passed." in cluster.owner.report
    assert cluster.firmwares() == [(DIGEST, 0), (DIGEST, 1), (DIGEST, 0)]
    assert not any(report.is_rolled_back for report in cluster.reports())


@pytest.mark.nightly
def test_selftest_fails_if_a_trial_does_not_end_by_itself(cluster, monkeypatch):
    fault = "firmware/board/slots", b'supervisor.restart("nobody', b'print("nobody'
    monkeypatch.setitem(FAULTS, "endless", fault)
    cluster.update("endless")

    output = cluster.run("selftest", "--update", "--yes", code=3)

    assert "FAILED: unconfirmed firmware is rolled back" in output
