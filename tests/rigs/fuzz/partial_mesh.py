"""A last phase in which some links stay missing, as in a real building, and every node must write.

All other checks of liveness first heal the links. Here the nodes stand at random places, and their
two-way links alone meet the limits of docs/how-to/links-and-range.md. Some of the other links work
in one direction. They can only mislead a node, and must not keep it from being served.

    range   In the end, every node can write, also after a power cut.
"""

import math
from collections.abc import Collection
from contextlib import AbstractContextManager, nullcontext
from itertools import combinations, permutations
from random import Random

from raftnow.raft.wire.message import COMMITTED, LEARNER, id_of
from raftnow.tools.sim.workloads.liveness import settle
from raftnow.tools.sim.workloads.writes import unconditional_command
from raftnow.tools.sim.world import World

RANGE = "range"

# The time within which all nodes must be able to write. It is long, because a far node may try
# several relay nodes, and waits longer after each failed attempt.
_SERVED_MS = 120_000
_ROUNDS = 3  # All nodes must write in this many consecutive rounds.
# A round lasts as long as a relay request stays valid.
_ROUND_MS = 3000
_CHANGE_MS = 100  # A membership change is committed within this time.
_FIRST_VALUE = 1 << 26  # Values from here up are unused by the other phases.

Links = set[tuple[int, int]]  # (sender, receiver)


def random_links(random: Random, nodes: Collection[int], voters: Collection[int]) -> Links:
    """Return the (sender, receiver) pairs that are in range of each other in a random layout.

    Layouts are generated until one is within the documented limits. Then some one-way links are
    added.
    """
    while True:
        length = random.uniform(1.5, 4)  # in units of the radio's range
        places = {node: (random.uniform(0, length), random.random()) for node in nodes}
        links = {(a, b) for a, b in permutations(nodes, 2) if math.dist(places[a], places[b]) < 1}
        if _is_within_limits(links, nodes, voters):
            break
    one_way_share = random.choice((0.1, 0.3, 0.6))
    for a, b in combinations(nodes, 2):
        if (a, b) not in links and random.random() < one_way_share:
            links.add(random.choice(((a, b), (b, a))))
    return links


def _is_within_limits(links: Links, nodes: Collection[int], voters: Collection[int]) -> bool:
    """Return True if some voter has a majority in range, and any leader could serve all nodes."""
    # The docs promise that a chain of three relay nodes works, but only in a small cluster.
    relay_nodes_max = 3 if len(nodes) <= 12 else 1
    for node in nodes:
        reachable = _reachable_nodes(links, node, hops=relay_nodes_max + 1)
        if len(reachable) < len(nodes):
            return False
    for voter in voters:
        voters_in_range = _reachable_nodes(links, voter, hops=1) & set(voters)
        if len(voters_in_range) > len(voters) / 2:
            return True
    return False


def _reachable_nodes(links: Links, origin: int, hops: int) -> set[int]:
    """Return the nodes that a frame from `origin` can reach in at most `hops` transmissions."""
    reached = {origin}
    for _ in range(hops):
        reached |= {receiver for sender, receiver in links if sender in reached}
    return reached


class PartialMesh:
    """The last phase of `world`, which must have settled.

    Attributes:
        expired: Always empty, because this phase waits for no long timer.
    """

    def __init__(self, world: World) -> None:
        self.expired: set[str] = set()
        self._world = world
        self._random = Random(f"{world.seed}/house")

    def play(self) -> None:
        """Limit the radio links to those of a random layout, and check that all nodes can write.

        The check is repeated after a power cut. Finally, all links are restored.

        Raises:
            Violation: A property is violated.
        """
        world = self._world
        self._demote_some()
        voters = [id_of(voter) for voter in world.alive()[0].raft.configuration.voters]
        links = random_links(self._random, list(world.nodes), voters)
        for link in permutations(world.nodes, 2):
            if link not in links:
                world.links.cut(*link)

        loss_rate = self._random.choice((0, 0.05))
        world.links.lose(loss_rate)
        self._demand_writes(links, "the move")
        for node_id in world.nodes:
            world.reset(node_id)
        self._demand_writes(links, "a power cut")
        settle(world)

    def _demote_some(self) -> None:
        """In half of the runs with at least five nodes, demote two random nodes to learners."""
        world = self._world
        if len(world.nodes) >= 5 and self._random.random() < 0.5:
            for node_id in self._random.sample(list(world.nodes), 2):
                world.admin.change(LEARNER, node_id)
                world.run(_CHANGE_MS)
            settle(world)

    def _demand_writes(self, links: Links, event: str) -> None:
        """Require that all nodes can write in _ROUNDS consecutive rounds.

        Failed rounds are tolerated for the first _SERVED_MS. `links` and `event` are only for the
        error message.
        """
        world = self._world
        deadline_ms = world.now_ms + _SERVED_MS
        good_rounds = 0
        while good_rounds < _ROUNDS:
            unserved = self._write_on_all_nodes()
            good_rounds = 0 if unserved else good_rounds + 1
            if unserved and world.now_ms > deadline_ms:
                raise world.violation(
                    RANGE,
                    f"{_SERVED_MS} ms after {event}, nodes {unserved} cannot write; "
                    f"leader {world.leader()}; relay nodes {world.relays()}; "
                    f"links {_format_links(links)}",
                )

    def _write_on_all_nodes(self) -> list[int]:
        """Write once on each node.

        Return the ids of the nodes whose write did not commit in time.
        """
        world = self._world
        proposals = [
            world.propose(
                node_id, unconditional_command(_FIRST_VALUE + len(world.history.proposals))
            )
            for node_id in world.nodes
        ]
        world.run(_ROUND_MS)
        return [proposal.node for proposal in proposals if proposal.code != COMMITTED]


def _format_links(links: Links) -> str:
    two_way = [f"{a}-{b}" for a, b in sorted(links) if a < b and (b, a) in links]
    one_way = [f"{a}->{b}" for a, b in sorted(links) if (b, a) not in links]
    return " ".join(two_way + one_way)


def last_phase(world: World, seconds: float) -> AbstractContextManager[PartialMesh]:
    """Return the last phase of a run, as `Setup` describes it."""
    return nullcontext(PartialMesh(world))
