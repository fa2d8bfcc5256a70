"""Finds the fast tests that pass only by luck, or only in one order: `make flaky`."""

import os
import re
import shlex
import subprocess
import sys
from collections.abc import Callable, Iterable, Sequence

from raftnow.host_ui.client.errors import UserError
from raftnow.tools.build import ROOT

_PYTEST = sys.executable, "-m", "pytest", "-m", "not slow or costly"
_ON_ALL_CORES = "-n", "auto", "--maxprocesses", "8", "--dist", "loadgroup"
# This extracts a test's id from pytest's summary, without the "@group" suffix or the message.
_FAILED = re.compile(r"^(?:FAILED|ERROR) (.+?)(?:@\w+)?(?: - .*)?$", re.MULTILINE)


def hunt(seeds: Iterable[int], paths: Sequence[str], on_progress: Callable[[str], object]) -> dict:
    """Run the tests in `paths`, or all, once with each seed, in an order that the seed chooses.

    Returns:
        The JSON report. `failed` has the command that repeats each failure.
    """
    seeds = list(seeds)
    commands = []
    for seed in seeds:
        failed = _failures(seed, *_ON_ALL_CORES, "--shuffle", *paths)
        on_progress(f"seed {seed}: {len(failed)} failed")
        for test in failed:
            commands.append(_command(seed, test, paths))
            on_progress(commands[-1])
    return {"ok": not commands, "seeds": seeds, "failed": commands}


def _command(seed: int, test: str, paths: Sequence[str]) -> str:
    """Return the shortest run in which `test` fails again: alone, with its file, or with all."""
    alone = [test]
    with_its_file = ["--shuffle", test.partition("::")[0]]
    if test in _failures(seed, *alone):
        words = alone
    elif test in _failures(seed, *with_its_file):
        words = with_its_file
    else:
        words = ["--shuffle", *paths]

    escaped_for_make = shlex.join(words).replace("$", "$$")
    return f"make test SEED={seed} ARGS={shlex.quote(escaped_for_make)}"


def _failures(seed: int, *arguments: str) -> list[str]:
    environment = os.environ | {"PYTHONHASHSEED": str(seed)}
    command = *_PYTEST, *arguments
    process = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True)
    failed = list(dict.fromkeys(_FAILED.findall(process.stdout)))
    if process.returncode and not failed:
        raise UserError("pytest could not run the tests:\n" + process.stdout + process.stderr)
    return failed
