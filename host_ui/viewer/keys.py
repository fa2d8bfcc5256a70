"""Action definitions, from which the menus, the shortcuts and the help sheet are built."""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass

MENUS = ("&File", "&View", "&Time", "&Node", "&Lessons", "&Help")
FILE, VIEW, TIME, NODE, LESSON, HELP = MENUS


@dataclass(frozen=True, slots=True)
class Row:
    """One action of the viewer.

    Attributes:
        name: Its identifier.
        menu: One of MENUS, or "" if it only has a shortcut.
        text: Its label.
        keys: Its shortcuts in Qt's notation, separated by "; ".
        act: Its handler.
        is_switch: Whether it is a toggle, whose handler is called as `act(on)`.
    """

    name: str
    menu: str
    text: str
    keys: str
    act: Callable[..., object]
    is_switch: bool = False


# Name, title and shortcut of each panel.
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
    """Yield (shortcut, description) for the help sheet."""
    for row in rows:
        keys = row.keys
        for written, shown in SHOWN_KEYS:
            keys = keys.replace(written, shown)
        if keys:
            where = f"{row.menu}: " if row.menu else ""
            yield keys, f"{where}{row.text}".replace("&", "")
    for _, title, key in PANELS:
        yield key, f"Show or hide the {title} panel"
    yield "1 … 9", "Select that node"
