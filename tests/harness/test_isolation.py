"""A test's result depends only on its id and the seed, and a leak fails the test that caused it."""

import os
import shlex
import subprocess
import sys

import pytest

from raftnow.tools.build import ROOT
from rigs import flaky
from tests.harness.waiting import wait_until

DRAWS = """
import os, random, secrets, subprocess, sys, time
from hypothesis import given, settings, strategies

DRAW = "print(os.urandom(8), secrets.token_hex(8), random.random(), random.Random().random())"

def test_other():
    exec(DRAW)

def test_draws():
    print("\\ndraws:", time.monotonic(), time.time(), hash("text"))
    exec(DRAW)
    for _ in range(2):
        subprocess.run([sys.executable, "-c", "import os, random, secrets;" + DRAW])

@settings(max_examples=20)
@given(strategies.integers())
def test_examples(number):
    print(number, end=" ")
"""
LEAKS = """
import asyncio, socket, threading, pytest
from rigs import clock

kept = []

def test_loop(): kept.append(asyncio.BaseEventLoop())
def test_socket(): kept.append(socket.socket())
def test_file(): kept.append(open(__file__))
def test_dropped_file(): open(__file__)
def test_file_in_a_cycle(): (cycle := [open(__file__)]).append(cycle)
def test_thread(): clock.call_later(60, print)
def test_real_thread(): threading.Thread(target=print).start()
def test_innocent(): socket.socket().close()
"""
LUCK = """
import os

ran = []

def test_needs_luck(): assert os.environ["PYTHONHASHSEED"] != "3"
def test_first(): assert not ran; ran.append(1)
def test_first_too(): assert not ran; ran.append(1)
"""


def run_pytest(*arguments: object, seed: int = 1) -> str:
    command = [sys.executable, "-m", "pytest", "-c", ROOT / "pyproject.toml", *arguments]
    environment = os.environ | {"PYTHONHASHSEED": str(seed)}
    return subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True).stdout


@pytest.mark.slow
def test_all_randomness_follows_from_the_seed_and_the_test(tmp_path):
    (tmp_path / "test_it.py").write_text(DRAWS)

    def draws(*options, seed=1):
        output = run_pytest("-p", "tests.harness.isolation", "-s", tmp_path, *options, seed=seed)
        return output.partition("draws:")[2].splitlines()[:5]

    first = draws()
    assert len(set(first)) == 5, "two child processes draw different numbers"
    assert draws("-k", "not other") == first
    assert not set(draws(seed=2)) & set(first)


@pytest.mark.slow
def test_a_leak_fails_the_test_that_caused_it(tmp_path):
    (tmp_path / "test_it.py").write_text(LEAKS)
    output = run_pytest("-p", "tests.harness.isolation", tmp_path)
    failed = {line.split("::")[1].split()[0] for line in output.splitlines() if "::test_" in line}
    tests = {line[4:].split("(")[0] for line in LEAKS.splitlines() if line.startswith("def ")}
    assert failed == tests - {"test_innocent"}, output


@pytest.mark.slow
@pytest.mark.needs("qt")
def test_frames_are_the_same_alone_and_after_other_tests(tmp_path):
    tests = [
        "tests/sim/board/test_hardware.py::test_status_counts_a_sleeper_as_healthy_unless_it_is_switched_off",
        "tests/viewer/test_demo_panels.py::test_a_click_starts_an_example_and_its_output_appears",
        "tests/cli/test_commands.py::test_interrupted_write_says_that_its_result_is_unknown",
    ]
    alone, after = tmp_path / "alone", tmp_path / "after"
    for test in tests:
        run_pytest("-p", "tests.harness.frame_digests", "--frame-digests=%s" % alone, test)
    others = "tests/client/test_link.py", "tests/viewer/test_app_drop.py", "-m", "not slow"
    run_pytest("-p", "tests.harness.frame_digests", "--frame-digests=%s" % after, *others, *tests)
    digests = alone.read_text().splitlines()
    assert after.read_text().splitlines()[-3:] == digests
    assert min(int(line.split()[0]) for line in digests) > 20, "frames"


@pytest.mark.slow
def test_flaky_prints_the_shortest_command_that_repeats_each_failure(tmp_path, monkeypatch):
    (tmp_path / "test_it.py").write_text(LUCK)
    monkeypatch.setattr(flaky, "ROOT", tmp_path)
    monkeypatch.setattr(flaky, "_ON_ALL_CORES", ())
    monkeypatch.setenv("PYTEST_PLUGINS", "tests.harness.isolation")
    found = flaky.hunt([3], [], print)
    assert not found["ok"] and sorted(map(shlex.split, found["failed"])) == [
        ["make", "test", "SEED=3", "ARGS=--shuffle test_it.py"],
        ["make", "test", "SEED=3", "ARGS=test_it.py::test_needs_luck"],
    ]


def test_failing_wait_says_what_it_saw():
    lines = ["boot"]
    with pytest.raises(AssertionError, match=r"(?s)after 5 s: .*len\(lines\) = 1.*= \['boot'\]"):
        wait_until(lambda: len(lines) > 1 and "ready" in lines)
