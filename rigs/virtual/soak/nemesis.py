"""Causes random faults in a soak: the same that a person can cause (host_ui/client/faults.py).

For some seconds, up to three faults happen at the same time. Then everything is repaired, and there
is a pause before the next ones."""

from collections import Counter
from random import Random

from raftnow.host_ui.client.faults import LASTING, Fault, FaultError, FaultInjector
from raftnow.host_ui.client.link import clock_ms

_FIRST_S = 1.5
_SPELL_S = 5
_REST_S = 4
FAULTS = ("kill", "kill", "blackout", "pause", "pause", "partition", "partition", "cut", "mute")
FAULTS += ("deafen", "step-down", "time-out", "transfer", "remove", "add")


def schedule(seed: int, seconds: float) -> list[tuple[float, str]]:
    """The events of a soak: [(time in s, one of FAULTS or "heal")], in order."""
    random = Random("%d/schedule" % seed)
    events, begin_s = [], _FIRST_S
    while begin_s < seconds:
        for _ in range(random.randint(1, 3)):
            events.append((random.uniform(begin_s, begin_s + _SPELL_S / 2), random.choice(FAULTS)))
        events.append((begin_s + _SPELL_S, "heal"))
        begin_s += _SPELL_S + random.uniform(1, _REST_S)
    return sorted(event for event in events if event[0] < seconds)


class Nemesis:
    """Causes faults in `demo`, a VirtualCluster: the `events` of `schedule`, with details from
    `random`. `link`: a client. `on_progress(line)` is called for each fault."""

    def __init__(self, demo, link, events, random, on_progress):
        self.done = Counter()  # faults, by kind
        self._events = list(reversed(events))
        self._nodes = demo.cluster.nodes
        self._demo = demo
        self._link = link
        self._injector = FaultInjector(link.client, demo)
        self._random = random
        self._on_progress = on_progress
        self._switched_on = self._boots()

    def step(self, now_s):
        """Cause the faults that are due. `now_s`: seconds since the start."""
        while self._events and self._events[-1][0] <= now_s:
            _, kind = self._events.pop()
            if kind == "heal":
                self.heal()
                continue
            fault = self._fault(kind)
            try:
                self._injector.do(fault, clock_ms())
            except FaultError:
                continue  # there is no leader now that could do it
            self.done[kind] += 1
            self._on_progress("%6.1f s  %s" % (now_s, fault))

    def _fault(self, kind):
        """A fault of this kind. Half of them hit the leader, as that does the most harm."""
        random, nodes = self._random, list(self._nodes)
        if kind == "blackout":
            return Fault("kill", (tuple(nodes),))
        random.shuffle(nodes)
        leader = self._link.leader()
        if leader is not None and random.random() < 0.5:
            nodes.sort(key=leader.__ne__)
        count = random.randint(1, max(1, len(nodes) // 2))
        some, others = tuple(nodes[:count]), tuple(nodes[count:])
        amount = {"pause": random.randint(200, 2000), "mute": 50, "deafen": 50}.get(kind, 100)
        groups = (some, others) if kind in ("partition", "cut") else (some,)
        return Fault(kind, groups, amount, _SPELL_S // 2 if kind in LASTING else None)

    def heal(self):
        """Switch all boards on. Removed boards join again by themselves, and other faults have
        ended."""
        for node in self._nodes:
            # A board whose process ended by itself counts as a reset.
            self._switched_on += self._demo.boards.state(self._demo.board(node)) == "off"
            self._demo.start(node)

    def resets(self):
        """How often boards have restarted by themselves, because their app failed."""
        return self._boots() - self._switched_on

    def _boots(self):
        return sum(map(self._demo.boards.boots, self._demo.boards.names))
