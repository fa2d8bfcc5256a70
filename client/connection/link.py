"""A `Client` with a UDP socket and a clock.

    with Link("127.0.0.1", 5310, "demo", secret) as link:
        print(complete(link.propose(None, set_command(3, 42), 5)).text)

All that waits is a coroutine, and tasks.py says how to run one. The package `operations` has more.
"""

import contextlib
import copy
import logging
import math
import os
import socket
import time
from collections.abc import Callable, Iterable, Iterator
from typing import Self

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.connection.diagnostics import Diagnostics
from raftnow.client.connection.tasks import NextPoll
from raftnow.client.connection.transport import AWAY_MS, Transport
from raftnow.client.errors import UserError
from raftnow.client.protocol import queries
from raftnow.client.protocol.client import Client, ReceivedFrame
from raftnow.client.protocol.reads import REACHABLE_MS
from raftnow.client.protocol.requests import STATE_INDETERMINATE, Command, ReadRequest
from raftnow.client.protocol.simulated import ReceivedReport, SimulationClock
from raftnow.client.status.query import Answer, Query
from raftnow.client.text.store_text import Key
from raftnow.client.tracebacks import with_causes
from raftnow.collector.protocol import TICKS_MAX
from raftnow.firmware.api.errors import Indeterminate, Unavailable
from raftnow.raft.wire.message import LINEARIZABLE, STALE

_log = logging.getLogger(__name__)

TICK_S = 0.02
CALL_MS = 700  # If there is no leader this long after connecting, the client polls the nodes.
# Clocks that keep running while the host is suspended: the first on Linux, the second on macOS.
_CLOCK = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))


class LinkError(UserError):
    """The cluster cannot be reached; the message says what to check."""


class NoSuchNode(LinkError):
    """The user has named a node that is not a member."""


# These may be the fault of the hardware, or ours.
_LINK_FAILURES = LinkError, Unavailable, Indeterminate


def clock_ms() -> int:
    """Return monotonic time in ms.

    It includes time spent suspended, so that an old request is not retransmitted hours later.
    """
    if _CLOCK is None:
        return time.monotonic_ns() // 1_000_000
    return time.clock_gettime_ns(_CLOCK) // 1_000_000


def _backdate(received: list[ReceivedFrame | ReceivedReport], since_ms: int) -> None:
    """Set the time of each queued frame to the moment at which the collector received it.

    Without this correction, a busy host would conclude that the nodes had been unreachable. No
    frame is dated earlier than `since_ms`.
    """
    # `ticks_ms` is on the collector's clock, and `at_ms` on the host's. The newest frame keeps its
    # time, and `ticks_ms` tells how much older the other frames are.
    stamped = [(frame, frame.ticks_ms) for frame in received if frame.ticks_ms is not None]
    if stamped:
        newest, newest_ticks_ms = stamped[-1]
        for frame, ticks_ms in stamped:
            ago_ms = (newest_ticks_ms - ticks_ms) & TICKS_MAX  # The ticks wrap around.
            # A frame can seem older than `since_ms` if the collector has restarted.
            frame.at_ms = max(since_ms, newest.at_ms - ago_ms)

    # This client's own frames were not backdated, so the order may have changed.
    received.sort(key=lambda frame: frame.at_ms)


class Link:
    """A connection to a cluster through its collector, or through a node on USB (route.py).

    Args:
        host: The collector's address; empty to discover it on the local networks.
        port: The collector's UDP port.
        cluster: The cluster's name.
        secret: The cluster secret, 16 to 64 bytes.
        on_frame: Called with each ReceivedFrame.
        config: The cluster file, with the nodes' names and the USB ports.
        udp: A replacement for the socket, for a collector in this process.

    Attributes:
        client: The protocol's state: the nodes, and the pending requests.
        transport: The socket, and the way by which it reaches the cluster.
        diagnostics: Explains why no node answers.

    Raises:
        LinkError: If `host` cannot be resolved or reached.
        ValueError: If the secret has an invalid length.
    """

    tick_s = TICK_S  # `until` polls at least this often.

    def __init__(
        self,
        host: str,
        port: int,
        cluster: str,
        secret: bytes,
        on_frame: Callable[[ReceivedFrame], object] | None = None,
        config: ClusterConfig | None = None,
        udp: socket.socket | None = None,
    ) -> None:
        self.cluster = cluster
        self.config = config
        self.client = Client(cluster, secret, os.urandom, config.names if config else None)
        # The nodes that the cluster file lists.
        self.listed_nodes: set[int] = config.node_ids if config else set()
        self._on_frame = on_frame
        self._clock = SimulationClock(clock_ms)
        self._polled_ms = self.now_ms()  # the time of the last poll
        self._has_called = False
        self._guest: Link | None = None
        try:
            self.transport = Transport(self.client, self.now_ms, host, port, config, udp)
        except (OSError, UnicodeError) as error:
            raise LinkError(f"cannot reach the collector at {host}: {error}") from error
        self.diagnostics = Diagnostics(self.client, self.transport, self.now_ms)

    @classmethod
    def to(
        cls, cluster: ClusterConfig, on_frame: Callable[[ReceivedFrame], object] | None = None
    ) -> Self:
        """Connect to the cluster that a cluster file describes."""
        return cls(
            cluster.collector_address,
            cluster.collector_port,
            cluster.name,
            cluster.secret,
            on_frame,
            cluster,
        )

    @contextlib.contextmanager
    def guest(
        self, cluster: ClusterConfig, on_frame: Callable[[ReceivedFrame], object]
    ) -> Iterator[Link]:
        """Provide a link that knows as little as a new one, but takes no place at the collector.

        Polling this link polls it too. The totals of lost frames and of crashes begin again.
        """
        guest = copy.copy(self)
        guest.start_over(cluster, on_frame)
        self.transport.count_anew()
        self.client.share_with(guest.client)
        self._guest = guest
        try:
            yield guest
        finally:
            self._guest = self.client.guest = None

    def start_over(
        self, cluster: ClusterConfig, on_frame: Callable[[ReceivedFrame], object]
    ) -> None:
        """Replace all that this link has learnt of the nodes, and keep its transport."""
        self.config = cluster
        self.listed_nodes = cluster.node_ids
        self.client = Client(cluster.name, cluster.secret, os.urandom, cluster.names)
        self.diagnostics = Diagnostics(self.client, self.transport, self.now_ms)
        self._on_frame = on_frame
        self._has_called = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        failures = [each for each in with_causes(error) if isinstance(each, _LINK_FAILURES)]
        may_be_off = self.client.leader is None
        is_harmless = may_be_off or self.transport.is_simulated or isinstance(error, NoSuchNode)
        if failures and not is_harmless:
            _log.warning("a request has failed with %s", type(failures[0]).__name__)
        if isinstance(error, UserError):
            untold = [crash for crash in self.transport.crashes if crash.problem not in str(error)]
            if untold:
                error.args = ("\n".join(map(str, [error, *untold])),)
        self.close()

    def close(self) -> None:
        """Release the socket and any USB link."""
        _log.info("the link closes: %s", self.diagnostics.describe())
        self.transport.close()

    def now_ms(self) -> int:
        """Return the time to pass to all methods of `client`, in ms."""
        return self._clock.now_ms()

    def poll(self) -> list[ReceivedFrame | ReceivedReport]:
        """Receive, run the timers and send, without blocking. Return `Client.received`."""
        began_ms = self.now_ms()
        if began_ms - self._polled_ms > AWAY_MS:
            # The host has not polled for a while. That gap must not count towards the collector's
            # timeout.
            self.transport.listening_since_ms = began_ms
        self.transport.receive()
        self._clock.synchronize(self.client.subscription.state)

        self.transport.tick(began_ms)
        if self._guest:
            self._guest.run_client(began_ms)
        return self.run_client(began_ms)

    def run_client(self, began_ms: int) -> list[ReceivedFrame | ReceivedReport]:
        """Do the half of a poll that a `guest` needs too."""
        self._call_nodes_if_leaderless(began_ms)
        self.client.tick(self.now_ms())
        self.transport.flush()

        received = self.client.received()
        _backdate(received, self._polled_ms)
        self._polled_ms = self.now_ms()
        if self._on_frame is not None:
            for frame in received:
                if isinstance(frame, ReceivedFrame):
                    self._on_frame(frame)
        return received

    def _call_nodes_if_leaderless(self, now_ms: int) -> None:
        """Run `call_nodes` once, if the link has been up for CALL_MS and knows no leader."""
        transport = self.transport
        has_waited = transport.has_answered and now_ms - transport.subscribed_ms >= CALL_MS
        if has_waited and not self._has_called and not self.leader():
            self.call_nodes()

    def call_nodes(self) -> None:
        """Poll each node that the cluster file lists, unless it has been seen already.

        A learner that has no leader sends nothing unless it is polled.
        """
        for node in sorted(self.listed_nodes - self.client.nodes.keys()):
            self.client.read(node, self.now_ms(), STALE, queries.MEMBERS)
        self._has_called = True

    def needs_string(self, key: Key) -> bool:
        """Return True if the cluster file says that a new value of `key` must be a string."""
        return self.config is not None and self.config.needs_string(key)

    async def until(
        self, is_done: Callable[[], object], timeout_s: float = math.inf, is_patient: bool = False
    ) -> bool:
        """Wait until `is_done()` is true after a poll.

        Returns:
            True, or False if `timeout_s` passes first.

        Raises:
            LinkError: If the collector does not respond for 5 s, unless this `is_patient`.
        """
        end_s = self.monotonic_s() + timeout_s
        await NextPoll(self, 0)
        while not is_done():
            left_s = end_s - self.monotonic_s()
            if left_s <= 0:
                return False
            if not is_patient and (problem := self.transport.silence_reason()):
                raise LinkError(problem)
            await NextPoll(self, min(self.tick_s, left_s))
        return True

    async def sleep(self, seconds: float, is_patient: bool = False) -> None:
        """Wait for `seconds`. Raises LinkError, as `until` does."""
        await self.until(lambda: False, seconds, is_patient)

    def monotonic_s(self) -> float:
        """Return the elapsed seconds, not counting while the host sleeps or a demo is paused."""
        return time.monotonic() - self._clock.behind_ms() / 1000

    def leader(self) -> int | None:
        """Return the leader's id, or None if no leader has been seen in the last second."""
        if self.client.leader is None:
            return None
        term, node = self.client.leader
        if self.client.acked_leader and self.client.acked_leader.term > term:
            return None  # No frame has arrived from its successor.
        ago_ms = self.now_ms() - self.client.nodes[node].last_seen_ms
        return node if ago_ms < REACHABLE_MS else None

    def distant_leader(self) -> int | None:
        """Return the leader's id if it is out of this host's range, but some follower is not."""
        return self.client.distant_leader(self.now_ms())

    def node_for_reads(self, attempt: int = 0) -> int | None:
        """Return a node that can serve a linearizable read, or None if there is no leader.

        If the leader is out of range, each `attempt` gets another of its followers.
        """
        followers = list(self.client.followers(self.now_ms()))
        if followers and self.distant_leader():
            return followers[attempt % len(followers)]
        return self.leader()

    async def wait_leader(self, timeout_s: float, other_than: int | None = None) -> int:
        """Wait for a leader other than node `other_than`, and return its id.

        Raises:
            LinkError: If there is none within `timeout_s`. The message includes a diagnosis.
        """
        leader = None

        def has_leader() -> bool:
            nonlocal leader
            # The id is saved for the caller, because a second call of `leader()` might return None.
            leader = self.leader()
            return leader not in (None, other_than)

        if not await self.until(has_leader, timeout_s) or leader is None:
            raise LinkError(self.diagnostics.no_leader_text(timeout_s))
        return leader

    async def wait_connected(self) -> None:
        """Wait until a collector or the USB link answers. Raises LinkError if none does."""
        await self.until(lambda: self.transport.has_answered)

    async def wait_node(self, timeout_s: float) -> None:
        """Wait for a frame from any node.

        Raises:
            LinkError: If none arrives within `timeout_s`. The message includes a diagnosis.
        """
        if not await self.until(lambda: len(self.client.nodes) > 0, timeout_s):
            raise LinkError(
                self.diagnostics.explain()
                or f"no node answers: {self.diagnostics.how_to_learn_more()}"
            )

    async def propose(self, node: int | None, data: bytes, timeout_s: float) -> Command:
        """Submit a state machine command and wait for its result.

        If `node` does not respond within 5 s, the command fails over to other nodes. It is
        still applied at most once.

        Args:
            node: The node to send it to, or None for any node.
            data: The encoded command.
            timeout_s: How long to wait in total.

        Returns:
            The Command, whose `state` holds the result.

        Raises:
            LinkError: If the collector does not respond or there is no leader.
        """
        began_ms = self.now_ms()
        command = self.client.propose(node, data, began_ms)
        # If `node` is None, the command gets the whole timeout. Otherwise it gets the default of 5
        # s, which leaves time to try other nodes.
        if node is None:
            command.result_timeout_ms = 1000 * timeout_s
        await self.wait_result(command, timeout_s)

        # If `node` has given no result, let any node try for the remaining time.
        left_s = timeout_s - (self.now_ms() - began_ms) / 1000
        if command.state == STATE_INDETERMINATE and node is not None and left_s > 0:
            self.client.retry(command, None, self.now_ms())
            command.result_timeout_ms = 1000 * left_s
            await self.wait_result(command, left_s)
        if command.node is None:
            # The client chose no node, which means that it was still waiting for a leader.
            raise LinkError(self.diagnostics.no_leader_text(timeout_s))
        return command

    async def wait_result(self, command: Command, timeout_s: float) -> Command:
        """Wait until `command` has finished, and return it. Raises LinkError, like `until`."""
        try:
            # Wait one extra tick, so that the command's own timeout fires first.
            await self.until(lambda: command.finished, timeout_s + TICK_S)
        except LinkError as error:
            was_sent = command.copies > 0
            if was_sent:
                raise LinkError(f"the change may still be committed: {error}") from None
            raise
        return command

    async def read(
        self,
        node: int,
        timeout_s: float,
        level: int = LINEARIZABLE,
        query: Query[Answer] = queries.STORE,
    ) -> ReadRequest[Answer]:
        """Read the store, or the answer to another `query`, from `node`.

        Returns:
            The ReadRequest. At level LINEARIZABLE, its values are at least as recent as this call.

        Raises:
            ValueError: If the node id is invalid.
            LinkError: If the collector does not respond.
        """
        reading = self.client.read(node, self.now_ms(), level, query)
        await self.until(lambda: reading.finished, timeout_s)
        return reading

    async def query(
        self, node: int, query: Query[Answer], timeout_s: float, level: int = STALE
    ) -> Answer | None:
        """Return the answer of `node`, or None if it gives none in time. Raises as `read` does."""
        return (await self.read(node, timeout_s, level, query)).values

    async def query_all(
        self, nodes: Iterable[int], query: Query[Answer], timeout_s: float
    ) -> dict[int, Answer | None]:
        """Ask `nodes` at once. Return {node: its stale answer, or None}. Raises as `read` does."""
        readings = [self.client.read(node, self.now_ms(), STALE, query) for node in nodes]
        try:
            await self.until(lambda: all(reading.finished for reading in readings), timeout_s)
        finally:
            for reading in readings:
                self.client.cancel(reading, self.now_ms())
        return {reading.node: reading.values for reading in readings}
