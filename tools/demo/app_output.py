"""Shows what apps on simulated nodes print. If several print the same, it is shown once."""

from collections.abc import Callable, Iterable

from raftnow.host_ui.client.apps import complaint_texts

TELL_S = 0.2  # equal lines of several nodes within this time are shown as one


class AppOutput:
    """Calls `tell(text)` with the output of the `nodes` (their ids)."""

    def __init__(self, nodes: Iterable[int], tell: Callable[[str], object]):
        self._nodes = list(nodes)
        self._tell = tell
        self._said: list[tuple[int, str]] = []  # (node, line) that are not shown yet
        self._due_s = 0.0

    def add(self, node: int, text: str) -> None:
        self._said.append((node, text))

    def step(self, now_s: float) -> None:
        """Show what is due."""
        if not self._said:
            self._due_s = now_s + TELL_S
        elif now_s >= self._due_s:
            said, self._said = self._said, []
            while said:
                # Take the first line of each node; the others follow in the next round.
                lines = dict.fromkeys(self._nodes, "") | dict(reversed(said))
                for line in complaint_texts(lines):
                    self._tell(line)
                for pair in lines.items():
                    if pair in said:
                        said.remove(pair)
