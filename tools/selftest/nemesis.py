"""The faults. They come in rounds of up to three that overlap, after which the cluster recovers."""

import contextlib
from collections import Counter
from collections.abc import Sequence

from raftnow.client.connection.tasks import complete
from raftnow.client.operations import admin
from raftnow.client.operations.faults import (
    LASTING,
    PAUSE_MAX_MS,
    Fault,
    FaultError,
    FaultInjector,
)
from raftnow.client.protocol.requests import DONE, Command
from raftnow.tools.selftest.clients import BUSY_THINK_S
from raftnow.tools.selftest.harness import Harness

RESET_SOME = "reset"
RESET_LEADER = "reset of the leader"
RESET_ALL = "reset of all"
_RESETS = (RESET_SOME, RESET_LEADER, RESET_ALL)
# These leave the members as they are. The others are kinds of client.operations.faults.
FAULTS = (RESET_LEADER, RESET_ALL, "partition", "pause", RESET_SOME)
_AMOUNTS = {"mute": 50, "deafen": 50, "partition": 100, "cut": 100, "time-out": 100}
_IN_FLIGHT_S = 0.06  # A write takes about this long.
_HELD_S = (0.1, 2)  # how long a board stays in reset
_APART_S = 0.8  # at most, between two faults of a round
_RESTART_S = 20
_REST_S = (0.5, 2)


class Nemesis:
    """The source of the faults of `kinds`.

    Attributes:
        done: How many faults of each kind it has injected.
    """

    def __init__(self, harness: Harness, kinds: Sequence[str] = FAULTS) -> None:
        self.done: Counter[str] = Counter()
        self._harness = harness
        self._random = harness.random
        self._kinds = kinds
        self._injector = FaultInjector(harness.link.client)
        # A fault lasts until the others have elected a leader, and a cut-off leader has given up.
        self._lasts_s = max(3, round(2 * harness.settings.quorum_ms / 1000))

    def run(self, end_s: float) -> None:
        """Inject each kind of fault once, and then random ones until `end_s` on the link's clock.

        Finally restart all nodes, so that none keeps the fault injector on its heap.
        """
        harness = self._harness
        if harness.may_write:
            harness.clients.think_s = BUSY_THINK_S
        began_s = harness.link.monotonic_s()
        for kind in self._kinds:
            self.round([kind])
        # Leave time for the round that begins last, and for the final restart.
        round_s = (harness.link.monotonic_s() - began_s) / len(self._kinds)
        while harness.link.monotonic_s() < end_s - 2 * round_s:
            self.round(self._random.sample(self._kinds, self._random.randint(1, 3)))

        self.round([RESET_ALL])
        with harness.observer.disturbance("restart by radio"):
            for node in set(harness.nodes) - set(harness.resettable):
                self._restart_by_radio(node)
            harness.recover()

    def _restart_by_radio(self, node: int) -> None:
        harness = self._harness
        awaited = harness.observer.awaited
        awaited.add(node)

        def restart() -> bool:
            if node in awaited:
                complete(admin.restart(harness.link, node, _RESTART_S))
            return True

        harness.insist(restart, f"node {node} has not restarted")

    def round(self, kinds: Sequence[str]) -> None:
        """Inject the faults of `kinds` in the middle of writes, and wait for the recovery."""
        harness = self._harness
        harness.finish(*harness.renew())
        with harness.observer.disturbance(", ".join(kinds)):
            if RESET_LEADER in kinds:
                harness.lead_among(harness.resettable)
            self._increment()  # Any later read reveals its loss.

            stopped: set[int] = set()
            requests: dict[str, list[Command]] = {}
            for position, kind in enumerate(kinds):
                if position:
                    harness.wait(self._random.uniform(0, _APART_S))
                if kind in _RESETS:
                    stopped |= self._stop(kind, stopped)
                else:
                    requests[kind] = self._inject(kind)
            if stopped:
                harness.wait(self._random.uniform(*_HELD_S))
                harness.boards.start(sorted(stopped))
            if requests:
                self._outlast(requests)
            harness.recover()
            harness.wait(self._random.uniform(*_REST_S))

    def _increment(self) -> None:
        harness = self._harness
        if harness.may_write:
            harness.insist(lambda: harness.finish(harness.clients.increment()), "no write commits")

    def _victims(self, nodes: Sequence[int]) -> list[int]:
        """Pick at most half of `nodes`. Often the leader is among them, as that hurts the most."""
        shuffled = self._random.sample(nodes, len(nodes))
        leader = self._harness.link.leader()
        if self._random.random() < 0.5:
            shuffled.sort(key=lambda node: node != leader)
        return shuffled[: self._random.randint(1, max(1, len(nodes) // 2))]

    def _stop(self, kind: str, stopped: set[int]) -> set[int]:
        """Stop the boards that a reset of this `kind` concerns, and return their ids."""
        harness = self._harness
        nodes = set(harness.resettable)
        if kind == RESET_LEADER:
            nodes &= {harness.link.leader()}
        elif kind == RESET_SOME:
            nodes = set(self._victims(harness.resettable))
        nodes -= stopped
        if nodes:
            if harness.may_write:
                harness.clients.increment()
                harness.wait(self._random.uniform(0, _IN_FLIGHT_S))
            harness.observer.awaited |= nodes
            harness.boards.stop(sorted(nodes))
            spares_a_voter = kind == RESET_ALL and not set(harness.voters) <= nodes | stopped
            self.done[RESET_SOME if spares_a_voter else kind] += 1
        return nodes

    def _inject(self, kind: str) -> list[Command]:
        """Begin a fault that the nodes apply themselves, and look for stale reads meanwhile."""
        harness = self._harness
        victims = self._victims(harness.nodes)
        others = [node for node in harness.nodes if node not in victims]
        groups = (victims, others) if kind in ("partition", "cut") else (victims,)
        amount = _AMOUNTS.get(kind, 0)
        if kind == "pause":
            amount = self._random.randint(200, min(1000 * self._lasts_s, PAUSE_MAX_MS))

        requests = []
        with contextlib.suppress(FaultError):  # It needs a second node or a leader.
            lasts_s = self._lasts_s if kind in LASTING else None
            fault = Fault(kind, tuple(map(tuple, groups)), amount, lasts_s)
            requests = self._injector.do(fault, harness.link.now_ms())
        harness.wait(1, lambda: all(request.finished for request in requests))

        if requests and others and harness.may_write:
            # The victims miss this write, so they must not answer the reads that follow it.
            write = harness.clients.increment(self._random.choice(others))
            harness.wait(self._lasts_s / 2, lambda: write.finished)
            for node in victims:
                harness.clients.read(node)
        return requests

    def _outlast(self, requests: dict[str, list[Command]]) -> None:
        """Wait until the faults have expired, and count those that a node has accepted."""
        harness = self._harness
        expiry_ms = 0
        for kind, commands in requests.items():
            harness.finish(*commands)
            if any(command.state == DONE for command in commands):
                self.done[kind] += 1
            for command in commands:
                begun_ms = command.started_ms + command.elapsed_ms
                expiry_ms = max(expiry_ms, begun_ms + 1000 * self._lasts_s)
        harness.wait((expiry_ms - harness.link.now_ms()) / 1000)
