"""The owner of some boards on a UsbHost, who runs `raftnow selftest` on a cluster in use."""

import contextlib
import json
import time
from collections.abc import Iterator
from pathlib import Path

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.connection.link import Link
from raftnow.client.connection.tasks import complete
from raftnow.client.operations import admin
from raftnow.client.operations.members import all_members
from raftnow.client.protocol.requests import DONE
from raftnow.firmware.store.kvstore import set_command
from raftnow.tools.admin import backup
from raftnow.tools.admin.upload import read_app_statuses
from raftnow.tools.selftest import selftest
from raftnow.tools.selftest.results import FAILED, NOT_TESTED, PASSED
from tests.rigs.virtual.boards import VirtualBoards
from tests.support.harness.waiting import WAIT_S
from tests.tools.flasher.fake_host import UsbHost
from tests.tools.flasher.usb_boards import WithoutAutoReset

PIN = 4
APP = f"""
import asyncio, machine
async def main(cluster):
    pin = machine.Pin({PIN}, machine.Pin.OUT, value=1)
    print("%s sees", [key for key, _ in await cluster.items(stale=True)], open("note.txt").read())
    try:
        async for key, _ in cluster.watch():
            print("the owner's app sees", key)
    finally:
        pin.off()
"""
VALUES = {"door code": 271828, "motto": "quite private", "lamp": True}
TRIAL_S = 65
# A leader that has just restarted gets the time of day from its followers within this time.
TIME_SPREADS_S = 6
AHEAD_S = 7200  # The cluster's time of day differs from the host's.
# Writes take time, so that a reset can interrupt them, and so that a test makes fewer of them.
FLASH = {"program_us": 2000, "erase_us": 20_000}


class Owner:
    """A person with a cluster file, and a `usb_host`."""

    def __init__(self, usb_host: UsbHost, folder: Path) -> None:
        self.usb_host = usb_host
        self.folder = folder
        self.file = folder / "cluster.toml"

    @property
    def cluster(self) -> ClusterConfig:
        return ClusterConfig.load(self.file)

    def run(self, *words, **options) -> str:
        return self.usb_host.run(*words, "--cluster", self.file, **options)

    def app(self, name: str) -> Path:
        """Write an app with a data file, and return its folder."""
        folder = self.folder / name
        folder.mkdir()
        (folder / f"{name}.py").write_text(APP % name)
        (folder / "note.txt").write_text(f"the note of {name}")
        return folder

    def set_up(self, kinds, *words) -> None:
        """Flash a board of each of `kinds` with the app "flashed". Set VALUES and the time."""
        for kind in kinds:
            self.usb_host.add(kind, **FLASH)
        names = list(self.usb_host.usb) if WithoutAutoReset in kinds else ()
        self.run("flash", "--all", "--yes", "--app", self.app("flashed"), *words, names=names)
        with Link.to(self.cluster) as link:
            for key, value in VALUES.items():
                assert complete(link.propose(None, set_command(key, value), WAIT_S)).state == DONE
            complete(admin.set_time(link, WAIT_S, time.time() + AHEAD_S))

    def push(self, *names: str) -> None:
        """Push one app after the other, and wait until the last one's trial is over."""
        for name in names:
            self.run("app", "push", self.app(name))
        time.sleep(TRIAL_S)

    def selftest(self, minutes: float = 1, **options) -> str:
        seed = self.usb_host.random.randrange(1_000_000)
        return self.run("selftest", "--yes", "--minutes", minutes, "--seed", seed, **options)

    def state(self) -> dict:
        """Return all that a self-test must leave as it is."""
        with Link.to(self.cluster) as link:
            members = complete(all_members(link))
            statuses = complete(read_app_statuses(link, list(members)))
            values = complete(backup.read(link))
        apps = {node: (app.name, app.running_app, app.before) for node, app in statuses.items()}
        return {"members": members, "apps": apps, "values": values}

    def status(self) -> dict:
        return json.loads(self.run("status", "--json", code=None).splitlines()[0])

    def assert_as_before(self, before: dict, health: str = "healthy") -> None:
        assert self.state() == before
        time.sleep(TIME_SPREADS_S)
        status = self.status()
        assert status["state"] == health, status["problems"]
        # Each time that the time is set, it is rounded to seconds.
        assert abs(status["time"].get("ahead_s", 0) - AHEAD_S) < 15, status["time"]
        for name in self.usb_host.usb:
            console = self.usb_host.boards.log(name).read_text(errors="replace")
            seen = [line for line in console.splitlines() if " sees " in line]
            assert not [line for line in seen if "raftnow-test" in line]
            assert self.usb_host.boards.level(name, PIN) == 1, (
                "the app runs, and has found its file"
            )

    @property
    def saved(self) -> Path:
        """The folder of the last self-test."""
        return max(self.folder.glob("saved/selftest-*"))

    @property
    def report(self) -> str:
        return (self.saved / selftest.REPORT).read_text()

    def row(self, name: str) -> str:
        """Return what was seen or measured, from the first row of the report that has `name`."""
        return self._cells(name)[1]

    def result(self, guarantee: str) -> str:
        mark = self._cells(guarantee)[0][0]
        return {"✓": PASSED, "✗": FAILED, "-": NOT_TESTED}[mark]

    def _cells(self, name: str) -> list[str]:
        line = next(line for line in self.report.splitlines() if line[:1] == "|" and name in line)
        return [cell.strip() for cell in line.split("|")[1:]]


@contextlib.contextmanager
def owner_in(folder: Path) -> Iterator[Owner]:
    with VirtualBoards(folder / "boards") as boards, UsbHost(boards) as usb_host:
        yield Owner(usb_host, folder)
