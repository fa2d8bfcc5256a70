"""Board code uses only what MicroPython on the ESP32 has, according to its type stubs."""

import json
import subprocess
import sys
import tomllib

import pytest

from raftnow.tools.build import ROOT

pytestmark = pytest.mark.slow

STUBS = ROOT / "build" / "stubs"
WRONG = """\
import espnow, esp32, machine, os, time
time.monotonic()
os.path.join("a", "b")
machine.rest()
machine.WDT(timeot=5)
espnow.ESPNow().add_peer(b"x", chanel=3)
esp32.NVS("x").get_i32("a", 3)
esp32.Partition("x").write(1, b"")
[1].sorted()
machine.WDT(timeout=5).feed()
"""
WRONG_LINES = {2, 3, 4, 5, 6, 7, 8, 9}


def check(folder):
    command = [sys.executable, "-m", "basedpyright", "--project", folder, "--outputjson"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120)
    return json.loads(done.stdout)


def test_board_code_agrees_with_the_stubs():
    found = check(ROOT)
    wrong = ["%(file)s: %(message)s" % each for each in found["generalDiagnostics"]]
    assert wrong == [] and found["summary"]["filesAnalyzed"] > 30


def test_functions_that_a_board_does_not_have_are_found(tmp_path):
    options = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["pyright"]
    options.update(include=["wrong.py"], typeshedPath=str(STUBS), extraPaths=[str(STUBS)])
    (tmp_path / "pyrightconfig.json").write_text(json.dumps(options))
    (tmp_path / "wrong.py").write_text(WRONG)
    found = check(tmp_path)["generalDiagnostics"]
    assert {each["range"]["start"]["line"] + 1 for each in found} == WRONG_LINES
