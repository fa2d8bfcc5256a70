"""The terminal UI: the leader, one row per node, and the events, in at least 80x24 characters.

It uses the same model as the viewer, without Qt. Colour only repeats what text and symbols show.
"""

from collections.abc import Iterable, Iterator, Sequence

from rich.text import Text
from textual.app import App, ComposeResult
from textual.binding import Binding
from textual.events import AppBlur
from textual.widgets import DataTable, Footer, Input, Label, RichLog

from raftnow.firmware.store.text import format_text
from raftnow.host_ui.client.faults import FaultError, parse
from raftnow.host_ui.client.link import Link
from raftnow.host_ui.client.node_names import node_names
from raftnow.host_ui.client.printing import printable
from raftnow.host_ui.client.simulated import ASLEEP, first_button, is_asleep
from raftnow.host_ui.client.simulation_control import SimulationControl
from raftnow.host_ui.client.store_text import Key, Value, shorten
from raftnow.host_ui.model.active_faults import event_text
from raftnow.host_ui.model.events import FIELDS, Event
from raftnow.host_ui.model.filter import Filter, FilterError
from raftnow.host_ui.model.model import Model
from raftnow.host_ui.model.node_actions import NodeActions
from raftnow.host_ui.model.node_state import APP_ERROR, ROLE_SIGNS, NodeState, followers_text
from raftnow.host_ui.model.timeline import Live
from raftnow.host_ui.model.watch import POLL_S, Watch
from raftnow.raft.message import NOBODY

SHOW_S = 0.2
# These are the headers and widths of the table's first columns. One column per key follows them.
FACTS = ("node", "role", "term", "vote", "last", "flash", "commit", "apply", "KB free/low")
WIDTHS = (6, 10, 5, 5, 5, 6, 7, 6, 12)
NARROW = 70  # A terminal narrower than this many characters hides the DETAILS columns.
DETAILS = range(2, 7)  # the indices of the columns from "term" to "commit"
# This is the index of the memory column. It is hidden if the terminal is narrow or if no node
# reports its memory. The demo's nodes do not report it.
MEMORY = 8
VALUE_WIDTH = 5
# At most this many characters of a key or a value are shown.
LETTERS_MAX = 12
COLOURS = {
    "alarm": "bold red",
    "silent": "red",
    "role": "bold yellow",
    "election": "yellow",
    "app": "red",
    "reboot": "yellow",
    "commit": "green",
    "back": "green",
}
# Real boards do not offer these actions.
SIMULATED_ONLY = ("move", "select", "press", "switch")


class Terminal(App):
    """The Textual app that shows a cluster.

    Args:
        watching: What to display.
        seconds: Exit after this time; 0 for never.
        hints: Lines to show among the first events.
    """

    TITLE = "raftnow"
    ENABLE_COMMAND_PALETTE = False
    CSS = """
    #state { height: 1; text-style: bold; width: 100%; padding: 0 1; background: $panel; }
    DataTable { height: auto; max-height: 60%; padding: 0 1; }
    DataTable > .datatable--cursor { text-style: reverse; }
    RichLog { height: 1fr; border-top: solid $panel; padding: 0 1; }
    Input { height: 1; border: none; display: none; padding: 0 1; }
    """
    BINDINGS = [
        Binding("q", "quit", "quit"),
        Binding("ctrl+c", "quit", show=False, priority=True),
        Binding("up", "move(-1)", "node", key_display="↑↓", priority=True),
        Binding("down", "move(1)", show=False, priority=True),
        *(Binding(str(node), f"select({node})", show=False) for node in range(1, 10)),
        Binding("b", "press", "button"),
        Binding("k", "switch", "off/on"),
        Binding("space", "pause", "pause"),
        Binding("slash", "filter", "filter"),
        Binding("t", "theme", "theme"),
    ]

    def __init__(self, watching: Watch, seconds: float = 0, hints: Sequence[str] = ()) -> None:
        super().__init__()
        self._watching = watching
        self._seconds = seconds
        for hint in hints:
            watching.live.note(watching.link.now_ms(), None, hint)
        # These events are held back while the display is paused.
        self._events = []
        self._paused = False
        self._filter = Filter("", FIELDS)
        # This is the table's layout, as (node ids, keys, widths, hidden columns).
        self._columns = None
        self._simulated = SimulationControl(watching.link)
        self._node_actions = NodeActions(watching.live, watching.link.client, self._simulated)
        # Keyboard shortcuts act on the simulated node with this id.
        self._selected = 1

    def compose(self) -> ComposeResult:
        self._state = Label("looking for the nodes …", id="state", markup=False)
        self._table = DataTable(cursor_type="none", zebra_stripes=True, cell_padding=0)
        self._event_log = RichLog(wrap=False, max_lines=1000, auto_scroll=True)
        self._filter_input = Input(
            placeholder="For example type:election node:4, or a word. Then press Enter"
        )
        yield from (self._state, self._table, self._event_log, self._filter_input, Footer())

    def on_mount(self) -> None:
        self.set_interval(POLL_S, self._poll)
        self.set_interval(SHOW_S, self._show)
        self._event_log.focus()
        if self._seconds:
            self.set_timer(self._seconds, self.exit)

    def _poll(self) -> None:
        """Show the new events. While the display is paused, collect them in `_events` instead."""
        self._events += self._watching.poll()
        if not self._paused:
            self._log_events(self._events)
            self._events = []

    def _log_events(self, events: Iterable[Event]) -> None:
        for event in events:
            if not self._filter.matches(event.text, event.field):
                continue
            at_s = (event.at_ms - self._watching.started_ms) / 1000
            text = Text(f"{at_s:8.3f}  ", "dim")
            words = event_text(self._watching.live.model, event)
            self._event_log.write(text.append(printable(words), COLOURS.get(event.kind, "")))

    def _show(self) -> None:
        """Update the status line and the table, unless the display is paused."""
        if self._paused:
            return
        model = self._watching.live.model
        link = self._watching.link
        self._state.update(printable(_status_line(self._watching.live, link)))

        nodes = model.node_ids()
        keys = model.keys()
        key_headers = [f"[{shorten(printable(str(key)), LETTERS_MAX)}]" for key in keys]
        widths = _column_widths(model, keys, key_headers)
        hidden = [*DETAILS, MEMORY] if self.size.width < NARROW else []
        if all(node.free_kb is None for node in model.nodes.values()):
            hidden.append(MEMORY)

        # Rebuild the table only if its rows or columns have changed.
        if (nodes, keys, widths, hidden) != self._columns:
            self._columns = nodes, keys, widths, hidden
            self._lay_out(nodes, [*FACTS, *key_headers], widths, hidden)

        # Fill in the cells.
        simulated = link.client.subscription.state
        for node_id in nodes:
            parts = simulated.nodes.get(node_id, []) if simulated else []
            for column, text in enumerate(_row(model, node_id, keys, parts)):
                if column not in hidden:
                    self._table.update_cell(str(node_id), str(column), text)
        if simulated and self._selected in nodes:
            self._highlight(nodes.index(self._selected))

    def _highlight(self, row: int) -> None:
        """Mark the row of the selected node."""
        if self._table.cursor_type != "row":  # The table has no cursor until the first call.
            self._table.cursor_type = "row"
            # The nodes have turned out to be simulated, so more keyboard shortcuts are available.
            self.refresh_bindings()
        if self._table.cursor_row != row:
            self._table.move_cursor(row=row)

    def _lay_out(
        self, nodes: list[int], names: list[str], widths: list[int], hidden: list[int]
    ) -> None:
        """Rebuild the scrollable table, with one row per node."""
        self._table.clear(columns=True)
        for column, (name, width) in enumerate(zip(names, widths, strict=True)):
            if column not in hidden:
                # A plain string would be read as markup.
                self._table.add_column(Text(name), key=str(column), width=width)
        for node in nodes:
            self._table.add_row(*("" for _ in self._table.columns), key=str(node))

    def on_app_blur(self, event: AppBlur) -> None:
        """Do not dim the key bindings while another window has the focus."""
        event.prevent_default()

    def check_action(self, action: str, parameters: tuple[object, ...]) -> bool:
        """Tell Textual whether to offer `action`."""
        return action not in SIMULATED_ONLY or bool(self._simulated)

    def on_data_table_row_highlighted(self, _event: DataTable.RowHighlighted) -> None:
        """Select the node on which the user has clicked."""
        # `_columns` describes the whole layout, rows included. It is None until the first `_show`.
        if self._table.has_focus and self._columns:
            nodes, _, _, _ = self._columns
            self._selected = nodes[self._table.cursor_row]

    def action_select(self, node_id: int) -> None:
        if node_id in self._watching.live.model.nodes:
            self._selected = node_id
            self._show()

    def action_move(self, rows: int) -> None:
        """Move the selection down by `rows`, or up if negative. It wraps around at the ends."""
        nodes = self._watching.live.model.node_ids()
        if nodes:
            row = nodes.index(self._selected) + rows if self._selected in nodes else 0
            self.action_select(nodes[row % len(nodes)])

    def _selected_parts(self) -> list[dict] | None:
        """Return the parts of the selected node, or None if it is switched off."""
        # The nodes are simulated, because `check_action` otherwise disables every action that calls
        # this method.
        assert self._simulated.state is not None
        return self._simulated.state.nodes.get(self._selected)

    def action_press(self) -> None:
        """Press and release the first button of the selected node."""
        parts = self._selected_parts()
        pin = first_button(parts or [])
        if pin is None:
            why = "is switched off: press k" if parts is None else "has no button"
            label = self._watching.live.model.label(self._selected)
            self.notify(f"{label} {why}", severity="warning")
            return
        self._simulated.set_input(self._selected, pin, 1)
        self._simulated.set_input(self._selected, pin, 0)

    def action_switch(self) -> None:
        """Switch the selected node off, or on."""
        now_ms = self._watching.link.now_ms()
        is_off = self._selected_parts() is None
        _, fault = self._node_actions.offers(self._selected, is_off, now_ms)["power"]
        try:
            self._node_actions.do(parse(fault), now_ms)
        except FaultError as error:
            self.notify(str(error), severity="error")

    def action_pause(self) -> None:
        self._paused = not self._paused
        if self._paused:
            self._state.update("paused; the cluster keeps running. Press Space to continue")

    def action_theme(self) -> None:
        self.theme = "textual-light" if self.theme == "textual-dark" else "textual-dark"

    def action_filter(self) -> None:
        self._filter_input.display = True
        self._filter_input.focus()

    def on_input_submitted(self, event: Input.Submitted) -> None:
        """Apply the filter to the event log, including past events."""
        try:
            self._filter = Filter(event.value, FIELDS)
        except FilterError as error:
            self.notify(str(error), severity="error")
            return
        self._filter_input.display = False
        self._event_log.clear()
        self._event_log.focus()
        self._log_events(list(self._watching.live.model.events))
        self._events = []  # Any events held back during a pause have just been shown.


def _column_widths(model: Model, keys: list[Key], headers: list[str]) -> list[int]:
    """Return the width of each column: first FACTS, then `keys`.

    `headers` has the column header for each key.
    """
    widths: list[int] = list(WIDTHS)
    # The first column grows to fit each node's heading. "●" stands in for any role's sign.
    for node in model.nodes.values():
        widths[0] = max(widths[0], len(_heading("●", node)) + 1)

    for key, header in zip(keys, headers, strict=True):
        value_widths = [len(_value_cell(model, node_id, key)) + 2 for node_id in model.nodes]
        widths.append(max(VALUE_WIDTH, len(header) + 1, *value_widths))
    return widths


def _status_line(live: Live, link: Link) -> str:
    """Return the status line at the top of the terminal."""
    model = live.model
    problem = link.diagnosis() or live.warning
    if problem:
        return problem
    if not model.nodes:
        return "looking for the nodes …"

    leader = model.leader()
    # A distant node is online, although the collector does not hear it.
    online = len([node for node in model.nodes.values() if not node.silent or node.is_distant])
    if leader is None:
        facts = [f"no leader, term {model.term}", f"{online} of {len(model.nodes)} nodes online"]
    else:
        facts = [
            f"♛ {model.label(leader)} leads term {model.term}",
            followers_text(len(model.followers()), len(model.nodes)),
        ]

    failed = [node_id for node_id, node in model.nodes.items() if _has_app_error(node)]
    if failed:
        facts.append(f"{APP_ERROR} on {node_names(failed, online, link.client.names)}")
    if model.commit_index is not None:
        facts.append(f"commit {model.commit_index}")
    for lock, holder in model.lock_holders().items():
        facts.append(f"{model.label(holder)} holds {lock}")
    if model.alarms:
        facts.append(f"⚠ {model.alarms} alarms")
    return "  ·  ".join(facts)


def _has_app_error(node: NodeState) -> bool:
    return bool(node.app_error) and not node.silent


def _value_text(value: Value) -> str:
    return "–" if value is None else shorten(printable(format_text(value)), LETTERS_MAX)


def _heading(sign: str, node: NodeState) -> str:
    return f"{sign} {node.label} ({node.node_id})" if node.name else f"{sign} {node.node_id}"


def _memory_text(node: NodeState) -> str | None:
    """Return "free/lowest free" heap in KB, or None if the node has not reported its memory."""
    if node.free_kb is None:
        return None
    text = f"{node.free_kb}/{node.lowest_free_kb}"
    return f"{text} ⚠" if node.is_low_on_memory else text


def _role_and_sign(node: NodeState, parts: list[dict] | None) -> tuple[str | None, str]:
    """Return the word and the symbol for a node's state.

    `parts` is None for a simulated node that is switched off.
    """
    if parts is None:
        return "off", "✕"
    if is_asleep(parts):
        return ASLEEP, ROLE_SIGNS[None]
    if node.is_distant:
        return "far", ROLE_SIGNS[None]
    if node.silent:
        return "silent", "✕"
    return node.role_name, ROLE_SIGNS[node.role_name]


def _row(model: Model, node_id: int, keys: list[Key], parts: list[dict] | None) -> Iterator[Text]:
    """Yield the cells of a node's row. `parts` is None for a simulated node that is off."""
    node = model.nodes[node_id]
    role, sign = _role_and_sign(node, parts)
    style = ""
    if node.silent:
        style = "dim"
    elif node_id == model.leader():
        style = "bold"
    if _has_app_error(node):
        sign = "⚠"
        style = style + " red"

    vote = "–" if node.vote == NOBODY else node.vote
    short_role = "pre-cand." if role == "pre-candidate" else role
    facts = [
        _heading(sign, node),
        short_role,
        node.term,
        vote,
        node.last_index,
        node.durable_index,
        node.commit_index,
        node.applied_index,
        _memory_text(node),
    ]
    for fact in facts:
        yield Text("·" if fact is None else str(fact), style)
    for key in keys:
        yield _value_cell(model, node_id, key)


def _value_cell(model: Model, node_id: int, key: Key) -> Text:
    """Return the cell for the node's value of `key`, or a dot if its store is unknown."""
    node = model.nodes[node_id]
    if node.store is None:
        return Text("·", "dim")
    text = _value_text(node.store.values.get(key))
    if model.differs(node_id, key):
        return Text(text + " (old)", "bold red")
    return Text(text, "dim" if node.silent or node.outdated else "")
