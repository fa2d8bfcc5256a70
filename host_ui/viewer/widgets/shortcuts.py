"""Action definitions, from which the menus, the shortcuts and the help sheet are built."""

import math
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from itertools import zip_longest

MENUS = ("&File", "&View", "&Time", "&Node", "&Help")
FILE, VIEW, TIME, NODE, HELP = MENUS


@dataclass(frozen=True, slots=True)
class ActionSpec:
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


# The help sheet rewrites Qt's key names. Each pair is (Qt's text, the text to show).
SHOWN_KEYS = (("Left", "←"), ("Right", "→"), ("Pg", "Page "), ("+-", "+−"), (";", " "))


def _shortcut_descriptions(rows: Iterable[ActionSpec]) -> Iterator[tuple[str, str]]:
    """Yield (shortcut, description) for the help sheet."""
    for row in rows:
        keys = row.keys
        for written, shown in SHOWN_KEYS:
            keys = keys.replace(written, shown)
        if keys:
            menu_prefix = f"{row.menu}: " if row.menu else ""
            # In Qt's labels, "&" marks the mnemonic letter.
            yield keys, f"{menu_prefix}{row.text}".replace("&", "")
    yield "1 … 9", "Select that node"


def help_text(rows: Iterable[ActionSpec]) -> str:
    """Return the help sheet as HTML."""
    cells = [
        f"<td><b>{keys}</b> </td><td>{does} </td>" for keys, does in _shortcut_descriptions(rows)
    ]
    # The sheet has two columns, so that it fits on a small screen.
    half = math.ceil(len(cells) / 2)
    pairs = zip_longest(cells[:half], cells[half:], fillvalue="")
    lines = "".join(f"<tr>{left}{right}</tr>" for left, right in pairs)
    # Keep the message box from breaking lines. &#8288; is a word joiner, needed in "Ctrl++".
    lines = lines.replace(" ", "&nbsp;").replace("++", "+&#8288;+")
    return f"<table cellpadding='4'>{lines}</table>"
