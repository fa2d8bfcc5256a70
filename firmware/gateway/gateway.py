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

from raftnow.firmware import admin
from raftnow.firmware.config_values import ConfigError, is_decimal, pop_int, pop_string
from raftnow.firmware.metadata import GATEWAY, with_field
from raftnow.raft import message as codes
from raftnow.raft.core import Busy
from raftnow.raft.message import const
from raftnow.raft.sessions import metadata_fence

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
# Appointment numbers wrap here, so that an appointment fits in 30 bits.
_APPOINTMENTS = const(1 << 22)
_POLL_MS = const(100)
_REPORT_MS = const(1000)
_ACTIVE_MAX_S = const((1 << 22) - 1)  # a report has 30 bits, 8 of them for its kind
_SILENT_MS = const(1000)  # replace a gateway that is unreachable for this long
_MUTE_MS = const(4000)  # replace a gateway that is reachable, but has not reported for this long
_JOIN_MS = const(10_000)  # time allowed for a new gateway's first report
_BROKER_MS = const(60_000)  # replace a gateway that cannot connect to the broker for this long
_CUT_OFF_MS = const(1500)  # resign after this long behind the cluster; an election is shorter
_ROUTER_MS = const(5000)
_MOVE_MS = const(10_000)
_CONNECT_MS = const(3000)
_PAUSES = const(5)  # the backoff between failed appointments grows 5 times: 0, 1, 3, 7, 15, 31 s
_RETRY_MS = const(60_000)  # delay before a failed node retries, so that the others can try first


class GatewaySettings:
    """The validated settings of the `gateway` table.

    Attributes:
        cluster_name: The cluster's name.
        wifi, wifi_password: The SSID and password of the router's network.
        broker, port: The broker's IP address and port.
        user, password: The credentials for the broker.
        entities: {key, or prefix followed by "*": {option: value}}, with Home Assistant's options,
            `component` and `exclude`. Only the host checks them (host_ui.client.cluster_schema).

    Raises:
        ConfigError: A setting is missing, invalid or unknown.
    """

    def __init__(self, values, cluster_name):
        self.cluster_name = cluster_name
        if not isinstance(values, dict):
            raise ConfigError("gateway must be a table")
        values = dict(values)
        self.wifi = pop_string(values, "wifi", 1, 32)
        self.wifi_password = pop_string(values, "wifi_password", 8, 63, "")
        self.broker = pop_string(values, "broker", 1, 63)
        parts = self.broker.split(".")
        if len(parts) != 4 or not all([is_decimal(part) and int(part) < 256 for part in parts]):
            text = "broker must be an IP address, like 192.168.1.5, not %r: boards do not use DNS"
            raise ConfigError(text % self.broker)
        self.port = pop_int(values, "port", 1, 65535, 1883)
        if self.port == 8883:
            raise ConfigError("port 8883 needs TLS, for which boards lack the memory: use 1883")
        self.user = pop_string(values, "user", 1, 64, "")
        self.password = pop_string(values, "password", 1, 64, "")
        self.entities = values.pop("entities", {})
        for name in values:
            raise ConfigError("unknown setting %r of gateway" % name)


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

    def __init__(self, replica) -> None:
        self._replica = replica
        self.appointment = 0
        self.result: int | None = codes.COMMITTED

    def write(self, command: bytes) -> None:
        """Propose `command`. Call this only while `result` is not None."""
        self.result = None
        self._replica.propose(command, self._on_result, metadata_fence(GATEWAY, self.appointment))

    def _on_result(self, code: int, index: int, term: int, output: int) -> None:
        self.result = code


class Gateway:
    """One node's gateway logic, as leader and as appointee. It runs between driver steps.

    Args:
        replica: A firmware.replica.Replica.
        channels: A firmware.radio.channels.Channels.
        neighbours: A firmware.radio.neighbours.Neighbours.
        settings: A GatewaySettings.
        router: A firmware.gateway.wifi.Router, or a simulated one.
    """

    def __init__(self, replica, channels, neighbours, settings, router):
        self._replica = replica
        self._channels = channels
        self._neighbours = neighbours
        self._settings = settings
        self._router = router
        self._writer = GatewayWriter(replica)
        self._due_ms = 0
        # State while this node is appointed.
        self._task = None  # the generator `_run`
        self._retry_at_ms = 0  # when to retry after a failure
        self._since_ms = None  # when it became active
        self._own_report = None  # its report to the leader: kind | number << 8
        self._report_due_ms = 0  # when to resend that report
        self._current_ms = 0  # when its store was last known to be current
        # State while this node is the leader.
        self._appointee = None  # id of the appointed node; None if we are not the leader
        self._appointed_ms = 0
        self._last_contact_ms = 0  # when that node was last reachable
        self._reported_ms = 0  # when it last reported
        self._last_report = None  # its last report
        self._last = CONNECTING  # the last report from any node
        self._tries = 0  # appointments since a gateway was last active

    def poll(self, now_ms):
        """Advance the gateway without blocking. Call this after each driver step."""
        raft = self._replica.raft
        if self._task is not None:
            self._advance(self._task, now_ms)
        if now_ms < self._due_ms:
            return
        self._due_ms = now_ms + _POLL_MS
        if self._replica.is_current():
            self._current_ms = now_ms
        if raft.role != codes.LEADER:
            self._appointee = None
        elif raft.is_current():
            self._appoint(raft, now_ms)
        if self._task is None:
            if self._appointment() & 0xFF != raft.id:  # not `is_appointed`: a scan cuts us off
                self._own_report = None
                self._retry_at_ms = 0
            elif now_ms >= self._retry_at_ms and self.is_appointed():
                self._task = self._run()
        if self._own_report is not None and now_ms >= self._report_due_ms:
            self._send_report(raft, now_ms)

    def _appointment(self) -> int:
        """Return the latest appointment that this node has applied, or 0 if there is none."""
        return self._replica.raft.sessions.metadata[GATEWAY]

    # The leader's side.

    def _appoint(self, raft, now_ms):
        """As leader, appoint a new gateway unless the current one is healthy."""
        appointee = self._appointment() & 0xFF
        if self._appointee is None:  # newly elected: assume that the gateway is active
            self._appointee, self._last_report = appointee, ACTIVE
            self._last_contact_ms = self._reported_ms = now_ms
            self._appointed_ms = now_ms - _JOIN_MS
            self._tries = 0
            self._last = CONNECTING
        members = raft.configuration.voters + raft.configuration.learners
        reachable = sorted([peer & 0xFF for peer in members if raft.is_recently_active(peer)])
        if appointee in reachable or appointee == raft.id:
            self._last_contact_ms = now_ms
        if appointee and self._is_appointee_healthy(now_ms):
            return
        if not reachable and raft.configuration.majority == 1:
            reachable = [raft.id]  # alone, so no follower can miss its heartbeats
        pause_ms = ((1 << min(self._tries, _PAUSES)) - 1) * 1000
        if not reachable or now_ms - self._appointed_ms < pause_ms:
            return
        chosen = ([peer for peer in reachable if peer > appointee] + reachable)[0]
        if chosen != appointee:
            number = ((self._appointment() >> 8) + 1) % _APPOINTMENTS
            metadata = with_field(raft.sessions.metadata, GATEWAY, chosen | number << 8)
            try:
                self._replica.for_update().propose_metadata(metadata)
            except Busy:
                return
        self._appointee, self._appointed_ms, self._last_report = chosen, now_ms, None
        self._tries += 1
        if self._last & 0xFF == ACTIVE:
            self._last = CONNECTING

    def _is_appointee_healthy(self, now_ms):
        """Return True if the appointee is active, or if another node would do no better."""
        if self._last_report is None:
            return now_ms - self._appointed_ms < _JOIN_MS
        if now_ms - self._last_contact_ms >= _SILENT_MS or now_ms - self._reported_ms >= _MUTE_MS:
            return False
        if self._last_report & 0xFF in (NO_BROKER, REJECTED):
            return now_ms - self._appointed_ms < _BROKER_MS
        return self._last_report & 0xFF == ACTIVE

    def on_report(self, peer, report):
        """As leader, record a `report` from the node with id `peer`."""
        if peer == self._appointee:
            self._last_report = self._last = report
            self._reported_ms = self._replica.now_ms()
            if report & 0xFF == ACTIVE:
                self._tries = 0

    def status(self):
        """Return the leader's answer to a POLL for GATEWAY_STATUS (see `read_status`)."""
        if self._appointee is None:
            return b""
        return pack(_STATUS, self._appointee, self._channels.home, self._last)

    # The appointee's side.

    def is_appointed(self):
        """Return True if this node is the appointed gateway, and has not been left behind."""
        is_recent = self._replica.now_ms() - self._current_ms < _CUT_OFF_MS
        return is_recent and self._appointment() & 0xFF == self._replica.raft.id

    def _send_report(self, raft, now_ms):
        report = self._own_report
        if report == ACTIVE:
            active_s = (self._replica.now_ms() - self._since_ms) // 1000
            report = ACTIVE | min(active_s, _ACTIVE_MAX_S) << 8
        self._report_due_ms = now_ms + _REPORT_MS
        if raft.role == codes.LEADER:
            self.on_report(raft.id, report)
        elif raft.leader != codes.NOBODY:
            message = self._replica.for_update().outbox.add(
                codes.ADMIN_REQUEST, raft.leader, raft.term
            )
            message.request = 0
            message.operation = admin.ADMIN_GATEWAY_REPORT
            message.argument = report

    def _set_report(self, kind, number=0):
        report = kind | number << 8
        if report != self._own_report:
            self._own_report = report
            self._report_due_ms = 0
            state = "active" if kind == ACTIVE else "not active: error %d, %d" % (kind, number)
            print("raftnow: the MQTT gateway is", state)

    def _advance(self, task, now_ms):
        """Run the gateway task until it next yields, and report any failure."""
        try:
            next(task)
            return
        except StopIteration:
            self._own_report = None
        except GatewayError as failure:
            self._set_report(*failure.args)
            self._retry_at_ms = now_ms + _RETRY_MS
        except Exception as error:  # the broker may send anything, and must not stop the node
            print("raftnow: MQTT gateway:", repr(error))
            self._set_report(FAILED)
            self._retry_at_ms = now_ms + _RETRY_MS
        self._task = None

    def _run(self):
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
                yield from self._run_connection()
        finally:
            self._since_ms = None
            self._router.leave(self._channels.home)

    def _catch_up(self):
        """Wait until everything that was committed before this call is applied."""
        answers = []
        while answers != [codes.COMMITTED] and self.is_appointed():
            answers.clear()
            self._replica.read(answers.append)
            yield  # yield even if the answer came at once, as it may be BUSY
            while not answers:
                yield

    def _wait(self, is_done, ms):
        """Wait up to `ms` for `is_done()`. Return False on timeout."""
        end_ms = self._replica.now_ms() + ms
        while not is_done():
            if self._replica.now_ms() >= end_ms:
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
            channels.request_move(channel, self._replica.now_ms())
            yield from self._wait(lambda: channels.home == channel, _MOVE_MS)  # noqa: B023
        raise GatewayError(FAR_CHANNEL, channel)

    def _search(self):
        """Scan for the router and join its network. No frames are received during the scan."""
        replica, router = self._replica, self._router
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
        raft = self._replica.raft
        configuration = raft.configuration
        if raft.identity not in configuration.voters or configuration.majority == 1:
            return False
        self._neighbours.listen()
        count = self._neighbours.count
        before = {peer & 0xFF: count(peer & 0xFF) for peer in configuration.voters}

        def others_suffice():
            return sum([count(node) != before[node] for node in before]) >= configuration.majority

        return not (yield from self._wait(others_suffice, raft.settings.election_max_ms))

    def _run_connection(self):
        """Connect to the broker, and serve the connection until it ends."""
        from raftnow.firmware.gateway.entities import BrokerConnection
        from raftnow.firmware.gateway.mqtt import BrokerRejected

        replica = self._replica
        stream = connection = None
        appointment = self._writer.appointment = self._appointment()
        try:
            stream = self._router.connect(self._settings.broker, self._settings.port)
            if not (yield from self._wait(stream.is_open, _CONNECT_MS)):
                raise OSError("no answer")
            connection = BrokerConnection(replica, self._settings, stream, self._writer)
            # Checking the appointment first ensures that `connection` never sees the result FENCED,
            # so the broker keeps that command for the next gateway.
            while (
                self._appointment() == appointment
                and self.is_appointed()
                and self._router.is_connected()
            ):
                connection.poll(replica.now_ms())
                if connection.is_online and self._own_report != ACTIVE:
                    self._since_ms = replica.now_ms()
                    self._set_report(ACTIVE)
                yield
        except BrokerRejected as error:
            self._set_report(REJECTED, error.args[0])
        except OSError:
            self._set_report(NO_BROKER)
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


def read_status(data):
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
    return appointee, channel, report & 0xFF, report >> 8
