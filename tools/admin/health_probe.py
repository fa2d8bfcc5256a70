"""The health probe: a node counts as working only after it has answered the probe's queries.

A completed linearizable read shows that the node can reach a leader, that a majority confirms
that leader, and that the node has applied all that the leader has sent. The probe writes nothing.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from enum import StrEnum

from raftnow.client.connection.link import Link
from raftnow.client.protocol import queries
from raftnow.client.protocol.reads import REACHABLE_MS
from raftnow.client.protocol.requests import DONE, ReadRequest
from raftnow.client.status.app_status import AppStatus
from raftnow.client.status.query import Answer, Query
from raftnow.client.text.advice import command_line
from raftnow.raft.wire.message import LINEARIZABLE, STALE, VOTER
from raftnow.tools.admin import Problem

RUN_S = 4  # An app counts as running after this time. Most of its errors appear sooner.
_RECOVERY_S = 4  # An election, a boot or the unpacking of an app may take this long.
_READ_S = 3
_LOCAL_READ_S = 1  # An idle virtual board on the cable needs under 0.2 s, even among 20 nodes.
_PAUSE_S = 0.5


class ProbeFailure(StrEnum):
    """Why a node has not passed the probe. The values are those of `raftnow status --json`."""

    NO_RESPONSE = "no_response"
    NO_QUORUM = "no_quorum"
    RESTARTED = "restarted"
    APP_NOT_RUNNING = "app_not_running"

    def problem_of(self, label: str) -> Problem:
        """Describe this failure of the node `label`."""
        logs = command_line("logs")
        message, hint = {
            ProbeFailure.NO_RESPONSE: (
                "did not answer every query, so it was not fully checked",
                "try again; if that persists, connect through a board closer to it",
            ),
            ProbeFailure.NO_QUORUM: (
                "follows no leader, or does not receive all of the leader's entries",
                "move it closer, or restart it",
            ),
            ProbeFailure.RESTARTED: (
                "or its app restarted during this check",
                f"if that persists, see {logs}, and check its power supply",
            ),
            ProbeFailure.APP_NOT_RUNNING: (
                f"has not run its app for {RUN_S} s without a restart",
                f"run {logs} to see whether the app keeps exiting, and why",
            ),
        }[self]
        return Problem(message=f"{label} {message}", hint=hint)


@dataclass
class ProbeResult:
    """One node's responses to the probe."""

    is_optional: bool = False  # A failed probe is tolerated, but an error in `app` still counts.
    app: AppStatus | None = None  # the last response, kept if the node becomes unreachable
    quorum_read: ReadRequest[AppStatus] | None = None  # the last linearizable read
    reset_ms: int | None = None  # the node's entry in `usb_resets`, from before `app` was read
    is_answering: bool = False
    has_restarted: bool = False
    has_missed_query: bool = False

    @property
    def failure(self) -> ProbeFailure | None:
        """Why the node has failed the probe, or None. The caller must also check `app.error`."""
        if self.has_restarted:
            return ProbeFailure.RESTARTED
        if self.app is None or self.has_missed_query or not self.is_answering:
            return ProbeFailure.NO_RESPONSE
        if self.quorum_read is None:
            return ProbeFailure.NO_QUORUM
        should_run = (self.app.name or self.app.running_app) and not self.app.error
        return ProbeFailure.APP_NOT_RUNNING if should_run and self.app.since_s < RUN_S else None

    def take(
        self,
        answer: ReadRequest[AppStatus] | None,
        quorum_read: ReadRequest[AppStatus] | None,
        was_reset: bool,
    ) -> None:
        """Record the `answer` to a stale read, and the later `quorum_read`. Each may be None.

        `was_reset` is True if the USB link has restarted the node since its previous answer.
        """
        self.is_answering = answer is not None
        self.quorum_read = quorum_read
        newest = quorum_read or answer
        if newest is None or newest.values is None:
            return
        app = newest.values
        # If the app reports an error, that error already explains the restart.
        if self.app and app.label == self.app.label and not (app.error or was_reset):
            self.has_restarted |= app.since_s < self.app.since_s
        self.app = app


class HealthProbe:
    """Probes `nodes`, and keeps their `results` by id. It does not wait for an `optional` node.

    With `may_give_up`, it asks nothing more once a node has failed behind a slow link.

    Attributes:
        slow_link: The id of the node on the USB cable, if it reported a leader but did not answer a
            stale read in time. That read needs no radio, so missing responses are then not evidence
            about the cluster.
    """

    def __init__(
        self, link: Link, nodes: Iterable[int], optional: Collection[int], may_give_up: bool = False
    ) -> None:
        self._link = link
        self._may_give_up = may_give_up
        self.slow_link: int | None = None
        self.results = {node: ProbeResult(node in optional) for node in sorted(nodes)}

    @property
    def has_given_up(self) -> bool:
        """Whether further answers could no longer tell a fault of the cluster from a slow link."""
        has_failed = any(each.failure and not each.is_optional for each in self.results.values())
        return self._may_give_up and self.slow_link is not None and has_failed

    async def call(self, nodes: Iterable[int]) -> None:
        """Probe `nodes` repeatedly, until each has passed or timed out."""
        began_s = self._link.monotonic_s()
        pending = list(nodes)
        while pending:
            waited_s = self._link.monotonic_s() - began_s
            resets = self._link.transport.usb_resets
            # A node without a leader answers only the stale read, which returns its app error.
            answers = await self._read(pending, queries.APP_STATUS, STALE)
            quorum_reads = await self._read(answers, queries.APP_STATUS, LINEARIZABLE)
            for node in pending:
                result = self.results[node]
                was_reset = self._link.transport.usb_resets.get(node) not in (None, result.reset_ms)
                result.take(answers.get(node), quorum_reads.get(node), was_reset)
                if node in answers:
                    result.reset_ms = resets.get(node)
            pending = [node for node in pending if self.results[node].failure]
            if not any(self._may_recover(node, waited_s) for node in pending):
                return
            await self._link.sleep(_PAUSE_S)

    async def ask(self, query: Query[Answer], level: int = STALE) -> dict[int, Answer | None]:
        """Query the nodes that have answered a read of this `level`. A timeout fails the probe."""
        if self.has_given_up:
            return {}
        nodes = [
            node
            for node, result in self.results.items()
            if result.failure != ProbeFailure.NO_RESPONSE
        ]
        if level == LINEARIZABLE:
            nodes = [node for node in nodes if self.results[node].quorum_read]
        answers = await self._read(nodes, query, level)
        answers |= await self._read([node for node in nodes if node not in answers], query, level)
        for node in nodes:
            self.results[node].has_missed_query |= node not in answers
        return {node: reading.values for node, reading in answers.items()}

    def quorum_reads(self) -> dict[int, ReadRequest[AppStatus]]:
        return {
            node: result.quorum_read for node, result in self.results.items() if result.quorum_read
        }

    def leader(self) -> int | None:
        """Return the leader of the highest term that any linearizable read has reported."""
        claims = [each.leadership for each in self.quorum_reads().values() if all(each.leadership)]
        _, leader = max(claims, default=(0, None))
        return leader

    def _may_recover(self, node: int, waited_s: float) -> bool:
        result = self.results[node]
        is_hopeless = result.quorum_read and (result.has_restarted or result.has_missed_query)
        if result.is_optional or is_hopeless or not self._is_awaited(node):
            return False
        return waited_s < _RECOVERY_S + (
            RUN_S if result.failure == ProbeFailure.APP_NOT_RUNNING else 0
        )

    async def _read(
        self, nodes: Iterable[int], query: Query[Answer], level: int
    ) -> dict[int, ReadRequest[Answer]]:
        link = self._link
        readings = [link.client.read(node, link.now_ms(), level, query) for node in nodes]
        on_cable = set()

        def is_over() -> bool:
            on_cable.add(link.transport.usb_node_with_leader())
            return all(each.finished or not self._is_awaited(each.node) for each in readings)

        await link.until(is_over, _LOCAL_READ_S)
        late = [each.node for each in readings if level == STALE and not each.finished]
        await link.until(is_over, _READ_S - _LOCAL_READ_S)
        for reading in readings:
            if reading.node in late and on_cable == {reading.node}:
                self.slow_link = reading.node
            link.client.cancel(reading, link.now_ms())
        return {reading.node: reading for reading in readings if reading.state == DONE}

    def _is_awaited(self, node: int) -> bool:
        """Return False if `node` was never seen, or is asleep. Skipping it only saves time."""
        known = self._link.client.nodes.get(node)
        if known and self.results[node].is_optional:
            return self._link.now_ms() - known.last_seen_ms < REACHABLE_MS
        return known is not None


def may_be_offline(link: Link, members: Mapping[int, int]) -> list[int]:
    """Return the nodes with that setting, unless they still vote. `members` is {id: role}."""
    boards = link.config.boards if link.config else []
    return [each.id for each in boards if each.may_be_offline and members.get(each.id) != VOTER]


def unchecked_text(count: int) -> str:
    """Report that `count` nodes with `may_be_offline` have not passed the probe."""
    nodes, verb = ("node", "was") if count == 1 else ("nodes", "were")
    return f"{count} {nodes} with may_be_offline {verb} not checked"
