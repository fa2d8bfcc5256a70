"""The base of the fuzz runs in which a majority stays healthy, and so must keep serving."""

from collections.abc import Callable, Sequence
from random import Random

from raftnow.tools.sim.world import World
from tests.rigs.common.lock_retention import require_lock_retention


class HealthyRun:
    """A load and its faults, which begin once all nodes have joined. No lock may be lost then.

    Args:
        world: The cluster.
        seconds: When the faults end, from the start of the run.
        random: The source of all choices.

    Attributes:
        kinds: The kinds of load and of faults in this run.
    """

    def __init__(self, world: World, seconds: float, random: Random) -> None:
        self.kinds: list[str] = []
        self._world = world
        self._random = random
        self._end_us = int(1e6 * seconds)
        # The term in which the faults began, or 0 until they begin.
        self._term = 0
        self._later(0, self._await_cluster)

    def _begin(self) -> None:
        """Begin the load and the faults."""
        raise NotImplementedError

    def _restrict(self, only: str, known: Sequence[str]) -> None:
        """Limit the faults to the comma-separated kinds in `only`, unless `only` is empty.

        Raises ValueError if a kind is not among the `known` ones.
        """
        if only:
            self.kinds = only.split(",")
        if not set(self.kinds) <= set(known):
            raise ValueError("unknown kind of fault; choose from: " + ",".join(known))

    def _later(self, ms: float, function: Callable[..., object], *arguments: object) -> None:
        """Call `function` after `ms`, unless the faults have ended by then."""
        at_us = self._world.now_us + int(1000 * ms)
        if at_us < self._end_us:
            self._world.at(at_us, function, *arguments)

    def _await_cluster(self) -> None:
        """Poll until the cluster has a leader and all nodes agree, and then begin the faults."""
        world = self._world
        if not (world.leader() and world.checks.all_equal()):
            self._later(100, self._await_cluster)
            return
        self._term = max(world.checks.leaders)  # The keys of `leaders` are terms.
        require_lock_retention(world)
        self._begin()
