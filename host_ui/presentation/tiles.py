"""The tile: how a write looks in a lesson, whether it flies, lies in a log, or is applied."""

from collections.abc import Collection
from typing import NamedTuple

from raftnow.client.observer.state.entry_labels import entry_label, members_label
from raftnow.raft.wire.message import CONFIGURATION

# The labels of the entries with which a lesson's client creates its keys before the first step.
SET_UP = "session", "x = 0", "[0] = 0 and 4 more keys"


class Tile(NamedTuple):
    """A box in the colour of `term`, which is 0 for grey.

    Attributes:
        text: One or more lines. Without any, the term is drawn large, as in the paper's figures.
        names_term: Whether the term stands below the text.
    """

    text: str
    term: int
    names_term: bool = False


def text_of(entry: tuple[int, bytes] | None, shows: Collection[str]) -> str:
    """Return the text of an `entry`, which is (kind, data), for a scenario's topics `shows`."""
    if entry is None:
        return ""
    kind, data = entry
    if "members" in shows and kind == CONFIGURATION:
        return members_label(data).replace("voters ", "voters\n").replace(", ", "\n")
    return "" if "terms" in shows else entry_label(kind, data)
