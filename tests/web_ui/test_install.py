"""The web installer, which turns boards on USB into a cluster."""

import contextlib
import zipfile

import pytest

from raftnow.tools import build
from raftnow.tools.boards import provision, serial
from raftnow.tools.image import firmware, images
from rigs.docs import demo_page, install_page
from rigs.virtual.boards import VirtualBoards
from tests.boards import flash_bench, small_freeze
from tests.boards.flash_bench import Bench
from tests.harness.waiting import REAL_WAIT_S, wait_until
from tests.web_ui.browser import served
from tests.web_ui.web_serial import OWN_USB, WebSerial

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards", "images")]

ESP32 = images.KINDS["ESP32"]
APP = """
import asyncio


async def main(cluster):
    await cluster.set(cluster.node.id, 1)
    for key in (1, 2, 3):
        while not await cluster.get(key, stale=True):
            await asyncio.sleep(0.1)
    print("all three are here")
"""


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    """Build the site, with small firmware images that flash quickly."""
    folder = tmp_path_factory.mktemp("site")
    demo_page.make(folder / "try")
    install_page.make(folder / "install")
    with zipfile.ZipFile(folder / "install" / "install.zip", "a") as archive:
        with pytest.warns(UserWarning, match="Duplicate name"):  # the later file is unpacked last
            archive.write(small_freeze.__file__, "raftnow/tools/image/freeze.py")
    (folder / "install" / "images").mkdir()
    flash_bench.small_image(folder / "install" / firmware.file_name("images/official", ESP32))
    return folder


@pytest.fixture
def bench(request, folder, tmp_path):
    """Yield blank boards: three, unless the test's parameter gives another count."""
    path = folder / "install" / "images"
    with VirtualBoards(tmp_path / "boards", seed=1, real_time=True) as boards:
        with Bench(boards, getattr(request, "param", 3), path / "official-esp32.bin") as bench:
            install_page.add_firmware(path, bench.firmware())
            yield bench


@pytest.fixture
def usb(bench, page, folder):
    """Connect the boards to a freshly opened installer page by Web Serial."""
    with WebSerial(bench) as usb, served(folder) as address:
        usb.install(page.context)
        page.goto(address + "install/")
        yield usb


def install(page, usb, name):
    """Click Install for the board `name`, and return the page's final message."""
    usb.choice = name
    page.click("#go")
    page.wait_for_selector("#go:enabled")
    return page.inner_text("#error") or page.inner_text("#result")


def save(page, path, link="#save"):
    """Download the cluster file, or the target of another `link`, to `path`."""
    with page.expect_download() as download:
        page.click(link)
    download.value.save_as(path)


def test_boards_become_a_cluster_that_grows_and_runs_an_app(page, usb, bench, folder, tmp_path):
    """The earlier files of the first board are offered for download, also after the second."""
    file, app = tmp_path / "cluster.toml", tmp_path / "app.py"
    bench.boards.write_files("board1", {"/main.py": "print('a lamp')"})
    bench.boards.start("board1")
    page.click("#create")
    page.check("#with-app")
    page.fill("#source", APP)
    for name in bench.names[:2]:
        assert "The board is up" in install(page, usb, name)
    save(page, tmp_path / "saved.zip", "#saved a")
    with zipfile.ZipFile(tmp_path / "saved.zip") as saved:
        assert [name for name in saved.namelist() if name.endswith("/main.py")]
    save(page, file)
    page.reload()
    page.set_input_files("#old", file)  # as a user who returns later
    page.check("#with-app")
    page.fill("#source", APP)
    assert "The board is up" in install(page, usb, "board3")
    assert page.locator("#boards li").all_inner_texts() == ["Node 1 ✓", "Node 2 ✓", "Node 3 ✓"]
    bench.boards.wait_for("board1", "all three are here", REAL_WAIT_S)
    save(page, file)
    app.write_text(APP)
    for name in bench.names:
        usb.pull(name)
    # The command writes the same bytes as the page.
    image = folder / "install" / "images" / "official-esp32.bin"
    with VirtualBoards(bench.boards.directory) as boards, Bench(boards, 3, image) as same:
        frozen = firmware.app_modules(provision.modules_of(provision.compiled_app(app)))
        for name in same.names:
            boards.flash(name, same.firmware() | frozen)
        boards.start_all()
        done = same.run("flash", "--all", "--image", image, "--cluster", file, "--app", app)
    assert done.stderr.count("up (0 files sent)") == 3, done.stderr
    assert "writing MicroPython" not in done.stderr and frozen
    secret = file.read_text().split('secret = "')[1][:64]
    assert secret not in page.evaluate(
        "JSON.stringify([localStorage, sessionStorage, document.cookie])"
    )


def test_apps_are_compiled_to_the_same_bytes(page, folder):
    compiled = """async (source) => {
        const { compile } = await import("../try/compile.js");
        const [mpy, said] = await compile("app.py", source, ["-O0", "-s", "app.py"]);
        return mpy ? [...mpy] : said;
    }"""
    with served(folder) as address:
        page.goto(address + "install/")
        for path in sorted((build.ROOT / "examples").glob("*.py")):
            here = build.compiled("app.py", path.read_bytes(), "-O0")
            there = bytes(page.evaluate(compiled, path.read_text()))
            # The browser's older mpy-cross emits other instructions for `async for`, in the same
            # version of the format, which the header gives.
            size = 4 if "async for" in path.read_text() else None
            assert there[:size] == here[:size], path.name


@pytest.mark.parametrize("bench", [1], indirect=True)
def test_chip_with_native_usb_must_be_selected_again_after_flashing(page, bench, folder):
    """It reappears as a new device once, but not after every reset."""
    with WebSerial(bench, OWN_USB) as usb, served(folder) as address:
        usb.install(page.context)
        page.goto(address + "install/")
        page.click("#create")
        usb.choice = "board1"
        page.click("#go")
        # The page may prompt before the device reappears, when the port chooser would be empty.
        wait_until(lambda: usb.is_micropython("board1"), REAL_WAIT_S)
        page.click("#choose")
        page.wait_for_selector("#go:enabled")
        assert "The board is up" in page.inner_text("#result"), page.inner_text("#error")


@pytest.mark.parametrize("bench", [1], indirect=True)
@pytest.mark.parametrize("has_high_speed", [True, False])
def test_board_without_reset_lines_is_flashed_with_its_buttons(page, usb, has_high_speed):
    page.click("#create")
    if has_high_speed:
        usb.cut_reset("board1")
        assert "hold the board's BOOT" in install(page, usb, "board1")
    else:
        usb.limit("board1")
        usb.press_reset("board1", boot=True)
        assert "115200 baud" in install(page, usb, "board1")
    usb.press_reset("board1", boot=True)
    page.click("#go")
    page.locator("#log").get_by_text("press RESET").wait_for()
    usb.press_reset("board1")
    page.wait_for_selector("#go:enabled")
    assert "The board is up" in page.inner_text("#result"), page.inner_text("#error")


# When to unplug the cable, as fractions of the bytes that a new board receives: during detection,
# during flashing, and during the file upload.
CUTS = (0.001, 0.4, 0.98)


@pytest.mark.parametrize("bench", [1 + len(CUTS)], indirect=True)
def test_retry_succeeds_after_the_cable_is_unplugged(page, usb, bench):
    page.click("#create")
    first, *others = bench.names
    assert "The board is up" in install(page, usb, first)
    for name, part in zip(others, CUTS, strict=True):
        usb.pull_at(name, int(part * usb.sent(first)))
        assert "The board is up" not in install(page, usb, name)
        usb.plug(name)
        assert "The board is up" in install(page, usb, name)
        with contextlib.closing(serial.SerialBoard(bench.boards.port(name))) as board:
            assert {"/boot.py", "/main.py", "/raftnow-config.json"} <= board.files().keys()
        bench.stop(name)
    members = ["Node %d ✓" % number for number in range(1, 1 + len(bench.names))]
    assert page.locator("#boards li").all_inner_texts() == members


def test_download_failure_is_reported_and_can_be_retried(page, folder):
    with served(folder) as address:
        page.goto(address + "install/")
        page.context.set_offline(True)
        page.click("#create")
        page.locator("#error").get_by_text("Check your connection").wait_for()
        page.context.set_offline(False)
        page.click("#create")
        page.locator("#title").wait_for()


def test_unsupported_browser_is_reported_up_front(page, folder):
    page.add_init_script("delete Navigator.prototype.serial")
    with served(folder) as address:
        page.goto(address + "install/")
        assert "Chrome or Edge" in page.inner_text("#cannot")
        with pytest.raises(Exception, match="inert|intercepts|Timeout"):
            page.click("#create", timeout=1000)
