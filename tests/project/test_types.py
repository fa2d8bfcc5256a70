"""Both configurations of the type checker find errors. `make lint` runs them on the real code."""

import json
import shutil
import subprocess
import sys

import pytest

from raftnow.tools.build import ROOT

pytestmark = [pytest.mark.slow, pytest.mark.needs("type checker")]

WRONG_ON_A_BOARD = """\
import espnow, esp32, machine, os, time
time.monotonic()  # error
os.path.join("a", "b")  # error
machine.rest()  # error
machine.WDT(timeot=5)  # error
espnow.ESPNow().add_peer(b"x", chanel=3)  # error
esp32.NVS("x").get_i32("a", 3)  # error
esp32.Partition("x").write(1, b"")  # error
[1].sorted()  # error
machine.WDT(timeout=5).feed()
"""
WRONG_ON_A_HOST = """\
import re, time
import espnow  # error
time.ticks_ms()  # error
re.search("a", "b").group()  # error
count: int = "1"  # error
time.sleep("1")  # type: ignore  # error
time.monotonic()
"""


def assert_marked_lines_are_found(clone, config, folders, source):
    """Type-check `source` in each of `folders`. Exactly the lines marked "# error" must fail."""
    # Give `clone` the layout of the repository.
    for link in (ROOT / "raftnow").iterdir():
        if link.is_symlink():
            (clone / link.name).mkdir(exist_ok=True)
            (clone / "raftnow").mkdir(exist_ok=True)
            (clone / "raftnow" / link.name).symlink_to(link.readlink())

    (clone / "build").mkdir()
    (clone / "build" / "stubs").symlink_to(ROOT / "build" / "stubs")
    (clone / "boot.py").touch()
    shutil.copy(ROOT / config, clone)
    for folder in folders:
        (clone / folder).mkdir(exist_ok=True)
        (clone / folder / "wrong.py").write_text(source)

    command = [sys.executable, "-m", "basedpyright", "--project", clone / config, "--outputjson"]
    report = json.loads(subprocess.run(command, capture_output=True, text=True).stdout)

    reported = set()
    for diagnostic in report["generalDiagnostics"]:
        if diagnostic["file"].endswith("wrong.py"):
            reported.add((diagnostic["file"], diagnostic["range"]["start"]["line"]))
    marked = [number for number, line in enumerate(source.split("\n")) if line.endswith("# error")]
    expected = {(str(clone / folder / "wrong.py"), line) for folder in folders for line in marked}
    assert reported == expected


def test_board_code_is_checked_against_micropython(tmp_path):
    folders = ["raftnow/raft", "raftnow/firmware", "raftnow/collector", "examples"]
    assert_marked_lines_are_found(tmp_path, "pyproject.toml", folders, WRONG_ON_A_BOARD)


def test_host_code_is_checked_against_cpython(tmp_path):
    folders = ["raftnow", "raftnow/host_ui", "raftnow/tools", "rigs"]
    assert_marked_lines_are_found(tmp_path, "pyright-host.json", folders, WRONG_ON_A_HOST)


SERVICE = """\
from raftnow.firmware.node.replica import Replica
def tick(replica: Replica):
    print(replica.raft.leader, replica.raft.log.last_index)
    replica.raft.outbox.add(1, 2, 3)  # error
    replica.raft.log.append((1, 0, b""))  # error
    replica.raft.term = 5  # error
"""


def test_a_service_can_only_read_the_core(tmp_path):
    for folder in "raft", "firmware":
        shutil.copytree(ROOT / folder, tmp_path / folder)
    assert_marked_lines_are_found(tmp_path, "pyproject.toml", ["raftnow/firmware"], SERVICE)
