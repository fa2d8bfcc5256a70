"""Shows what programs on simulated boards print. If several print the same, it is shown once."""

from collections.abc import Callable, Iterable

from raftnow.host_ui.client.programs import complaint_texts

TELL_S = 0.2  # equal lines of several boards within this time are shown as one


class ProgramOutput:
    """Calls `tell(text)` with the output of the `boards` (their ids)."""

    def __init__(self, boards: Iterable[int], tell: Callable[[str], object]):
        self._boards = list(boards)
        self._tell = tell
        self._said: list[tuple[int, str]] = []  # (board, line) that are not shown yet
        self._due_s = 0.0

    def say(self, board: int, text: str) -> None:
        self._said.append((board, text))

    def turn(self, now_s: float) -> None:
        """Show what is due."""
        if not self._said:
            self._due_s = now_s + TELL_S
        elif now_s >= self._due_s:
            said, self._said = self._said, []
            while said:
                # Take the first line of each board; the others follow in the next round.
                lines = dict.fromkeys(self._boards, "") | dict(reversed(said))
                for line in complaint_texts(lines):
                    self._tell(line)
                for pair in lines.items():
                    if pair in said:
                        said.remove(pair)
