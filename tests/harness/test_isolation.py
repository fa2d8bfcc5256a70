"""A test's result depends only on its id and the seed, and a leak fails the test that caused it."""

import os
import re
import subprocess
import sys

import pytest

from raftnow.tools.build import ROOT
from tests.harness.waiting import wait_until

DRAWS = """
import os, random, secrets, subprocess, sys, time
from hypothesis import given, settings, strategies

DRAW = "print(os.urandom(8), secrets.token_hex(8), random.random(), random.Random().random())"

def test_other():
    import raftnow.tools.image.freeze  # Its constants must not become examples.
    exec(DRAW)

def test_draws():
    print("\\ndraws:", time.monotonic(), time.time(), hash("text"))
    exec(DRAW)
    for _ in range(2):
        subprocess.run([sys.executable, "-c", "import os, random, secrets;" + DRAW])

@settings(max_examples=200)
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


def run_pytest(*arguments: object, seed: int = 1) -> str:
    """Return pytest's output. It is unbuffered, to keep its order with that of child processes."""
    command = [sys.executable, "-u", "-m", "pytest", "-c", ROOT / "pyproject.toml", *arguments]
    environment = os.environ | {"PYTHONHASHSEED": str(seed)}
    return subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True).stdout


@pytest.mark.slow
def test_all_randomness_follows_from_the_seed_and_the_test(tmp_path):
    (tmp_path / "test_it.py").write_text(DRAWS)

    def draws(*options, seed=1):
        """Run pytest, and return the five lines of random values that the tests in DRAWS print."""
        output = run_pytest("-p", "tests.harness.isolation", "-s", tmp_path, *options, seed=seed)
        return output.partition("draws:")[2].splitlines()[:5]

    first = draws()
    assert len(set(first)) == 5, "all values must differ, even those of two child processes"
    assert draws("-k", "not other") == first, "leaving out another test must change nothing"
    assert set(draws(seed=2)).isdisjoint(first)


@pytest.mark.slow
def test_a_leak_fails_the_test_that_caused_it(tmp_path):
    (tmp_path / "test_it.py").write_text(LEAKS)

    output = run_pytest("-p", "tests.harness.isolation", tmp_path)

    failed = set(re.findall(r"^(?:FAILED|ERROR) \S*::(\w+)", output, re.MULTILINE))
    tests = set(re.findall(r"^def (\w+)", LEAKS, re.MULTILINE))
    assert failed == tests - {"test_innocent"}, output


@pytest.mark.slow
def test_frames_are_the_same_alone_and_after_other_tests(tmp_path):
    test = "tests/cli/test_commands.py::test_interrupted_write_says_that_its_result_is_unknown"
    digests = []
    # Run `test` alone, and then after other tests. Either way, its digest is the file's last line.
    for number, tests in enumerate([[test], ["tests/cli/test_node_names.py", test]]):
        file = tmp_path / str(number)
        run_pytest("-p", "tests.harness.frame_digests", f"--frame-digests={file}", *tests)
        digests.append(file.read_text().splitlines()[-1])

    alone, after_others = digests
    frame_count = int(alone.split()[0])
    assert alone == after_others
    assert frame_count > 20


def test_failing_wait_says_what_it_saw():
    lines = ["boot"]
    with pytest.raises(AssertionError, match=r"(?s)after 5 s: .*len\(lines\) = 1.*= \['boot'\]"):
        wait_until(lambda: len(lines) > 1 and "ready" in lines)
