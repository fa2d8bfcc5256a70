"""Finds the fast tests that pass only by luck, or only in one order: `make flaky`."""

import os
import re
import shlex
import subprocess
import sys
from collections.abc import Callable, Iterable, Sequence

from raftnow.client.errors import UserError
from raftnow.client.paths import ROOT

PYTEST = sys.executable, "-X", "utf8", "-m", "pytest"
ON_ALL_CORES = "-n", "auto", "--maxprocesses", "8", "--dist", "loadgroup"
# Extracts a test's id from pytest's summary, without the "@group" suffix or the message.
_FAILED = re.compile(r"^(?:FAILED|ERROR) (.+?)(?:@\w+)?(?: - .*)?$", re.MULTILINE)


def hunt(seeds: Iterable[int], paths: Sequence[str], on_progress: Callable[[str], object]) -> dict:
    """Run the tests once per seed, shuffled by that seed. If `paths` is empty, run all tests.

    Returns:
        The JSON report. `failed` has the command that repeats each failure.
    """
    seeds = list(seeds)
    commands = []
    for seed in seeds:
        failed = _failed_tests(seed, *ON_ALL_CORES, "--shuffle", *paths)
        on_progress(f"seed {seed}: {len(failed)} failed")
        for test in failed:
            commands.append(_command_to_repeat(seed, test, paths))
            on_progress(commands[-1])
    return {"ok": not commands, "seeds": seeds, "failed": commands}


def _command_to_repeat(seed: int, test: str, paths: Sequence[str]) -> str:
    """Return a `make` command that makes `test` fail again and runs as few tests as possible.

    The test is tried alone, and then with its file. If it passes both, all `paths` are needed.
    """
    alone = [test]
    with_its_file = ["--shuffle", test.partition("::")[0]]
    if test in _failed_tests(seed, *alone):
        words = alone
    elif test in _failed_tests(seed, *with_its_file):
        words = with_its_file
    else:
        words = ["--shuffle", *paths]

    escaped_for_make = shlex.join(words).replace("$", "$$")
    return f"make test SEED={seed} ARGS={shlex.quote(escaped_for_make)}"


def _failed_tests(seed: int, *arguments: str) -> list[str]:
    """Run pytest with `arguments`, and return the id of each failed test once."""
    environment = os.environ | {"PYTHONHASHSEED": str(seed)}
    command = *PYTEST, "-m", "not slow or costly", *arguments
    process = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True)
    failed = list(dict.fromkeys(_FAILED.findall(process.stdout)))
    if process.returncode and not failed:
        raise UserError("pytest could not run the tests:\n" + process.stdout + process.stderr)
    return failed
