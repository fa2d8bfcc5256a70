"""The table of all actions in the viewer: for the menus, the keys, and the list of keys."""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass

MENUS = ("&File", "&View", "&Time", "&Node", "&Lessons", "&Help")
FILE, VIEW, TIME, NODE, LESSON, HELP = MENUS


@dataclass(frozen=True, slots=True)
class Row:
    """One action. `text`: its line in `menu`; `menu` "": it only has a key. `keys`: as Qt writes
    them. `is_switch`: it can be on or off, and `act(on)` is called."""

    name: str
    menu: str
    text: str
    keys: str
    act: Callable[..., object]
    is_switch: bool = False


# Name, title and key of each panel.
PANELS = (
    ("store", "Store", "F4"),
    ("nodes", "Nodes", "F5"),
    ("logs", "Logs", "F6"),
    ("timeline", "Timeline", "F7"),
    ("events", "Events", "F8"),
    ("frames", "Frames", "F9"),
)
SHOWN_KEYS = (("Left", "←"), ("Right", "→"), ("+-", "+−"), (";", " "))


def sheet(rows: Iterable[Row]) -> Iterator[tuple[str, str]]:
    """Yield (keys, what they do)."""
    for row in rows:
        keys = row.keys
        for written, shown in SHOWN_KEYS:
            keys = keys.replace(written, shown)
        if keys:
            where = f"{row.menu}: " if row.menu else ""
            yield keys, f"{where}{row.text}".replace("&", "")
    for _, title, key in PANELS:
        yield key, f"Show or hide the panel {title}"
    yield "1 … 9", "Choose that node"
