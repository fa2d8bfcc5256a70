"""The colours and subtitles of the viewer.

Each bright colour has one meaning: gold leads, violet campaigns, green is committed or healthy, red
is a fault, and light blue is in flight. Terms and controls have muted colours. Colour is never the
only cue: there is always a shape or a label, too.
"""

from raftnow.host_ui.model.state import events

# Each name maps to two colours: the first for the dark theme, the second for the light theme.
_PAIRS = {
    "window": ("#0f1217", "#eef1f5"),
    "panel": ("#171b22", "#ffffff"),
    "field": ("#222833", "#eef1f5"),
    "line": ("#2e3643", "#d3d9e2"),
    "text": ("#eef1f6", "#1b2027"),
    "dim": ("#93a0b4", "#566170"),
    # The meanings.
    "lead": ("#ffc53d", "#8f6200"),
    "campaign": ("#c39bff", "#7040c8"),
    "good": ("#3ddc97", "#00734f"),
    "bad": ("#ff7a66", "#c0301c"),
    "flight": ("#6cc3ff", "#0a68b0"),
    "on_bright": ("#0b1015", "#ffffff"),  # text on one of these, or on "text"
    "crown": ("#ffc53d", "#f5b81c"),
    # A board.
    "board": ("#16222b", "#ffffff"),
    "edge": ("#4a5668", "#a9b3c1"),
    "copper": ("#7d7457", "#c2b58c"),
    "timer": ("#aab6c8", "#6b7788"),
    "light": ("#fff6dc", "#ffe9a6"),  # the light of a lamp
    # The backgrounds of a value that differs, and of one that has just changed.
    "differs": ("#5c2a24", "#ffdcd5"),
    "fresh": ("#174a39", "#c4eedb"),
    # The backgrounds of log entries, by term.
    "term_0": ("#5d4a5e", "#e8d8e6"),
    "term_1": ("#38516b", "#d2deec"),
    "term_2": ("#665140", "#ecdfcf"),
    "term_3": ("#2f5a5c", "#cde6e5"),
}
TERM_COLOURS = 4

# Each theme maps the names of the colours to values of the form #rrggbb.
THEMES = {
    theme: {name: pair[column] for name, pair in _PAIRS.items()}
    for column, theme in enumerate(("dark", "light"))
}


def term_colour(term: int) -> str:
    """Return the name of a Raft term's colour."""
    return f"term_{term % TERM_COLOURS}"


EVENT_COLOURS = {
    events.BACK: "good",
    events.COMMIT: "good",
    events.NOTE: "dim",
    events.REBOOT: "bad",
    events.ELECTION: "campaign",
    events.SILENT: "bad",
    events.FAILURE: "bad",
    events.FAULT: "bad",
    events.ROLE: "lead",
    events.ALARM: "bad",
}
SUBTITLES = {  # {panel: its subtitle}
    "store": "each node's copy",
    "logs": "coloured by term",
    "output": "what the apps print",
}
