"""What a user's computer happens to have does not reach a test."""

import os
import subprocess
import sys

import pytest

from raftnow.tools.build import ROOT
from rigs.bare import ODD_SETTINGS

PROBES = """
import os, pathlib, shutil, subprocess, sys, time, pytest
from raftnow.tools import connect

def test_variables():
    assert os.environ.keys().isdisjoint({"DISPLAY", "QT_SCALE_FACTOR", "http_proxy"})

def test_time_zone():
    assert time.localtime(0).tm_hour == 0

def test_encoding_of_a_child():
    assert subprocess.check_output([sys.executable, "-c", "print(chr(0xB0))"]) == b"\\xc2\\xb0\\n"

def test_home():
    assert not (pathlib.Path.home() / "mosquitto").exists()

def test_cluster_file(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert not connect.nearest_cluster_file().exists()

def test_undeclared_program():
    assert shutil.which("mosquitto") is None

@pytest.mark.needs("broker")
def test_declared_program():
    assert shutil.which("mosquitto")
"""


@pytest.mark.costly
@pytest.mark.parametrize(
    ("options", "summary"),
    [(["-p", "tests.harness.computer"], "7 passed"), ([], "6 failed, 1 passed")],
    ids=["with the plugin", "without it"],
)
def test_a_test_sees_only_what_it_declares(options, summary, tmp_path):
    (tmp_path / "test_it.py").write_text(PROBES)
    (tmp_path / "mosquitto").touch(0o755)
    (tmp_path / "cluster.toml").touch()
    folders = dict.fromkeys(["HOME", "PATH", "TMPDIR"], str(tmp_path))
    environment = os.environ | ODD_SETTINGS | folders
    command = [sys.executable, "-m", "pytest", "-c", ROOT / "pyproject.toml", *options, tmp_path]

    done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True)

    assert summary in done.stdout
