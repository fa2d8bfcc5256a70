"""`raftnow update` takes virtual boards from the oldest supported firmware to today's."""

import contextlib
import io
import os
import pickle
import subprocess
import sys
import time
import zipfile
from dataclasses import replace

import pytest

from raftnow.client.config.cluster_config import editing
from raftnow.client.connection.link import Link
from raftnow.client.connection.tasks import complete
from raftnow.client.protocol.requests import DONE
from raftnow.firmware.store.kvstore import add_command
from raftnow.tools import build
from raftnow.tools.admin import settings
from tests.rigs.network.ports import free_udp_port
from tests.rigs.simulated_time.clock import Thread
from tests.rigs.virtual import image
from tests.support.harness.needs import OLDEST_COMMIT
from tests.support.harness.waiting import WAIT_S, wait_until
from tests.tools.flasher import fake_host
from tests.tools.flasher.usb_boards import UsbBoard
from tests.tools.selftest.owner import TRIAL_S, owner_in

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards", "images", "git", "history")]

OLD, NEW = 0, 1  # values of the `version` of UsbHost.run
NODES = "board1", "board2", "board3"
PUMP = 4  # the pin of examples/pump.py
COMPILE = """
import pickle, sys
from raftnow.tools import build
assert build.ROOT.samefile(".")
pickle.dump(build.modules(), sys.stdout.buffer)
"""


def old_modules(folder):
    """Unpack the old commit into `folder`, and let its own tools compile its firmware."""
    command = "git", "archive", "--format=zip", OLDEST_COMMIT
    archive = subprocess.check_output(command, cwd=build.ROOT)
    zipfile.ZipFile(io.BytesIO(archive)).extractall(folder)
    environment = os.environ | {"PYTHONPATH": str(folder)}
    command = sys.executable, "-c", COMPILE
    return pickle.loads(subprocess.check_output(command, cwd=folder, env=environment))


@pytest.fixture
def owner(tmp_path, monkeypatch):
    """Three nodes and a collector with the old firmware, a pushed app and pushed settings."""
    firmwares = {OLD: old_modules(tmp_path / "old"), NEW: fake_host.firmware(NEW)}
    monkeypatch.setattr(fake_host, "firmware", firmwares.get)
    with owner_in(tmp_path) as owner:
        with monkeypatch.context() as patch:
            start_files = build.start_files(tmp_path / "old")
            patch.setattr(build, "start_files", lambda *_: start_files)
            for _ in NODES:
                owner.usb_host.add(UsbBoard)
            owner.run("flash", "--all", "--yes", version=OLD)
            replace(owner.cluster, collector_port=free_udp_port()).save(owner.file)
            owner.usb_host.add(UsbBoard)
            owner.run("flash", "--yes", "--role", "collector", names=["board4"], version=OLD)
        with editing(owner.file) as cluster:
            cluster.settings["ephemeral_s"] = 9
            for board in cluster.boards:
                board.firmware = ""  # The old tools did not record it.
        owner.run("config", "push", "--yes")
        owner.run("app", "push", build.ROOT / "examples" / "pump.py")
        time.sleep(TRIAL_S)
        yield owner


@contextlib.contextmanager
def repeating(step, pause_s):
    """Call `step` again and again during a `with` block, in a thread."""
    is_over = False

    def run():
        while not is_over:
            step()
            time.sleep(pause_s)

    thread = Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        is_over = True
        thread.join()


def state_of(owner):
    """Return the members, and the apps and the settings of each."""
    state = owner.state()
    with Link.to(owner.cluster) as link:
        values = [
            complete(settings.read_values(link, owner.cluster, node)) for node in state["members"]
        ]
    return state["members"], state["apps"], values


def all_run(owner, version):
    frozen = image.freeze(owner.usb_host.boards.directory, fake_host.firmware(version))
    return {board.virtual.modules for board in owner.usb_host.usb.values()} == {frozen}


def test_update_loses_no_write_and_keeps_the_lock_the_app_and_the_settings(owner):
    boards = owner.usb_host.boards
    before = state_of(owner)
    outcomes = []
    holders = set()

    def write():
        command = complete(link.propose(None, add_command("count", 1), WAIT_S))
        outcomes.append(command.state)

    def pumping():
        return tuple(name for name in NODES if boards.level(name, PUMP))

    assert all_run(owner, OLD)
    assert pumping()
    with Link.to(owner.cluster) as link:
        with repeating(write, 0.1), repeating(lambda: holders.add(pumping()), 0.005):
            output = owner.run("update", "--all", version=NEW)
            wait_until(pumping)

    assert output.count("is back, and has caught up") == len(NODES)
    assert all_run(owner, NEW)
    assert set(outcomes) == {DONE}
    assert owner.state()["values"] == {"count": len(outcomes)}
    assert max(map(len, holders)) == 1
    assert len(holders - {()}) > 1, "another node has taken the lock over"
    assert state_of(owner) == before
    assert [values["ephemeral_s"] for values in before[-1]] == [9, 9, 9]
    assert owner.status()["state"] == "healthy"
