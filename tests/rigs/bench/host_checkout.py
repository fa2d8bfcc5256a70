"""Runs and times the programs of one checkout of raftnow, apart from the user's own files."""

import compileall
import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Container, Iterator
from pathlib import Path
from typing import NamedTuple

from raftnow.client.errors import UserError
from tests.rigs.bench import host_scripts

_LIMIT_S = 60  # for each program
# Without the Makefile, raftnow keeps its data in the user's data folder, and not in build/.
_NOT_COPIED = shutil.ignore_patterns(".*", "build", "tests", "Makefile")


class Times(NamedTuple):
    """The time that has passed, and the processor time."""

    wall_s: float
    cpu_s: float


class Failed(Exception):
    """A program has failed. The message is the end of its output."""


class Checkout:
    """A copy of the checkout at `source`, in the empty folder `home`.

    Attributes:
        folder: The working directory of its programs.
    """

    def __init__(self, source: Path, home: Path) -> None:
        if not (source / "raftnow" / "__main__.py").exists():
            raise UserError(f"{source} is not a checkout of raftnow: name the root of a clone")
        code = home / "code"
        shutil.copytree(source, code, symlinks=True, ignore=_NOT_COPIED)
        compileall.compile_dir(code, quiet=2)
        self.folder = home / "work"
        self.folder.mkdir()
        self._demo: subprocess.Popen | None = None
        self._environment = os.environ | {"PYTHONPATH": str(code), "PYTHONUNBUFFERED": "1"}
        for name in "HOME", "XDG_DATA_HOME", "XDG_STATE_HOME", "XDG_CACHE_HOME", "XDG_RUNTIME_DIR":
            self._environment[name] = str(home)

    @contextlib.contextmanager
    def _started(self, *arguments: str) -> Iterator[tuple[subprocess.Popen, Path]]:
        """Yield a Python process and the file of its output. Kill it if it outlives the block."""
        with tempfile.NamedTemporaryFile(dir=self.folder.parent) as output:
            process = subprocess.Popen(
                [sys.executable, "-P", *arguments],
                cwd=self.folder,
                env=self._environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),
            )
            try:
                yield process, Path(output.name)
            finally:
                process.kill()
                process.wait()

    def run(
        self, *arguments: str, until: str = "", exit_codes: Container[int] = (0,)
    ) -> tuple[Times, str]:
        """Return the times and the output of Python with `arguments`. Raises Failed.

        With `until`, the program gets a Ctrl-C 2 s after it has printed that text.
        """
        if self._demo is not None and self._demo.poll() is not None:
            raise Failed("the demo has ended")  # A command would look for a real cluster instead.
        began_s, used_s = time.perf_counter(), _children_cpu_s()
        with self._started(*arguments) as (process, output):
            if until:
                _await_text(process, output, until)
                time.sleep(2)
                process.send_signal(signal.SIGINT)
            # `wait` with a timeout would poll only every 50 ms.
            while process.poll() is None and time.perf_counter() < began_s + _LIMIT_S:
                time.sleep(0.002)
            times = Times(time.perf_counter() - began_s, _children_cpu_s() - used_s)
            if process.returncode is None:
                raise Failed(f"it has not ended in {_LIMIT_S} s")
            if process.returncode not in exit_codes:
                raise Failed(f"exit code {process.returncode}: {_end_of(output)}")
            return times, output.read_text()

    def script(self, *arguments: str) -> dict[str, Times]:
        """Return what one of `host_scripts` has measured. Raises Failed."""
        _, output = self.run(host_scripts.__file__, *arguments)
        return {row: Times(*times) for row, times in json.loads(output.splitlines()[-1]).items()}

    @contextlib.contextmanager
    def demo(self, app: str) -> Iterator[None]:
        """Run a demo on a free port, and enter the block once that has a leader."""
        options = "--no-gui", "--port=0", "--seed=1", f"--app={app}"
        with self._started("-m", "raftnow", "demo", *options) as (process, output):
            self._demo = process
            _await_text(process, output, "leader")
            yield


def _await_text(process: subprocess.Popen, output: Path, text: str) -> None:
    deadline_s = time.monotonic() + _LIMIT_S
    while text not in output.read_text(errors="replace"):
        if process.poll() is not None or time.monotonic() > deadline_s:
            raise Failed(f"it has not printed {text!r}: {_end_of(output)}")
        time.sleep(0.01)


def _end_of(output: Path) -> str:
    return " ".join(output.read_text().splitlines()[-2:])


def _children_cpu_s() -> float:
    """Return the processor time of all child processes that have ended."""
    import resource  # Windows lacks it, but can run the other benchmarks.

    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime
