"""Random fault injection for the soak test, using host_ui/client/operations/faults.py.

Up to three faults overlap for a few seconds. Then everything is healed, and a pause follows.
"""

from collections import Counter
from collections.abc import Callable
from random import Random

from raftnow.host_ui.client.connection.link import Link, clock_ms
from raftnow.host_ui.client.operations.faults import LASTING, Fault, FaultError, FaultInjector
from rigs.virtual.cluster import VirtualCluster

_FIRST_S = 1.5
_FAULT_PHASE_S = 5
_REST_S = 4
# A fault that is listed twice is twice as likely.
FAULTS = (
    "kill",
    "kill",
    "blackout",
    "pause",
    "pause",
    "partition",
    "partition",
    "cut",
    "mute",
    "deafen",
    "step-down",
    "time-out",
    "transfer",
    "remove",
    "add",
)


def schedule(seed: int, seconds: float) -> list[tuple[float, str]]:
    """Return the fault schedule as a sorted list of (time in s, one of FAULTS or "heal")."""
    random = Random(f"{seed}/schedule")
    events = []
    begin_s = _FIRST_S
    # Up to three faults begin in the first half of each phase. After the phase, the cluster is
    # healed and gets time to rest.
    while begin_s < seconds:
        for _ in range(random.randint(1, 3)):
            at_s = random.uniform(begin_s, begin_s + _FAULT_PHASE_S / 2)
            events.append((at_s, random.choice(FAULTS)))
        events.append((begin_s + _FAULT_PHASE_S, "heal"))
        begin_s += _FAULT_PHASE_S + random.uniform(1, _REST_S)
    return sorted((at_s, kind) for at_s, kind in events if at_s < seconds)


class Nemesis:
    """The fault injector of a soak test.

    Args:
        demo: The VirtualCluster.
        link: The Link through which faults are injected.
        events: The result of `schedule`.
        random: The Random that picks each fault's targets and strength.
        on_progress: Called with a message for each fault.
    """

    def __init__(
        self,
        demo: VirtualCluster,
        link: Link,
        events: list[tuple[float, str]],
        random: Random,
        on_progress: Callable[[str], object],
    ) -> None:
        self.done = Counter()  # injected faults, by kind
        self.is_healed = True
        self._events = list(events)
        self._nodes = demo.cluster.nodes
        self._demo = demo
        self._link = link
        self._injector = FaultInjector(link.client, demo)
        self._random = random
        self._on_progress = on_progress
        self._planned_boots = self._total_boots()

    @property
    def next_s(self) -> float | None:
        """The time of the next event in the schedule, or None if there is none."""
        if not self._events:
            return None
        at_s, _ = self._events[0]
        return at_s

    def step(self) -> None:
        """Execute the next event of the schedule."""
        at_s, kind = self._events.pop(0)
        if kind == "heal":
            self.heal()
            return
        self.is_healed = False
        fault = self._choose_fault(kind)
        try:
            self._injector.do(fault, clock_ms())
        except FaultError:
            # This fault needs a leader, and there is none.
            return
        self.done[kind] += 1
        self._on_progress(f"{at_s:6.1f} s  {fault}")

    def _choose_fault(self, kind: str) -> Fault:
        """Pick a fault of this kind.

        Half of the time, the leader is made a victim on purpose, because that does the most harm.
        """
        random = self._random
        nodes = list(self._nodes)
        if kind == "blackout":
            return Fault("kill", (tuple(nodes),))
        random.shuffle(nodes)
        leader = self._link.leader()
        if leader is not None and random.random() < 0.5:
            # This sort moves the leader to the front.
            nodes.sort(key=lambda node: node != leader)

        count = random.randint(1, max(1, len(nodes) // 2))
        victims = tuple(nodes[:count])
        others = tuple(nodes[count:])
        # The amount is in ms for a pause or a time-out, and in percent for frame loss.
        amount = {"pause": random.randint(200, 2000), "mute": 50, "deafen": 50}.get(kind, 100)
        groups = (victims, others) if kind in ("partition", "cut") else (victims,)
        seconds = _FAULT_PHASE_S // 2 if kind in LASTING else None
        return Fault(kind, groups, amount, seconds)

    def heal(self) -> None:
        """Switch all boards on. Removed nodes rejoin by themselves, and other faults expire."""
        self.is_healed = True
        for node in self._nodes:
            # A boot counts as planned only if the board was "off". A "dead" board has exited
            # by itself, so `resets` must count its next boot as a crash.
            if self._demo.boards.state(self._demo.board(node)) == "off":
                self._planned_boots += 1
            self._demo.start(node)

    def resets(self) -> int:
        """Return how often boards have crashed and restarted by themselves."""
        return self._total_boots() - self._planned_boots

    def _total_boots(self) -> int:
        return sum(map(self._demo.boards.boots, self._demo.boards.names))
