"""The tile: how a write looks in a lesson, whether it flies, lies in a log, or is applied."""

from collections.abc import Collection
from typing import NamedTuple

from raftnow.client.observer.state.entry_labels import entry_label, members_label, written_text
from raftnow.client.observer.state.model import Model
from raftnow.raft.wire.message import CONFIGURATION

_ZEROING = "x = 0", "[0] = 0 and 4 more keys"  # the labels of a first write that creates the keys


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


def start_up_index(model: Model) -> int:
    """Return the last of the committed entries with which a scenario only prepares its story.

    Those are the entries before its first write, and that write if it creates its keys with 0.
    """
    index = 0
    while entry := model.entry(index + 1, model.committed_term(index + 1) or 0):
        if text := written_text(*entry):
            return index + 1 if text in _ZEROING else index
        index += 1
    return index
