"""The topology view as plain data, which both the viewer and the web UI draw."""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from itertools import pairwise
from typing import Any, NamedTuple

from raftnow.host_ui.client.simulated import ASLEEP, is_asleep
from raftnow.host_ui.model.active_faults import active_faults
from raftnow.host_ui.model.events import Mark
from raftnow.host_ui.model.model import Model
from raftnow.host_ui.model.node_state import APP_ERROR, CRASHED, DISTANT, NodeState
from raftnow.raft.message import (
    ACK,
    APPEND,
    CANDIDATE,
    FOLLOWER,
    FORWARD,
    LEADER,
    PRE_CANDIDATE,
    RESULT,
    VOTE,
    VOTE_REQUEST,
)
from raftnow.raft.settings import Settings

APART_MS = 1000  # two leaders for a shorter time are normal after an election
REPLACED_MS = 300  # a replaced leader counts as silent after this long without a frame
ELECTION = Settings()  # the nodes' default timeouts

# A node's shape shows its role, independently of colour and text.
LEADS, FOLLOWS, CAMPAIGNS, GONE, UNKNOWN = "square", "circle", "triangle", "cross", "plain"
_SHAPES = {LEADER: LEADS, FOLLOWER: FOLLOWS, CANDIDATE: CAMPAIGNS, PRE_CANDIDATE: CAMPAIGNS}

_SIGNS = {APPEND: "heartbeat", ACK: "ack", VOTE_REQUEST: "vote request", VOTE: "vote"}
_SIGNS |= {FORWARD: "write or its result", RESULT: "write or its result"}


def sign_of(mark: Mark) -> str:
    """Return the frame's symbol in the topology view, one of host_ui.viewer.moving_marks.SIGNS."""
    return "entry" if mark.type == APPEND and mark.loaded else _SIGNS[mark.type]


def routed(marks: Iterable[Mark], model: Model) -> Iterator[Mark]:
    """Yield those `marks` that have a sign, which leaves out status polls and the like.

    A frame between the leader and a far node is split into one mark for each hop.
    """
    leader = model.leader()
    is_relaying = any(len(model.route(node_id)) > 1 for node_id in model.nodes)
    for mark in marks:
        if mark.type not in _SIGNS:
            continue
        if leader is None or not is_relaying:
            yield mark
        elif mark.src == leader:
            targets = model.node_ids() if mark.dst is None else [mark.dst]
            hops = {hop for to in targets for hop in pairwise([leader, *model.route(to)[::-1]])}
            yield from (
                replace(mark, src=a, dst=b, author=mark.src) for a, b in sorted(hops) if a != b
            )
        elif mark.dst == leader:
            hops = pairwise([*model.route(mark.src), leader])
            yield from (replace(mark, src=a, dst=b, author=mark.src) for a, b in hops)
        else:
            yield mark


# {kind of part that the user can drag: (minimum, maximum)}
RANGES = {"slider": (0.0, 1.0), "thermometer": (-10.0, 50.0)}
_AUDIBLE_HZ = range(20, 5000)  # a buzzer's range; a lamp's PWM is faster


def caption_of(part: dict[str, Any]) -> str:
    """Return what to write below a part (see SceneNode): its name in the app, or else its pin."""
    return part.get("name") or f"pin {part['pin']}"


def range_of(part: dict[str, Any]) -> tuple[float, float] | None:
    """Return the minimum and maximum of a part that the user can drag, or else None."""
    return part.get("range") or RANGES.get(part["kind"])


def label_of(part: dict[str, Any]) -> str:
    """Return the reading to draw beside a part (see SceneNode), or "" if it has none."""
    if part["kind"] == "thermometer":
        return f"{part['value']:.1f}°"
    if "range" in part:
        return f"{part['value']:.4g}"
    if part.get("hz") in _AUDIBLE_HZ and part["level"]:
        return f"{part['hz']} Hz"
    return ""


class SceneNode(NamedTuple):
    """One node in the topology view.

    `crowned` is True for the leader of the highest term, and `word` names the role. `parts` lists
    what is attached to the pins of a simulated node. Each part also has a "name", which may be "":

        {"kind": "lamp", "pin": 2, "level": 0.5, "hz": 440}     0 to 1; hz only with PWM
        {"kind": "lights", "pin": 5, "colours": [[255, 0, 0]]}  RGB or RGBW
        {"kind": "button", "pin": 0, "value": 1}                1 while pressed
        {"kind": "slider", "pin": 34, "value": 0.5}             0 to 1
        {"kind": "thermometer", "pin": 4, "value": 21.5}        degrees Celsius
        {"kind": "display", "pin": 21, "rows": ["80f0..."]}     128 pixels in hex, from the left

    The user's own controls have negative pins, and their sliders a "range".
    """

    node_id: int
    shape: str
    crowned: bool
    word: str
    term: int | None
    parts: list[dict[str, Any]]
    name: str = ""  # empty if it has none
    warning: str = ""  # empty unless it is reachable, and its app has an error


class Scene(NamedTuple):
    """The topology view at one point in time.

    Attributes:
        groups: The sides of a partition; empty if there is none.
        waits: The time since the last heartbeat, as a fraction (0 to 1) of the longest election
            timeout; None if it is unknown.
        may_campaign: The value of `waits` from which a node may campaign.
    """

    nodes: dict[int, SceneNode]
    groups: list[list[int]]
    leader: int | None
    waits: float | None
    may_campaign: float = ELECTION.election_min_ms / ELECTION.election_max_ms


class SceneBuilder:
    """A builder of Scenes that keeps track of faults from one Scene to the next."""

    def __init__(self) -> None:
        self.groups: list[list[int]] = []
        self._now_ms = 0.0
        self._off: dict[int, float] = {}  # {node: when it lost power, in ms}
        self._whole_ms = 0.0  # when all nodes last followed one leader

    def show(self, model: Model, now_ms: float, parts: dict | None = None) -> Scene:
        """Build the Scene of `model` at `now_ms`.

        For simulated nodes, `parts` is {node: its parts, or None if it is powered off}.
        """
        self._now_ms = now_ms
        self._detect_faults(model, parts or {})
        nodes = {node: self._seen(model, node, (parts or {}).get(node)) for node in model.nodes}
        waits = None
        if model.beat_ms is not None:
            waits = min(max(0.0, (now_ms - model.beat_ms) / ELECTION.election_max_ms), 1.0)
        return Scene(nodes, self.groups, model.leader(), waits)

    def _detect_faults(self, model: Model, parts: dict) -> None:
        """Find the nodes that are partitioned or powered off.

        Faults injected by this host are known at once. Other partitions are detected when nodes
        follow different leaders.
        """
        now_ms = self._now_ms
        faults = active_faults(model, now_ms)
        self._off = {n: at_ms for f, at_ms in faults.items() if f.kind == "kill" for n in f.nodes}
        self._off |= {node_id: now_ms for node_id, its in parts.items() if its is None}
        splits = [f.groups for f in faults if f.kind == "partition" and f.amount == 100]
        split = [list(group) for group in splits[0]] if splits else None
        gone = {node_id for node_id, node in model.nodes.items() if self.is_gone(node)}
        followed = [group for group in model.groups().values() if not gone.issuperset(group)]
        if split or len(followed) < 2:
            self._whole_ms = now_ms
        elif now_ms - self._whole_ms > APART_MS:
            split = followed
        self.groups = split or []
        if split:  # nodes without a leader go to the last group
            split[-1] += set(model.node_ids()).difference(*split)

    def is_gone(self, node: NodeState) -> bool:
        """Return True if `node` is known to be powered off, or is silent also to the leader."""
        if node.is_off is not None:
            return node.is_off
        off_ms = self._off.get(node.node_id)
        if off_ms is not None and node.last_seen_ms - off_ms < REPLACED_MS:
            return True
        if node.silent:
            return not node.is_distant
        return node.role is None and self._now_ms - node.last_seen_ms > REPLACED_MS

    def _seen(self, model: Model, node_id: int, parts: list[dict[str, Any]] | None) -> SceneNode:
        node = model.nodes[node_id]
        crowned = False
        if parts and is_asleep(parts):
            shape, word, parts = UNKNOWN, ASLEEP, parts[:-1]
        elif self.is_gone(node):
            shape, word = GONE, CRASHED if node.is_off else "silent"
        elif node.is_distant:
            shape, word = UNKNOWN, DISTANT
        else:
            shape, word = _SHAPES.get(node.role, UNKNOWN), node.role_name or ""
            crowned = node_id == model.leader()
            if len(route := model.route(node_id)) > 1:
                word = "%s via %s" % (word, model.label(route[1]))
        name = node.name and node.label
        warning = APP_ERROR if node.app_error and shape != GONE else ""
        return SceneNode(node_id, shape, crowned, word, node.term, parts or [], name, warning)
