"""Virtual boards with two slots, and the releases that tests send them by radio."""

import functools

from raftnow.client.connection.link import Link
from raftnow.client.connection.tasks import complete
from raftnow.client.protocol import queries
from raftnow.tools import build
from tests.support.harness.waiting import WAIT_S
from tests.tools.flasher import fake_host
from tests.tools.flasher.usb_boards import UsbBoard
from tests.tools.selftest.owner import PIN

DIGEST = build.firmware_digest()
OLD = 1
_START = b"    driver.start()"
_LATER = b"    if not supervisor.is_on_trial: %s\n" + _START
# {release: (a module of the board, a piece of its source, what replaces that)}
FAULTS = {
    "import": ("firmware/board/supervisor", b"import gc\n", b"import gc; 1 // 0\n"),
    "hang": (
        "firmware/board/supervisor",
        b"import gc\n",
        b"import gc, time\nwhile 1: time.sleep(1)\n",
    ),
    "raise": ("firmware/board/start", _START, b"    1 // 0"),
    "config": (
        "firmware/board/start",
        b"        config = load()",
        b"        raise ConfigError('new')",
    ),
    "sleep": ("firmware/board/start", _START, b"    __import__('machine').deepsleep(500)"),
    "deaf": (
        "firmware/board/espnow",
        b"        if length:",
        b"        length = 0\n        if length:",
    ),
    "app": (
        "firmware/board/board_runner",
        b"    def open(",
        b"    def open(self, run): 1 // 0\n    def unused(",
    ),
    "receiver": ("firmware/board/slots", b'open("/" + ', b'open(1 // 0, "/" + '),
    "writer": ("firmware/services/update", b"data, number % ", b"data, 255 & number % "),
    "copier": ("firmware/services/update", b'unpack_from("<H"', b'unpack_from(">H"'),
    "hasher": ("firmware/services/update", b"(slot, number + offset)", b"(slot, number)"),
}
# These pass a trial. The first three strike at each later boot.
HIDDEN_FAULTS = {
    "crashes": ("firmware/board/start", _START, _LATER % b"1 // 0"),
    "hangs": ("firmware/board/start", _START, _LATER % b"__import__('time').sleep(999)"),
    "stops": ("firmware/board/start", _START, _LATER % b"raise ConfigError('new')"),
    "settings": ("firmware/apps/settings_files", b"import Authenticator", b"import Authenticater"),
    "leader": ("raft/state/node", b"self.leadership.begin(", b"self.leadership.begins("),
    "gateway": ("firmware/home_assistant/gateway", b"router.make_room()", b"router.make_rooms()"),
}
APP = f"""
import asyncio, machine
PASSWORD = "open sesame"
async def main(cluster):
    machine.Pin({PIN}, machine.Pin.OUT, value=1)
    while True:
        await asyncio.sleep(1)
"""


def digest_of(release):
    return DIGEST if release == OLD else f"{release:_<8}"


@functools.cache
def firmware(release):
    modules = build.modules()
    if fault := (FAULTS | HIDDEN_FAULTS).get(release):
        name, old, new = fault
        path = f"raftnow/{name}.py"
        source = build.inlined_sources()["/" + path]
        assert old in source
        modules[path] = build.compiled(path, source.replace(old, new, 1))
    digest = digest_of(release).encode()
    return {path: data.replace(DIGEST.encode(), digest) for path, data in modules.items()}


class Cluster:
    """Three nodes with flashes of these `megabytes`, which run APP. `options` are the boards'."""

    def __init__(self, owner, monkeypatch, megabytes=(8, 8, 8), **options):
        self.owner = owner
        self.boards = owner.usb_host.boards
        self.release = OLD
        monkeypatch.setattr(fake_host, "firmware", firmware)
        monkeypatch.setattr(build, "firmware_digest", lambda: digest_of(self.release))
        for size in megabytes:
            owner.usb_host.add(UsbBoard, megabytes=size, **options)
        (owner.folder / "app.py").write_text(APP)
        self.run("flash", "--all", "--yes", "--app", owner.folder / "app.py")
        self.run("set", "motto", "carry on")

    def run(self, *words, **options):
        return self.owner.run(*words, version=self.release, **options)

    def update(self, release, *nodes, code=0):
        self.release = release
        return self.run("update", "--radio", *nodes, code=code)

    def reports(self):
        with Link.to(self.owner.cluster) as link:
            complete(link.wait_leader(WAIT_S))
            return [complete(link.query(node, queries.FIRMWARE, WAIT_S)) for node in (1, 2, 3)]

    def firmwares(self):
        """Return (digest, slot) of each node."""
        return [(report.digest, report.slot) for report in self.reports()]

    def is_awake(self, node):
        return self.owner.usb_host.usb[f"board{node}"].virtual.process is not None

    def flash_of(self, node):
        return self.boards.image(f"board{node}").read_bytes()

    def console(self, node):
        return self.boards.log(f"board{node}").read_text(errors="replace")

    def power_cycle(self, node):
        board = self.owner.usb_host.usb[f"board{node}"]
        board.unplug()
        board.plug_in()
