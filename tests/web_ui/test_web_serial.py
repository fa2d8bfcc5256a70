"""The fake `navigator.serial` behaves like a browser's. test_install.py uses it on boards."""

import pytest

from rigs.virtual.boards import VirtualBoards
from tests.boards.flash_bench import Bench, small_image
from tests.web_ui.browser import served
from tests.web_ui.web_serial import CH340, CP2102, WebSerial

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards", "images")]


@pytest.fixture
def boards(tmp_path):
    with VirtualBoards(tmp_path / "boards", seed=1, real_time=True) as boards:
        yield boards


@pytest.fixture
def usb(request, page, boards, tmp_path):
    """Yield a WebSerial with two boards, installed in a page that requests a port."""
    chip = getattr(request, "param", CP2102)
    (tmp_path / "index.html").write_text("<button id=ask>Ask</button><script>%s</script>" % _PAGE)
    with (
        served(tmp_path) as address,
        Bench(boards, 2, small_image(tmp_path / "small.bin")) as bench,
        WebSerial(bench, chip) as usb,
    ):
        usb.install(page.context)
        page.goto(address)
        yield usb


_PAGE = """
ask.onclick = async () => self.port = await navigator.serial.requestPort().catch(String);
const said = (promise) => promise.then(() => "done", String);
const early = said(navigator.serial.requestPort()); // before a click
const events = [];
for (const type of ["connect", "disconnect"])
  navigator.serial.addEventListener(type, ({ target }) => events.push([type, target === port]));
"""
_LOST = "NetworkError: The device has been lost."


def _ask(page, usb, choice):
    usb.choice = choice
    page.evaluate("self.port = null")
    page.click("#ask")
    page.wait_for_function("port")


def test_a_port_has_the_limits_of_a_real_one(page, usb, boards):
    def said(code):
        return page.evaluate("said(%s)" % code)

    assert "SecurityError" in page.evaluate("early")
    _ask(page, usb, None)
    assert page.evaluate("port") == "NotFoundError: No port selected by the user."
    _ask(page, usb, "board1")
    boards.start("board1")
    assert said("port.open({})").startswith("TypeError")
    assert said("port.close()") == "InvalidStateError: The port is already closed."
    assert said("port.open({baudRate: 115200})") == "done"
    assert said("port.open({baudRate: 115200})") == "InvalidStateError: The port is already open."
    with page.expect_popup() as opened:
        page.evaluate("void open(location)")
    tab = opened.value
    tab.evaluate("navigator.serial.getPorts().then(([port]) => { self.port = port; })")
    rejected = "NetworkError: Failed to open serial port."
    assert tab.evaluate("said(port.open({baudRate: 115200}))") == rejected
    page.evaluate("self.reader = port.readable.getReader()")
    assert said("port.close()").startswith("TypeError")
    page.evaluate("() => void (self.lost = said(reader.closed))")
    usb.pull("board1")
    assert page.evaluate("lost") == _LOST and page.evaluate("port.readable") is None
    page.evaluate("reader.releaseLock()")
    assert said("port.close()") == "done"
    assert said("port.open({baudRate: 115200})") == rejected
    usb.plug("board1")
    page.wait_for_function("events.length > 1")
    assert page.evaluate("events") == [["disconnect", True], ["connect", False]]


@pytest.mark.parametrize("usb", [CH340], indirect=True)
def test_unplugging_revokes_permission_for_a_chip_without_serial_number(page, usb):
    _ask(page, usb, "board1")
    page.evaluate("port.open({baudRate: 115200})")
    page.evaluate("() => void (self.lost = said(port.readable.getReader().closed))")
    usb.pull("board1")
    assert page.evaluate("lost") == _LOST
    closed = "InvalidStateError: The port is already closed."
    assert page.evaluate("said(port.close())") == closed
    usb.plug("board1")
    assert page.evaluate("navigator.serial.getPorts()") == []
