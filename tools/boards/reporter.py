"""What `raftnow flash` shows: a line per step, and a bar while bytes go."""

import sys
import threading

import typer
from rich.console import Console
from rich.progress import BarColumn, Progress, TaskProgressColumn, TextColumn

from raftnow.host_ui.client.printing import printable
from raftnow.tools.boards import BoardError


class ConsoleReporter:
    """On standard error; used as a context. `yes`: a person has agreed to everything before.

    Boards are worked on at the same time, each by a thread: while a person is asked, all wait."""

    def __init__(self, yes=False):
        self._yes = yes
        console = Console(stderr=True, soft_wrap=True, highlight=False)
        columns = TextColumn("{task.description}"), BarColumn(), TaskProgressColumn()
        self._bars = Progress(
            *columns, console=console, transient=True, disable=not console.is_terminal
        )
        self._tasks = {}
        self._lock = threading.RLock()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._bars.stop()

    def info(self, port, text):
        with self._lock:
            self._bars.console.print(printable("%s: %s" % (port, text)), markup=False)

    def progress(self, port, done, of):
        """So many steps are done; the last one ends the bar."""
        with self._lock:
            self._bars.start()
            if port not in self._tasks:
                self._tasks[port] = self._bars.add_task(port)
            self._bars.update(self._tasks[port], completed=done, total=of, visible=done < of)

    def confirm(self, question):
        """BoardError unless a person agrees."""
        if self._yes:
            return
        if not sys.stdin.isatty():
            raise BoardError(question + " Nobody is here to be asked: say --yes if you mean it")
        with self._lock:
            self._bars.stop()
            if not typer.confirm(printable(question), err=True):
                raise BoardError("nothing was changed")
