"""Flashing, updating and rescuing real boards by USB.

The `commands` share five `steps`. The `planner` decides, and `hardware` talks to the boards.
"""

from typing import Protocol

from raftnow.client.errors import BoardError

__all__ = ["BUTTON_S", "BoardError", "Declined", "Refusal", "Reporter"]

BUTTON_S = 60  # A command that has asked the user to press a button waits this long.


class Refusal(BoardError):
    """The whole run must not continue. The message gives the reason and the remedy."""


class Declined(BoardError):
    """The user has said no, or could not be asked."""


class Reporter(Protocol):
    """Shows the progress of flashing, and asks the user for confirmation."""

    def info(self, port: str, text: str) -> None:
        """Show `text`, a message about the board at `port`."""

    def show(self, line: str) -> None:
        """Show `line` as it is."""

    def progress(self, port: str, done: int, of: int) -> None:
        """Show that `done` chunks are written. `of` is the total number of chunks."""

    def decide(self, question: str) -> bool:
        """Return the answer to a yes-or-no question. Raises BoardError if nobody can be asked."""
        ...

    def confirm(self, question: str) -> None:
        """Ask `question`, and raise BoardError unless the user confirms."""
