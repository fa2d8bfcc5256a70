"""Console output of `raftnow flash`: one line per step, and a progress bar while writing."""

import sys
import threading
from typing import Self

import typer

from raftnow.client.text.printing import printable
from raftnow.tools.flasher import Declined
from raftnow.tools.flasher.advice import option


class ConsoleReporter:
    """A Reporter that writes to standard error. It is a context manager.

    It is thread-safe, as each board has its own thread. A prompt blocks the other threads' output.

    Args:
        yes: Answer every confirmation with yes.
    """

    def __init__(self, yes: bool = False) -> None:
        from rich.console import Console  # Most commands that import this module ask nothing.
        from rich.progress import BarColumn, Progress, TaskID, TaskProgressColumn, TextColumn

        self._yes = yes
        console = Console(stderr=True, soft_wrap=True, highlight=False, markup=False, emoji=False)
        columns = TextColumn("{task.description}", markup=False), BarColumn(), TaskProgressColumn()
        self._bars = Progress(
            *columns, console=console, transient=True, disable=not console.is_terminal
        )
        self._tasks: dict[str, TaskID] = {}
        self._lock = threading.RLock()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._bars.stop()

    def info(self, port: str, text: str) -> None:
        self.show(f"{port}: {text}")

    def show(self, line: str) -> None:
        with self._lock:
            self._bars.console.print(printable(line))

    def progress(self, port: str, done: int, of: int) -> None:
        """Update the progress bar of `port`, and hide it when it is complete.

        `done` is the number of finished steps, and `of` is the total number.
        """
        with self._lock:
            self._bars.start()
            if port not in self._tasks:
                self._tasks[port] = self._bars.add_task(printable(port))
            self._bars.update(self._tasks[port], completed=done, total=of, visible=done < of)

    def choose(self, question: str, ports: dict[str, str]) -> str:
        """Ask `question`, and return one of `ports`, which is {port: what is there}.

        Raises:
            BoardError: There is no terminal to ask on.
        """
        choices = [printable(f"{port} ({what})") for port, what in ports.items()]
        if not sys.stdin.isatty():
            raise Declined(
                f"{question} Name one with {option('--port', 'PORT')}: {', '.join(choices)}"
            )

        for number, choice in enumerate(choices, 1):
            self._bars.console.print(f"{number}  {choice}")
        while True:
            number = typer.prompt(f"{question} (1 to {len(ports)})", type=int, err=True)
            if 1 <= number <= len(ports):
                return list(ports)[number - 1]

    def decide(self, question: str) -> bool:
        """Return the answer to a yes-or-no question. Raises BoardError without a terminal."""
        if self._yes:
            return True
        if not sys.stdin.isatty():
            raise Declined(
                f"{question} There is no terminal to ask on: pass {option('--yes')} to confirm"
            )
        with self._lock:
            self._bars.stop()
            return typer.confirm(printable(question), err=True)

    def confirm(self, question: str) -> None:
        """Ask `question`, and raise BoardError unless the user confirms."""
        if not self.decide(question):
            # `_tasks` holds the progress bars, so it is empty until flashing begins.
            has_begun_flashing = bool(self._tasks)
            raise Declined("cancelled" if has_begun_flashing else "nothing was changed")
