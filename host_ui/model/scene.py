"""The topology view as plain data, which both the viewer and the demo page draw."""

import math
from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace
from itertools import pairwise
from typing import Any, NamedTuple

from raftnow.host_ui.client.simulated import ASLEEP, is_asleep
from raftnow.host_ui.model.active_faults import active_faults
from raftnow.host_ui.model.events import Mark
from raftnow.host_ui.model.model import Model
from raftnow.host_ui.model.node_state import (
    APP_ERROR,
    DISTANT,
    ROLE_SIGNS,
    NodeState,
    followers_text,
)
from raftnow.raft.message import (
    ACK,
    APPEND,
    CANDIDATE,
    FORWARD,
    LEADER,
    PRE_CANDIDATE,
    RESULT,
    VOTE,
    VOTE_REQUEST,
)
from raftnow.raft.settings import Settings

# It is normal to see two leaders just after an election. They indicate a partition only if both
# remain for this long.
APART_MS = 1000
REPLACED_MS = 300  # A replaced leader counts as gone after this long without a frame.
ELECTION = Settings()  # the nodes' default timeouts

# These are the styles for drawing a node. Colour is not the only cue: the node also shows a symbol
# and the name of its role.
LEADS = "leads"
FOLLOWS = "follows"
CAMPAIGNS = "campaigns"
GONE = "gone"
_STYLES = {LEADER: LEADS, CANDIDATE: CAMPAIGNS, PRE_CANDIDATE: CAMPAIGNS}
_COLOURS = {LEADS: "accent", FOLLOWS: "dim", CAMPAIGNS: "warn", GONE: "bad"}
CROWD = 9  # In a larger cluster, a node's card has only its sign and its name.

_SIGNS = {
    APPEND: "heartbeat",
    ACK: "ack",
    VOTE_REQUEST: "vote request",
    VOTE: "vote",
    FORWARD: "write or its result",
    RESULT: "write or its result",
}


def sign_of(mark: Mark) -> str:
    """Return the frame's symbol in the topology view, one of style.FRAME_SIGNS."""
    has_entries = mark.type == APPEND and mark.is_notable  # A heartbeat is not notable.
    return "entry" if has_entries else _SIGNS[mark.type]


def word_of(mark: Mark) -> str:
    """Return the caption of the frame's symbol, for a view that has no legend."""
    if mark.type == FORWARD:
        return "write"
    if mark.type == RESULT:
        return "result"
    return sign_of(mark)


def route_marks(marks: Iterable[Mark], model: Model) -> Iterator[Mark]:
    """Yield the marks to draw: one for each hop that a frame takes through relay nodes.

    Marks whose frame type has no symbol, such as status polls, are left out.
    """
    leader = model.leader()
    is_relaying = any(len(model.route(node_id)) > 1 for node_id in model.nodes)
    for mark in marks:
        if mark.type not in _SIGNS:
            continue
        if leader is None or not is_relaying:
            yield mark
        elif mark.src == leader:
            # A broadcast has no `dst`.
            targets = model.node_ids() if mark.dst is None else [mark.dst]
            for src, dst in _hops_from(leader, targets, model):
                yield replace(mark, src=src, dst=dst, author=mark.src)
        elif mark.dst == leader:
            for src, dst in pairwise([*model.route(mark.src), leader]):
                yield replace(mark, src=src, dst=dst, author=mark.src)
        else:
            yield mark  # Routes are known only to and from the leader.


def _hops_from(leader: int, targets: list[int], model: Model) -> list[tuple[int, int]]:
    """Return the distinct hops, as (sender, receiver), of the routes from `leader` to `targets`."""
    hops = set()
    for target in targets:
        way = [leader, *reversed(model.route(target))]
        hops.update(pairwise(way))
    return [(src, dst) for src, dst in sorted(hops) if src != dst]  # The leader may be a target.


# The user can drag these kinds of parts. Each maps to its minimum and maximum value.
RANGES = {"slider": (0.0, 1.0), "thermometer": (-10.0, 50.0)}
_AUDIBLE_HZ = range(20, 5000)  # PWM in this range drives a buzzer. A lamp's PWM is faster.


def caption_of(part: dict[str, Any]) -> str:
    """Return the caption of a hardware part: its name in the app, or else its pin."""
    return part.get("name") or f"pin {part['pin']}"


def range_of(part: dict[str, Any]) -> tuple[float, float] | None:
    """Return the minimum and maximum of a part that the user can drag, or else None."""
    return part.get("range") or RANGES.get(part["kind"])


def label_of(part: dict[str, Any]) -> str:
    """Return the value to show beside a hardware part, like "21.5°", or "" if there is none."""
    if part["kind"] == "thermometer":
        return f"{part['value']:.1f}°"
    if "range" in part:  # This is a slider that the user has defined.
        return f"{part['value']:.4g}"
    if part.get("hz") in _AUDIBLE_HZ and part["level"]:  # A buzzer is sounding.
        return f"{part['hz']} Hz"
    return ""


class SceneNode(NamedTuple):
    """One node in the topology view.

    It is a card with `sign` and `title`, then `lines` of text, then its `parts`: what is attached
    to the pins of a simulated node. Each part also has a "name", which may be "":

        {"kind": "lamp", "pin": 2, "level": 0.5, "hz": 440}     0 to 1; hz only with PWM
        {"kind": "lights", "pin": 5, "colours": [[255, 0, 0]]}  RGB or RGBW
        {"kind": "button", "pin": 0, "value": 1}                1 while pressed
        {"kind": "slider", "pin": 34, "value": 0.5}             0 to 1
        {"kind": "thermometer", "pin": 4, "value": 21.5}        degrees Celsius
        {"kind": "display", "pin": 21, "rows": ["80f0..."]}     128 pixels in hex, from the left

    The user's own controls have negative pins, and their sliders a "range".
    """

    node_id: int
    style: str  # LEADS, FOLLOWS, CAMPAIGNS or GONE
    # This names the colour of the sign, the first line and the outline.
    colour: str
    sign: str
    title: str
    # `word` is the node's role, or a state such as "asleep" if there is no role to show.
    word: str
    lines: list[str]
    parts: list[dict[str, Any]]
    # The warning is empty unless the node is reachable and its app has an error.
    warning: str
    # This is the position of the power switch. It is None if the card has no switch.
    is_on: bool | None
    # This is the time left on the election timer, as a fraction of the longest election timeout. It
    # is None if the timer is not shown.
    timer: float | None
    # This is (group number, x, y). Both x and y run from 0 to 1 within the group.
    place: tuple[int, float, float]


class Scene(NamedTuple):
    """The topology view at one point in time.

    Attributes:
        groups: The sides of a partition; empty if there is none.
        titles: A heading for each of `groups`.
        links: (a node, the leader that it follows or the relay node in between).
        has_client: Whether to draw a client in the middle.
        headline: Who leads.
        summary: Who follows, or why nobody can.
    """

    nodes: dict[int, SceneNode]
    groups: list[list[int]]
    titles: list[str]
    links: list[tuple[int, int]]
    has_client: bool
    headline: str
    summary: str


def _ring(count: int) -> list[tuple[float, float]]:
    """Return `count` points on a ring, clockwise from its top, stretched to the unit square."""
    if count == 0:
        return []
    angles = [2 * math.pi * at / count for at in range(count)]

    def normalize(values: list[float]) -> list[float]:
        """Scale `values` to span 0 to 1. If they are all about equal, centre them at 0.5."""
        low = min(values)
        span = max(values) - min(values)
        if span <= 0.01:
            return [0.5] * len(values)
        return [round((value - low) / span, 3) for value in values]

    across = [math.sin(angle) for angle in angles]
    down = [-math.cos(angle) for angle in angles]
    return list(zip(normalize(across), normalize(down), strict=True))


def _leader_headline(model: Model, leader: int) -> str:
    """Return `kitchen leads`, or `Node 3 leads` if the node has no name."""
    return f"{model.label(leader)} leads".replace(f"node {leader} ", f"Node {leader} ")


def _with_term(word: str, term: int | None) -> str:
    """Return a text like `leader, term 2`. The role or the term may be unknown."""
    if term is None:
        return word
    return f"{word}, term {term}" if word else f"term {term}"


class SceneBuilder:
    """A builder of Scenes that keeps track of faults from one Scene to the next."""

    def __init__(self) -> None:
        self.groups: list[list[int]] = []
        self._now_ms = 0.0
        # This maps a node id to the time at which the node lost power.
        self._off_since_ms: dict[int, float] = {}
        # `_undivided_ms` is when the partition timer was last reset. If there are still several
        # leaders APART_MS later, a partition is inferred.
        self._undivided_ms = 0.0

    def show(self, model: Model, now_ms: float, parts: dict | None = None) -> Scene:
        """Build the Scene of `model` at `now_ms`.

        For simulated nodes, `parts` is {node: its parts, or None if it is powered off}.
        """
        self._now_ms = now_ms
        parts = parts or {}
        self._detect_faults(model, parts)

        nodes = self._place_nodes(model, parts)
        links = self._links(model, nodes)
        titles = [self._group_title(model, group) for group in self.groups]
        headline, summary = self._headline(model, nodes)
        return Scene(nodes, self.groups, titles, links, model.has_client, headline, summary)

    def _place_nodes(self, model: Model, parts: dict) -> dict[int, SceneNode]:
        """Return the nodes in the order of their ids, with each group placed on a ring."""
        # Without a partition, all nodes form one group.
        groups = self.groups if self.groups else [model.node_ids()]
        nodes = {}
        for number, group in enumerate(groups):
            for node_id, (x, y) in zip(group, _ring(len(group)), strict=True):
                if node_id in model.nodes:
                    nodes[node_id] = self._build_card(
                        model, model.nodes[node_id], parts, (number, x, y)
                    )
        return dict(sorted(nodes.items()))

    def _links(self, model: Model, nodes: dict[int, SceneNode]) -> list[tuple[int, int]]:
        """Return (follower, its next hop towards its leader) for each follower."""
        links = []
        for leader, group in model.groups().items():
            for node_id in group:
                if node_id != leader and self._can_follow(nodes, node_id, leader):
                    _, *relays = model.route(node_id)
                    next_hop = relays[0] if relays else leader
                    links.append((node_id, next_hop))
        return links

    def _can_follow(self, nodes: dict[int, SceneNode], node_id: int, leader: int) -> bool:
        """Return True if `leader` is shown as a leader, and the node can reach it.

        A node cannot reach it if the node is gone, or is on another side of a partition.
        """
        is_apart = any((node_id in group) != (leader in group) for group in self.groups)
        has_leader = leader in nodes and nodes[leader].style == LEADS
        return has_leader and nodes[node_id].style != GONE and not is_apart

    def _headline(self, model: Model, nodes: dict[int, SceneNode]) -> tuple[str, str]:
        """Return `Scene.headline` and `Scene.summary`."""
        if not nodes:
            return "Looking for the nodes…", ""
        if all(card.style == GONE for card in nodes.values()):
            return "No node is reachable", ""

        leader = model.leader()
        if leader is not None and nodes[leader].style != GONE:
            followers = [
                node for node in model.followers() if self._can_follow(nodes, node, leader)
            ]
            members = [node for node in model.nodes.values() if node.is_member]
            return _leader_headline(model, leader), followers_text(len(followers), len(members))

        # No leader's frames reach this host. A majority may still follow a leader that is out of
        # the host's radio range.
        for leader, group in model.groups().items():
            votes, voters = self._count_voters(model, group)
            if 2 * votes > voters and self._may_be_out_of_range(model, leader):
                # The headline and the summary form one sentence: "Node 3 leads, say the others".
                summary = "say the others: this host does not receive it"
                return _leader_headline(model, leader), summary

        votes, voters = self._count_voters(model, nodes)
        if 2 * votes <= voters:
            return "No leader", f"only {votes} of {voters} voters are reachable: no majority"
        return "No leader", "nothing can be committed until one is elected"

    def _may_be_out_of_range(self, model: Model, node_id: int) -> bool:
        """Return True if no frames arrive from the node, unless it is known to be off."""
        if node_id in self._off_since_ms:
            return False  # The node is switched off.
        node = model.nodes.get(node_id)
        return node is None or (node.silent and not node.is_off)

    def _count_voters(self, model: Model, group: Collection[int]) -> tuple[int, int]:
        """Return the number of live voters in `group`, and the number of all voters."""
        voters = [node for node in model.nodes.values() if node.votes]
        live = [node for node in voters if node.node_id in group and not self.is_gone(node)]
        return len(live), len(voters)

    def _group_title(self, model: Model, group: list[int]) -> str:
        votes, voters = self._count_voters(model, group)
        verdict = "a majority" if 2 * votes > voters else "no majority"
        return f"{votes} of {voters} votes: {verdict}"

    def _detect_faults(self, model: Model, parts: dict) -> None:
        """Find the nodes that are partitioned or powered off.

        Faults injected by this host are known at once. Other partitions are detected when nodes
        follow different leaders.
        """
        now_ms = self._now_ms
        self._off_since_ms = {}
        sides: list[list[int]] = []
        for fault, at_ms in active_faults(model, now_ms).items():
            if fault.kind == "kill":
                self._off_since_ms |= dict.fromkeys(fault.nodes, at_ms)
            elif fault.kind == "partition" and fault.amount == 100 and not sides:
                # `amount` is the percentage of frames lost, so this partition is total.
                sides = [list(group) for group in fault.groups]
        # In a simulation, `parts[node_id]` is None while that node is off.
        self._off_since_ms |= {node_id: now_ms for node_id in parts if parts[node_id] is None}

        # If no partition was injected, infer one once several leaders have coexisted for APART_MS.
        gone = {node_id for node_id, node in model.nodes.items() if self.is_gone(node)}
        live_groups = [group for group in model.groups().values() if not gone.issuperset(group)]
        if sides or len(live_groups) < 2:
            self._undivided_ms = now_ms  # There is nothing to infer, so the wait starts again.
        elif now_ms - self._undivided_ms > APART_MS:
            sides = live_groups

        if sides:
            # Nodes that are in no group, such as those without a leader, go to the last group.
            sides[-1] += set(model.node_ids()).difference(*sides)
        self.groups = sides

    def is_gone(self, node: NodeState) -> bool:
        """Return True if `node` is off, or if its frames reach neither this host nor the leader."""
        if node.is_off is not None:
            return node.is_off  # A simulator has reported the node's true state.

        # A node that was switched off is gone, unless it has sent a frame well after that time.
        off_ms = self._off_since_ms.get(node.node_id)
        if off_ms is not None and node.last_seen_ms - off_ms < REPLACED_MS:
            return True
        if node.silent:
            return not node.is_distant

        # When a new leader appears, the old leader's role becomes None. The old leader has probably
        # died, so REPLACED_MS of silence is enough to count it as gone.
        return node.role is None and self._now_ms - node.last_seen_ms > REPLACED_MS

    def _build_card(
        self, model: Model, node: NodeState, simulated: dict, place: tuple[int, float, float]
    ) -> SceneNode:
        """Build the card of `node`. `simulated` is {node id: its parts, or None if it is off}."""
        node_id = node.node_id
        parts = simulated.get(node.node_id) or []
        style = FOLLOWS
        sign = ROLE_SIGNS[None]
        term = None  # This is set only for a node whose frames reach this host.
        if is_asleep(parts):
            word = ASLEEP
            parts = parts[:-1]  # The last part is only the marker of deep sleep.
        elif self.is_gone(node):
            style = GONE
            sign = "✕"
            word = node.reported_state or self._why_gone(node_id)
        elif node.is_distant:
            word = DISTANT
        else:  # The node's frames reach this host.
            style = _STYLES.get(node.role, FOLLOWS)
            sign = ROLE_SIGNS[node.role_name]
            word = node.role_name or ""
            term = node.term
            if len(route := model.route(node_id)) > 1:
                word = f"{word} via {model.label(route[1])}"

        title = f"{node.label} ({node_id})" if node.name else node.label
        lines = self._card_lines(model, node, word, term)
        is_on = None  # A real board has no power switch.
        if node_id in simulated:
            is_on = simulated[node_id] is not None
        # In a large cluster, a card has a short title and no lines of text.
        if len(model.nodes) > CROWD:
            title = node.label.removeprefix("node ")
            lines = []

        warning = APP_ERROR if node.app_error and style != GONE else ""
        return SceneNode(
            node_id=node_id,
            style=style,
            colour="bad" if warning else _COLOURS[style],
            sign=sign,
            title=title,
            word=word,
            lines=lines,
            parts=parts,
            warning=warning,
            is_on=is_on,
            timer=self._timer_fraction(node),
            place=place,
        )

    def _why_gone(self, node_id: int) -> str:
        return "switched off" if node_id in self._off_since_ms else "silent"

    def _card_lines(self, model: Model, node: NodeState, word: str, term: int | None) -> list[str]:
        """Return the text of a node's card. `term` is None if no frames arrive from the node."""
        return [_with_term(word, term)]

    def _timer_fraction(self, node: NodeState) -> float | None:
        """Return None, because frames do not reveal election timers. Lessons override this."""
        return None


class LessonSceneBuilder(SceneBuilder):
    """A builder for a lesson, which knows each node's true state. `shows` is `Lesson.shows`."""

    def __init__(self, shows: Collection[str]) -> None:
        super().__init__()
        self._shows = shows

    def _card_lines(self, model: Model, node: NodeState, word: str, term: int | None) -> list[str]:
        lines = [_with_term(word, node.term)]  # A crashed node still has its term in flash.
        if "votes" in self._shows:
            lines.append(f"voted for {model.label(node.vote)}" if node.vote else "has not voted")
        if "timers" in self._shows:
            left_ms = self._left_ms(node)
            if left_ms is None:
                lines.append("no election timer")
            else:
                lines.append(f"times out in {left_ms:.0f} ms")
        return lines

    def _timer_fraction(self, node: NodeState) -> float | None:
        """Return how much of the election timer is left, from 0 to 1; None if it is not shown."""
        if "timers" not in self._shows:
            return None
        left_ms = self._left_ms(node) or 0
        return min(left_ms / ELECTION.election_max_ms, 1.0)

    def _left_ms(self, node: NodeState) -> float | None:
        """Return the time left on the node's election timer, or None if it is not running."""
        if node.election_at_ms is None or node.role == LEADER:
            return None
        return max(0, node.election_at_ms - self._now_ms)
