"""The fuzz runs in which careful and careless apps (rigs.lock_apps) switch an output inside a lock.

The faults are those that an app must tolerate. Meanwhile, apps are replaced, and nodes restart and
crash, most often the holder. Only the pins are checked:

    one output   No two nodes have their output on at the same time. Nor does an app find its output
                 on when it starts: a board can take longer to boot than a lease lasts.
"""

import contextlib
from collections.abc import Iterator
from random import Random

from raftnow.tools.app.packing import pack
from raftnow.tools.demo.world import AppWorld
from raftnow.tools.sim.checks.holders import TTLS_MS
from raftnow.tools.sim.faults import AssumedFaults, RandomFaults, demand, settle
from rigs import lock_apps

ONE_OUTPUT = "one output"

_APP_S = 6  # the mean time between two pushes
_TROUBLE_S = 3  # and between two of the holder's troubles
_CUT_OFF_MS = 3000
_STARTS_MS = 1500  # from a push until that app usually has a holder
_CALM_APPS = 3
# Half of the apps are these, for which it matters how soon they are ended by force.
_STAYING = ("bare except", "bare except in a child", "slow finally", "blocking finally")
_STAYING += ("sleeping finally", "sleeps in a bare except", "another task sleeps")


class OutputWorld(AppWorld):
    """A checked world whose apps compete for one lock, and the last phase of its run."""

    expired = ()  # this phase is too short for the long timers

    def __init__(self, seed: int, **options) -> None:
        self._draws = Random("%d/outputs" % seed)
        super().__init__(self._on_console, seed, **options)
        self.own_app = {"app": self._random_app()}

    def on(self) -> list[int]:
        """Return the nodes whose output is on, whether or not their firmware runs."""
        outputs = {node.id: node.outputs.get(lock_apps.OUTPUT, {}) for node in self.nodes.values()}
        return [node_id for node_id, output in outputs.items() if output.get("level")]

    def outputs_changed(self) -> None:
        on = self.on()
        self.checks.counts["locks"] += len(on) == 1
        if len(on) > 1:
            self.at(self.now_us, self._report, "the outputs of nodes %s are on" % on)

    def _on_console(self, node_id: int, text: str) -> None:
        if text == lock_apps.LEFT_ON:
            self.at(self.now_us, self._report, "the output of node %d was left on" % node_id)

    def _report(self, facts: str) -> None:
        """Raise the violation, outside the app: that could catch it."""
        raise self.violation(ONE_OUTPUT, facts)

    def disturb_for(self, seconds: float) -> None:
        """Push random apps, and trouble the holder, during the next `seconds`."""
        for action, mean_s in ((self._push_random_app, _APP_S), (self._trouble_holder, _TROUBLE_S)):
            for _ in range(int(seconds / mean_s)):
                self.at(self.now_us + int(1e6 * self._draws.uniform(0, seconds)), action, None)

    def play(self) -> None:
        """Trouble a few more holders, and require one once the app is careful. Raises Violation.

        Without other faults, the next holder enters as early as it may.
        """
        for _ in range(_CALM_APPS):
            self._push_random_app(None)
            self.run(_STARTS_MS)
            self._trouble_holder(None)
            self.run(_CUT_OFF_MS)
        demand(self, lambda: len(self.alive()) == len(self.nodes), "every node is up")
        self._push(lock_apps.source("careful").encode() + b"# the last\n")
        self.run(_CUT_OFF_MS)
        demand(self, self.on, "an output that is on")
        settle(self)

    def _random_app(self) -> bytes:
        name = self._draws.choice(self._draws.choice((_STAYING, list(lock_apps.BODIES))))
        return lock_apps.source(name, self._draws.choice(TTLS_MS) / 1000).encode()

    def _push(self, source: bytes) -> None:
        self.push(pack("app.py", {"app": source}).bundle)

    def _push_random_app(self, _) -> None:
        self._push(self._random_app())

    def _trouble_holder(self, _) -> None:
        """Cut the holder off, let its firmware restart or crash, or both."""
        for holder in self.on():
            ending = self._draws.choice((None, None, self.reset, self.reset_after_crash))
            if ending is None or self._draws.random() < 0.5:
                self.partition([[holder], [other for other in self.nodes if other != holder]])
                self.at(self.now_us + 1000 * _CUT_OFF_MS, lambda _: self.heal(), None)
            if ending is not None and self.nodes[holder].alive:
                ending(holder, "at random")


def new_faults(world: OutputWorld, seconds: float, only: str) -> RandomFaults:
    """Schedule the faults that a lock tolerates, unless `only` asks for others."""
    return RandomFaults(world, seconds, only) if only else AssumedFaults(world, seconds, 0)


@contextlib.contextmanager
def last_phase(world: OutputWorld, faults_s: float) -> Iterator[OutputWorld]:
    """Enclose a run, and disturb its apps while the faults last."""
    world.disturb_for(faults_s)
    try:
        yield world
    finally:
        for node in world.nodes.values():
            node.platform.power_off()
