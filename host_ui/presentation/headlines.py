"""The headlines of a scene: who leads, and whether the cluster can commit."""

from collections.abc import Collection

from raftnow.client.observer.state.elections import is_vote_split
from raftnow.client.observer.state.node_state import NodeState
from raftnow.client.text.node_names import node_names
from raftnow.host_ui.presentation.cards import CAMPAIGNS, GONE, Cards
from raftnow.host_ui.presentation.display_options import DisplayOptions
from raftnow.host_ui.presentation.player import Moment
from raftnow.host_ui.presentation.visible_faults import VisibleFaults
from raftnow.raft.wire.message import CANDIDATE, LEADER


def capitalized(text: str) -> str:
    """Begin a sentence with "Node 3", but keep the spelling of a name or a key."""
    word, space, rest = text.partition(" ")
    is_word = word in ("a", "the", "node", "nodes", "set", "delete") and not rest.startswith("=")
    return word.capitalize() + space + rest if is_word else text


class Headlines:
    """Words the state of the cluster at `moment`, in agreement with its `cards`."""

    def __init__(
        self, moment: Moment, faults: VisibleFaults, cards: Cards, options: DisplayOptions
    ) -> None:
        self._model = moment.model
        self._now_ms = moment.at_ms
        self._faults = faults
        self._cards = cards
        self._options = options

    def group_title(self, group: list[int]) -> tuple[str, str]:
        """Return the heading and the colour of one side of a partition."""
        votes = len(self._live_voters(group))
        colour = "good" if votes >= self._model.majority() else "bad"
        noun = "nodes" if self._options.is_basic else "voters"
        return f"{votes} of {len(self._model.voters())} {noun}", colour

    def headline(self) -> tuple[str, str, str]:
        """Return `headline`, `summary` and `colour` of the Scene."""
        model = self._model
        cards = self._cards.by_id
        if not cards:
            return "Looking for the nodes…", "", "dim"
        if model.violation:
            return f"{model.violation.name.title()} is broken", "the game has stopped", "bad"
        members = [node_id for node_id, node in model.nodes.items() if node.is_member]
        if model.members and not model.is_scenario:
            members = [node for node in members if node in model.members or self._cards.is_up(node)]
        up = len(list(filter(self._cards.is_up, members)))
        if not any(map(self._cards.is_up, cards)):
            if model.host_link and not model.host_link.is_up:
                return "No connection", "the nodes may well be running", "dim"
            is_known = all(card.style == GONE for card in cards.values())
            return "No node is reachable", "", "bad" if is_known else "dim"
        count = f"{up} of {len(members)} nodes are up" if len(members) > 1 else "the only node"

        # An unsafe rule can give a term two leaders, of which `model.leader` knows only the first.
        for node in model.nodes.values():
            leads = node.role == LEADER and node.term == model.term and not node.unreachable
            if leads and self._cards.is_up(node.node_id):
                return self._leader_headline(node.node_id, count)
        if leader := self._undisturbed_leader():
            return self._leader_headline(leader, count)
        if is_vote_split(model):
            summary = f"no candidate can get {model.majority()} votes in term {model.term}"
            return "Split vote", f"{summary} · {count}", "campaign"
        candidates = [node for node in model.nodes.values() if node.role == CANDIDATE]
        if candidates := [node for node in candidates if self._cards.is_up(node.node_id)]:
            term = max(node.term or 0 for node in candidates)
            rivals = [node.node_id for node in candidates if (node.term or 0) == term]
            verb = "asks" if len(rivals) == 1 else "ask"
            names = node_names(rivals, 0, model.names())
            summary = f"{names} {verb} for votes in term {term} · {count}"
            return "Election", summary, "campaign"
        return self._headline_without_leader(count)

    def _live_voters(self, group: Collection[int]) -> list[int]:
        return [node for node in self._model.voters() if node in group and self._cards.is_up(node)]

    def _undisturbed_leader(self) -> int | None:
        """Return the acting leader, if all nodes with a newer term are off or behind a wall."""
        leader = self._model.acting_leader()
        if leader is None or not self._cards.is_up(leader.node_id):
            return None
        newer = [n for n, one in self._model.nodes.items() if (one.term or 0) > (leader.term or 0)]
        return (
            None if any(self._cards.can_reach(n, leader.node_id) for n in newer) else leader.node_id
        )

    def _leader_headline(self, leader: int, count: str) -> tuple[str, str, str]:
        model = self._model
        term = f"term {model.nodes[leader].term} · "
        side = [node_id for node_id in self._cards.by_id if self._cards.can_reach(node_id, leader)]
        headline = capitalized(f"{model.label(leader)} leads")
        if self._faults.groups:
            count = f"its side has {len(side)} of {len(self._cards.by_id)} nodes"
        health, colour = self._health(model.nodes[leader], side)
        return headline, f"{term}{count} · {health}", colour

    def _health(self, leader: NodeState, side: list[int]) -> tuple[str, str]:
        """Return the end of the summary and the colour, for a `leader` that can reach `side`."""
        model = self._model
        majority = model.majority()
        followers = [node_id for node_id in side if self._cards.by_id[node_id].style != CAMPAIGNS]
        voters = [model.nodes[node_id] for node_id in self._live_voters(followers)]
        since_ms = self._now_ms - leader.stuck_ms
        if len(voters) < majority:
            return "no majority: nothing can be committed", "bad"
        if model.progress.is_stuck_since(since_ms):
            return f"entry {model.progress.commit_index + 1} is stuck", "bad"
        up = [model.nodes[n] for n in self._cards.by_id if self._cards.is_up(n)]
        apps = {node.node_id: node.app_status for node in up if node.app_error}
        if failing := [n for n, app in apps.items() if not (app and app.is_rolled_back)]:
            return f"the app fails on {node_names(failing, 0, model.names())}", "bad"
        if apps:
            return "a pushed app was rolled back", "bad"

        # No fault is known, but green needs evidence.
        if model.lacks_members():
            return "looking for the other members", "dim"
        acking = [voter for voter in voters if voter.acknowledges(leader, self._now_ms)]
        if len(acking) < majority:
            return "no acks seen from a majority", "dim"
        # A scenario is recorded from its start, so no wait can have gone unseen.
        if model.progress.may_be_stuck_since(since_ms) and not model.is_scenario:
            return "waiting for a commit", "dim"
        return self._majority_text(), "good"

    def _majority_text(self) -> str:
        majority = self._model.majority()
        voters = len(self._model.voters())
        verb = "is" if majority == 1 else "are"
        if 1 < voters < len(self._cards.by_id):
            return f"{majority} of the {voters} voters are a majority"
        return f"{majority} {verb} a majority"

    def _leader_out_of_range(self) -> int | None:
        """Return a leader out of this host's range, if it gets acks or a majority reports it."""
        model = self._model
        acked = model.distant_leader(self._now_ms)
        if acked is not None and self._cards.is_up(acked):
            return acked
        for leader, group in model.groups().items():
            node = model.nodes.get(leader)
            is_known_off = leader in self._faults.killed_ms or (
                node is not None and node.is_reported
            )
            is_out_of_range = (node is None or node.unreachable) and not is_known_off
            if is_out_of_range and len(self._live_voters(group)) >= model.majority():
                return leader
        return None

    def _headline_without_leader(self, count: str) -> tuple[str, str, str]:
        model = self._model
        if leader := self._leader_out_of_range():
            headline = capitalized(f"{model.label(leader)} leads")
            return headline, f"term {model.term} · it is out of this host's range", "lead"

        sides = self._faults.groups or [list(self._cards.by_id)]
        if all(len(self._live_voters(side)) < model.majority() for side in sides):
            return "No leader", f"{count} · no majority: nothing can be committed", "bad"
        return "No leader", f"{count} · the first whose timer runs out asks for votes", "bad"
