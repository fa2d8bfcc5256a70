"""If the first boards fail, the command says why, and so does a log that is safe to publish."""

import base64
import hashlib
import logging
import os
import re
import struct
import time
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import esptool
import pytest
import serial
from mpremote.transport import TransportError

from raftnow.client.config.cluster_config import ClusterConfig, editing
from raftnow.client.connection.tasks import complete
from raftnow.client.connection.transport import Transport
from raftnow.client.errors import BoardError
from raftnow.client.usb import ports
from raftnow.client.usb.port_record import VIRTUAL
from raftnow.tools import build
from raftnow.tools.cli import log_file
from raftnow.tools.flasher.commands import summary
from raftnow.tools.flasher.hardware.serial import SerialBoard
from raftnow.tools.flasher.installation import CONFIG
from raftnow.tools.selftest import selftest
from tests.support.chip_output import BROWN_OUT, PANIC
from tests.support.cli import run_main
from tests.support.harness.seeding.sitecustomize import use_seed
from tests.support.leaks import leaks
from tests.tools.flasher import fake_host
from tests.tools.flasher.usb_boards import UsbBoard
from tests.tools.flasher.usb_bus import BusSerial
from tests.tools.selftest.owner import owner_in

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards", "images")]

STEP = "due_ms = self.driver.step()"
# The length of an escaped frame depends on the secret, and so does the timing of the link.
TIMES_AND_COUNTS = re.compile(
    r"^\d{4}-\S+ \S+ (\(\d+ times so far\) )?"
    r"|[\d.]+ (bytes|frames|lost datagrams|s ago|ms)|(, )?\d+ damaged records"
    r"|'(uptime_s|lowest_free_kb|loss)': [\d.]+",
    re.MULTILINE,
)
TELLTALE = """
import asyncio, binascii
async def main(cluster):
    for _ in range(10):
        for key, value in await cluster.items(stale=True):
            print(value, binascii.hexlify(value), binascii.b2a_base64(value), list(value.encode()))
            print("".join(reversed(value)), "\\nOSError:", value, "\\nE (1) wifi:", value)
        await asyncio.sleep(0.5)
    raise ValueError(await cluster.get("door"))
"""


@pytest.fixture
def owner(tmp_path):
    with owner_in(tmp_path) as owner:
        yield owner


@pytest.fixture
def break_firmware(monkeypatch):
    """Provide `break_firmware(module, old, new)`, which edits the firmware of version 1."""

    def edit(module, old, new):
        path = f"raftnow/{module}.py" if "collector" in module else f"raftnow/firmware/{module}.py"
        source = build.inlined_sources()["/" + path].decode()
        assert old in source
        broken = {path: build.compiled(path, source.replace(old, new, 1).encode())}
        sound = fake_host.firmware
        monkeypatch.setattr(
            fake_host, "firmware", lambda version: sound(version) | (broken if version == 1 else {})
        )

    return edit


def flash(owner, boards=0, **options):
    for _ in range(boards):
        owner.usb_host.add()
    return owner.run("flash", "--all", "--yes", **options)


def test_flash_fails_and_names_the_line_at_which_the_boards_crash(owner, break_firmware):
    break_firmware("board/espnow", "self.received += 1", "self.received += self._slot[7]")

    output = flash(owner, boards=2, code=1)

    assert output.count("crashed with IndexError at raftnow/firmware/board/espnow.py line") == 2
    assert "asleep" not in output
    assert "antenna" not in output

    # The firmware that is replaced is not our crash.
    assert "crash" not in flash(owner, version=2)


@pytest.mark.nightly
def test_flash_finds_the_brown_outs_of_a_board_that_is_not_its_link(owner, break_firmware):
    is_third = "machine._chip.link.mac[5] == 3 and self._radio.sent > 40"
    brown_out = f"(print({BROWN_OUT!r}), machine._chip.end('power', asleep_ms=1500))"
    break_firmware("board/loop", STEP, f"import machine; {is_third} and {brown_out}; {STEP}")

    output = flash(owner, boards=3, code=1)

    assert f"{owner.usb_host.port('board3')} lacks power" in output


def test_flash_names_a_restart_that_follows_the_health_probe(owner, monkeypatch):
    ask_for_apps = summary._ask_for_apps

    def restart_and_ask(link):
        owner.usb_host.usb["board3"].press_reset()
        complete(link.sleep(3))
        return ask_for_apps(link)

    monkeypatch.setattr(summary, "_ask_for_apps", restart_and_ask)

    output = flash(owner, boards=3)

    assert re.findall(r"! (.*) has restarted", output) == ["node 3"]


@pytest.mark.parametrize("loses_power", [False, pytest.param(True, marks=pytest.mark.nightly)])
def test_new_board_may_restart_once_to_take_the_pushed_settings(owner, monkeypatch, loses_power):
    flash(owner, boards=2)
    with editing(owner.file) as cluster:
        cluster.settings["led"] = 13
    owner.run("config", "push", "--yes")
    new = owner.usb_host.add()
    ask_for_apps = summary._ask_for_apps

    def wait_and_ask(link):
        console = owner.usb_host.boards.log("board3")
        assert complete(link.until(lambda: console.read_bytes().count(b"node 3, up") == 2, 60))
        complete(link.sleep(3))
        if loses_power:
            new.press_reset()
        complete(link.sleep(3))
        return ask_for_apps(link)

    monkeypatch.setattr(summary, "_ask_for_apps", wait_and_ask)

    output = owner.run("flash", "--yes", names=["board3"])

    assert ("has restarted" in output) == loses_power


def test_selftest_reports_a_crash_that_nobody_has_watched(owner, break_firmware):
    # With so long a message, the third crash moves the log to its older file.
    break_firmware(
        "board/loop", STEP, f"assert supervisor.clock.now_ms() < 9000, 500 * 'x'; {STEP}"
    )
    flash(owner, boards=1)
    time.sleep(30)

    output = owner.selftest(code=1)

    for text in output, owner.report:
        assert "crashed with AssertionError at raftnow/firmware/board/loop.py line" in text

    # The crash log outlasts the firmware, and a board can be at the REPL for another reason.
    flash(owner, version=2)
    owner.usb_host.usb["board1"].virtual.type(b"\x03")
    time.sleep(1)
    assert "crashed" not in owner.selftest(code=1, version=2)


@pytest.mark.nightly
def test_flash_fails_if_the_collector_crashes_beside_a_node(owner, break_firmware):
    flash(owner, boards=1, version=2)
    owner.usb_host.add()
    owner.run("flash", "--role", "collector", "--yes", version=2)
    break_firmware("collector/main", "wifi.poll(now_ms)", "assert now_ms < 3000")

    assert "crashed with AssertionError at raftnow/collector/main.py" in flash(owner, code=1)


@pytest.mark.parametrize("has_vote", [True, pytest.param(False, marks=pytest.mark.nightly)])
def test_mute_board_gets_the_advice_on_antennas_and_fails_flash_if_it_has_a_vote(owner, has_vote):
    flash(owner, boards=1)
    mute = owner.usb_host.add()
    owner.usb_host.boards.air.call(
        "cut", mute.virtual.mac, owner.usb_host.usb["board1"].virtual.mac
    )

    words = "flash", "--yes", "--vote" if has_vote else "--no-vote"
    output = owner.run(*words, names=["board2"], code=1 if has_vote else 0)

    assert ("No frames from node 2 arrive by radio" in output) == has_vote


def test_node_on_usb_is_a_suspect_if_it_reaches_no_other(owner, caplog):
    caplog.set_level(logging.INFO, "raftnow")
    one, other = owner.usb_host.add(), owner.usb_host.add()
    owner.usb_host.boards.air.call("cut", one.virtual.mac, other.virtual.mac)

    output = flash(owner, code=1)

    (blamed,) = re.findall(r"No frames from node (\d)", output)
    (suspect,) = re.findall(r"may also be that of node (\d)", output)
    assert {blamed, suspect} == {"1", "2"}
    assert re.search(
        "the verdict is that no leader was seen: .* txpower {1: 20, 2: 20}", caplog.text
    )


@pytest.mark.parametrize(
    "old, new",
    [
        ("return Tap(driver, radio, stdin)", "return Tap(driver, radio)"),
        ("self._queue(self._state_record())", "self._queue()"),
        ("    data += byte", "    data += byte; len()"),
    ],
    ids=["opening", "serving", "reading"],
)
def test_board_says_why_its_link_fails_but_only_while_a_host_asks(owner, break_firmware, old, new):
    break_firmware("board/usb_tap", old, new)

    output = flash(owner, boards=1, code=1)

    assert "link has failed with TypeError at raftnow/firmware/board/usb_tap.py line" in output
    assert "crash" not in output
    time.sleep(1)
    console = owner.usb_host.boards.log("board1")
    size = console.stat().st_size
    time.sleep(5)
    assert console.stat().st_size == size


def test_flash_succeeds_if_a_board_lacks_the_memory_for_its_link(owner, break_firmware):
    break_firmware("board/usb_tap", "if measure_heap() <", "if 0 <")

    assert "too little memory for the link" in flash(owner, boards=1)


def test_noise_on_the_line_gets_advice_on_the_cable(owner, monkeypatch):
    send = UsbBoard._send
    # The lowest bit is stuck, as in esptool#1082.
    monkeypatch.setattr(UsbBoard, "_send", lambda b, data: send(b, bytes(x | 1 for x in data)))

    assert "only noise: use another cable" in flash(owner, boards=1, code=1)


def test_second_reader_of_a_port_is_suspected_and_logged(owner, monkeypatch, caplog):
    caplog.set_level(logging.INFO, "raftnow")
    flash(owner, boards=1)
    # This is the message of pyserial's serialposix.py.
    error = serial.SerialException("... (device disconnected or multiple access on port?)")
    monkeypatch.setattr(BusSerial, "read", Mock(side_effect=error))

    assert "close any other program" in owner.run("get", "0", code=1)
    assert "fails with SerialException, and returns no data" in caplog.text


@pytest.mark.parametrize("sent, received", [(b"}'", b"}"), (b"b'{", b"'{"), (b"b'{", b"b{")])
def test_byte_that_is_lost_from_the_config_reveals_no_secret(owner, monkeypatch, sent, received):
    flash(owner, boards=1)
    send = UsbBoard._send
    monkeypatch.setattr(UsbBoard, "_send", lambda b, data: send(b, data.replace(sent, received)))

    with pytest.raises(BoardError) as raised, SerialBoard(owner.usb_host.port("board1")) as board:
        board.read(CONFIG)

    assert owner.cluster.secret.hex() not in str(raised.value)
    assert raised.value.__suppress_context__


def secrets_of(run):
    def word(name):
        return base64.b32encode(hashlib.sha256((run + name).encode()).digest())[:16]

    secret = hashlib.sha256(run.encode()).digest()
    words = {name: word(name) for name in ("wifi", "mqtt", "collector", "value")}
    return words | {"secret": secret, "secret in hex": secret.hex().encode()}


def hostile_hour(folder: Path, secrets):
    """Put the `secrets` into all that a board or an exception can say.

    Return the log, the report, and all that was read from the ports.
    """
    everything = b"".join(secrets.values())
    words = {name: secrets[name].decode() for name in ("wifi", "mqtt", "collector", "value")}
    gateway = {"wifi": "home", "wifi_password": words["wifi"], "broker": "127.0.0.1"}
    gateway |= {"user": "u", "password": words["mqtt"]}
    private = {
        "secret": secrets["secret"],
        "collector_password": words["collector"],
        "gateway": gateway,
    }
    create, read, send = ClusterConfig.create, BusSerial.read, UsbBoard._send
    wire = bytearray()

    def read_and_keep(port, size=1):
        data = read(port, size)
        wire.extend(data)
        return data

    def run(*words, failing=None, error=None):
        def fail(*_, **__):
            raise error

        with pytest.MonkeyPatch.context() as patch:
            if failing:
                patch.setattr(*failing, fail)
            try:
                run_main(*words, "--cluster", owner.file)
            except KeyError:
                pass

    ports._log_listing.cache_clear()  # as in a new process
    folder.mkdir()
    (folder / "app.py").write_text(TELLTALE)
    with owner_in(folder) as owner, pytest.MonkeyPatch.context() as patch:
        host = owner.usb_host
        patch.setattr(log_file, "path", lambda: folder / "raftnow.log")
        patch.setattr(ClusterConfig, "create", lambda *a, **k: replace(create(*a, **k), **private))
        patch.setattr(BusSerial, "read", read_and_keep)
        host.add()
        flash_all = "flash", "--all", "--yes"
        run(*flash_all, "--app", folder / "app.py")
        run("set", "door", words["value"])
        run(*flash_all)
        with pytest.MonkeyPatch.context() as noise:
            noise.setattr(UsbBoard, "_send", lambda b, data: send(b, data.replace(b"}'", b"}")))
            run(*flash_all)
        run(*flash_all, failing=(SerialBoard, "_verify_digest"), error=TransportError(everything))
        time.sleep(8)
        run("status")
        run("logs")
        run("logs", "--all", "--yes")
        time.sleep(3)
        inspection = selftest._Test, "_inspect_boards"
        run("selftest", "--yes", "--seed", 1, failing=inspection, error=KeyError(everything))

        host.add()
        flash_second = "flash", "--yes", "--port", host.port("board2")
        error = esptool.FatalError(f"Expected digest, got: {everything.hex().upper()}")
        run(*flash_second, failing=(esptool.ESPLoader, "read_flash"), error=error)
        stack = " ".join(f"0x{number:08x}" for (number,) in struct.iter_unpack("<I", everything))
        host.failure = f"{PANIC}Stack memory:\n3fc9ee50: {stack}\n".encode()
        run(*flash_second)

    (report,) = folder.glob("saved/selftest-*/report.md")
    return (folder / "raftnow.log").read_text(), report.read_text(), wire.decode("ascii", "ignore")


@pytest.mark.nightly
def test_log_and_report_have_no_secret_in_any_encoding(tmp_path):
    seed = os.urandom(8)
    logs = []
    for run in "one", "two":
        secrets = secrets_of(run)
        use_seed(seed)

        log, report, wire = hostile_hour(tmp_path / run, secrets)

        assert leaks(wire, secrets) == secrets.keys()
        assert leaks(log + report, secrets) == set()
        assert "LoadProhibited" in log
        logs.append(set(TIMES_AND_COUNTS.sub("", log).splitlines()))
    # A secret in an unknown encoding would make the two differ.
    assert logs[0] == logs[1]


def test_report_from_virtual_boards_says_so_and_is_not_asked_for(owner, monkeypatch):
    flash(owner, boards=1)
    owner.usb_host.usb["board1"].device.info.product = VIRTUAL + "board1"
    monkeypatch.setattr(Transport, "send", lambda *_: None)  # That ends the test at once.

    output = owner.selftest(code=1)

    assert "virtual" in owner.report.splitlines()[0]
    assert "please attach" not in output


def test_log_says_why_a_board_is_in_safe_mode_and_tells_noise_from_text(owner, monkeypatch, caplog):
    caplog.set_level(logging.INFO, "raftnow")
    flash(owner, boards=1)
    with SerialBoard(owner.usb_host.port("board1")) as board:
        board.write(CONFIG, b'{"role": "nonsense"}')
    time.sleep(5)
    caplog.clear()

    owner.run("status", code=1)
    assert "config:" in caplog.text

    send = UsbBoard._send
    monkeypatch.setattr(UsbBoard, "_send", lambda b, data: send(b, bytes(x | 0x80 for x in data)))
    owner.run("logs", "--all", "--yes", code=1)
    assert re.search(r"has sent ([1-9]\d*) bytes, of which \1 bytes are not ASCII", caplog.text)
