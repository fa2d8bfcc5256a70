"""A guided tour of a live cluster. Independent of Qt and of the clock.

Each step completes only when its effect is observed in the cluster.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Protocol

from raftnow.host_ui.model.events import ROLE
from raftnow.host_ui.model.model import Model
from raftnow.host_ui.model.node_state import NodeState
from raftnow.raft.message import FOLLOWER

SETTLES_MS = 400  # wait several heartbeats after an election
Write = Callable[[int | None, str, int], None]
Steps = Iterator["Step | str"]  # a step, and then its explanation
KEY = "tour"  # the tour's own key, which no app uses
NO_LEADER = "There is no leader yet. A majority of the nodes must be running and in radio range."


class Faults(Protocol):
    """The faults that the tour can inject into simulated nodes."""

    def inject(self, words: str) -> None: ...

    def part(self, groups: list[list[int]]) -> None: ...

    def heal(self) -> None: ...


@dataclass(frozen=True, slots=True)
class Step:
    """One step of the tour.

    Attributes:
        text: The instruction for the user.
        seen: Returns whether the step is complete.
        offer: The label of a button that performs the step, or "" for no button.
        do: That button's handler.
    """

    text: str
    seen: Callable[[], bool]
    offer: str = ""
    do: Callable[[], object] | None = None


class Tour:
    """Runs through STEPS.

    Args:
        model: The observed state of the cluster.
        now_ms: The current time.
        write: `write(node, key, value)` sets a key through `node`, or any node if None.
        faults: If None, the user must cause the faults.

    Attributes:
        step: The current step, or None after the last one.
        moral: The explanation of what happened, once the step is complete.
    """

    def __init__(
        self, model: Model, now_ms: float, write: Write, faults: Faults | None = None
    ) -> None:
        self.model = model
        self.now_ms = now_ms
        self.title = ""
        self.number = 0  # number of the current step, starting at 1
        self._write = write
        self._faults = faults
        self._dead = None  # the leader that the user has to kill
        self._steps = self._generate_steps()
        self.next()

    def next(self) -> None:
        """Advance to the next step, even if the current one is incomplete."""
        self.moral = ""
        self.is_done = False
        self.step = next((new for new in self._steps if isinstance(new, Step)), None)

    def tick(self, now_ms: float) -> bool:
        """Check whether the step is complete, and return whether the text changed."""
        self.now_ms = now_ms
        if self.step is None or self.moral or not self.step.seen():
            return False
        new = next(self._steps)
        if isinstance(new, Step):
            self.step = new
        else:
            self.moral = new
        return True

    def can_do(self) -> bool:
        """Return whether to show the button that performs the step."""
        return bool(self.step and self.step.offer) and not (self.is_done or self.moral)

    def do(self) -> None:
        """Perform the step on the user's behalf."""
        assert self.step is not None and self.step.do is not None  # see can_do
        self.is_done = True
        self.step.do()

    def _generate_steps(self) -> Steps:
        """Yield each step and then its explanation. Texts are built lazily."""
        for self.number, (self.title, step) in enumerate(STEPS.items(), 1):
            if self.number > 1 and not self._has_leader():
                yield Step(NO_LEADER, self._has_leader)
            if self.number == 1 or self._has_leader():
                yield from step(self)

    def _offered(
        self, text: str, seen: Callable[[], bool], offer: str, do: Callable[[Faults], None]
    ) -> Step:
        """Return a step that needs a fault. Only simulated nodes get a button for `do(faults)`."""
        faults = self._faults
        return Step(text, seen, offer, lambda: do(faults)) if faults else Step(text, seen)

    def _suitable_write(self) -> tuple[str, str, int]:
        """Return (its label, key, value) of a write. It switches only simulated lamps."""
        newest = self.model.newest_store()
        store = newest.values if newest else {}
        lamp, count = store.get("lamp"), store.get(KEY)
        if self._faults and isinstance(lamp, bool):
            return "Switch the lamps " + ("off" if lamp else "on"), "lamp", not lamp
        count = count + 1 if isinstance(count, int) else 1
        return f"Set the key {KEY} to {count}", KEY, count

    # Conditions.

    def _has_leader(self) -> bool:
        return self.model.leader() is not None

    def _elected_ms(self) -> int:
        return max((event.at_ms for event in self.model.events if event.kind == ROLE), default=0)

    def _is_replaced(self, old: int, term: int | None) -> bool:
        """Return whether a successor of `old`, the leader of `term`, has led for SETTLES_MS."""
        is_new = self.model.leader() not in (None, old) and (self.model.term or 0) > (term or 0)
        return is_new and self.now_ms - self._elected_ms() > SETTLES_MS

    def _was_seen_since_election(self, old: int) -> bool:
        return self.model.nodes[old].last_seen_ms > self._elected_ms()

    def _is_caught_up(self, node: NodeState) -> bool:
        return (node.applied_index or 0) >= (self.model.commit_index or 0)

    # The steps.

    def _a_leader_is_elected(self) -> Steps:
        yield Step(
            "Each node waits for a leader, with a random election timeout of 150 to 300 ms. The"
            " first node to time out asks the others for their votes.",
            self._has_leader,
        )
        yield (
            f"Node {self.model.leader()} got the votes of a majority. It has the crown now, and"
            f" leads term {self.model.term}. As long as the other nodes receive its heartbeats,"
            " they do not start an election."
        )

    def _write_is_replicated(self) -> Steps:
        model, before = self.model, self.model.commit_index or 0
        offer, key, value = self._suitable_write()
        yield Step(
            "Change the store: press W, type a key and a value, and press Enter.",
            lambda: model.has_change(before),
            offer,
            lambda: self._write(model.leader(), key, value),
        )
        yield (
            f"Node {model.leader()} appended the write to its log and replicated it. Once a"
            " majority had it on flash, it was committed. Then every node applied it to its"
            " store."
        )

    def _the_leader_dies(self) -> Steps:
        leader, term = self.model.leader(), self.model.term
        assert leader is not None  # see _generate_steps
        self._dead = leader
        yield self._offered(
            f"Right-click node {leader} and choose Kill. Which node will lead next?",
            lambda: self._is_replaced(leader, term) and not self._was_seen_since_election(leader),
            f"Kill node {leader}",
            lambda faults: faults.inject(f"kill {leader}"),
        )
        yield (
            f"The heartbeats of node {leader} stopped. Another node started an election, and now"
            f" node {self.model.leader()} leads term {self.model.term}. Only a node with all"
            " committed entries can win, so no committed write is lost."
        )

    def _old_leader_restarts(self) -> Steps:
        dead = None if self._dead is None else self.model.nodes.get(self._dead)
        if dead is None or self._was_seen_since_election(dead.node_id):
            return  # the user skipped the previous step
        yield self._offered(
            "Right-click the dead node and choose Start again.",
            lambda: not dead.silent and dead.role == FOLLOWER and self._is_caught_up(dead),
            f"Start node {dead.node_id}",
            lambda faults: faults.inject(f"start {dead.node_id}"),
        )
        yield "It now follows the new leader, and has caught up on the entries that it missed."

    def _network_is_partitioned(self) -> Steps:
        leader, term, nodes = self.model.leader(), self.model.term, self.model.node_ids()
        assert leader is not None  # see _generate_steps
        others = [node for node in nodes if node != leader]
        # Keep the leader's side small enough that the other side is a majority. The lowest ids are
        # voters.
        rest = len(others) - max(0, len(others) // 2 - 1)
        minority = [leader, *others[rest:]]

        def cut(faults: Faults) -> None:
            """Partition the network, and send a write that only reaches the minority."""
            faults.part([minority, others[:rest]])
            self._write(leader, *self._suitable_write()[1:])

        yield self._offered(
            f"Right-click node {leader} and choose Split off. Do the same with one more node. Can"
            f" node {leader} still commit a write?",
            lambda: (
                self._is_replaced(leader, term)
                and self._was_seen_since_election(leader)
                and (self.model.nodes[leader].term or 0) < (self.model.term or 0)
            ),
            "Split the nodes",
            cut,
        )
        few = f"Node {leader} and the nodes on its side"
        if self.is_done:
            few = "Nodes " + " and ".join(map(str, sorted(minority)))
        yield (
            f"No. {few} are a minority. The other side has a majority: it elected node"
            f" {self.model.leader()} and keeps working. Two sides cannot both have a majority, so"
            " they cannot both commit."
        )

    def _partition_heals(self) -> Steps:
        model = self.model

        def are_equal() -> bool:
            received = [node for node in model.nodes.values() if not node.silent]
            return self._has_leader() and all(
                node.term == model.term
                and (node.node_id == model.leader() or self._is_caught_up(node))
                for node in received
            )

        yield self._offered(
            "Heal the partition: press B.",
            are_equal,
            "Heal the partition",
            lambda faults: faults.heal(),
        )
        yield (
            "The old leader saw the higher term and stepped down. Its uncommitted entry was"
            " discarded. All stores are identical again. To learn more, open the Lessons"
            " menu."
        )


STEPS = {
    "A leader is elected": Tour._a_leader_is_elected,
    "A write is replicated": Tour._write_is_replicated,
    "The leader dies": Tour._the_leader_dies,
    "The old leader restarts": Tour._old_leader_restarts,
    "The network is partitioned": Tour._network_is_partitioned,
    "The partition heals": Tour._partition_heals,
}
