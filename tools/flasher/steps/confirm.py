"""Step 4, Confirm: a table of what happens to each board, and a question if anything is lost."""

from collections.abc import Container, Iterable, Iterator

from raftnow.client.config.cluster_config import NODE, ClusterConfig
from raftnow.client.text.printing import table
from raftnow.client.usb.port_record import Port
from raftnow.tools.admin.hidden_keys import ALL_KEYS, Entries, entries_in
from raftnow.tools.flasher import Reporter
from raftnow.tools.flasher.installation import effective_settings
from raftnow.tools.flasher.interfaces import Contents
from raftnow.tools.flasher.planner.actions import Action, BoardPlan, Erasure, Loss, Plan
from raftnow.tools.flasher.planner.relation import Relation

_HEADINGS = "port", "board", "action", "loses"
_WITHOUT_CONFIG = {
    Contents.NOTHING: "blank",
    Contents.RAFTNOW: "in no cluster",
    Contents.DAMAGED: "damaged",
    Contents.OTHER: "other firmware",
}


class Consent:
    """What the user has been shown, and has agreed to, in one run."""

    def __init__(self, reporter: Reporter) -> None:
        self._reporter = reporter
        self._losses: set[tuple[str, Loss]] = set()  # (MAC address, loss)
        self._warnings: set[str] = set()
        self._shown_ports: set[Port] = set()
        self._shown_lines: set[str] = set()
        # The MAC addresses of the boards whose changes of settings have been shown.
        self._compared: set[str] = set()

    def covers(self, plan: Plan) -> bool:
        """Return whether the user has agreed to all that `plan` loses."""
        return _losses_of(plan.rows) <= self._losses and self._warnings.issuperset(plan.warnings)

    def obtain(self, plan: Plan, cluster: ClusterConfig, remarks: Iterable[str]) -> None:
        """Show what is new in `plan`, and ask unless that loses nothing.

        Args:
            plan: The prepared plan.
            cluster: The cluster file as it is.
            remarks: Further lines to show.

        Raises:
            BoardError: The user has declined.
        """
        rows = [
            row
            for row in plan.rows
            if row.board.port not in self._shown_ports or not _losses_of([row]) <= self._losses
        ]
        if rows:
            for line in _table(rows, cluster):
                self._reporter.show(line)
        self._shown_ports.update(row.board.port for row in rows)
        changes = _changes(row for row in plan.rows if row.board.mac not in self._compared)
        for line in *_reasons(plan), *changes, *remarks, *plan.notes, *plan.warnings:
            if line not in self._shown_lines:
                self._shown_lines.add(line)
                self._reporter.show(line)
        self._compared.update(row.board.mac for row in plan.rows if not row.board.is_unread)

        if not self.covers(plan):
            self._reporter.confirm(plan.question)
            self._losses |= _losses_of(plan.rows)
            self._warnings.update(plan.warnings)


def changes_of_entries(
    plan: Plan, cluster: ClusterConfig, written: Container[Port]
) -> Iterator[tuple[Entries, Entries]]:
    """Yield (before, after) for the entries of each possible gateway in a prepared `plan`.

    The boards at the ports in `written` have already got their image in this run.
    """
    is_old = any(entry.id and entry.is_ready and not entry.firmware for entry in cluster.boards)
    for row in plan.rows:
        if row.entry is None or row.entry.role != NODE:
            continue
        before = after = entries_in(plan.cluster.node_config(row.entry.id))
        if (config := row.board.config) and row.relation.is_ours:
            before = entries_in(effective_settings(config.values, config.pushed))
        if row.action == Action.UPDATE:
            after = before
        if before is not None and after is not None:
            gets_image = row.image or row.board.port in written
            replaces_old = is_old and gets_image and not row.entry.firmware
            yield ALL_KEYS | before if replaces_old else before, after


def _losses_of(rows: Iterable[BoardPlan]) -> set[tuple[str, Loss]]:
    return {(row.board.mac, loss) for row in rows for loss in row.losses}


def _table(rows: list[BoardPlan], cluster: ClusterConfig) -> list[str]:
    lines: list[tuple[str, ...]] = [_HEADINGS]
    for row in rows:
        losses = ", ".join(loss.value for loss in row.losses) or "nothing"
        lines.append((row.board.port.name, _describe(row, cluster), _action(row), losses))
    return table(lines)


def _describe(row: BoardPlan, cluster: ClusterConfig) -> str:
    """Say what a board is now."""
    board = row.board
    entry = cluster.entry_of(board.mac)
    label = (entry.label if entry.role == NODE else "the collector") if entry else board.model
    if board.config and row.relation == Relation.FOREIGN:
        return f"of another cluster, {board.config.cluster_name}"
    if row.relation == Relation.MEMBER:
        return label
    if row.relation == Relation.NEWER:
        state = "newer than the file"
    elif row.relation == Relation.REMOVED:
        state = "removed from the cluster"
    elif row.relation == Relation.LEFT_OVER:
        state = "left over from a rebuild"
    elif board.problem and board.kind is None:
        return label or "unknown"
    else:
        state = "not running" if board.is_unread else _WITHOUT_CONFIG[board.contents]
    return f"{label}, {state}" if label else state


def _action(row: BoardPlan) -> str:
    if row.entry is None:
        words = {Action.SKIP: "skip", Action.LEAVE: "leave as it is", Action.DESTROY: "erase"}
        return words[row.action]
    if row.action == Action.UPDATE:
        return "update" if row.image else "restart"
    role = row.entry.label if row.entry.role == NODE else "the collector"
    is_erased = row.erasure != Erasure.NONE and row.losses
    return f"erase, flash as {role}" if is_erased else f"flash as {role}"


def _reasons(plan: Plan) -> Iterator[str]:
    """Yield the reasons for what the table says."""
    for row in plan.rows:
        if row.action == Action.SKIP:
            yield f"{row.board.port.name}: {row.board.problem}"
        yield from row.notes


def _changes(rows: Iterable[BoardPlan]) -> list[str]:
    """Return a line for each change of a setting, with the ports of the boards that it concerns."""
    ports_by_change: dict[str, list[str]] = {}
    for row in rows:
        for change in row.changes:
            ports_by_change.setdefault(change, []).append(row.board.port.name)
    return [f"{change}  ({', '.join(ports)})" for change, ports in ports_by_change.items()]
