"""Flashing and watching boards with each kind of USB. The seed draws their states and delays."""

import errno
import itertools
import json
import logging
import time
from dataclasses import replace
from functools import partial

import pytest
import serial
from mpremote.transport_serial import SerialTransport

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.connection.link import Link
from raftnow.client.status.console import Console
from raftnow.client.usb import ports
from raftnow.client.usb.port_record import RETURN_S
from raftnow.tools.admin.status import facts
from raftnow.tools.flasher.commands.update import identify_nodes
from raftnow.tools.flasher.hardware import provision
from raftnow.tools.flasher.hardware.bootloader import SerialBootloader
from raftnow.tools.flasher.hardware.serial import NotRunning, SerialBoard
from raftnow.tools.flasher.hardware.usb import SerialUsb
from raftnow.tools.flasher.session import Session
from raftnow.tools.image import partitions
from tests.rigs.virtual.boards import VirtualBoards
from tests.support.dht_app import READS_A_DHT22
from tests.support.harness.marks import nightly_except
from tests.support.harness.waiting import wait_until
from tests.support.usb_testbed import idle, timed_write
from tests.tools.flasher.fake_host import UsbHost
from tests.tools.flasher.usb_boards import (
    KINDS,
    Cp2102c,
    Esp32Cam,
    JtagC3,
    JtagC6,
    Mode,
    NativeS3,
    NeedsBootButton,
    UsbBoard,
    WithoutAutoReset,
)
from tests.tools.flasher.usb_bus import BusSerial

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards", "images")]

APP = "async def main(cluster): print('app number %d', __file__)"
PRINTS = """
import asyncio
async def main(cluster):
    while True:
        print("app number %d")
        await asyncio.sleep(1)
"""
FEEDS_A_WATCHDOG = """
import machine, time
watchdog = machine.WDT(timeout=5000)
print("it is armed")
while True:
    watchdog.feed()
    time.sleep(1)
"""


@pytest.fixture
def usb_host(tmp_path):
    with VirtualBoards(tmp_path / "boards") as boards, UsbHost(boards) as usb_host:
        yield usb_host


@pytest.fixture
def file(tmp_path):
    return tmp_path / "cluster.toml"


@pytest.fixture
def flash(usb_host, file):
    """Provide a function that runs `raftnow flash` on all boards, with UsbHost.run's options."""
    return lambda *words, **options: usb_host.run(
        "flash", "--all", "--yes", "--cluster", file, *words, **options
    )


def assert_each_board_has_its_own_identity(usb_host, file):
    ids = {entry.mac: entry.id for entry in ClusterConfig.load(file).boards}
    for port in ports.find():
        with SerialBoard(port) as board:
            assert provision.config_of(board)["id"] == ids.pop(provision.identify(board).mac)
    assert not ids  # Each entry of the file has been matched with a board.


@pytest.mark.parametrize("kind", nightly_except(KINDS[1:2], [*KINDS, "three at once"]))
def test_boards_are_flashed_twice_updated_and_watched(usb_host, flash, file, app_file, kind):
    """`kind` is the class of a single board, or "three at once" for a mix of three boards."""
    random = usb_host.random
    kinds = [kind] if kind in KINDS else [NativeS3, *random.choices(KINDS, k=2)]
    for board_class in kinds:
        usb_host.add(
            board_class, holds_boot=random.random() < 0.5, used=random.choice([b"", b"factory"])
        )

    # A silent board that needs its buttons must be named, or it is taken for another device.
    needs_names = WithoutAutoReset in kinds
    output = flash("--app", app_file(APP % 1), names=list(usb_host.usb) if needs_names else ())
    # The next command reads the config through the REPL, whose answers are in the same log.
    consoles = [usb_host.boards.log(name).read_text(errors="replace") for name in usb_host.usb]
    flash("--app", app_file(APP % 2))
    updated = usb_host.run("update", "--all", "--cluster", file, version=2)
    status = usb_host.run("status", "--cluster", file, code=None)

    assert updated.count("writing MicroPython") == len(usb_host.usb)
    assert " leads, " in status
    assert " on USB (" in status

    secret = ClusterConfig.load(file).secret.hex()
    assert not [text for text in (output, updated, status, *consoles) if secret in text]

    for name in usb_host.usb:
        usb_host.boards.wait_for(name, "app number 2 /.frozen/")
    assert_each_board_has_its_own_identity(usb_host, file)


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.nightly
def test_commands_in_any_order_keep_the_ports_and_a_healthy_cluster(
    usb_host, flash, file, app_file, kind
):
    random = usb_host.random
    boards = [usb_host.add(kind) for _ in range(3)]
    numbers = itertools.count()
    app = app_file(PRINTS % next(numbers))
    version = 1

    def run(*words, **options):
        return usb_host.run(*words, "--cluster", file, version=version, **options)

    def change_app():
        return app_file(PRINTS % next(numbers))

    def flash_all(*words):
        assert "3 nodes" in flash(*words, version=version)

    def rename():
        name = random.choice(list(usb_host.usb))
        wait_until(lambda: usb_host.usb[name].device)
        run("flash", "--yes", "--name", f"shed{next(numbers)}", names=[name])

    def update():
        nonlocal version
        version = random.choice([version, version + 1])
        assert run("update", "--all", "--yes").count("has caught up") == 3

    def check_status():
        report = json.loads(run("status", "--json", code=None).splitlines()[0])
        problems = [problem["message"] for problem in report["problems"]]
        if kind is Esp32Cam and problems:  # It restarts whenever its port is opened.
            assert all("restarts often" in problem for problem in problems)
        else:
            assert report["state"] == "healthy", problems

    # A silent board that needs its buttons must be named, or it is taken for another device.
    flash("--app", app, names=list(usb_host.usb) if kind is WithoutAutoReset else ())
    wait_until(lambda: all(board.device for board in boards))
    own_ports = {
        board.virtual.mac.hex(): ports.identity_of(board.device.info.device) for board in boards
    }
    commands = [
        *[flash_all, check_status] * 2,
        lambda: flash_all("--app", change_app()),
        lambda: run("app", "push", change_app()),
        rename,
        update,
    ]

    for command in random.sample(commands, len(commands)):
        command()
        assert {entry.mac: entry.usb for entry in ClusterConfig.load(file).boards} == own_ports
        time.sleep(random.choice([0, 0, 1, 10]))
        check_status()
        time.sleep(random.choice([0, 0, 1, 10]))


@pytest.mark.parametrize("command", ["status", "update --all", "use-port /dev/ttyFAKE0"])
def test_port_that_is_away_when_a_command_begins_is_awaited(usb_host, flash, file, caplog, command):
    caplog.set_level(logging.INFO, "raftnow")
    board = usb_host.add(NativeS3)
    flash()
    board._detach()
    usb_host.bus.after(7, partial(board._attach, usable_after_s=0.5))

    usb_host.run(*command.split(), "--cluster", file)

    assert "dialout" not in caplog.text


def test_port_that_another_program_probes_at_each_start_needs_no_button(
    usb_host, flash, monkeypatch
):
    """ModemManager holds a new port for half a minute."""
    open_port = BusSerial.open
    board = usb_host.add(NativeS3)
    first = board.device

    def open_unless_probed(port):
        device = board.device
        if device and device.info.pid != first.info.pid and time.monotonic() < device.usable_s + 25:
            raise serial.SerialException(errno.EBUSY, "could not open port")
        open_port(port)

    monkeypatch.setattr(BusSerial, "open", open_unless_probed)

    assert "ModemManager" in flash(code=None)
    assert not usb_host.requests


def test_entry_that_is_dropped_from_a_listing_is_not_left_out_of_the_saved_copy(
    usb_host, flash, file, monkeypatch
):
    own_files = {"/a.py": "a = 1", "/b.py": "b = 2", "/c.py": "c = 3"}
    usb_host.add(JtagC3, used=b"old", layout="stock", files=own_files)
    list_folder = SerialTransport.fs_listdir

    def list_with_a_gap(transport, folder):
        """MicroPython writes each part of a `print` by itself, so a whole entry can be lost."""
        return [entry for entry in list_folder(transport, folder) if entry.name != "b.py"]

    with monkeypatch.context() as patch:
        patch.setattr(SerialTransport, "fs_listdir", list_with_a_gap)
        assert "the list of files was damaged" in flash(code=1)

    time.sleep(RETURN_S)  # No cluster file records the board yet, so no command awaits its port.
    flash()
    assert {"/" + copy.name for copy in file.parent.glob("saved/*/*/?.py")} == own_files.keys()


@pytest.mark.parametrize("draw", range(4))
@pytest.mark.nightly
def test_dropped_output_makes_no_file_and_no_saved_copy_wrong(
    usb_host, flash, file, app_file, draw
):
    random = usb_host.random
    own_files = {f"/own{number}.txt": random.randbytes(700).hex() for number in range(3)}
    board = usb_host.add(JtagC3, used=b"old", layout="stock", files=own_files)
    write = board.write
    share = 0.03

    def write_with_gaps(data):
        if random.random() < share:
            at = random.randrange(len(data))
            data = data[:at] + data[at + random.choice([1, 8, 64, 1000]) :]
        write(data)

    def repeat_until_it_succeeds(*words, **options):
        """Each failure must be an error message, and makes the next run drop less."""
        nonlocal share
        share = 0.03
        while "(0 files sent)" not in usb_host.run(*words, "--cluster", file, code=None, **options):
            time.sleep(RETURN_S)  # No command awaits the port of a board that no file records.
            share /= 2
            assert share > 1e-7

    board.write = write_with_gaps
    app = app_file(APP % 1)
    repeat_until_it_succeeds("flash", "--all", "--yes", "--app", app)
    repeat_until_it_succeeds("update", "--all", "--yes", version=2)
    recorded = file.read_text()
    board.write = write

    assert "is up to date" in flash("--app", app, version=2)
    assert file.read_text() == recorded
    folders = {copy.parent for copy in file.parent.glob("saved/*/*/own?.txt")}
    assert folders
    for folder in folders:
        assert {"/" + copy.name: copy.read_text() for copy in folder.glob("own*")} == own_files


def test_asking_for_node_ids_restarts_at_most_one_board(usb_host, flash, file):
    """Opening the port of an ESP32-CAM restarts that board."""
    usb_host.add(Esp32Cam)
    second = usb_host.add(Esp32Cam)
    flash()
    boots = second.virtual.boots

    # This call asks for the node ids. It may restart the first board, but not the second.
    identify_nodes(Session(file, None, SerialUsb()), ports.find(), ClusterConfig.load(file))

    assert second.virtual.boots == boots


def test_choosing_a_collector_restarts_at_most_one_board(usb_host, flash, file):
    """Opening the port of an ESP32-CAM restarts that board."""
    usb_host.add(Esp32Cam)
    second = usb_host.add(Esp32Cam)
    flash()
    boots = second.virtual.boots

    output = usb_host.run("flash", "--role", "collector", "--yes", "--cluster", file, code=1)

    assert second.virtual.boots == boots
    assert "Which board should become the collector?" in output


def test_flash_with_a_name_does_not_suggest_all_boards_and_tells_which_is_new(usb_host, file):
    usb_host.add()
    usb_host.run("flash", "--yes", "--name", "fan", "--cluster", file)
    usb_host.add()

    output = usb_host.run("flash", "--name", "shed", "--cluster", file, code=1)

    old, new = usb_host.port("board1"), usb_host.port("board2")
    assert f"({old}: fan, {new}: not in the cluster file, unless a board has changed its" in output
    assert "select one with --port" in output
    assert "--all" not in output


def test_update_does_not_write_to_a_board_of_another_cluster(usb_host, flash, file, tmp_path):
    foreign = usb_host.add()
    usb_host.run("flash", "--yes", "--cluster", tmp_path / "other.toml")
    usb_host.add()
    flash(names=["board2"])
    before = bytes(foreign.flash.data)

    output = usb_host.run("update", "--all", "--yes", "--cluster", file, version=2, code=1)

    is_unchanged = foreign.flash.data == before
    assert is_unchanged
    assert "unplug it" in output


def test_update_with_nothing_to_change_restarts_a_board_once(usb_host, flash, file):
    board = usb_host.add()
    flash()
    resets = []
    board.virtual.on_reset = resets.append

    usb_host.run("update", "--all", "--cluster", file)

    assert resets.count("hard") == 1


@pytest.mark.parametrize("kind, requests", [(JtagC3, 0), (NativeS3, 0), (JtagC6, 1)])
@pytest.mark.nightly
def test_only_a_c6_needs_its_reset_button_after_boot_was_held(usb_host, flash, kind, requests):
    """`requests` is how often the command asks the user to press RESET."""
    usb_host.add(kind, holds_boot=True)

    flash()

    assert len(usb_host.requests) == requests


class BrandedS3(NativeS3):
    """An S3 whose first firmware has the USB vendor id of the board's maker, and ignores resets."""

    def _description(self):
        if self.mode == Mode.OTHER:
            return 0x239A, 0x811B, self.virtual.mac.hex(), f"{self.location}:1.0"
        return super()._description()

    def _on_lines(self, *before):
        if self.mode != Mode.OTHER:
            super()._on_lines(*before)

    def receive(self, data):
        return self.mode == Mode.OTHER or super().receive(data)


def test_board_with_its_makers_vendor_id_is_found_again_in_its_bootloader(usb_host, flash):
    usb_host.add(BrandedS3, used=b"factory")

    assert "node 1, up" in flash(names=["board1"])


def test_watchdog_of_a_used_board_does_not_cut_its_backup_short(usb_host, flash, file, monkeypatch):
    def read_slowly(board, path, read=SerialBoard.read):
        time.sleep(6)
        return read(board, path)

    usb_host.add(used=b"old", layout="stock", files={"/main.py": FEEDS_A_WATCHDOG})
    usb_host.boards.wait_for("board1", "it is armed")
    monkeypatch.setattr(SerialBoard, "read", read_slowly)

    flash()

    (copy,) = file.parent.glob("saved/*/*/main.py")
    assert copy.read_text() == FEEDS_A_WATCHDOG


def test_firmware_that_reads_no_input_does_not_hold_up_the_flasher(usb_host, flash):
    usb_host.add(JtagC3, used=b"factory")
    began_s = time.monotonic()

    flash()

    assert time.monotonic() - began_s < 60
    assert not usb_host.requests


@pytest.mark.parametrize(
    "output, advice",
    [
        (b"", "prints nothing"),
        (b"waiting for download\r\n", "GPIO 0"),
        (b"Brownout detector was triggered\r\n", "lacks power"),
        (b"flash read err, 1000\r\n", "cannot read its flash chip"),
    ],
)
def test_image_stays_on_a_board_that_is_not_seen_to_crash(usb_host, flash, output, advice):
    board = usb_host.add()
    usb_host.failure = output

    error = flash(code=1)

    assert advice in error
    assert "Please report this" not in error
    # The board ends up with our image, not the official one. Only ours has this text, which
    # small_freeze adds.
    assert b"app: {}" in board.flash.data[partitions.APPLICATION.address :]


def test_board_that_browns_out_only_once_its_radio_starts_gets_advice(usb_host, flash, monkeypatch):
    def brown_out(*_):
        raise NotRunning("it has not booted", "Brownout detector was triggered")

    usb_host.add()
    monkeypatch.setattr(SerialBoard, "wait_for", brown_out)

    assert "lacks power" in flash(code=1)


def test_board_that_needs_its_buttons_needs_them_once_although_there_is_a_question(usb_host, flash):
    usb_host.add(NeedsBootButton, used=b"factory")

    assert "all of its data" in flash()

    assert len(usb_host.requests) == 1


@pytest.mark.nightly
def test_port_may_vanish_at_any_moment(usb_host, flash, file, app_file):
    random = usb_host.random
    board = usb_host.add(random.choice(KINDS))

    def pull_the_cable_at(use):
        """Return an `on_use` hook that briefly unplugs the board at the port's `use`-th use."""
        uses = itertools.count()

        def on_use(_):
            if next(uses) == use:
                board.unplug()
                usb_host.bus.after(random.choice([0.1, 3, 15]), board.plug_in)

        return on_use

    for number in range(6):
        # The cable is pulled after 1 to 10,000 uses of the port, on a logarithmic scale.
        usb_host.bus.on_use = pull_the_cable_at(round(10 ** random.uniform(0, 4)))
        # The command may report an error, but an unexpected exception fails the test.
        flash("--app", app_file(APP % number), code=None)
        # Wait until the board is plugged in again.
        wait_until(lambda: board.device)

    assert "The leader is node 1" in flash()


def test_board_that_is_swapped_on_the_way_to_the_bootloader_is_not_written(usb_host, flash):
    first = usb_host.add(UsbBoard, used=b"MicroPython", layout="stock")
    # The second board is blank, and will be plugged into the USB socket of the first.
    second = usb_host.add()
    second.unplug()
    second.location = first.location

    def swap_at_hard_reset(cause):
        if cause == "hard":
            first.unplug()
            second.plug_in()

    first.virtual.on_reset = swap_at_hard_reset

    error = flash(code=1)

    assert "another board is at" in error
    assert set(second.flash.data) == {0xFF}, "the flash is still blank"


@pytest.mark.nightly
def test_watching_neither_restarts_nor_blocks_a_board(usb_host, flash, file):
    native = [usb_host.add(JtagC3), usb_host.add(NativeS3)]
    usb_host.add(UsbBoard)
    flash()
    boots = [board.virtual.boots for board in usb_host.usb.values()]
    stalls = [board.stalls for board in native]

    # Reach the cluster through the USB port of each board in turn.
    for node in 1, 2, 3:
        usb_host.run("use-port", usb_host.port(f"board{node}"), "--cluster", file)
        usb_host.run("set", "key", node, "--cluster", file)
        time.sleep(1)

    assert [board.virtual.boots for board in usb_host.usb.values()] == boots
    assert [board.stalls for board in native] == stalls


@pytest.mark.nightly
def test_watching_restarts_only_one_of_three_cams(usb_host, flash, file):
    """Opening the port of an ESP32-CAM restarts it, so the link must open only one port."""
    boards = [usb_host.add(Esp32Cam) for _ in range(3)]
    flash()
    boots = sum(board.virtual.boots for board in boards)

    with Link.to(ClusterConfig.load(file)) as link:
        timed_write(link, 1)
        idle(link, 3)

    assert sum(board.virtual.boots for board in boards) == boots + 1


@pytest.mark.parametrize("also_restarts", [(), (3,)])
@pytest.mark.nightly
def test_status_ignores_only_the_restart_that_its_own_link_has_caused(
    usb_host, flash, file, app_file, monkeypatch, also_restarts
):
    """The first port leads to the leader, so the link opens a follower's during the probe."""
    for kind in UsbBoard, Esp32Cam, Esp32Cam:
        usb_host.add(kind)
    app = app_file(PRINTS % 1)
    flash("--app", app)
    usb_host.run("transfer-leader", 1, "--cluster", file)
    # The probe waits until this new start of the app is some seconds old.
    usb_host.usb["board3"].press_reset()
    time.sleep(2)
    boots = usb_host.usb["board2"].virtual.boots
    measure_loss = facts._measure_loss

    def restart_and_measure(*arguments):
        for node in also_restarts:
            usb_host.usb[f"board{node}"].press_reset()
        return measure_loss(*arguments)

    monkeypatch.setattr(facts, "_measure_loss", restart_and_measure)

    report = json.loads(
        usb_host.run("status", "--json", "--cluster", file, code=None).split("\n")[0]
    )

    assert usb_host.usb["board2"].virtual.boots == boots + 1
    failures = {
        node["id"]: node["probe_failure"] for node in report["nodes"] if node["probe_failure"]
    }
    assert failures == dict.fromkeys(also_restarts, "restarted")
    assert report["state"] == ("degraded" if also_restarts else "healthy")


def test_cam_that_declines_the_link_is_restarted_only_once(usb_host, flash, file):
    """An ESP32-CAM restarts whenever its port is opened. This board belongs to another cluster."""
    board = usb_host.add(Esp32Cam)
    flash()
    boots = board.virtual.boots

    with Link.to(replace(ClusterConfig.load(file), name="another", path=None)) as link:
        idle(link, 10)

    assert board.virtual.boots == boots + 1


@pytest.mark.parametrize("kind", [NeedsBootButton, WithoutAutoReset])
def test_press_of_the_boot_button_is_never_undone(usb_host, kind):
    """The person presses once, at any moment after the request."""
    board = usb_host.add(kind, used=b"other firmware")

    for _ in range(30):
        board.press_reset()
        reaction_s = usb_host.random.uniform(1, 10)
        press = partial(usb_host.bus.after, reaction_s, partial(board.press_reset, holds_boot=True))

        with SerialBootloader(
            ports.named(usb_host.port("board1")), say=lambda _, press=press: press()
        ):
            assert board.mode == Mode.BOOTLOADER


def test_flash_in_a_subfolder_adds_the_board_to_the_cluster_above(
    usb_host, flash, file, monkeypatch
):
    usb_host.add()
    flash()
    usb_host.add()
    subfolder = file.with_name("app")
    subfolder.mkdir()
    monkeypatch.chdir(subfolder)

    usb_host.run("flash", "--yes", names=["board2"])

    assert not list(subfolder.iterdir())
    assert ClusterConfig.load(file).node_ids == {1, 2}


@pytest.mark.nightly
def test_flashing_long_timeouts_keeps_the_store_and_lets_a_dht22_work(
    usb_host, flash, file, app_file
):
    for _ in range(3):
        usb_host.add()
    assert "long_timeouts = true" in flash("--app", app_file(READS_A_DHT22), code=None)
    usb_host.run("set", "goal", "21", "--cluster", file)

    file.write_text(file.read_text().replace("[settings]\n", "[settings]\nlong_timeouts = true\n"))
    assert "long_timeouts = true" not in flash("--app", app_file(READS_A_DHT22))
    time.sleep(70)

    assert "healthy" in usb_host.run("status", "--cluster", file)
    assert "21" in usb_host.run("get", "goal", "--cluster", file)


def test_battery_node_that_sleeps_before_its_port_is_back_is_flashed(usb_host, file):
    app = file.with_name("sleeper.py")
    app.write_text("import machine\nasync def main(cluster): machine.deepsleep(3_600_000)")
    usb_host.add()
    usb_host.run("flash", "--yes", "--cluster", file)
    usb_host.add(JtagC3)

    usb_host.run("flash", "--yes", "--no-vote", "--app", app, "--cluster", file, names=["board2"])

    assert ClusterConfig.load(file).non_voters == [2]


def test_board_with_a_cp2102c_is_flashed_and_keeps_its_lines_on(usb_host, file, monkeypatch):
    # For this adapter, esptool uses termios, which the simulated ports lack.
    monkeypatch.setattr("esp_pylib.serial_reset._set_hupcl", lambda port, is_on: True)
    board = usb_host.add(Cp2102c)

    usb_host.run("flash", "--yes", "--cluster", file, names=list(usb_host.usb))

    assert " on USB (" in usb_host.run("status", "--cluster", file, code=None)
    name = usb_host.port("board1")
    transport = ports.open_port(name, 1, 1, Console())
    for is_held in True, False:
        ports.hold_reset(transport.serial, name, is_held)
    assert (board.dtr, board.rts) == (True, True)
    ports.close_port(transport)
