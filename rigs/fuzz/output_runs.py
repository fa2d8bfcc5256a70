"""The fuzz runs in which careful and careless apps (rigs.lock_apps) switch an output inside a lock.

The faults are those that an app must tolerate. Meanwhile, apps are replaced, and nodes restart and
crash, most often the holder. With an even seed, some apps call silent servers inside the lock.
Only the pins are checked:

    one output   No two nodes have their output on at the same time. Nor does an app find its output
                 on when it starts: a board can take longer to boot than a lease lasts.
"""

from contextlib import AbstractContextManager, nullcontext
from random import Random

from raftnow.tools.app.packing import pack
from raftnow.tools.sim.board.app_node import AppNode
from raftnow.tools.sim.faults.random_faults import AssumedFaults, RandomFaults, isolate
from raftnow.tools.sim.observer import Observer
from raftnow.tools.sim.workloads.holders import TTLS_MS
from raftnow.tools.sim.workloads.liveness import demand, settle
from raftnow.tools.sim.world import World
from rigs import lock_apps

ONE_OUTPUT = "one output"

_APP_S = 6  # the mean time between two pushes
_TROUBLE_S = 3  # and between two of the holder's troubles
_CUT_OFF_MS = 3000
_STARTS_MS = 1500  # from a push until that app usually has a holder
_CALM_APPS = 3
# Many of the apps are these, for which it matters how soon they are ended by force.
_STAYING = ("bare except", "bare except in a child", "slow finally", "blocking finally")
_STAYING += ("sleeping finally", "sleeps in a bare except", "another task sleeps")


class OutputRun(Observer[AppNode]):
    """Apps that compete for one lock, and the last phase of their run. It takes World's options."""

    expired = ()  # this phase is too short for the long timers

    def __init__(self, seed: int, **options) -> None:
        self._draws = Random("%d/outputs" % seed)
        self._kinds = [_STAYING, list(lock_apps.BODIES)]  # of apps; each is drawn equally often
        if seed % 2 == 0:
            options["settings"] = (options.get("settings") or {}) | {"app_wifi": True}
            self._kinds.append(list(lock_apps.CALLERS))
        self.world = World(seed, kind=AppNode, observers=[self], **options)
        self.world.network.has_internet = False
        self.world.network.silent_servers.add(lock_apps.SILENT_SERVER)
        self.world.own_app = {"app": self._random_app()}

    def on(self) -> list[int]:
        """Return the nodes whose output is on, whether or not their firmware runs."""
        return [
            node.id for node in self.world.nodes.values() if node.output_level(lock_apps.OUTPUT)
        ]

    def output_changed(self, node: AppNode) -> None:
        on = self.on()
        self.world.checks.counts["locks"] += len(on) == 1
        if len(on) > 1:
            self.world.after(0, self._report, f"the outputs of nodes {on} are on")

    def printed(self, node: AppNode, text: str) -> None:
        if text == lock_apps.LEFT_ON:
            self.world.after(0, self._report, "the output of node %d was left on" % node.id)

    def _report(self, facts: str) -> None:
        """Raise the violation, outside the app: that could catch it."""
        raise self.world.violation(ONE_OUTPUT, facts)

    def disturb_for(self, seconds: float) -> None:
        """Push random apps, and trouble the holder, during the next `seconds`."""
        for action, mean_s in ((self._push_random_app, _APP_S), (self._trouble_holder, _TROUBLE_S)):
            for _ in range(int(seconds / mean_s)):
                self.world.after(int(1e6 * self._draws.uniform(0, seconds)), action)

    def play(self) -> None:
        """Trouble a few more holders, and require one once the app is careful. Raises Violation.

        Without other faults, the next holder enters as early as it may.
        """
        for _ in range(_CALM_APPS):
            self._push_random_app()
            self.world.run(_STARTS_MS)
            self._trouble_holder()
            self.world.run(_CUT_OFF_MS)
        demand(
            self.world, lambda: len(self.world.alive()) == len(self.world.nodes), "every node is up"
        )
        self._push(lock_apps.source("careful").encode() + b"# the last\n")
        self.world.run(_CUT_OFF_MS)
        demand(self.world, self.on, "an output that is on")
        settle(self.world)

    def _random_app(self) -> bytes:
        name = self._draws.choice(self._draws.choice(self._kinds))
        return lock_apps.source(name, self._draws.choice(TTLS_MS) / 1000).encode()

    def _push(self, source: bytes) -> None:
        self.world.admin.push(pack({"app": source}).bundle)

    def _push_random_app(self) -> None:
        self._push(self._random_app())

    def _trouble_holder(self) -> None:
        """Cut the holder off, let its firmware restart or crash, or both."""
        for holder in self.on():
            is_crash = self._draws.choice((None, None, False, True))
            if is_crash is None or self._draws.random() < 0.5:
                isolate(self.world, holder)
                self.world.after(1000 * _CUT_OFF_MS, self.world.links.heal)
            if is_crash is not None and self.world.nodes[holder].alive:
                self.world.nodes[holder].reset("at random", is_crash)


def new_faults(world: World, seconds: float, only: str) -> RandomFaults:
    """Schedule the faults that a lock tolerates, unless `only` asks for others."""
    return RandomFaults(world, seconds, only) if only else AssumedFaults(world, seconds, 0)


def last_phase(world: World, faults_s: float) -> AbstractContextManager[OutputRun]:
    """Enclose a run, and disturb its apps while the faults last."""
    world.find(OutputRun).disturb_for(faults_s)
    return nullcontext(world.find(OutputRun))
