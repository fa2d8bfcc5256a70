"""Finds what happens to the cluster: its leaders, nodes, locks, apps and health.

Each event is a change of a fact that the file remembers. So neither a reconnection nor a restart of
the monitor repeats one.
"""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.connection.link import Link
from raftnow.client.observer.state.model import Model
from raftnow.client.observer.state.node_state import NodeState
from raftnow.client.protocol import queries
from raftnow.client.status.app_status import AppStatus
from raftnow.client.status.neighbours import COMPARED_MS
from raftnow.client.text.printing import duration_text, node_label
from raftnow.client.text.store_text import value_text
from raftnow.raft.wire.message import STALE
from raftnow.tools.admin.history.database import Fact, Writer
from raftnow.tools.admin.history.queries import Subject
from raftnow.tools.admin.monitor.messages import wording
from raftnow.tools.admin.monitor.messages.condition import NODE, Condition
from raftnow.tools.admin.status.report import HEALTHY, Report

# A node is gone once others have been heard without it for this long, and the leader does not hear
# it either. If the link had failed, no node would be heard.
GONE_MS = 5000
AWAY_MS = 60_000  # The owner is not told of a node that returns sooner, as in an update.
_BACK_MS = 5000  # The owner is told of a return once the node has stayed for this long.
_HELD_MS = 3 * AWAY_MS  # A lock's holder is remembered until its absence has been told.
_QUIET_MS = 2000  # After this long without any frame, the link may have failed.
_ROUND_TRIP_MS = 200  # Two answers may be this much closer together than their requests.
_LATE_S = 10  # An event says how long ago a node has started, if that is more than this.
_SLOW_CLOCK = 0.99  # A node's clock runs at least this fast.


class Crashed(NamedTuple):
    """A node whose crash the monitor has found in its log."""

    node_id: int
    label: str


class Observation(NamedTuple):
    """The `state` of `subject`. If that is new and there is a `text`, it is an event of `kind`.

    The owner's messages are made of the `condition`, and of which node has `crashed`. The history
    keeps `about` beside the event, or else the subject and its state.
    """

    subject: str
    state: str | int
    kind: str = ""
    text: str = ""
    condition: Condition | None = None
    about: Subject | None = None
    crashed: Crashed | None = None


def record(file: Writer, at_ms: int, seen: Observation) -> None:
    if file.note(at_ms, seen.subject, seen.state) and seen.text:
        file.event(at_ms, seen.kind, seen.text, seen.about or Subject(seen.subject, seen.state))


def health(report: Report) -> Observation:
    """Return the verdict of `status`. Its messages have measurements, so only its checks count."""
    found = report["problems"]
    state = " ".join([report["state"], *(problem["check"] for problem in found)])
    text = "; ".join([report["state"], *(problem["message"] for problem in found)])
    about = Subject("health", "" if state == HEALTHY else state)
    return Observation("health", state, "health", text, about=about)


def firmware(report: Report) -> Iterator[Observation]:
    """Yield the firmware that each node has reported to `status`, and any rollback."""
    for node in report["nodes"]:
        if node.firmware and not node.firmware.is_on_trial:
            state = node.firmware.digest
            text = f"{node.label} runs the firmware {state}"
            condition = Condition(
                "", f"new firmware runs on {NODE}", node=node.label, group="firmware"
            )
            if node.firmware.is_rolled_back:
                state += " again"
                text += " again: its update was rolled back"
                told = f"the new firmware failed on {NODE}, and was rolled back"
                condition = condition._replace(state="rolled back", text=told)
            yield Observation(f"firmware/{node.id}", state, "node", text, condition)


class EventFinder:
    """Compares `model`, of `cluster` at `link`, with the facts in `file`."""

    def __init__(self, cluster: ClusterConfig, link: Link, model: Model, file: Writer) -> None:
        self._link = link
        self._model = model
        self._file = file
        self._name = cluster.name
        self._id = cluster.cluster_id  # A rebuilt cluster counts its terms and entries afresh.
        self.take_boards(cluster)
        self._heard_ms = 0  # `Model.heard_ms` at the last step
        self._hearing_since_ms = 0  # Since then, frames have arrived without a pause.
        self._table_due_ms = 0  # when to ask the leader again whom it hears
        self._led_ms = 0  # when there last was a leader that might tell
        self._distant_ms: dict[int, int] = {}  # when each node was last known to reach others
        self._held_ms: dict[tuple[int, str], int] = {}  # when (node, lock) was last in the store
        self._known_ids: set[int] = set()  # of all nodes that have been members

    def take_boards(self, cluster: ClusterConfig) -> None:
        """Learn the nodes' names, and which of them may sleep."""
        self._names = cluster.names
        self.sleepers = {board.id for board in cluster.boards if board.may_be_offline}

    def label(self, node_id: int) -> str:
        return node_label(node_id, self._names.get(node_id) or self._model.names().get(node_id))

    def _count(self, subject: str) -> int:
        return int(self._file.facts.get(subject, Fact()).state or 0)

    def _noted(self, prefix: str) -> set[str]:
        """Return the rest of each subject in the file that begins with `prefix`."""
        return {each.removeprefix(prefix) for each in self._file.facts if each.startswith(prefix)}

    def cluster(self) -> Observation:
        """Return which cluster this is. That is an event if the file has followed another."""
        earlier_ids = self._noted("term/")
        # Some files have no fact "cluster", but all have the terms.
        is_first = "cluster" not in self._file.facts and earlier_ids <= {str(self._id)}
        text = f"from here on, this is the history of {self._name}, another or a rebuilt cluster"
        return Observation("cluster", self._id, "cluster", "" if is_first else text)

    def leaders(self, leaders: dict[int, int]) -> Iterator[Observation]:
        """Yield the elections in {term: leader} that are later than the last one in the file."""
        subject = f"term/{self._id}"
        last_term = self._count(subject)
        for term in sorted(term for term in leaders if term > last_term):
            text = f"{self.label(leaders[term])} leads term {term}"
            yield Observation(subject, term, "leader", text)

    def push(self, index: int, text: str) -> Iterator[Observation]:
        """Yield the push or rollback in the entry `index`, unless the file has it."""
        subject = f"push/{self._id}"
        if index > self._count(subject):
            yield Observation(subject, index, "push", text)

    def locks(self, holders: Mapping[str, int]) -> Iterator[Observation]:
        """Yield the holder of each lock that is held now, or has been."""
        now_ms = self._link.now_ms()
        self._held_ms = {held: ms for held, ms in self._held_ms.items() if now_ms - ms < _HELD_MS}
        for name in sorted({*holders, *self._noted("lock/")}):
            if name in holders:
                self._held_ms[holders[name], name] = now_ms
            holder, state = self._holder(name, holders), holders.get(name, "")
            about = Subject(f"lock/{name}", state, holder if state else "")
            text = f"{holder} holds the lock {name}"
            yield Observation(about.name, state, "lock", text, about=about)

    def _holder(self, lock: str, holders: Mapping[str, int]) -> str:
        return self.label(holders[lock]) if lock in holders else "nobody"

    def nodes(self, at_ms: int, holders: Mapping[str, int] | None) -> Iterator[Observation]:
        """Yield the state of each member.

        `at_ms` is the file's time. `holders` are those of the locks, or None if they are unknown.
        """
        model = self._model
        if model.heard_ms - self._heard_ms > _QUIET_MS:
            self._hearing_since_ms = model.heard_ms
        self._heard_ms = model.heard_ms
        distant = self._distant_nodes()
        for node_id in model.members:
            node, label = model.nodes.get(node_id), self.label(node_id)
            if node and node.app_status:
                yield from self._app(node, node.app_status, label)

            subject = f"node/{node_id}"
            if node_id in self.sleepers:  # It would go, return and start all day.
                text = f"{label} is allowed to be offline"
                yield Observation(subject, "", "node", text, Condition("", text))
                continue
            if node_id in distant or (node and not node.unreachable):
                text = f"{label} is back"
                yield Observation(subject, "", "node", text, Condition("", text, _BACK_MS))
            elif self._is_gone(node_id, node):
                text = f"{label} is unreachable"
                condition = Condition("gone", text, AWAY_MS, detail=self._successors(node, holders))
                yield Observation(subject, "gone", "node", text, condition)
            if node and node.uptime_s is not None:
                yield self._start(node, node.uptime_s, label, at_ms)
        if model.members and holders is not None:
            yield from self._former_members()

    def _app(self, node: NodeState, app: AppStatus, label: str) -> Iterator[Observation]:
        app_error = node.app_error or ""
        text = f"{label}: {app_error or 'its app has no error any more'}"
        condition = None  # A silent node's last word confirms nothing.
        if not node.unreachable:
            condition = wording.of_app(label, app)
        elif app.failure and node.node_id in self.sleepers:
            # Its next wakes may be too short to tell that the app works.
            condition = Condition("", f"{NODE} is offline again", node=label, group="app")
        yield Observation(f"app/{node.node_id}", app_error, "app", text, condition)
        if not node.unreachable:
            rollback = wording.of_rollback(label, app)
            yield Observation(f"rollback/{node.node_id}", "", condition=rollback)

    def _former_members(self) -> Iterator[Observation]:
        """End the faults of the nodes that have been removed."""
        members = self._model.members.keys()
        self._known_ids.update(members, map(int, self._noted("node/") | self._noted("app/")))
        for node_id in sorted(self._known_ids - members):
            text = f"{self.label(node_id)} is no longer a member"
            ended = Condition("", text, _BACK_MS)
            for kind in "node", "app":
                yield Observation(f"{kind}/{node_id}", "", kind, text, ended)
            for kind in "rollback", "firmware":
                yield Observation(f"{kind}/{node_id}", "", condition=ended)

    def _successors(self, node: NodeState | None, holders: Mapping[str, int] | None) -> str:
        """Return a sentence on each lock that `node` held when it fell silent."""
        if node is None or holders is None:
            return ""
        locks = sorted(
            lock
            for (node_id, lock), held_ms in self._held_ms.items()
            if node_id == node.node_id and held_ms >= node.last_seen_ms
        )
        return "".join(
            f". {self._holder(lock, holders)} has the lock {value_text(lock)}" for lock in locks
        )

    def _distant_nodes(self) -> set[int]:
        """Return the nodes that others have been found to hear since the last call."""
        link, heard = self._link, self._model.heard_by_leader
        found = dict.fromkeys(heard.nodes, heard.since_ms) if heard else {}
        if leader := link.distant_leader():
            found[leader] = link.now_ms()
        news = {node: ms for node, ms in found.items() if ms > self._distant_ms.get(node, -1)}
        self._distant_ms |= news
        return set(news)

    def _is_gone(self, node_id: int, node: NodeState | None) -> bool:
        """Return whether the silent node has failed. Ask the leader, if that is due."""
        link, model = self._link, self._model
        now_ms = link.now_ms()
        if (leader := link.leader()) and now_ms >= self._table_due_ms:
            self._table_due_ms = now_ms + COMPARED_MS + _ROUND_TRIP_MS
            link.client.read(leader, now_ms, STALE, queries.NEIGHBOURS)
        if model.leader() or link.distant_leader():
            self._led_ms = now_ms

        alive_ms = max(
            node.last_seen_ms if node else 0,
            model.unverified_ms.get(node_id, 0),
            self._distant_ms.get(node_id, 0),
            self._hearing_since_ms,
        )
        heard = model.heard_by_leader
        leader_has_missed_it = heard is not None and heard.since_ms > alive_ms
        has_no_leader = now_ms - self._led_ms > GONE_MS
        return (leader_has_missed_it or has_no_leader) and model.heard_ms - alive_ms > GONE_MS

    def _start(self, node: NodeState, uptime_s: int, label: str, at_ms: int) -> Observation:
        subject = f"boot/{node.node_id}"
        # A node that keeps running begins new epochs too, so its uptime must tell.
        noted_ago_ms = at_ms - self._file.facts.get(subject, Fact()).at_ms
        has_started = 1000 * uptime_s < _SLOW_CLOCK * noted_ago_ms
        ago = f" {duration_text(uptime_s)} ago" if uptime_s > _LATE_S else ""
        text = f"{label} has started{ago}" if has_started else ""
        return Observation(subject, f"{self._id}/{node.incarnation}/{node.epoch}", "node", text)
