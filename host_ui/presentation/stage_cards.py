"""The cards of a lesson and of free play: a large term, one value, and a count of votes or acks."""

from collections.abc import Iterator
from functools import cached_property

from raftnow.client.observer.state.entry_labels import written_text
from raftnow.client.observer.state.node_state import NodeState
from raftnow.client.observer.state.report_texts import reason_text
from raftnow.client.observer.timeline.staging import FLIGHT_MS
from raftnow.client.protocol.simulated import Part
from raftnow.client.text.printing import printable
from raftnow.client.text.store_text import Key, key_label
from raftnow.firmware.store.text import format_text
from raftnow.host_ui.presentation.cards import FOLLOWS, Badge, Cards, SceneNode
from raftnow.host_ui.presentation.tiles import Tile, start_up_index
from raftnow.raft.wire.configuration import decode
from raftnow.raft.wire.message import CANDIDATE, CONFIGURATION, FOLLOWER, LEADER, LEARNER, VOTER

# The buttons of free play, as hardware parts.
WRITE = Part("button", -1, "write", tip="append a write to its log")
TIME_OUT = Part("button", -2, "time out", tip="let its election timer expire")
_REJECTION_MS = 150  # A card shows a rejection for at most this long.


class StageCards(Cards):
    """The cards of a scenario, whose simulator reports the true state of each node."""

    def _card(self, node_id: int) -> SceneNode:
        node = self._model.nodes[node_id]
        options = self._options
        card = super()._card(node_id)
        if node.role == FOLLOWER and (word := self._word_by_own_log(node)) != node.role_name:
            card = card._replace(word=word, timer=None)
        if not options.has("roles"):
            card = card._replace(word="", style=FOLLOWS)
        if options.is_free:
            buttons = [WRITE if node.role == LEADER else TIME_OUT]
            parts = buttons if node.votes and not node.is_off else []
            card = card._replace(is_on=not node.is_off, parts=parts)

        has_value = options.has("values") and (options.is_basic or "store" in options.shows)
        has_notes = not self._moment.figure.groups  # They would bury the outlines.
        return card._replace(
            lines=list(self._remarks(node, has_value)),
            term=node.term if options.has("terms") else None,
            value=self._value(node) if has_value else None,
            rejection=self._rejections.get(node_id, "")
            if has_notes and not options.is_basic
            else "",
            badge=self._count(node) if has_notes and options.has("counts") else None,
            timer=card.timer if options.has("timers") else None,
        )

    def _entries_back_from(self, node: NodeState, last: int) -> Iterator[tuple[int, int, bytes]]:
        """Yield (term, kind, data) of the node's entries up to the index `last`, newest first."""
        for index in range(last, node.log.first - 1, -1) if node.log else ():
            term = node.log.term_at(index) if node.log else None
            if term and (entry := self._model.entry(index, term)):
                yield term, *entry

    def _word_by_own_log(self, node: NodeState) -> str:
        """Return a follower's role by the newest members in its own log (thesis 4.1)."""
        for _, kind, data in self._entries_back_from(node, node.last_index or 0):
            if kind == CONFIGURATION:
                role = decode(data).role_of(node.node_id)
                return {VOTER: "follower", LEARNER: "learner"}.get(role, "joining")
        return "joining" if node.role_name == "learner" else node.role_name or ""

    def _remarks(self, node: NodeState, has_value: bool) -> Iterator[str]:
        """Yield the lines below the title. A lesson's card has a value or a vote, but not both."""
        options = self._options
        if "votes" in options.shows and (options.is_free or not has_value):
            whom = "itself" if node.vote == node.node_id else self._model.label(node.vote or 0)
            yield f"voted for {whom}" if node.vote else "has not voted"
        if "progress" in options.shows:
            leader = self._model.tracker_of(node)
            yield f"match index {leader.match_indexes[node.node_id]}" if leader else ""
        if "timers" in options.shows and not options.is_basic:
            if node.election_at_ms is None or node.role == LEADER:
                yield "no election timer"
            else:
                yield f"times out in {max(0, node.election_at_ms - self._now_ms):.0f} ms"

    @cached_property
    def _key(self) -> Key:
        """The one key that the cards show: the last that has changed on any node."""
        changes = [each for node in self._model.nodes.values() for each in node.changed_ms.items()]
        key, _ = max(changes, key=lambda change: change[1], default=("x", 0))
        return key

    def _value(self, node: NodeState) -> Tile:
        """Return the node's value, in the colour of the entry that has written it."""
        value = node.store.values.get(self._key) if node.store and not node.is_off else None
        if value is None:
            return Tile("", 0)
        text = printable(f"{key_label(self._key)} = {format_text(value)}")
        applied_index = node.applied_index or 0
        if self._options.is_basic and applied_index <= start_up_index(self._model):
            return Tile(text, 0)
        entries = self._entries_back_from(node, applied_index)
        terms = (term for term, kind, data in entries if written_text(kind, data) == text)
        return Tile(text, next(terms, 0))

    @cached_property
    def _rejections(self) -> dict[int, str]:
        """{node id: its rejection}. In a lesson, only the first node with a reason gives it."""
        rejections = {}
        for node_id in self._model.node_ids():
            text = self._rejection(self._model.nodes[node_id])
            if self._options.is_free or text not in rejections.values():
                rejections[node_id] = text
        return rejections

    def _rejection(self, node: NodeState) -> str:
        """Describe the node's newest rejection whose sender has not given up yet."""
        for decision in reversed(node.decisions.values()):
            sender = self._model.nodes.get(decision.sender)
            is_asking = (
                sender and sender.term == decision.term and sender.role not in (FOLLOWER, None)
            )
            shown_ms = _REJECTION_MS if is_asking else 2 * FLIGHT_MS
            if not self._options.is_free:  # The next step may be about the sender's next try.
                shown_ms = FLIGHT_MS + 5
            if decision.reason and self._now_ms - decision.at_ms < shown_ms:
                if not self._options.is_free:  # The reply's arrow shows to whom.
                    return reason_text(decision)
                return f"no to {self._model.label(decision.sender)}:\n{reason_text(decision)}"
        return ""

    def _count(self, node: NodeState) -> Badge | None:
        """Return what `node` counts. A result stays until another node has learned of it."""
        if node.role == CANDIDATE:
            return self._tally(node.granted - 1, "vote", "campaign")
        if node.role != LEADER or node.log is None:
            return None

        commit_index = node.commit_index or 0
        if commit_index < self._moment.figure.counted <= node.log.last:
            count = self._acks(node, self._moment.figure.counted, names_entry=True)
            return count._replace(colour="flight")  # However many they are, it is not committed.

        others = [other for other in self._model.nodes.values() if other is not node]
        own_index, last_term = node.log.runs[-1]
        if last_term != node.term:
            is_known = any(
                (other.leader, other.term) == (node.node_id, node.term) for other in others
            )
            won = Badge(
                "a majority of votes", "good", self._model.majority(), len(self._model.voters())
            )
            return None if is_known else won

        # A leader counts the copies only of an entry of its own term (§5.4.2).
        index = min(max(commit_index + 1, own_index), node.log.last)
        is_known = any((other.commit_index or 0) >= index for other in others)
        if is_known and index <= commit_index:
            return None
        has_several = node.log.last > commit_index + 1
        return self._acks(node, index, names_entry=has_several and self._options.has("indexes"))

    def _acks(self, leader: NodeState, index: int, names_entry: bool) -> Badge:
        acks = [leader.match_indexes.get(voter, 0) >= index for voter in self._model.voters()]
        count = self._tally(sum(acks), "ack", "flight")
        return count._replace(text=f"entry {index}: {count.text}") if names_entry else count

    def _tally(self, others: int, noun: str, colour: str) -> Badge:
        """Return the count of a node that has `others` votes or acks besides its own."""
        text = f"itself + {others} {noun}{'' if others == 1 else 's'}"
        colour = "good" if 1 + others >= self._model.majority() else colour
        return Badge(text, colour, 1 + others, len(self._model.voters()))
