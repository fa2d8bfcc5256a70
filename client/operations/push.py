"""The transfer of an app or of settings by radio. The other side is firmware.apps.deploy."""

import math
from collections.abc import Collection, Mapping

from raftnow.client.connection.link import Link
from raftnow.client.protocol import queries
from raftnow.client.status.app_status import AppStatus
from raftnow.client.text.advice import program
from raftnow.client.text.node_names import node_names
from raftnow.firmware.apps.deploy import SPARE_KB
from raftnow.firmware.config.values import FAR
from raftnow.firmware.node.airtime import airtime_us
from raftnow.raft.wire.message import STALE

# The chunks may take this share of the airtime.
AIRTIME_SHARE = 0.1
# A push asks one node for its status after every ASK_EVERY chunks.
ASK_EVERY = 4
# A push waits this long if another client is deploying an app.
BACK_OFF_S = 0.5
# Limits the rounds of retransmission. Even a poor radio link needs far fewer.
ROUNDS_MAX = 200
# A push tries this many times to reach a majority, because the radio may be busy for a while.
TRIES = 3


class Push:
    """The transfer of an app to a set of nodes.

    Args:
        link: Sends the chunks.
        number: The number that identifies the app.
        bundle: The app's files, packed.
        nodes: The ids of the target nodes.
        what: The name of the bundle in error messages.
        learners: The learners among `nodes`. A learner may be asleep, so it counts towards the
            majority only if it responds.

    Attributes:
        holds: The nodes that have the complete app.
        unreachable: The voters that do not respond.
        problem: An error message if the transfer failed, otherwise empty.
    """

    def __init__(
        self,
        link: Link,
        number: int,
        bundle: bytes,
        nodes: list[int],
        what: str = "the app",
        learners: Collection[int] = (),
    ) -> None:
        self._learners = learners
        self._what = what
        self.holds: list[int] = []
        self.unreachable: list[int] = []
        self.problem = ""
        self._link = link
        self._client = link.client
        self._number = number
        self._bundle = bundle
        self._nodes = nodes
        self._node_count = len(nodes)
        self._statuses: dict[int, AppStatus] = {}  # each node's latest answer
        self._rounds = 0

    async def run(self, timeout_s: float = math.inf) -> bool:
        """Send what the nodes lack, in rounds. Return False if `timeout_s` passes first.

        Raises:
            LinkError: If the collector does not respond.
        """
        link = self._link
        end_s = link.monotonic_s() + timeout_s
        tries = 0
        while link.monotonic_s() < end_s:
            statuses = await link.query_all(self._nodes, queries.APP_STATUS, math.inf)
            offsets = self._take_answers(statuses)
            if self.problem:
                return True
            if offsets:
                apps = [status.incoming_app for status in statuses.values() if status]
                if self._rounds and self._number not in apps:
                    await link.sleep(BACK_OFF_S)  # Probably another client is deploying.
                await self._send_chunks(offsets)
                self._rounds += 1
            elif not self.unreachable or 2 * len(self.holds) > self._node_count:
                return True
            elif (tries := tries + 1) < TRIES:  # They may have missed the request.
                self._nodes += self.unreachable
                self.unreachable = []
            else:
                names = node_names(self.unreachable, count=0, names=self._client.names)
                self.problem = (
                    f"only {len(self.holds)} of {self._node_count} nodes have {self._what},"
                    f" and there is no answer from {names}: check power and radio range"
                )
                return True
        return False

    def last_good_app(self, leader: int | None) -> int | None:
        """After the transfer, return the app to activate just before the new one, or None.

        The app that a push replaces becomes the target of a rollback. If that app is on trial and
        failing, the older target must stay. The leader sees to this only if the app fails on its
        own node, so for a failure elsewhere the client goes back first.
        """
        of_leader = self._statuses.get(leader or 0)
        if of_leader is None or of_leader.error or not of_leader.is_on_trial:
            return None
        current = of_leader.desired_app
        if self._number in (current, of_leader.before):
            return None
        statuses = self._statuses.values()
        is_failing = any(status.error for status in statuses if status.running_app == current)
        return of_leader.before if is_failing else None

    async def _send_chunks(self, offsets: list[int]) -> None:
        link = self._link
        for left, offset in zip(reversed(range(len(offsets))), offsets, strict=True):
            length = self._client.send_app_chunk(self._number, self._bundle, offset, link.now_ms())
            # The answer is not used here: viewers overhear it, and show the progress.
            if left % ASK_EVERY == 0:
                node = self._nodes[left // ASK_EVERY % len(self._nodes)]
                self._client.read(node, link.now_ms(), STALE, queries.APP_STATUS)
            # After the last chunk, this gives the nodes the time to write it.
            await link.sleep(airtime_us(length, FAR) / 1e6 / AIRTIME_SHARE)

    def _take_answers(self, statuses: Mapping[int, AppStatus | None]) -> list[int]:
        """Return the offsets of the chunks that the nodes still need."""
        needed = set()
        self.holds = []
        for node, status in statuses.items():
            if status is None:
                self._drop_unreachable_node(node)
                continue
            self._statuses[node] = status
            # A node that does not know of this app gets only the first chunk, which announces it.
            # The node may then find that it already has the other chunks.
            missing = status.missing if status.incoming_app == self._number else {0}
            needed |= missing
            if missing:
                self._check_can_finish(node, status)
            else:
                self.holds.append(node)
        return sorted(offset for offset in needed if offset < len(self._bundle))

    def _check_can_finish(self, node: int, status: AppStatus) -> None:
        """Set `problem` if `node` cannot get its missing chunks.

        That is the case if its flash is too full, or if this was the last round.
        """
        label = self._client.label(node)
        needed_kb = len(self._bundle) // 1024 + SPARE_KB
        has_ignored_app = self._rounds > 0 and status.incoming_app != self._number
        # A node reports `free_kb` only if an app did not fit. Otherwise it is 0.
        if has_ignored_app and 0 < status.free_kb < needed_kb:
            self.problem = (
                f"{label} has only {status.free_kb} KB free: delete files there"
                f" ({program('mpremote', 'fs', 'rm')})"
            )
        elif self._rounds == ROUNDS_MAX:
            self.problem = f"{label} did not receive all of it: is it in range?"

    def _drop_unreachable_node(self, node: int) -> None:
        """Stop asking `node`. If it is a learner, it no longer counts towards the majority."""
        self._nodes.remove(node)
        if node in self._learners:
            self._node_count -= 1
        else:
            self.unreachable.append(node)
