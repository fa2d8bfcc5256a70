"""One node at a time connects the cluster with the MQTT broker ("serves" it), so that Home
Assistant needs no host.

The leader names that node in the cluster metadata (raft.sessions). It names another
one if the node is silent, or cannot serve:

    leader                                 node 3
    "3 serves", by an entry of the log --> joins the router's network, connects to the broker
                                       <-- ADMIN_GATEWAY_REPORT, each second: how that goes

A node that joins a router's network hears no other nodes for some seconds. So the leader does not
name itself, unless it is alone, and a voter that the majority needs breaks off its search before
the leader would step down. If the router is on another channel, the cluster moves there.

Each appointment has a new number, and a gateway's writes are fenced by it (raft.sessions): they
count only while that appointment is the latest one in the log.
"""

from struct import pack, unpack

from raftnow.firmware import admin
from raftnow.firmware.config_values import ConfigError, is_decimal, pop_int, pop_string
from raftnow.firmware.metadata import GATEWAY, with_field
from raftnow.raft import message as codes
from raftnow.raft.core import Busy
from raftnow.raft.kvstore import check_key
from raftnow.raft.message import const
from raftnow.raft.sessions import metadata_fence

# What a node reports, each with another number.
ACTIVE = const(0)  # for how many seconds, 48 days at most
NO_ROUTER = const(1)  # MicroPython's status of the Wi-Fi
FAR_CHANNEL = const(2)  # the router's channel
NO_BROKER = const(3)
REJECTED = const(4)  # by the broker: MQTT's reason code
FAILED = const(5)  # by an unexpected error
TRIES = const(6)
NEEDED = const(7)  # it broke off its search for the router, as the majority needs it

_STATUS = "<BBI"
_APPOINTMENTS = const(1 << 22)  # then the numbers repeat: an appointment has 30 bits
_POLL_MS = const(100)
_REPORT_MS = const(1000)
_ACTIVE_MAX_S = const((1 << 22) - 1)  # a report has 30 bits, 8 of them for its kind
_SILENT_MS = const(1000)  # the node was not heard for this time: name another one
_MUTE_MS = const(4000)  # it is heard, and has not reported for this time: name another one
_JOIN_MS = const(10_000)  # a node that was just named has this time for its first report
_BROKER_MS = const(60_000)  # after this time without the broker, another node may reach it
_CUT_OFF_MS = const(1500)  # after this time without a leader, another node may serve
_ROUTER_MS = const(5000)
_MOVE_MS = const(10_000)
_CONNECT_MS = const(3000)
_PAUSES = const(5)  # pauses between nodes that try in vain grow 5 times: 0, 1, 3, 7, 15, 31 s
_AGAIN_MS = const(60_000)  # until a node tries again: by then, the others have tried


class GatewaySettings:
    """The settings under `gateway`. `wifi`, `wifi_password`: of the router; `broker`: its IP
    address; `port`; `user`, `password`: of the broker; `entities`: {key: {option: value}}, with
    the options of Home Assistant, and `component`; `cluster_name`: the cluster's name. Raises
    ConfigError."""

    def __init__(self, values, cluster_name):
        self.cluster_name = cluster_name
        if not isinstance(values, dict):
            raise ConfigError("gateway is a table")
        values = dict(values)
        self.wifi = pop_string(values, "wifi", 1, 32)
        self.wifi_password = pop_string(values, "wifi_password", 8, 63, "")
        self.broker = pop_string(values, "broker", 1, 63)
        parts = self.broker.split(".")
        if len(parts) != 4 or not all([is_decimal(part) and int(part) < 256 for part in parts]):
            what = (
                "broker is an address in numbers, like 192.168.1.5, not %r: boards look up no names"
            )
            raise ConfigError(what % self.broker)
        self.port = pop_int(values, "port", 1, 65535, 1883)
        if self.port == 8883:
            raise ConfigError("port 8883 encrypts, for which boards lack the memory: use 1883")
        self.user = pop_string(values, "user", 1, 64, "")
        self.password = pop_string(values, "password", 1, 64, "")
        self.entities = {}
        entities = values.pop("entities", {})
        for name in entities if isinstance(entities, dict) else [entities]:
            key = int(name) if isinstance(name, str) and is_decimal(name) else name
            if name is entities or not isinstance(entities[name], dict):
                raise ConfigError("entities has a table for each key: [gateway.entities.lamp]")
            try:
                check_key(key)
            except ValueError as error:
                raise ConfigError("entities: %s" % error)
            component = entities[name].get("component", "sensor")  # it becomes part of a topic
            if not isinstance(component, str) or not component.replace("_", "").isalpha():
                what = "entities: component is a name like switch or binary_sensor, not %r"
                raise ConfigError(what % (component,))
            self.entities[key] = entities[name]
        for name in values:
            raise ConfigError("unknown setting %r of gateway" % name)


class GatewayError(Exception):
    """This node cannot serve. The arguments are a kind of report, and its other number."""


class GatewayWriter:
    """Proposes the gateway's writes. It outlives the connections to the broker, so that a new
    connection can wait for the last write of the previous one, and does not overtake it.

    Attributes:
        appointment: The appointment that writes are fenced by.
        result: The result code of the last write; None while it is under way.
    """

    def __init__(self, replica) -> None:
        self._replica = replica
        self.appointment = 0
        self.result: int | None = codes.COMMITTED

    def write(self, command: bytes) -> None:
        """Propose `command`. Call this only while `result` is not None."""
        self.result = None
        self._replica.propose(command, self._on_result, metadata_fence(GATEWAY, self.appointment))

    def _on_result(self, code: int, index: int, term: int) -> None:
        self.result = code


class Gateway:
    """One node's part in serving the broker. It runs between the steps of the driver.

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
        # While this node is named.
        self._task = None  # the generator `_run`
        self._again_ms = 0  # when it tries again
        self._since_ms = None  # when it began to serve
        self._own_report = None  # its report to the leader: kind, and the other number << 8
        self._report_due_ms = 0  # when that is sent again
        self._leader_seen_ms = 0  # when there was last a leader
        # While this node leads.
        self._appointee = None  # id of the node that is named; None: we do not lead
        self._appointed_ms = 0
        self._last_contact_ms = 0  # when that node was last heard
        self._reported_ms = 0  # when it last reported
        self._last_report = None  # its last report
        self._last = TRIES  # the last report of any node
        self._tries = 0  # how many nodes were named in vain

    def poll(self, now_ms):
        """Do what is due. Call this often; it never waits."""
        raft = self._replica.raft
        if self._task is not None:
            self._advance(self._task, now_ms)
        if now_ms < self._due_ms:
            return
        self._due_ms = now_ms + _POLL_MS
        if raft.leader != codes.NOBODY:
            self._leader_seen_ms = now_ms
        if raft.role != codes.LEADER:
            self._appointee = None
        elif raft.is_current():
            self._appoint(raft, now_ms)
        if self._task is None:
            if not self.is_appointed():
                self._own_report = None
                self._again_ms = 0
            elif now_ms >= self._again_ms:
                self._task = self._run()
        if self._own_report is not None and now_ms >= self._report_due_ms:
            self._send_report(raft, now_ms)

    def _appointment(self) -> int:
        """The latest appointment that this node has applied; 0: there was none."""
        return self._replica.raft.sessions.metadata[GATEWAY]

    # The leader.

    def _appoint(self, raft, now_ms):
        """Leader: name a node if none serves."""
        server = self._appointment() & 0xFF
        if self._appointee is None:  # we have just become the leader: believe that it serves
            self._appointee, self._last_report = server, ACTIVE
            self._last_contact_ms = self._reported_ms = now_ms
            self._appointed_ms = now_ms - _JOIN_MS
            self._tries = 0
            self._last = TRIES
        members = raft.configuration.voters + raft.configuration.learners
        able = sorted([peer & 0xFF for peer in members if raft.is_recently_active(peer)])
        if server in able or server == raft.id:
            self._last_contact_ms = now_ms
        if server and self._is_appointee_healthy(now_ms):
            return
        if not able and raft.configuration.majority == 1:
            able = [raft.id]  # there are no others who would miss their leader
        pause_ms = ((1 << min(self._tries, _PAUSES)) - 1) * 1000
        if not able or now_ms - self._appointed_ms < pause_ms:
            return
        chosen = ([peer for peer in able if peer > server] + able)[0]
        if chosen != server:
            number = ((self._appointment() >> 8) + 1) % _APPOINTMENTS
            metadata = with_field(raft.sessions.metadata, GATEWAY, chosen | number << 8)
            try:
                self._replica.for_update().propose_metadata(metadata)
            except Busy:
                return
        self._appointee, self._appointed_ms, self._last_report = chosen, now_ms, None
        self._tries += 1
        if self._last & 0xFF == ACTIVE:
            self._last = TRIES

    def _is_appointee_healthy(self, now_ms):
        """True if the named node serves, or if another one would not do better."""
        if self._last_report is None:
            return now_ms - self._appointed_ms < _JOIN_MS
        if now_ms - self._last_contact_ms >= _SILENT_MS or now_ms - self._reported_ms >= _MUTE_MS:
            return False
        if self._last_report & 0xFF in (NO_BROKER, REJECTED):
            return now_ms - self._appointed_ms < _BROKER_MS
        return self._last_report & 0xFF == ACTIVE

    def on_report(self, peer, report):
        """Leader: node `peer` (id) reports `report`."""
        if peer == self._appointee:
            self._last_report = self._last = report
            self._reported_ms = self._replica.now_ms()
            if report & 0xFF == ACTIVE:
                self._tries = 0

    def status(self):
        """The leader's answer to a POLL for GATEWAY_STATUS: see `read_status`."""
        if self._appointee is None:
            return b""
        return pack(_STATUS, self._appointee, self._channels.home, self._last)

    # The node that is named.

    def is_appointed(self):
        """True if this node is to serve, as far as it knows."""
        raft = self._replica.raft
        is_led = self._replica.now_ms() - self._leader_seen_ms < _CUT_OFF_MS
        return is_led and self._appointment() & 0xFF == raft.id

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
            what = "active" if kind == ACTIVE else "not active: error %d, %d" % (kind, number)
            print("raftnow: the MQTT gateway is", what)

    def _advance(self, task, now_ms):
        """Do the next part of the task."""
        try:
            next(task)
            return
        except StopIteration:
            self._own_report = None
        except GatewayError as failure:
            self._set_report(*failure.args)
            self._again_ms = now_ms + _AGAIN_MS
        except Exception as error:  # the broker may send anything, and must not stop the node
            print("raftnow: MQTT gateway:", repr(error))
            self._set_report(FAILED)
            self._again_ms = now_ms + _AGAIN_MS
        self._task = None

    def _run(self):
        """Serve while this node is named. A generator that yields while it waits, as are those
        below."""
        # A node that was off may believe that it is still named.
        yield from self._catch_up()
        if not self.is_appointed():
            return
        try:
            yield from self._join()
            while self.is_appointed():
                yield from self._catch_up()
                yield from self._run_connection()
        finally:
            self._since_ms = None
            self._router.leave(self._channels.home)

    def _catch_up(self):
        """Apply all that was committed before now."""
        answers = []
        while answers != [codes.COMMITTED] and self.is_appointed():
            answers.clear()
            self._replica.read(answers.append)
            yield  # even if the answer is there: it may be BUSY
            while not answers:
                yield

    def _wait(self, is_done, ms):
        """Wait until `is_done()`, at most `ms`; True if it is done."""
        end_ms = self._replica.now_ms() + ms
        while not is_done():
            if self._replica.now_ms() >= end_ms:
                return False
            yield
        return True

    def _join(self):
        """Join the router's network, and have the cluster on its channel."""
        router, channels = self._router, self._channels
        for _ in range(2):
            yield from self._search()
            channel = router.settle()
            if channel == channels.home:
                return
            router.leave(channels.home)
            channels.call(channel, self._replica.now_ms())
            yield from self._wait(lambda: channels.home == channel, _MOVE_MS)  # noqa: B023
        raise GatewayError(FAR_CHANNEL, channel)

    def _search(self):
        """Find the router and join its network. This node is deaf until it has found it."""
        replica, router = self._replica, self._router
        raft = replica.raft
        is_needed = yield from self._majority_needs_us()
        # If the majority needs us, this read needs our ack: the leader's quorum timer starts anew.
        yield from self._catch_up()
        if not self.is_appointed() or raft.role == codes.LEADER and raft.configuration.majority > 1:
            raise GatewayError(TRIES)
        began_ms = replica.now_ms()
        # After that, one heartbeat has to reach us, and our ack the leader.
        deaf_max_ms = raft.settings.quorum_ms - 2 * raft.settings.heartbeat_ms
        router.join()
        while not router.is_connected():
            now_ms = replica.now_ms()
            if is_needed and now_ms - max(began_ms, raft.leader_contact_ms) >= deaf_max_ms:
                raise GatewayError(NEEDED)
            if now_ms - began_ms >= _ROUTER_MS:
                raise GatewayError(NO_ROUTER, router.failure_reason())
            yield

    def _majority_needs_us(self):
        """True unless we overhear a majority of the other voters within an election timeout."""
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
        """Connect to the broker, and stay until the connection ends."""
        from raftnow.firmware.gateway.entities import BrokerConnection
        from raftnow.firmware.gateway.mqtt import BrokerRejected

        replica = self._replica
        stream = None
        appointment = self._writer.appointment = self._appointment()
        try:
            stream = self._router.connect(self._settings.broker, self._settings.port)
            if not (yield from self._wait(stream.is_open, _CONNECT_MS)):
                raise OSError("no answer")
            connection = BrokerConnection(
                replica, self._neighbours, self._settings, stream, self._writer
            )
            # So `connection` never sees the result FENCED: the broker keeps that change for the
            # next one.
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
            if stream is not None:
                stream.close()
        if not self._router.is_connected():
            raise GatewayError(NO_ROUTER, self._router.failure_reason())
        if self.is_appointed():
            # Another node may be connected already: wait until we hear that it was named.
            yield from self._wait(lambda: not self.is_appointed(), _REPORT_MS)


def read_status(data):
    """(named node, channel of the cluster, kind of its report, the report's other number) from
    what `Gateway.status` returns; None if no node is named. Raises ValueError if `data` is
    damaged."""
    if not data:
        return None
    try:
        server, channel, report = unpack(_STATUS, data)
    except Exception:
        raise ValueError("not about the MQTT broker: %d bytes" % len(data))
    return server, channel, report & 0xFF, report >> 8
