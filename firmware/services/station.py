"""A node's connection to the Wi-Fi router, which its app and the MQTT gateway share.

While a node joins a network, it receives no frames for a few seconds. So it waits for its turn
(firmware.services.wifi_turns), and a voter that is needed for the quorum aborts its scan before the
other nodes give up on their quorum. If the router is on another channel, the cluster moves there.
"""

from raftnow.firmware.node import admin
from raftnow.firmware.node.metadata import EXTENSION
from raftnow.firmware.node.replica import IDLE_MS
from raftnow.firmware.services.gateway.appointer import (
    CONNECTING,
    FAR_CHANNEL,
    NO_ROUTER,
    SCAN_ABORTED,
)
from raftnow.firmware.services.wifi_turns import (
    IDLE,
    JOINED,
    MAY_MOVE,
    REPORT_MS,
    SERIAL,
    STATES,
    TURN_MS,
    URGENT,
    WAITING,
    Turns,
)
from raftnow.raft import message as codes
from raftnow.raft.message import const

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterator

    from raftnow.firmware.interfaces import Network, Router
    from raftnow.firmware.node.neighbours import Neighbours
    from raftnow.firmware.node.replica import Replica
    from raftnow.firmware.services.channels import Channels

_POLL_MS = const(100)
_SCAN_POLL_MS = const(10)
_URGENT_MS = const(200)  # between two reports of that state
_ROUTER_MS = const(5000)  # firmware.services.leases extends the TTLs for longer than this
_MOVE_MS = const(10_000)
# A node stays in the network for this long after its app has disconnected, because many apps do
# that before each retry. Without a leader, it then leaves too, to look for its cluster.
_STAY_MS = const(60_000)
_ALONE_MS = const(10_000)  # without a leader, it scans after one to two times this long


class JoinError(Exception):
    """The node is not in the network. The arguments are a kind of gateway report and its number."""


class Station(Turns):
    """One node's Wi-Fi. Its generators yield while they wait.

    Args:
        replica: The node's replica.
        channels: The service that moves the cluster to another channel.
        neighbours: The counts of frames received from each peer.
        router: The network.

    Attributes:
        wanted: The network that the app wants to be in, or None. Set it with `want`.
        failure: The WLAN status of the last scan for that network, if it has failed; otherwise 0.
    """

    def __init__(
        self, replica: "Replica", channels: "Channels", neighbours: "Neighbours", router: "Router"
    ) -> None:
        super().__init__(replica)
        self.channels, self.router = channels, router
        self._neighbours = neighbours
        self.wanted: Network | None = None
        self.failure = 0
        self._is_gateways = False  # the gateway decides about the connection, not the app
        self._task = None  # the generator that joins for the app
        self._joined: tuple[Network, int] | None = None  # with its channel
        self._state = IDLE
        self._finished = 0  # the serial number of the latest turn that this node has no use for
        self._wanted_ms = self._leader_ms = -_STAY_MS  # when it last had a wish, and a leader
        self._reported = IDLE, codes.NOBODY  # its last report, and to which leader
        self._report_ms = 0

    def want(self, network: "Network | None") -> None:
        """Keep trying to be in `network` for the app from now on, or stop that."""
        self.wanted, self.failure = network, 0
        self.replica.schedule(self)

    def is_connected(self) -> bool:
        """Return True if the app has the network that it wants, or that of the gateway."""
        if not (self.wanted and self._joined):
            return False
        return (self._is_gateways or self._joined[0] == self.wanted) and self.router.is_connected()

    def lend(self, is_gateways: bool) -> None:
        """Let the gateway call `join`, or take the connection back from it."""
        self._is_gateways = is_gateways
        if self._task is not None:
            self._task.close()
            self._task = None
        self.replica.schedule(self)

    def tick(self, now_ms: int) -> int:
        """Serve the app, and report to the leader. Return when to do that again (ms)."""
        if self.replica.raft.leader != codes.NOBODY:
            self._leader_ms = now_ms
        if self.wanted:
            self._wanted_ms = now_ms
        if not self._is_gateways:
            self._serve_app(now_ms)
        self._report(now_ms)
        pause_ms = IDLE_MS if self._state == IDLE and not self.wanted else _POLL_MS
        if self._task is not None and self._has_turn():
            pause_ms = _SCAN_POLL_MS
        return min(super().tick(now_ms), now_ms + pause_ms)

    def _serve_app(self, now_ms: int) -> None:
        wanted = self.wanted
        if self._joined:
            network, channel = self._joined
            is_needed = now_ms - min(self._wanted_ms, self._leader_ms) < _STAY_MS
            is_usable = channel == self.channels.home and self.router.is_connected()
            if is_needed and is_usable and wanted in (None, network):
                return
            self._leave()
        if self._task is None and wanted:
            self._task = self.join(wanted, WAITING, lambda: self.wanted == wanted)
        if self._task is None:
            return
        try:
            next(self._task)
            return
        except StopIteration:
            self.failure = 0
        except JoinError as error:
            if error.args[0] == NO_ROUTER:
                self.failure = error.args[1]
            elif error.args[0] == FAR_CHANNEL:
                print("raftnow: the cluster cannot move to the router's channel", error.args[1])
        except Exception as error:  # the Wi-Fi driver may reject the app's arguments
            print("raftnow: Wi-Fi:", repr(error))
        self._task = None

    def _own_turn(self) -> int:
        """Return the latest turn if it is this node's and has not expired, otherwise 0."""
        turn = self.replica.metadata()[EXTENSION]
        return turn if turn % MAY_MOVE == 1 + 2 * self.replica.raft.id else 0

    def _has_turn(self) -> bool:
        return self._own_turn() // SERIAL not in (0, self._finished)

    def _report(self, now_ms: int) -> None:
        replica, state, serial = self.replica, self._state, self._own_turn() // SERIAL
        if state in (IDLE, JOINED):
            self._finished = serial
        report = state + STATES * serial * (serial == self._finished), replica.raft.leader
        # A new leader must also learn of an app that only pauses between two attempts.
        matters = report[0] or self._reported[0] or now_ms - self._wanted_ms < _STAY_MS
        if matters and report != self._reported or state != IDLE and now_ms >= self._report_ms:
            self._reported = report
            self._report_ms = now_ms + (_URGENT_MS if state == URGENT else REPORT_MS)
            replica.send_admin(report[1], admin.ADMIN_WIFI_REPORT, report[0])

    def _leave(self) -> None:
        self._joined, self._state = None, IDLE
        self.router.leave(self.channels.home)

    def join(
        self, network: "Network", state: int, is_wanted: "Callable[[], bool]"
    ) -> "Generator[None, None, None]":
        """Join `network`, and move the cluster to its channel if necessary.

        Args:
            network: Its name and password.
            state: WAITING or URGENT.
            is_wanted: If this returns False before a scan has begun, the node gives up.

        Raises:
            JoinError: The node has not joined.
        """
        router, channels = self.router, self.channels
        if self._joined == (network, channels.home) and router.is_connected():
            return
        if self._joined:
            self._leave()
        try:
            for _ in range(2):
                turn, is_needed = yield from self._await_turn(state, is_wanted)
                try:
                    yield from self._scan(network, is_needed)
                    channel = router.settle()
                    if channel == channels.home:
                        self._joined = network, channel
                        return
                finally:
                    if not self._joined:
                        router.leave(channels.home)
                if not turn & MAY_MOVE:
                    break
                channels.request_move(channel, self.replica.now_ms())
                yield from self.wait(lambda: channels.home == channel, _MOVE_MS)  # noqa: B023
                state = URGENT
            raise JoinError(FAR_CHANNEL, channel)
        finally:
            self._state = JOINED if self._joined else IDLE

    def _await_turn(
        self, state: int, is_wanted: "Callable[[], bool]"
    ) -> "Generator[None, None, tuple[int, bool]]":
        """Wait until this node may scan. Return its turn, and whether the quorum needs it.

        The turn is 0 if there has long been no leader: an app may have to raise an alarm then.
        """
        replica, raft = self.replica, self.replica.raft
        self._state, self._finished = state, self._own_turn() // SERIAL
        self._leader_ms, alone_ms = replica.now_ms(), _ALONE_MS + raft.random_below(_ALONE_MS)
        replica.schedule(self)
        while not self._has_turn():
            if not is_wanted():
                raise JoinError(CONNECTING)
            if replica.now_ms() - self._leader_ms >= alone_ms:
                return 0, False
            yield
        turn = self._own_turn()
        late_ms = replica.now_ms() + max(TURN_MS - _ROUTER_MS, 3 * raft.settings.election_max_ms)

        def may_scan() -> bool:
            return replica.now_ms() <= late_ms and self._own_turn() == turn and is_wanted()

        if replica.state_machine.has_leases():  # their holders need time to renew
            yield from self.wait(lambda: False, raft.settings.election_max_ms)
        is_needed = yield from self._majority_needs_us()
        # If the quorum needs us, this read needs our ack, which resets the leader's quorum timer.
        yield from self.catch_up(may_scan)
        if not may_scan() or raft.role == codes.LEADER and raft.configuration.majority > 1:
            raise JoinError(CONNECTING)
        return turn, is_needed

    def _scan(self, network: "Network", is_needed: bool) -> "Iterator[None]":
        """Scan for the router and join its network. No frames are received during the scan."""
        replica, router = self.replica, self.router
        raft, began_ms = replica.raft, replica.now_ms()
        # Leave time for one heartbeat to reach us, and for our ack to reach the leader.
        deaf_max_ms = raft.settings.quorum_ms - 2 * raft.settings.heartbeat_ms
        router.join(*network)
        while not router.is_connected():
            now_ms = replica.now_ms()
            if is_needed and now_ms - max(began_ms, raft.leader_contact_ms) >= deaf_max_ms:
                raise JoinError(SCAN_ABORTED)
            if now_ms - began_ms >= _ROUTER_MS:
                raise JoinError(NO_ROUTER, router.failure_reason())
            yield

    def _majority_needs_us(self) -> "Generator[None, None, bool]":
        """Return True unless we overhear a quorum of other voters within an election timeout."""
        raft = self.replica.raft
        configuration = raft.configuration
        if raft.identity not in configuration.voters or configuration.majority == 1:
            return False
        self._neighbours.listen()
        count = self._neighbours.count
        before = {codes.id_of(peer): count(codes.id_of(peer)) for peer in configuration.voters}

        def others_suffice() -> bool:
            return sum([count(node) != before[node] for node in before]) >= configuration.majority

        return not (yield from self.wait(others_suffice, raft.settings.election_max_ms))

    def catch_up(self, is_wanted: "Callable[[], bool]") -> "Iterator[None]":
        """Wait until all that was committed before this call is applied, or not `is_wanted()`."""
        answers = []
        while answers != [codes.COMMITTED] and is_wanted():
            answers.clear()
            self.replica.read(answers.append)
            yield  # yield even if the answer came at once, as it may be BUSY
            while not answers:
                yield

    def wait(self, is_done: "Callable[[], object]", ms: int) -> "Generator[None, None, bool]":
        """Wait up to `ms` for `is_done()`. Return False on timeout."""
        end_ms = self.replica.now_ms() + ms
        while not is_done():
            if self.replica.now_ms() >= end_ms:
                return False
            yield
        return True
