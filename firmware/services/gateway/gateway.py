"""The MQTT gateway: one node at a time connects to the broker, so Home Assistant needs no host.

The leader appoints the active gateway in the cluster metadata (raft.sessions). It appoints another
node if that one is silent or reports a failure:

    leader                                 node 3
    log entry: "3 is the gateway"      --> joins the router's network, connects to the broker
                                       <-- ADMIN_GATEWAY_REPORT with its state, every second

While a node joins a Wi-Fi network, it receives no frames for a few seconds. So the leader appoints
itself only if it is alone, and a voter that is needed for the quorum aborts its scan before the
leader would step down. If the router is on another channel, the cluster moves to that channel.

Each appointment has a new number, which fences the gateway's writes (raft.sessions): they take
effect only while that appointment is the latest one in the log.
"""

from struct import pack, unpack

from raftnow.firmware.node import admin
from raftnow.firmware.node.metadata import GATEWAY
from raftnow.firmware.node.replica import APPLIED
from raftnow.raft import message as codes
from raftnow.raft.core import Busy
from raftnow.raft.message import const
from raftnow.raft.sessions import metadata_fence

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from raftnow.firmware.config.gateway import GatewaySettings
    from raftnow.firmware.interfaces import RaftView, Router
    from raftnow.firmware.node.neighbours import Neighbours
    from raftnow.firmware.node.replica import Replica
    from raftnow.firmware.services.channels import Channels

# The kinds of report. Each carries one number, as described here.
ACTIVE = const(0)  # seconds since it became active, capped at 48 days
NO_ROUTER = const(1)  # MicroPython's WLAN status
FAR_CHANNEL = const(2)  # the router's channel
NO_BROKER = const(3)
REJECTED = const(4)  # rejected by the broker: the MQTT reason code
FAILED = const(5)  # an unexpected error
CONNECTING = const(6)  # no gateway is active yet
SCAN_ABORTED = const(7)  # the scan for the router was aborted, because the quorum needs this node

_STATUS = "<BBI"
# A report is its kind + number * _NUMBER, and an appointment is a node id + number * _NUMBER.
_NUMBER = const(256)
# Appointment numbers wrap here, so that an appointment fits in 30 bits.
_APPOINTMENTS = const(1 << 22)
_REVIEW_MS = const(100)
_SOCKET_MS = const(10)  # nothing wakes the node when the broker has sent data
_REPORT_MS = const(1000)
_ACTIVE_MAX_S = const((1 << 22) - 1)  # a report has 30 bits, 8 of them for its kind
SILENT_MS = const(1000)  # replace a gateway that is unreachable for this long
_MUTE_MS = const(4000)  # replace a gateway that is reachable, but has not reported for this long
_JOIN_MS = const(10_000)  # time allowed for a new gateway's first report
_BROKER_MS = const(60_000)  # replace a gateway that cannot connect to the broker for this long
_CUT_OFF_MS = const(1500)  # resign after this long behind the cluster; an election is shorter
_ROUTER_MS = const(5000)
_MOVE_MS = const(10_000)
_CONNECT_MS = const(3000)
_PAUSES = const(5)  # the backoff between failed appointments grows 5 times: 0, 1, 3, 7, 15, 31 s
_RETRY_MS = const(60_000)  # delay before a failed node retries, so that the others can try first


class GatewayError(Exception):
    """This node cannot be the gateway. The arguments are the kind of report and its number."""


class GatewayWriter:
    """The proposer of the gateway's writes.

    It outlives each broker connection, so that a new connection can wait for the previous one's
    last write instead of overtaking it.

    Attributes:
        appointment: The appointment that fences the writes.
        result: The result code of the last write, or None while it is in flight.
    """

    def __init__(self, replica: "Replica") -> None:
        self.replica = replica
        self.appointment = 0
        self.result: int | None = codes.COMMITTED

    def write(self, command: bytes) -> None:
        """Propose `command`. Call this only while `result` is not None."""
        self.result = None
        self.replica.propose(command, self._on_result, metadata_fence(GATEWAY, self.appointment))

    def _on_result(self, code: int, index: int, term: int, output: int) -> None:
        self.result = code


class Gateway:
    """One node's gateway logic, as leader and as appointee.

    Args:
        replica, channels, neighbours: The node's parts of these names.
        settings: The settings of the gateway.
        router: The network that the broker is in.

    Its public attributes are for observers: the fuzzer counts with them which timers have expired.
    """

    due_ms = wakes_on = 0

    def __init__(
        self,
        replica: "Replica",
        channels: "Channels",
        neighbours: "Neighbours",
        settings: "GatewaySettings",
        router: "Router",
    ):
        self.replica = replica
        self._channels = channels
        self._neighbours = neighbours
        self._settings = settings
        self._router = router
        self.writer = GatewayWriter(replica)
        self._review_ms = 0
        # State while this node is appointed.
        self._task = None  # the generator `run`
        self.retry_at_ms = 0  # when to retry after a failure
        self._since_ms = 0  # when it became active
        self.own_report = None  # its report to the leader
        self._report_due_ms = 0  # when to resend that report
        self._current_ms = 0  # when its store was last known to be current
        # State while this node is the leader.
        self.appointee = None  # id of the appointed node; None if we are not the leader
        self._appointed_ms = 0
        self.last_contact_ms = 0  # when that node was last reachable
        self.reported_ms = 0  # when it last reported
        self.last_report = None  # its last report
        self._last = CONNECTING  # the last report from any node
        self._tries = 0  # appointments since a gateway was last active
        replica.on_poll(admin.GATEWAY_STATUS, self.status)
        replica.on_admin(admin.ADMIN_GATEWAY_REPORT, self._on_report)

    def tick(self, now_ms: int):
        """Advance the gateway without blocking, and return when to do that again (ms)."""
        if self._task is not None:
            self._advance(self._task, now_ms)
        if now_ms >= self._review_ms:
            self._review(now_ms)
        if self._task is None:
            self.wakes_on = 0
            return self._review_ms
        self.wakes_on = APPLIED
        return now_ms + _SOCKET_MS

    def _review(self, now_ms: int):
        """Appoint a gateway as leader, begin to act as the appointee, and report."""
        raft = self.replica.raft
        self._review_ms = now_ms + _REVIEW_MS
        if self.replica.is_current():
            self._current_ms = now_ms
        if raft.role != codes.LEADER:
            self.appointee = None
        elif raft.is_current():
            self._appoint(raft, now_ms)
        if self._task is None:
            if self._appointed_id() != raft.id:  # not `is_appointed`: a scan cuts us off
                self.own_report = None
                self.retry_at_ms = 0
            elif now_ms >= self.retry_at_ms and self.is_appointed():
                self._task = self.run()
        if self.own_report is not None and now_ms >= self._report_due_ms:
            self._send_report(self.own_report, now_ms)

    def _appointment(self) -> int:
        """Return the latest appointment that this node has applied, or 0 if there is none."""
        return self.replica.metadata()[GATEWAY]

    def _appointed_id(self) -> int:
        """Return the id of the node that it names."""
        return self._appointment() % _NUMBER

    # The leader's side.

    def _appoint(self, raft: "RaftView", now_ms: int):
        """As leader, appoint a new gateway unless the current one is healthy."""
        appointee = self._appointed_id()
        if self.appointee is None:  # newly elected: assume that the gateway is active
            self.appointee, self.last_report = appointee, ACTIVE
            self.last_contact_ms = self.reported_ms = now_ms
            self._appointed_ms = now_ms - _JOIN_MS
            self._tries = 0
            self._last = CONNECTING
        members = raft.configuration.voters + raft.configuration.learners
        reachable = sorted([codes.id_of(peer) for peer in members if raft.is_recently_active(peer)])
        if appointee in reachable or appointee == raft.id:
            self.last_contact_ms = now_ms
        if appointee and self.is_appointee_healthy(now_ms):
            return
        if not reachable and raft.configuration.majority == 1:
            reachable = [raft.id]  # alone, so no follower can miss its heartbeats
        pause_ms = ((1 << min(self._tries, _PAUSES)) - 1) * 1000
        if not reachable or now_ms - self._appointed_ms < pause_ms:
            return
        chosen = ([peer for peer in reachable if peer > appointee] + reachable)[0]
        if chosen != appointee:
            number = (self._appointment() // _NUMBER + 1) % _APPOINTMENTS
            try:
                self.replica.set_metadata({GATEWAY: chosen + number * _NUMBER})
            except Busy:
                return
        self.appointee, self._appointed_ms, self.last_report = chosen, now_ms, None
        self._tries += 1
        if kind_of(self._last) == ACTIVE:
            self._last = CONNECTING

    def is_appointee_healthy(self, now_ms: int):
        """Return True if the appointee is active, or if another node would do no better."""
        if self.last_report is None:
            return now_ms - self._appointed_ms < _JOIN_MS
        if now_ms - self.last_contact_ms >= SILENT_MS or now_ms - self.reported_ms >= _MUTE_MS:
            return False
        if kind_of(self.last_report) in (NO_BROKER, REJECTED):
            return now_ms - self._appointed_ms < _BROKER_MS
        return kind_of(self.last_report) == ACTIVE

    def _on_report(self, sender: int, report: int):
        """As leader, record a `report` from the node with the identity `sender`."""
        if codes.id_of(sender) == self.appointee:
            self.last_report = self._last = report
            self.reported_ms = self.replica.now_ms()
            if kind_of(report) == ACTIVE:
                self._tries = 0

    def status(self):
        """Return the leader's answer to a POLL for GATEWAY_STATUS (see `read_status`)."""
        if self.appointee is None:
            return b""
        return pack(_STATUS, self.appointee, self._channels.home, self._last)

    # The appointee's side.

    def is_appointed(self):
        """Return True if this node is the appointed gateway, and has not been left behind."""
        is_recent = self.replica.now_ms() - self._current_ms < _CUT_OFF_MS
        return is_recent and self._appointed_id() == self.replica.raft.id

    def _send_report(self, report: int, now_ms: int):
        if report == ACTIVE:
            active_s = (self.replica.now_ms() - self._since_ms) // 1000
            report = ACTIVE + min(active_s, _ACTIVE_MAX_S) * _NUMBER
        self._report_due_ms = now_ms + _REPORT_MS
        self.replica.tell(self.replica.raft.leader, admin.ADMIN_GATEWAY_REPORT, report)

    def set_report(self, kind: int, number: int = 0):
        report = kind + number * _NUMBER
        if report != self.own_report:
            self.own_report = report
            self._report_due_ms = 0
            state = "active" if kind == ACTIVE else "not active: error %d, %d" % (kind, number)
            print("raftnow: the MQTT gateway is", state)

    def _advance(self, task: "Iterator[None]", now_ms: int):
        """Run the gateway task until it next yields, and report any failure."""
        try:
            next(task)
            return
        except StopIteration:
            self.own_report = None
        except GatewayError as failure:
            self.set_report(*failure.args)
            self.retry_at_ms = now_ms + _RETRY_MS
        except Exception as error:  # the broker may send anything, and must not stop the node
            print("raftnow: MQTT gateway:", repr(error))
            self.set_report(FAILED)
            self.retry_at_ms = now_ms + _RETRY_MS
        self._task = None

    def run(self):
        """Act as the gateway while this node is appointed.

        This and the methods below are generators that yield while they wait.
        """
        # A node that was offline may wrongly believe that it is still appointed.
        yield from self._catch_up()
        if not self.is_appointed():
            return
        try:
            yield from self._join()
            yield from self._wait(self.is_appointed, _CONNECT_MS)  # the scan has left us behind
            while self.is_appointed():
                yield from self._catch_up()
                yield from self.run_connection()
        finally:
            self._router.leave(self._channels.home)

    def _catch_up(self):
        """Wait until everything that was committed before this call is applied."""
        answers = []
        while answers != [codes.COMMITTED] and self.is_appointed():
            answers.clear()
            self.replica.read(answers.append)
            yield  # yield even if the answer came at once, as it may be BUSY
            while not answers:
                yield

    def _wait(self, is_done: "Callable[[], object]", ms: int):
        """Wait up to `ms` for `is_done()`. Return False on timeout."""
        end_ms = self.replica.now_ms() + ms
        while not is_done():
            if self.replica.now_ms() >= end_ms:
                return False
            yield
        return True

    def _join(self):
        """Join the router's network, and move the cluster to its channel if necessary."""
        router, channels = self._router, self._channels
        for _ in range(2):
            yield from self._search()
            channel = router.settle()
            if channel == channels.home:
                return
            router.leave(channels.home)
            channels.request_move(channel, self.replica.now_ms())
            yield from self._wait(lambda: channels.home == channel, _MOVE_MS)  # noqa: B023
        raise GatewayError(FAR_CHANNEL, channel)

    def _search(self):
        """Scan for the router and join its network. No frames are received during the scan."""
        replica, router = self.replica, self._router
        raft = replica.raft
        is_needed = yield from self._majority_needs_us()
        # If the quorum needs us, this read needs our ack, which resets the leader's quorum timer.
        yield from self._catch_up()
        if not self.is_appointed() or raft.role == codes.LEADER and raft.configuration.majority > 1:
            raise GatewayError(CONNECTING)
        began_ms = replica.now_ms()
        # Leave time for one heartbeat to reach us, and for our ack to reach the leader.
        deaf_max_ms = raft.settings.quorum_ms - 2 * raft.settings.heartbeat_ms
        router.join()
        while not router.is_connected():
            now_ms = replica.now_ms()
            if is_needed and now_ms - max(began_ms, raft.leader_contact_ms) >= deaf_max_ms:
                raise GatewayError(SCAN_ABORTED)
            if now_ms - began_ms >= _ROUTER_MS:
                raise GatewayError(NO_ROUTER, router.failure_reason())
            yield

    def _majority_needs_us(self):
        """Return True unless we overhear a quorum of other voters within an election timeout."""
        raft = self.replica.raft
        configuration = raft.configuration
        if raft.identity not in configuration.voters or configuration.majority == 1:
            return False
        self._neighbours.listen()
        count = self._neighbours.count
        before = {codes.id_of(peer): count(codes.id_of(peer)) for peer in configuration.voters}

        def others_suffice():
            return sum([count(node) != before[node] for node in before]) >= configuration.majority

        return not (yield from self._wait(others_suffice, raft.settings.election_max_ms))

    def run_connection(self):
        """Connect to the broker, and serve the connection until it ends."""
        self._router.make_room()  # for these modules, which stay loaded
        from raftnow.firmware.services.gateway.entities import BrokerConnection
        from raftnow.firmware.services.gateway.mqtt import BrokerRejected

        replica = self.replica
        stream = connection = None
        appointment = self.writer.appointment = self._appointment()
        try:
            stream = self._router.connect(self._settings.broker, self._settings.port)
            if not (yield from self._wait(stream.is_open, _CONNECT_MS)):
                raise OSError("no answer")
            connection = BrokerConnection(replica, self._settings, stream, self.writer)
            # Checking the appointment first ensures that `connection` never sees the result FENCED,
            # so the broker keeps that command for the next gateway.
            while (
                self._appointment() == appointment
                and self.is_appointed()
                and self._router.is_connected()
            ):
                connection.poll(replica.now_ms())
                if connection.is_online and self.own_report != ACTIVE:
                    self._since_ms = replica.now_ms()
                    self.set_report(ACTIVE)
                yield
        except BrokerRejected as error:
            self.set_report(REJECTED, error.args[0])
        except OSError:
            self.set_report(NO_BROKER)
        finally:
            if connection is not None:
                connection.close()
            if stream is not None:
                stream.close()
        if not self._router.is_connected():
            raise GatewayError(NO_ROUTER, self._router.failure_reason())
        if self.is_appointed():
            # Another node may have taken over the session: wait for news of its appointment.
            yield from self._wait(lambda: not self.is_appointed(), _REPORT_MS)


def kind_of(report: int) -> int:
    """Return the kind of `report`, such as ACTIVE."""
    return report % _NUMBER


def read_status(data: bytes):
    """Decode the result of `Gateway.status`.

    Returns:
        (appointed node's id, cluster's channel, kind of report, report's number), or None if `data`
        is empty.

    Raises:
        ValueError: `data` is malformed.
    """
    if not data:
        return None
    try:
        appointee, channel, report = unpack(_STATUS, data)
    except Exception:
        raise ValueError("malformed gateway status: %d bytes" % len(data))
    return appointee, channel, kind_of(report), report // _NUMBER
