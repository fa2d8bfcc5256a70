"""A tour of a live cluster. Each step waits until something has really happened. No Qt, no
clock."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from raftnow.host_ui.model.model import ROLE, Model
from raftnow.raft.message import FOLLOWER

SETTLES_MS = 400  # after an election: several heartbeats
Write = Callable[[int | None, int], None]
NO_LEADER = "There is no leader yet. More than half of the nodes must be on and hear each other."


@dataclass(frozen=True, slots=True)
class Step:
    """`text` says what to do. The step is done when `seen()` is true. With an `offer`, there is a
    button with this label, which calls `do()`."""

    text: str
    seen: Callable[[], bool]
    offer: str = ""
    do: Callable[[], object] | None = None


class Tour:
    """Goes through STEPS. `model`: the state of the cluster.

    `write(node, value)` changes the store through a node (None: any). `faults` has inject("kill
    3"), inject("start 3"), part(groups of nodes) and heal(); None: the user has to do it. `moral`
    explains what has happened. `step` is None at the end.
    """

    def __init__(self, model: Model, now_ms: float, write: Write, faults=None):
        self.model = model
        self.now_ms = now_ms
        self.title = ""
        self.number = 0  # of the step, from 1 on
        self._write = write
        self._faults = faults
        self._dead = None  # the leader that the user has to kill
        self._steps = self._generate_steps()
        self.next()

    def next(self) -> None:
        """Go to the next step, also if this one is not done."""
        self.moral = ""
        self.is_done = False
        self.step = next((new for new in self._steps if isinstance(new, Step)), None)

    def tick(self, now_ms: float) -> bool:
        """Check whether the step is done. True if there is a new text."""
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
        """True if there is a button that does the step."""
        return bool(self.step and self.step.offer) and not (self.is_done or self.moral)

    def do(self) -> None:
        """Do the step for the user."""
        assert self.step is not None and self.step.do is not None  # see can_do
        self.is_done = True
        self.step.do()

    def _generate_steps(self) -> Iterator[Step | str]:
        """Yield each step and its moral. A text is made when its step begins."""
        for self.number, (self.title, step) in enumerate(STEPS.items(), 1):
            if self.number > 1 and not self._is_led():
                yield Step(NO_LEADER, self._is_led)
            if self.number == 1 or self._is_led():
                yield from step(self)

    def _offered(self, text, seen, offer, do):
        """A step in which nodes are switched off or split. Only simulated nodes get the button,
        which calls `do(faults)`."""
        if not self._faults:
            return Step(text, seen)
        return Step(text, seen, offer, lambda: do(self._faults))

    # Conditions.

    def _is_led(self):
        return self.model.leader() is not None

    def _elected_ms(self):
        return max((event.at_ms for event in self.model.events if event.kind == ROLE), default=0)

    def _is_replaced(self, old, term):
        """True if another node than `old`, the leader of `term`, has led for SETTLES_MS."""
        is_new = self.model.leader() not in (None, old) and self.model.term > term
        return is_new and self.now_ms - self._elected_ms() > SETTLES_MS

    def _speaks(self, old):
        return self.model.nodes[old].last_seen_ms > self._elected_ms()

    def _has_all(self, node):
        return (node.applied_index or 0) >= (self.model.commit_index or 0)

    # The steps.

    def _a_leader_is_elected(self):
        yield Step(
            "Each node waits for a leader, for a random time of 150 to 300 ms. The first node"
            " that has waited long enough asks the others for their votes.",
            self._is_led,
        )
        yield (
            f"Node {self.model.leader()} got the votes of a majority. It has the crown now, and"
            f" leads term {self.model.term}. As long as the other nodes hear its heartbeats, they"
            " do not ask for votes."
        )

    def _a_change(self):
        model, before = self.model, self.model.commit_index or 0
        yield Step(
            "Change the store: press W, type a key and a value, and press Enter.",
            lambda: model.has_change(before),
            "Write 34",
            lambda: self._write(model.leader(), 34),
        )
        yield (
            f"Node {model.leader()} wrote the change to its log and sent it to all nodes. When a"
            " majority had it on flash, it was committed. Then every node put it into its"
            " store."
        )

    def _the_leader_dies(self):
        leader, term = self.model.leader(), self.model.term
        self._dead = leader
        yield self._offered(
            f"Right-click node {leader} and choose Kill. Which node will lead next?",
            lambda: self._is_replaced(leader, term) and not self._speaks(leader),
            f"Kill node {leader}",
            lambda faults: faults.inject(f"kill {leader}"),
        )
        yield (
            f"The others no longer heard node {leader}. One of them asked for votes, and now node"
            f" {self.model.leader()} leads term {self.model.term}. Only a node with all committed"
            " changes can win, so no change is lost."
        )

    def _it_comes_back(self):
        dead = None if self._dead is None else self.model.nodes.get(self._dead)
        if dead is None or self._speaks(dead.node_id):
            return  # the user has skipped the step before
        yield self._offered(
            "Right-click the dead node and choose Start again.",
            lambda: not dead.silent and dead.role == FOLLOWER and self._has_all(dead),
            f"Start node {dead.node_id}",
            lambda faults: faults.inject(f"start {dead.node_id}"),
        )
        yield "It heard the new leader, follows it, and got all changes that it had missed."

    def _the_cluster_is_split(self):
        leader, term, nodes = self.model.leader(), self.model.term, self.model.node_ids()
        assert leader is not None  # see _generate_steps
        others = [node for node in nodes if node != leader]
        # The leader gets so few nodes that the others are a majority. The first ids are voters.
        rest = len(others) - max(0, len(others) // 2 - 1)
        minority = [leader, *others[rest:]]

        def cut(faults):
            """Also make a change that only the smaller side can get."""
            faults.part([minority, others[:rest]])
            self._write(leader, 99)

        yield self._offered(
            f"Right-click node {leader} and choose Split off. Do the same with one more node. Can"
            f" node {leader} still commit a change?",
            lambda: (
                self._is_replaced(leader, term)
                and self._speaks(leader)
                and (self.model.nodes[leader].term or 0) < (self.model.term or 0)
            ),
            "Split the nodes",
            cut,
        )
        few = f"Node {leader} and the nodes on its side"
        if self.is_done:
            few = "Nodes " + " and ".join(map(str, sorted(minority)))
        yield (
            f"No. {few} are too few. The other side has a majority. It elected node"
            f" {self.model.leader()}, and goes on. Two sides cannot both have a majority, so they"
            " cannot both commit."
        )

    def _the_split_ends(self):
        model = self.model

        def are_equal():
            received = [node for node in model.nodes.values() if not node.silent]
            return self._is_led() and all(
                node.term == model.term and (node.node_id == model.leader() or self._has_all(node))
                for node in received
            )

        yield self._offered(
            "Let all nodes hear each other again: press B.",
            are_equal,
            "End the split",
            lambda faults: faults.heal(),
        )
        yield (
            "The old leader heard the higher term and became a follower. The change that it could"
            " not commit was deleted. All stores are the same again. You can go on with the"
            " menu Lessons."
        )


STEPS = {
    "A leader is elected": Tour._a_leader_is_elected,
    "A change": Tour._a_change,
    "The leader dies": Tour._the_leader_dies,
    "It comes back": Tour._it_comes_back,
    "The cluster is split": Tour._the_cluster_is_split,
    "The nodes hear each other again": Tour._the_split_ends,
}
