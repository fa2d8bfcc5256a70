"""`raftnow flash`: from blank boards to a running cluster."""

import errno
import logging
import os
import re
import unittest.mock
from dataclasses import replace
from pathlib import Path

import pytest
from esptool import ESPLoader, FatalError
from esptool.targets import CHIP_DEFS
from serial.tools.list_ports_common import ListPortInfo

from raftnow.client.config import cluster_config
from raftnow.client.config.cluster_config import BoardEntry, ClusterConfig
from raftnow.client.connection.link import Link
from raftnow.client.connection.tasks import complete
from raftnow.client.errors import UserError
from raftnow.client.paths import ROOT
from raftnow.client.protocol import queries
from raftnow.client.usb import ports
from raftnow.client.usb.port_record import Port
from raftnow.firmware.apps import app_files
from raftnow.firmware.apps.settings_files import SETTINGS_FILE
from raftnow.firmware.flash import nvs
from raftnow.firmware.flash.records import APP_FOLDER
from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.wire.message import LEARNER, VOTER
from raftnow.tools.app import packing
from raftnow.tools.build import modules
from raftnow.tools.flasher import BoardError, installation
from raftnow.tools.flasher.commands import flash
from raftnow.tools.flasher.hardware import provision, serial, usb, wiping
from raftnow.tools.flasher.hardware.bootloader import SerialBootloader
from raftnow.tools.flasher.hardware.ports import choose
from raftnow.tools.flasher.interfaces import Contents
from raftnow.tools.flasher.planner.facts import App, Options
from raftnow.tools.flasher.session import Session
from raftnow.tools.flasher.steps import apply, survey
from raftnow.tools.image import images, partitions
from tests.rigs.network.ports import free_udp_port
from tests.rigs.virtual import image as virtual_image
from tests.rigs.virtual.boards import VirtualBoards
from tests.rigs.virtual.cluster import VirtualCluster
from tests.rigs.virtual.image import STOCK
from tests.support.cli import output_of
from tests.support.harness.waiting import WAIT_S
from tests.support.stores import stores_read_by
from tests.tools.flasher import fake_host
from tests.tools.flasher.fake_host import KILLED, UsbHost
from tests.tools.flasher.usb_boards import UsbBoard, WithoutAutoReset

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards", "images")]

ESP32 = images.KINDS["ESP32"]
DATA_ADDRESSES = (partitions.JOURNAL.address, partitions.JOURNAL.end)  # journal, file system
NO_FILE = Path("none.toml")
STALE = b"old data" * 1024


@pytest.fixture
def boards(tmp_path):
    with VirtualBoards(tmp_path / "boards", seed=1) as boards:
        yield boards


@pytest.fixture
def small_image(tmp_path):
    """A small image, which is quick to write."""
    path = tmp_path / "small.bin"
    path.write_bytes(fake_host.small_image(ESP32))
    return path


@pytest.fixture
def usb_host(boards):
    with UsbHost(boards) as usb_host:
        yield usb_host


@pytest.fixture
def file(tmp_path):
    return tmp_path / "cluster.toml"


@pytest.fixture
def reporter():
    return FakeReporter()


@pytest.fixture
def port(boards, file):
    """The Port of a board that `file` lists as node 1."""
    plugged = plug_in(boards, "board1")
    entry = BoardEntry(boards.mac("board1").hex(), "node", 1, is_ready=True)
    ClusterConfig.create("garden", [1], boards=[entry]).save(file)
    return plugged


def plug_in(boards, name):
    """Start a board that has the firmware but no config, and return its Port."""
    boards.add(name, modules=modules())
    boards.start(name)
    return Port(boards.port(name))


def run_flash(file, plugged, reporter=None, **options):
    """Flash the boards at the Ports `plugged`, and return whether that succeeds for all."""
    with Session(file, reporter or FakeReporter(), usb.SerialUsb()) as session:
        return not flash.flash(session, plugged, Options(**options), print).outcome.failed


def config_at(port):
    with serial.SerialBoard(port.name) as board:
        return provision.config_of(board)


def store_of(link, node):
    """Return the store of `node` as `link` has seen it, or {} if it has not seen that store yet."""
    _, values = stores_read_by(link.client).get(node) or (0, {})
    return values


def roles(link):
    """Return {node id: role} according to the leader."""
    reading = complete(link.read(complete(link.wait_leader(WAIT_S)), WAIT_S, query=queries.MEMBERS))
    return {member: role for member, _, role, _ in reading.values}


@pytest.mark.nightly
def test_blank_boards_form_a_cluster_that_grows_and_survives_an_interrupted_update(
    usb_host, boards, file, app_file
):
    """The cluster stays available. `raftnow flash` repairs a board that lost power mid-update.

    The app stays frozen throughout.
    """
    words = ("--cluster", file)
    lamp = app_file("async def main(cluster): print('a lamp', __file__)", "lamp.py")
    for _ in range(4):
        usb_host.add()
    *voters, newcomer = usb_host.usb

    # Three of the four boards form the cluster.
    output = usb_host.run("flash", *words, "--app", lamp, names=voters)
    assert "of heap" not in output, "the app is far from the limit"
    boards.wait_for("board2", "a lamp /.frozen/")

    cluster = ClusterConfig.load(file)
    assert cluster.initial_nodes == [1, 2, 3]
    assert os.stat(file).st_mode & 0o777 == 0o600

    # The secret appears neither in the command's output nor on a console.
    logs = [boards.log(name).read_text(errors="replace") for name in voters]
    assert not [text for text in (output, *logs) if cluster.secret.hex() in text]

    # A further board becomes the collector.
    cluster = replace(cluster, collector_address="127.0.0.1", collector_port=free_udp_port())
    cluster.save(file)
    port = plug_in(boards, "collector").name
    output = usb_host.run("flash", "--port", port, "--role", "collector", *words)
    assert "raftnow: collector, UDP port" in output

    with serial.SerialBoard(port) as board:
        assert set(board.files()) == {"/boot.py", "/main.py", "/raftnow-config.json"}

    with Link(
        cluster.collector_address, cluster.collector_port, cluster.name, cluster.secret
    ) as link:
        leader = complete(link.wait_leader(WAIT_S))
        assert (
            complete(link.propose(leader, set_command(2, 34), timeout_s=WAIT_S)).state
            == "committed"
        )

        # Update a follower, and kill the command at step 6, in the middle of flashing.
        broken = next(name for name in voters if name != f"board{leader}")
        output = usb_host.run("update", *words, names=[broken], version=2, kill_at=6, code=KILLED)
        assert "writing MicroPython" in output
        assert boards.state(broken) == "off"
        assert complete(link.wait_leader(WAIT_S)) == leader

        # One run repairs that follower, and adds the fourth board.
        output = usb_host.run("flash", *words, names=[broken, newcomer], version=2)
        warned = re.findall(r"(\S+): warning: other nodes have a flashed app", output)
        assert warned == [usb_host.port(newcomer)]
        assert complete(link.until(lambda: store_of(link, 4).get("2") == 34, WAIT_S))
        assert roles(link)[4] == LEARNER

        # The leader must be updated last.
        output = usb_host.run("update", *words, names=voters, version=2)
        updated_ids = re.findall(r"node (\d) is back", output)
        assert sorted(updated_ids) == ["1", "2", "3"]
        assert updated_ids[-1] == str(leader)
        assert re.search(rf"transferring leadership to node \d from node {leader}", output)
        assert complete(link.read(complete(link.wait_leader(WAIT_S)), WAIT_S)).values["2"] == 34
        assert [roles(link)[node] for node in (1, 2, 3)] == [VOTER] * 3

    # The updates have kept the frozen app of the voters. Node 4 was flashed without an app.
    entries = ClusterConfig.load(file).boards
    frozen = {entry.id: entry.frozen for entry in entries if entry.model == "ESP32"}
    assert frozen[1] != ""
    assert frozen[1] == frozen[2] == frozen[3]
    assert frozen[4] == ""

    for name in voters:
        # At each start, the app prints the folder that it was imported from.
        import_folders = re.findall(
            r"a lamp /(\.frozen|raftnow)", boards.log(name).read_text("latin1")
        )
        assert len(import_folders) > 1
        assert import_folders[-1] == ".frozen"


def test_board_with_other_firmware_is_backed_up_and_erased(usb_host, file, tmp_path):
    files = {"/main.py": "print('a lamp')", "/lib/lamp.py": "x"}
    usb_host.add(used=b"what it ran", files=files, layout="stock")
    words = ("flash", "--port", usb_host.port("board1"), "--cluster", file)

    # Without --yes, the command refuses to erase the board.
    rejected = usb_host.run(*words, code=1)
    # This run is killed in the middle of flashing. The next run needs no new confirmation.
    killed = usb_host.run(*words, "--yes", kill_at=15, code=KILLED)
    usb_host.run(*words)

    assert "There is no terminal to ask on" in rejected
    assert "writing MicroPython" in killed

    # The two files and MicroPython's own boot.py are now on the host. The board has been erased.
    saved = Path(re.search(r"saved its .*main.py.* in (.*)", killed)[1])
    assert (saved / "main.py").read_text() == "print('a lamp')"
    assert (saved / "lib" / "lamp.py").read_text() == "x"
    assert saved.parents[2] == tmp_path

    with serial.SerialBoard(usb_host.port("board1")) as board:
        assert "/lib/lamp.py" not in board.files()


def test_official_micropython_is_restored_if_the_board_crashes(usb_host, file):
    board = usb_host.add()
    usb_host.failure = b"Guru Meditation Error: Core 0 panic'ed (LoadProhibited)\r\n"

    error = usb_host.run("flash", "--all", "--yes", "--cluster", file, code=1)

    assert "which has the official MicroPython again" in error
    start, application = images.get(ESP32).application
    assert board.flash.data[start : start + len(application)] == application

    (console_log,) = Path(re.search(r"Its console output is in (.+?):", error)[1]).iterdir()
    # The file name starts with "port-", because Windows 10 would treat COM3.txt as the port itself.
    assert console_log.name == "port-ttyFAKE0.txt"
    assert "Guru Meditation" in console_log.read_text()
    assert not file.exists()


@pytest.mark.nightly
def test_wiped_board_rejoins_as_learner():
    """A wiped board no longer counts as an initial voter."""
    with VirtualCluster("ended", 3) as demo:
        file = demo.boards.directory / "cluster.toml"
        names = [demo.board(node) for node in (1, 2, 3)]
        connected_ports = [Port(demo.boards.port(name)) for name in (*names, "collector")]
        with Link.to(demo.cluster) as link:
            command = complete(
                link.propose(complete(link.wait_leader(WAIT_S)), set_command(1, 7), WAIT_S)
            )
            assert command.state == "committed"

            with serial.SerialBoard(connected_ports[2].name) as board:
                # Create NVS values, a settings file and an app. `forget` must remove all of them.
                # Any number other than 0 would do in place of the 5.
                nvs_names = nvs.GOOD_APP, nvs.SETTINGS, nvs.PREVIOUS_SETTINGS, nvs.TRIAL
                open_nvs = (
                    "from raftnow.firmware.board.nvs import NvsIntegers; n = NvsIntegers(); "
                    f"names = {nvs_names!r}; "
                )
                board.run(open_nvs + "[n.set(name, 5) for name in names]")
                import_files = "from raftnow.firmware.board.files import Files; "
                settings_file = SETTINGS_FILE % 5
                board.run(import_files + f"Files().open({settings_file!r}, 'wb').close()")
                assert "/" + settings_file in board.files()

                board.write("/" + app_files.FLASHED, b"an old app")
                wiping.forget(board)
                assert not provision.app_on(board)
                assert board.run(open_nvs + "print(any(map(n.get, names)))").strip() == "False"
                assert "/" + settings_file not in board.files()
            # Flash the wiped board again.
            assert run_flash(file, connected_ports[2:3])
            assert ClusterConfig.load(file).boards[2].was_erased
            assert complete(link.read(complete(link.wait_leader(WAIT_S)), WAIT_S)).values["1"] == 7
            assert complete(link.until(lambda: roles(link)[3] == LEARNER, WAIT_S))


# The steps at which a run can be killed: writes to the chip, and commands to the board.
KILL_STEPS = range(1, 25)


def pytest_generate_tests(metafunc):
    if "kill_step" in metafunc.fixturenames:
        is_exhaustive = metafunc.config.getoption("exhaustive")
        metafunc.parametrize("kill_step", KILL_STEPS if is_exhaustive else [20])


def test_a_run_that_was_killed_is_completed_by_the_next(usb_host, file, kill_step):
    words = ("flash", "--all", "--yes", "--cluster", file)
    usb_host.add()
    usb_host.run(*words, kill_at=kill_step, code=KILLED)

    completed = usb_host.run(*words)
    again = usb_host.run(*words)

    assert "node 1, up" in completed
    assert "writing" not in again
    assert "(0 files sent)" in again
    assert ClusterConfig.load(file).initial_nodes == [1]

    # No temporary file remains from the first run.
    with serial.SerialBoard(usb_host.port("board1")) as board:
        assert not [path for path in board.files() if path.endswith(".new")]


@pytest.mark.nightly
def test_cluster_file_remembers_the_custom_image_of_a_board(usb_host, file, small_image):
    words = ("flash", "--all", "--yes", "--cluster", file)
    board = usb_host.add()
    assert "warning" not in usb_host.run(*words, "--image", small_image)
    assert ClusterConfig.load(file).boards[0].image == small_image.name

    small_image.unlink()

    while_running = usb_host.run(*words, code=1)
    # The board stays in its bootloader, so the tool cannot ask the firmware which board this is.
    board.press_reset(holds_boot=True)
    in_bootloader = usb_host.run(*words, code=1)

    assert "small.bin, which is gone: pass one with" in while_running
    assert "small.bin, which is gone: pass one with" in in_bootloader


def test_image_of_an_untested_release_gets_a_warning(usb_host, file, small_image):
    small_image.write_bytes(small_image.read_bytes().replace(b"v1.27.0", b"v1.29.0"))
    usb_host.add()

    # UsbHost cannot boot this image.
    output = usb_host.run("flash", "--yes", "--cluster", file, "--image", small_image, code=None)

    assert "is MicroPython v1.29.0, and raftnow was tested with v1.27.0" in output


def test_unknown_custom_image_is_replaced_only_after_confirmation(usb_host, file, monkeypatch):
    board = usb_host.add()
    usb_host.run("flash", "--yes", "--cluster", file)
    before = bytes(board.flash.data)
    report_as(monkeypatch, machine="module with SPIRAM", digest="of an unknown image")

    output = usb_host.run("flash", "--cluster", file, code=1)

    assert re.search("with SPIRAM.*--image.*replaces it", output)
    assert "pass --yes" in output
    assert board.flash.data == before


def test_own_build_of_micropython_is_kept(usb_host, file, monkeypatch):
    board = usb_host.add()
    usb_host.run("flash", "--yes", "--cluster", file)
    before = bytes(board.flash.data)
    report_as(monkeypatch, machine="My board", digest="of an unknown image", is_own_build=True)

    usb_host.run("flash", "--cluster", file)

    assert board.flash.data == before


@pytest.mark.parametrize("script", ["import no_esp32", "print('21 degrees')"])
@pytest.mark.repeated(daily_cases=1)
def test_board_with_another_kind_of_repl_gets_advice(usb_host, file, monkeypatch, script):
    usb_host.add()
    usb_host.run("flash", "--yes", "--cluster", file)
    monkeypatch.setattr(provision, "_IDENTIFY", script)

    assert re.search("CircuitPython.*erase-flash", usb_host.run("flash", "--cluster", file, code=1))


def report_as(monkeypatch, **fields):
    """Make every board report these `fields` of its BoardIdentity."""
    identify = provision.identify
    fields.setdefault("is_own_build", False)  # A virtual board does not run the image on its flash.
    monkeypatch.setattr(provision, "identify", lambda board: identify(board)._replace(**fields))


# The following tests show that each failure is reported in one line that says what to do.


@pytest.fixture
def plug_in_chip(usb_host):
    """Provide a function that plugs in a blank board with the named chip, and returns its Port."""

    def plug(name):
        usb_host.add(type("Board", (UsbBoard,), {"chip": name}))
        return ports.find()[-1]

    return plug


class FakeReporter:
    """A fake ConsoleReporter that records its output in `lines`, and answers with `agrees`."""

    def __init__(self, agrees=True):
        self.lines = []
        self._agrees = agrees

    def info(self, port, text):
        self.lines.append(text)

    def show(self, line):
        self.lines.append(line)

    @property
    def text(self):
        return "\n".join(self.lines)

    def progress(self, port, done, of):
        assert 0 < done <= of

    def confirm(self, question):
        self.lines.append(question)
        if not self._agrees:
            raise BoardError("nothing was changed")


@pytest.mark.parametrize("name", ["esp8266", "esp32h2", "esp32p4"])
def test_unsupported_chip_is_rejected(plug_in_chip, name):
    with pytest.raises(BoardError, match="which raftnow does not support: use one with ESP32,"):
        SerialBootloader(plug_in_chip(name))


@pytest.mark.parametrize("failure", ["rejects the speed", "loses all", "loses long packets"])
def test_an_adapter_that_fails_at_high_speed_is_used_at_115200_baud(
    plug_in_chip, monkeypatch, small_image, failure
):
    real_command = ESPLoader.command

    def set_speed(esp, baud):
        if failure == "rejects the speed" and baud > 115200:
            raise OSError(errno.EINVAL, "Invalid argument")
        esp._port.baudrate = baud

    def send(esp, op=None, data=b"", *args, **kwargs):
        # Above 115200 baud, the adapter loses either every packet or only the long packets.
        is_lost_at_high_speed = failure == "loses all" or len(data) > 256
        if esp._port.baudrate > 115200 and is_lost_at_high_speed:
            raise FatalError("No serial data received.")
        return real_command(esp, op, data, *args, **kwargs)

    monkeypatch.setattr(ESPLoader, "_set_port_baudrate", set_speed)
    monkeypatch.setattr(ESPLoader, "command", send)
    image = images.get(ESP32, small_image)
    with SerialBootloader(plug_in_chip("esp32")) as loader:
        loader.write(image, keep_data=True, progress=lambda done, of: None)

        assert loader.holds(*image.application)
        assert loader._esp._port.baudrate == 115200


@pytest.mark.parametrize(
    ("flashed_as_mb", "last_partition"),
    [(32, (0x4C0000, 16 << 20, "vfs")), (16, (0x290000, 0x4C0000, "ota_1"))],
    ids=["blank", "flashed with the table of a smaller flash"],
)
def test_file_system_ends_at_16_mb_on_a_blank_board_and_flashing_again_keeps_it(
    usb_host, small_image, flashed_as_mb, last_partition
):
    flash = usb_host.add(megabytes=32).flash.data
    image = images.get(ESP32, small_image)
    superblock = slice(0x4C0000, 0x4C0010)
    with SerialBootloader(*ports.find()) as loader:
        assert loader.flash_bytes == 32 << 20
        loader.flash_bytes = flashed_as_mb << 20
        loader.write(image, keep_data=False, progress=lambda done, of: None)
        loader.flash_bytes = 32 << 20
        flash[superblock] = bytes(16)
        assert loader.contents() == Contents.DAMAGED
        flash[superblock] = bytes(8) + b"littlefs"
        flash[16 << 20] = 0  # No file system begins behind a partition `vfs`.
        flash[partitions.OTADATA.address] = 0

        assert loader.contents() == Contents.RAFTNOW
        loader.write(image, keep_data=True, progress=lambda done, of: None)

        last = partitions.unpack(loader.read(partitions.TABLE_ADDRESS, partitions.TABLE_BYTES))[-1]
        assert (last.address, last.end, last.label) == last_partition
        assert flash[superblock].endswith(b"littlefs")
        assert flash[partitions.OTADATA.address] == 0xFF, "the slot that was written starts"


def test_failure_to_load_the_stub_names_the_driver_for_a_mac(plug_in_chip, monkeypatch):
    real_command = ESPLoader.command

    def fail_writes_to_ram(esp, op=None, *args, **kwargs):
        is_write_to_ram = op == ESPLoader.ESP_CMDS["MEM_DATA"]
        error_0107 = 0, b"\1\7\0\0"
        return error_0107 if is_write_to_ram else real_command(esp, op, *args, **kwargs)

    monkeypatch.setattr(ESPLoader, "command", fail_writes_to_ram)
    with pytest.raises(BoardError, match=r"target RAM \(result was 0107.* CH9102 needs WCH's"):
        SerialBootloader(plug_in_chip("esp32"))


def test_advice_continues_the_sentence_of_esptool(plug_in_chip, monkeypatch):
    def lose_the_stream(*_, **__):
        raise FatalError("Serial data stream stopped: Possible serial noise or corruption.")

    monkeypatch.setattr(ESPLoader, "flash_md5sum", lose_the_stream)
    with SerialBootloader(plug_in_chip("esp32")) as loader:
        with pytest.raises(BoardError, match="or corruption; use another cable"):
            loader.holds(0, b"data")


def test_board_with_two_ports_on_a_mac_is_found_once(monkeypatch):
    # The first two ports share a USB socket, so they belong to one board.
    locations = {"usbmodem5A4B": "1-1", "wchusbserial5A4B": "1-1", "usbmodem7": "2"}
    system_ports = []
    for name, location in locations.items():
        info = ListPortInfo("/dev/cu." + name)
        info.vid = 0x1A86  # WCH
        info.location = location
        system_ports.append(info)
    monkeypatch.setattr("serial.tools.list_ports.comports", lambda: system_ports)

    assert [port.name for port in ports.find()] == ["/dev/cu.usbmodem7", "/dev/cu.wchusbserial5A4B"]


@pytest.mark.parametrize(
    "name, efuse, image_uses_psram, advice",
    [
        (
            "esp32s3",
            ("get_psram_cap", 1),
            False,
            "8MB .*flash --image ESP32_GENERIC_S3-SPIRAM_OCT-2",
        ),
        ("esp32s3", ("get_psram_cap", 1), True, None),
        # esptool describes this chip as "No Embedded PSRAM".
        ("esp32s2", ("get_psram_cap", 0), False, None),
        ("esp32", ("get_pkg_version", 6), False, "--image ESP32_GENERIC-SPIRAM-2"),
    ],
)
def test_psram_that_the_image_does_not_use_is_reported(
    plug_in_chip, file, reporter, monkeypatch, name, efuse, image_uses_psram, advice
):
    # The chip's eFuse tells whether it has PSRAM.
    efuse_getter, efuse_value = efuse
    monkeypatch.setattr(CHIP_DEFS[name], efuse_getter, lambda esp: efuse_value)
    report_as(monkeypatch, has_psram=image_uses_psram)

    assert run_flash(file, [plug_in_chip(name)], reporter)

    hints = [line for line in reporter.lines if "which its image does not use" in line]
    assert len(hints) == (1 if advice else 0)
    assert all(re.search(f"^warning: .*{advice}", hint) for hint in hints)


def test_a_small_flash_is_rejected(plug_in_chip, monkeypatch):
    monkeypatch.setattr("esptool.detect_flash_size", lambda esp: "2MB")
    with pytest.raises(BoardError, match="has 2MB of flash, and 4MB are needed"):
        SerialBootloader(plug_in_chip("esp32"))


def test_unresponsive_port_is_reported(usb_host):
    usb_host.add(WithoutAutoReset)
    with pytest.raises(BoardError, match="no ESP32 answers.* hold the board's BOOT"):
        SerialBootloader(*ports.find())


@pytest.mark.parametrize(
    "error_args,why",
    [
        ((errno.EACCES, "could not open port"), "add yourself to the group"),
        ((errno.EBUSY, "could not open port"), "another program uses"),
        ((errno.ENOENT, "could not open port"), "is it plugged in"),
        # Windows reports these errors.
        (
            ("PermissionError(13, 'A device is not functioning.', None, 31)",),
            "drivers for the CH340",
        ),
        (("PermissionError(13, 'Access is denied.', None, 5)",), "another program uses"),
        (("FileNotFoundError(2, 'The system cannot find', None, 2)",), "is it plugged in"),
    ],
)
def test_failure_to_open_a_port_is_explained(reporter, monkeypatch, caplog, error_args, why):
    caplog.set_level(logging.INFO, "raftnow")

    def reject(*_, **__):
        raise ports.serial.SerialException(*error_args)

    monkeypatch.setattr(ports.serial, "serial_for_url", reject)
    assert not run_flash(NO_FILE, [Port("/dev/ttyUSB0")], reporter)
    assert why in reporter.lines[-1]
    assert why in caplog.text


@pytest.mark.parametrize("command", ["flash --port", "use-port"])
def test_remote_port_is_rejected_in_one_line(command, tmp_path):
    file = tmp_path / "cluster.toml"
    ClusterConfig.create("garden", [1]).save(file)

    output = output_of(*command.split(), "rfc2217://shed:4000", "--cluster", file, code=1)

    assert output.startswith("rfc2217://shed:4000 is not supported: name a serial port")


def test_unplugging_during_a_write_is_reported(usb_host):
    board = usb_host.add()
    with (
        SerialBootloader(*ports.find()) as loader,
        pytest.raises(BoardError, match="is gone: plug it in"),
    ):
        loader.write(images.get(ESP32), keep_data=False, progress=lambda done, of: board.unplug())


def test_port_is_found_by_its_socket_and_not_by_its_old_name(usb_host):
    first = usb_host.add()
    (port,) = ports.find()
    first.unplug()
    # The new board gets the port name of the unplugged board.
    usb_host.add()

    assert not ports.find_again(port)

    first.plug_in()
    assert ports.find_again(port)
    assert port.name == usb_host.port("board1")


@pytest.mark.parametrize(
    ("product", "is_other"),
    [
        ("CP2102N USB to UART Bridge Controller", False),
        ("USB Serial", False),
        ("USB2.0-Ser!", False),
        ("USB Single Serial", False),
        ("Dual RS232-HS", False),
        ("USB JTAG/serial debug unit", False),
        ("Espressif Device", False),
        ("ESP32-S2", False),
        ("M5stack", False),
        ("LOLIN-S2-MINI", False),
        ("TinyS3", False),
        ("", False),
        ("Sonoff Zigbee 3.0 USB Dongle Plus", True),
        ("SkyConnect v1.0", True),
        ("HubZ Smart Home Controller", True),
        ("Laser Engraver", True),
    ],
)
def test_product_name_tells_other_devices_from_boards(product, is_other):
    assert Port("/dev/ttyUSB0", product=product).is_other_product == is_other


def test_port_selection_rejects_no_boards_and_ambiguity(monkeypatch, reporter):
    connected_ports = []
    monkeypatch.setattr(ports, "find", lambda **_: connected_ports)
    monkeypatch.setattr("platform.release", lambda: "6.1.0")
    monkeypatch.setattr("shutil.which", {"brltty": "/usr/bin/brltty"}.get)
    with pytest.raises(BoardError, match="no board found: plug one in.*remove brltty"):
        choose(None, NO_FILE, reporter, want_all=True)
    monkeypatch.setattr("shutil.which", {}.get)
    with pytest.raises(BoardError, match="no board found: plug one in(?!.*brltty)") as rejected:
        choose(None, NO_FILE, reporter, want_all=True)

    # The error refers to a section of the documentation, which must exist.
    heading, page = re.search("'(.*)' in (.*)$", str(rejected.value)).groups()
    assert f"\n## {heading}\n" in (ROOT / page).read_text()

    connected_ports += [Port("/dev/ttyUSB0"), Port("/dev/ttyUSB1")]
    with pytest.raises(
        BoardError, match="there are 2 boards .*: pass --all, or select one with --port"
    ):
        choose(None, NO_FILE, reporter, want_all=False)
    assert choose(None, NO_FILE, reporter, want_all=True) == connected_ports
    (named,) = choose(["/dev/ttyUSB1"], NO_FILE, reporter, want_all=False)
    assert named.name == "/dev/ttyUSB1"


def test_wsl_is_named_as_the_reason_for_finding_no_board(monkeypatch, reporter):
    monkeypatch.setattr("platform.release", lambda: "5.15.167.4-microsoft-standard-WSL2")

    with pytest.raises(BoardError, match="only charge.*attach it with usbipd"):
        choose(None, NO_FILE, reporter, want_all=True)


def test_used_board_is_erased_only_after_confirmation(usb_host, file):
    board = usb_host.add(used=b"something else that ran here" * 4)
    declining_reporter = FakeReporter(agrees=False)

    with pytest.raises(BoardError, match="nothing was changed"):
        run_flash(file, ports.find(), declining_reporter)
    assert "all of its data (there is no copy)" in declining_reporter.text
    assert b"something else" in board.flash.data

    assert run_flash(file, ports.find())
    assert b"something else" not in board.flash.data


@pytest.fixture
def other_layout(usb_host):
    """The UsbBoard of a board that does not start, and whose partition table is not ours.

    Its flash holds STALE where our table would put the journal and the file system.
    """
    board = usb_host.add()
    journal = partitions.JOURNAL._replace(address=partitions.STOCK_APPLICATION.end)
    put(board, partitions.TABLE_ADDRESS, partitions.pack((*STOCK, journal)))
    for address in DATA_ADDRESSES:
        put(board, address, STALE)
    return board


def put(board, address, data):
    board.flash.data[address : address + len(data)] = data


def holds(board, address, data):
    return board.flash.data[address : address + len(data)] == data


def test_flash_erases_stale_data_of_another_layout_after_asking(file, reporter, other_layout):
    assert run_flash(file, ports.find(), reporter)

    assert "was used for something else.\nContinue?" in reporter.text
    assert holds(other_layout, *images.get(ESP32).table)
    assert all(holds(other_layout, at, b"\xff" * len(STALE)) for at in DATA_ADDRESSES)


def test_update_never_erases_a_journal(usb_host, other_layout, file):
    """Otherwise `raftnow update --yes` would erase one voter after another."""
    usb_host.add()
    usb_host.run("flash", "--cluster", file, names=["board2"])
    cluster = ClusterConfig.load(file)
    cluster.boards.append(BoardEntry(other_layout.virtual.mac.hex(), "node", 2, is_ready=True))
    cluster.save(file)

    error = usb_host.run("update", "--yes", "--cluster", file, names=["board1"], code=1)

    assert re.search("cannot be updated.*'raftnow flash --port ", error)
    assert all(holds(other_layout, address, STALE) for address in DATA_ADDRESSES)


@pytest.mark.parametrize("is_stale", [False, True])
def test_flash_erases_a_file_system_only_if_it_cannot_be_mounted(
    file, reporter, other_layout, tmp_path, is_stale
):
    """Someone has used plain esptool to write our image over one with other partitions.

    That leaves stale data where our file system belongs.
    """
    put(other_layout, *images.get(ESP32).table)
    if not is_stale:
        # Replace the stale data with a valid file system, which MicroPython itself formats.
        virtual_image.create(tmp_path / "flash", {"/main.py": "pass"})
        start = partitions.JOURNAL.end
        put(other_layout, start, (tmp_path / "flash").read_bytes()[start:][: len(STALE)])

    assert run_flash(file, ports.find(), reporter)

    was_reported = "has a damaged file system" in reporter.text
    was_erased = not holds(other_layout, partitions.JOURNAL.address, STALE)
    saved_journals = [path.read_bytes() for path in tmp_path.glob("saved/*/*/journal.bin")]
    assert was_reported == is_stale
    assert was_erased == is_stale
    assert [data[: len(STALE)] for data in saved_journals] == ([STALE] if is_stale else [])
    with SerialBootloader(*ports.find()) as loader:
        assert loader.contents() == Contents.RAFTNOW


@pytest.mark.nightly
def test_data_that_only_the_bootloader_finds_is_erased_only_after_a_yes(usb_host, file):
    """MicroPython reports our partitions, but the flash has another table."""
    board = usb_host.add()
    usb_host.run("flash", "--yes", "--cluster", file)
    board.virtual.on_reset = lambda _: put(board, partitions.TABLE_ADDRESS + 4, b"other")
    usb_host.add()
    usb_host.run("flash", "--cluster", file, names=["board2"])

    output = usb_host.run("flash", "--cluster", file, names=["board1"], version=2, code=1)

    assert "was used for something else" in output
    assert "pass --yes" in output
    assert holds(board, partitions.TABLE_ADDRESS + 4, b"other")


@pytest.mark.parametrize("has_psram", [False, True])
def test_chip_that_is_too_small_for_the_firmware_gets_a_warning(
    file, port, reporter, monkeypatch, has_psram
):
    # Make the board appear to be an ESP32-S2 that already has the current firmware.
    report_as(monkeypatch, number=images.KINDS["ESP32-S2"].number, has_psram=has_psram)
    monkeypatch.setattr(installation.BoardIdentity, "runs", lambda *_: True)
    monkeypatch.setattr(usb.SerialUsb, "image", lambda *_: images.get(ESP32))
    file.unlink()  # The file lists the board as ready, so it would count as erased.
    run_flash(file, [port], reporter)

    warning = "warning: an ESP32-S2 without PSRAM probably has too little memory"
    has_warning = warning in reporter.text
    assert has_warning == (not has_psram)
    model = "ESP32-S2 with PSRAM" if has_psram else "ESP32-S2"
    assert ClusterConfig.load(file).boards[0].model == model


def test_invalid_setting_is_rejected_before_any_board_is_provisioned(file, port):
    ClusterConfig.create("garden", [], settings={"led": 99}).save(file)
    before = file.read_bytes()

    with pytest.raises(UserError, match="cluster.toml: led must be an integer from"):
        run_flash(file, [port])
    assert file.read_bytes() == before


def test_new_clusters_get_distinct_names_and_ssids(tmp_path, monkeypatch):
    monkeypatch.setattr(cluster_config, "_draw_cluster_id", iter([271828, 314159]).__next__)
    session = Session(tmp_path / "new.toml", FakeReporter(), usb.SerialUsb())

    mine, other = (survey.read_file(session).cluster for _ in range(2))

    assert mine.name != other.name
    assert mine.collector_ssid != other.collector_ssid


def test_only_one_board_becomes_the_collector(file):
    with pytest.raises(BoardError, match="one collector is enough"):
        run_flash(file, [Port("/dev/ttyX"), Port("/dev/ttyY")], role="collector")


def test_cluster_is_reported_lost_only_if_no_board_remembers_it(file, port):
    """The file lists the only board as ready, but the board has no config: it was erased."""
    lost = "nothing was changed: no board has this cluster's state any more"
    with pytest.raises(BoardError, match=lost):
        run_flash(file, [port])

    # Another copy of the file has flashed it as an erased node. This one must learn that fact from
    # the board.
    with serial.SerialBoard(port.name) as board:
        provision.provision(board, {}, ClusterConfig.load(file).node_config(1) | {"voters": []})
    with pytest.raises(BoardError, match=lost):
        run_flash(file, [port])

    # Simulate that the node has since been admitted to the cluster.
    with serial.SerialBoard(port.name) as board:
        board.run("import esp32; n = esp32.NVS('raftnow'); n.set_i32('joined', 1); n.commit()")
    assert run_flash(file, [port])


@pytest.mark.parametrize(
    ("file_changes", "why"),
    [
        ({"boards": []}, "is not in it"),
        ({"secret": bytes(32)}, "has another secret"),
        ({"revision": 2}, "has newer settings"),
        ({"name": "house"}, "knows this cluster by the name garden"),
        ({"cluster_id": 7}, "may be from before a rebuild"),
        (
            {"cluster_id": 7, "name": "house", "boards": [], "initial_nodes": []},
            "of another cluster, garden",
        ),
    ],
)
@pytest.mark.nightly
def test_board_is_not_flashed_from_an_outdated_or_foreign_cluster_file(
    file, port, file_changes, why
):
    """The board is provisioned from `newest`. The file differs from that by `file_changes`."""
    old = ClusterConfig.load(file)
    newest = replace(old, revision=2)
    with serial.SerialBoard(port.name) as board:
        provision.provision(board, {}, newest.node_config(1))
        if "revision" in file_changes:
            # Give the board pushed settings, whose revision is newer than that of its config.
            board.run(f"import os; os.mkdir({APP_FOLDER!r})")
            board.write("/" + SETTINGS_FILE % 5, b'{"revision": 3}')

    replace(newest, **file_changes).save(file)
    before = file.read_bytes()
    reporter = FakeReporter(agrees=False)

    try:
        # This board has no bootloader, so it is skipped if it would have to be erased.
        assert not run_flash(file, [port], reporter)
    except BoardError as refusal:
        reporter.show(str(refusal))
    assert why in reporter.text
    assert file.read_bytes() == before


def test_flash_asks_before_it_replaces_the_frozen_libraries_of_a_pushed_app(
    file, port, tmp_path, monkeypatch
):
    modules = {"lamp": b"M1", "microdot": b"M2"}
    pushed = packing.pack(modules)

    # The board reports these modules as frozen. Its pushed app consists of the same modules.
    report_as(monkeypatch, frozen=" ".join(packing.digests(modules).values()))
    with serial.SerialBoard(port.name) as board:
        provision.provision(board, {}, ClusterConfig.load(file).node_config(1))
        board.run(f"import os; os.mkdir({APP_FOLDER!r})")
        board.write(f"/{APP_FOLDER}/{pushed.number}", app_files.file_data(pushed.bundle))
        board.run(f"import esp32; esp32.NVS('raftnow').set_i32({nvs.APP!r}, {pushed.number})")

    # Flashing another app would remove those frozen modules. The user is asked, and declines.
    (tmp_path / "new.py").write_text("async def main(cluster): pass")
    reporter = FakeReporter(agrees=False)

    with pytest.raises(BoardError, match="nothing was changed"):
        run_flash(file, [port], reporter, app=App.load(tmp_path / "new.py"))
    assert "The pushed app lamp needs microdot" in reporter.text


def test_unprovisioned_board_is_not_an_initial_voter(boards, port, tmp_path):
    """Otherwise the other nodes would wait for that board forever."""
    other = plug_in(boards, "board2")

    file = tmp_path / "new.toml"
    # The first board gets id 1, but its cable is pulled before it gets its config.
    with unittest.mock.patch.object(wiping, "forget", side_effect=BoardError("it is gone")):
        assert not run_flash(file, [port])
    assert run_flash(file, [other])
    assert ClusterConfig.load(file).initial_nodes == [2]
    assert config_at(other)["voters"] == [2]

    # When the first board is flashed after all, it has to join the existing cluster.
    assert run_flash(file, [port])
    assert config_at(port)["voters"] == []


def test_concurrent_runs_create_one_cluster(boards, file, monkeypatch):
    """Just before run 1 provisions its board, run 2 starts and completes."""
    connected_ports = [plug_in(boards, name) for name in ("board1", "board2")]

    def provision_after_second_run(*arguments):
        patch.undo()
        assert run_flash(file, connected_ports[1:])
        return apply.provision_boards(*arguments)

    with monkeypatch.context() as patch:
        patch.setattr(apply, "provision_boards", provision_after_second_run)
        assert run_flash(file, connected_ports[:1])

    cluster = ClusterConfig.load(file)
    assert [(board.id, board.is_ready) for board in cluster.boards] == [(1, True), (2, True)]

    # Node 2 was provisioned first, so it is the only initial voter. Node 1 has to join, so its
    # config lists no voters.
    voters = [config_at(port)["voters"] for port in connected_ports]
    assert cluster.initial_nodes == [2]
    assert voters == [[], [2]]


def test_brief_disconnect_does_not_mark_a_board_as_wiped(boards, file, port, reporter, monkeypatch):

    def unplug_and_read_config(board):
        boards.unplug("board1")
        return config_of(board)

    config_of = provision.config_of
    monkeypatch.setattr(provision, "config_of", unplug_and_read_config)

    assert not run_flash(file, [port], reporter)
    assert "is gone: plug it in again" in reporter.lines[-1]
    assert not ClusterConfig.load(file).boards[0].was_erased


def test_board_swapped_at_a_port_is_not_provisioned_as_the_original(
    boards, file, port, reporter, monkeypatch
):
    other = plug_in(boards, "board2")
    file.unlink()
    provision_boards = apply.provision_boards

    def swap_and_provision(*arguments):
        # The first board has been surveyed by now. From here on, its port leads to the other board.
        port.name = other.name
        return provision_boards(*arguments)

    monkeypatch.setattr(apply, "provision_boards", swap_and_provision)
    assert not run_flash(file, [port], reporter)
    assert "another board is at" in reporter.lines[-1]

    with serial.SerialBoard(port.name) as board:
        assert "/raftnow-config.json" not in board.files()
