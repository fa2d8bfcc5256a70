"""The colours, signs and subtitles of the viewer and the demo page.

Frames and terms use the Okabe-Ito palette, which is colour-blind safe. Colour is never the only
cue: there is always a shape or a label, too. Text does not use the palette, because most of its
colours have too little contrast on white (below 4.5:1).
"""

from typing import NamedTuple

from raftnow.host_ui.model import events

ORANGE = "#e69f00"
SKY = "#56b4e9"
GREEN = "#009e73"
YELLOW = "#f0e442"
BLUE = "#0072b2"
VERMILION = "#d55e00"
PURPLE = "#cc79a7"
# These are the colours of term 0, term 1, and so on.
TERMS = (YELLOW, SKY, PURPLE, GREEN, VERMILION, ORANGE, BLUE)

# Each name maps to two colours: the first for the dark theme, the second for the light theme.
_PAIRS = {
    "window": ("#14171c", "#eef0f4"),
    "panel": ("#1c2027", "#ffffff"),
    "field": ("#262b34", "#f6f7f9"),
    "line": ("#363d49", "#d3d8e0"),
    "text": ("#e8ebf0", "#1b2027"),
    "dim": ("#98a2b3", "#5b6572"),
    "accent": (SKY, BLUE),
    "on_accent": ("#0b1015", "#ffffff"),
    "mark_line": ("#0d0f12", "#2b323b"),  # outline of marks
    "light": (ORANGE, ORANGE),  # the light of a lamp
    "differs": ("#7a3d10", "#ffd9b8"),  # background of a value that differs
    "fresh": ("#1f5c48", "#bfead9"),  # background of a value that has just changed
    "good": ("#35c79a", "#00734f"),
    "bad": ("#ff8a5c", "#b84700"),
    "warn": (ORANGE, "#8a5f00"),
    "keyword": ("#e0a0c8", "#9a3f78"),  # keywords in source code
}


def _blend(colour: str, background: str) -> str:
    """Mix one part of `colour` with two parts of `background`. All colours are #rrggbb."""
    channels = zip(bytes.fromhex(colour[1:]), bytes.fromhex(background[1:]), strict=True)
    mixed = bytes((front + 2 * back) // 3 for front, back in channels)
    return "#" + mixed.hex()


def _colours(column: int) -> dict[str, str]:
    """Return {name: colour} of the theme in the given `column` of _PAIRS.

    The result also has the colours for Raft terms, each with a paler version for backgrounds.
    """
    colours = {name: pair[column] for name, pair in _PAIRS.items()}
    for term, colour in enumerate(TERMS):
        colours[f"term_{term}"] = colour
        colours[f"term_{term}_ground"] = _blend(colour, colours["panel"])
    return colours


# Each theme maps the names of the colours to values of the form #rrggbb.
THEMES = {"dark": _colours(0), "light": _colours(1)}


def term_colour(term: int) -> str:
    """Return the name of a Raft term's colour. Append "_ground" for the matching background."""
    return f"term_{term % len(TERMS)}"


class Sign(NamedTuple):
    """The mark of a kind of frame: a polygon of about radius 1 or, without corners, a circle."""

    colour: str
    corners: tuple[tuple[float, float], ...] = ()
    is_hollow: bool = False


FRAME_SIGNS = {
    "heartbeat": Sign(SKY),
    "entry": Sign(BLUE, ((-1, -1), (1, -1), (1, 1), (-1, 1))),
    "ack": Sign(GREEN, is_hollow=True),
    "vote request": Sign(ORANGE, ((0, -1.3), (1.2, 0.9), (-1.2, 0.9))),
    "vote": Sign(YELLOW, ((0, -1.3), (1.3, 0), (0, 1.3), (-1.3, 0))),
    "write or its result": Sign(VERMILION, ((0, 1.3), (1.2, -0.9), (-1.2, -0.9))),
}
# A moving Sign has an arrow through it. These two lists of points are the arrow's tail and head,
# for a Sign that moves to the right.
ARROW = (((-3.2, 0), (-1.5, 0)), ((1.5, -0.7), (2.3, 0), (1.5, 0.7)))
# This maps each kind of event to its symbol and the name of its colour.
EVENT_SIGNS = {
    events.BACK: ("●", "text"),
    events.COMMIT: ("✓", "text"),
    events.NOTE: ("✎", "text"),
    events.REBOOT: ("↻", "warn"),
    events.ELECTION: ("▲", "warn"),
    events.SILENT: ("✕", "bad"),
    events.FAILURE: ("!", "bad"),
    events.ROLE: ("♛", "accent"),
    events.ALARM: ("⚠", "bad"),
}
SUBTITLES = {  # {panel: its subtitle}
    "store": "each node's copy of the data",
    "logs": "the writes in their agreed order, coloured by the leader's term",
    "output": "what the apps print",
}


def _css_variables(colours: dict[str, str]) -> str:
    return " ".join(f"--{name.replace('_', '-')}: {colour};" for name, colour in colours.items())


def css() -> str:
    """Return THEMES as the text of host_ui/web_ui/palette.css."""
    dark = _css_variables(THEMES["dark"])
    light = _css_variables(THEMES["light"])
    return (
        "/* Made from host_ui/model/style.py by `make regen`. */\n"
        f":root {{ color-scheme: dark; {dark} }}\n"
        f"@media (prefers-color-scheme: light) {{ :root {{ color-scheme: light; {light} }} }}\n"
    )
