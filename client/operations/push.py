"""The transfer of an app or of settings by radio. The other side is firmware.apps.deploy."""

from collections.abc import Collection

from raftnow.client.protocol import queries
from raftnow.client.protocol.client import Client
from raftnow.client.protocol.requests import ReadRequest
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
BACK_OFF_MS = 500
# Limits the rounds of retransmission. Even a poor radio link needs far fewer.
ROUNDS_MAX = 200
# A push tries this many times to reach a majority, because the radio may be busy for a while.
TRIES = 3


class Push:
    """The transfer of an app to a set of nodes. Call `step` until it returns True.

    Args:
        client: The client that sends the chunks.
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
        client: Client,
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
        self._client = client
        self._number = number
        self._bundle = bundle
        self._nodes = nodes
        self._node_count = len(nodes)
        self._tries = 1
        self._readings: list[ReadRequest[AppStatus]] = []
        self._unsent_offsets: list[int] = []
        self._statuses: dict[int, AppStatus] = {}  # each node's latest answer
        self._rounds = 0
        self._due_ms = 0

    def step(self, now_ms: int) -> bool:
        """Advance the transfer. Return True when it has succeeded or failed.

        Each round sends the missing chunks, asks all nodes for their status, and reads the answers.
        """
        if self._unsent_offsets:
            if now_ms >= self._due_ms:
                self._send_chunk(now_ms)
        elif not self._readings:
            # No chunk is left to send, and the nodes have not been asked yet in this round.
            self._readings = [
                self._client.read(node, now_ms, STALE, queries.APP_STATUS) for node in self._nodes
            ]
        elif all(reading.finished for reading in self._readings):
            is_over = self._take_answers(now_ms)
            has_failed = bool(self.problem)
            return is_over or has_failed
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

    def _send_chunk(self, now_ms: int) -> None:
        offset = self._unsent_offsets.pop(0)
        length = self._client.send_app_chunk(self._number, self._bundle, offset, now_ms)
        # Space the chunks so that they use only AIRTIME_SHARE of the channel's time.
        airtime_ms = airtime_us(length, FAR) / 1000
        self._due_ms = now_ms + airtime_ms / AIRTIME_SHARE

        # Every ASK_EVERY chunks, ask another node for its status. The answer is not used here:
        # viewers overhear it, and show the progress.
        turn, rest = divmod(len(self._unsent_offsets), ASK_EVERY)
        if rest == 0:
            node = self._nodes[turn % len(self._nodes)]
            self._client.read(node, now_ms, STALE, queries.APP_STATUS)

    def _take_answers(self, now_ms: int) -> bool:
        """Collect the chunks that the nodes still need. Return True when the transfer is over."""
        needed_offsets = set()
        is_first_round = self._rounds == 0
        any_node_knows_app = False
        self.holds = []
        for reading in self._readings:
            node = reading.node
            status = reading.values
            if status is None:
                self._drop_unreachable_node(node)
                continue

            self._statuses[node] = status
            if status.incoming_app == self._number:
                any_node_knows_app = True
                missing = status.missing
            else:
                # The node does not know of this app yet. Send only the first chunk, which announces
                # the app. The node may then find that it already has the other chunks.
                missing = {0}
            needed_offsets |= missing
            if missing:
                self._check_can_finish(node, status)
            else:
                self.holds.append(node)
        self._readings = []  # Makes `step` ask the nodes again in the next round.

        # A majority must hold the app. If every node that answered has it and that is still no
        # majority, retry the unreachable nodes.
        has_majority = 2 * len(self.holds) > self._node_count
        if not needed_offsets and self.unreachable and not has_majority:
            return self._retry_unreachable_nodes()

        self._unsent_offsets = sorted(
            offset for offset in needed_offsets if offset < len(self._bundle)
        )
        self._rounds += 1
        if not is_first_round and not any_node_knows_app:
            # The nodes have ignored the chunks, probably because another client is deploying.
            self._due_ms = now_ms + BACK_OFF_MS
        return not self._unsent_offsets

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

    def _retry_unreachable_nodes(self) -> bool:
        """Retry unreachable nodes, which may have missed the request. Return True to give up."""
        if self._tries == TRIES:
            missing_names = node_names(self.unreachable, count=0, names=self._client.names)
            self.problem = (
                f"only {len(self.holds)} of {self._node_count} nodes have {self._what},"
                f" and there is no answer from {missing_names}: check power and radio range"
            )
            return True
        self._tries += 1
        self._nodes += self.unreachable
        self.unreachable = []
        return False
