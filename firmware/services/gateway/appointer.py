"""The MQTT gateway: one node at a time connects to the broker, so Home Assistant needs no host.

The leader appoints the active gateway in the cluster metadata (raft.sessions). It appoints another
node if that one is silent or reports a failure:

    leader                                 node 3
    log entry: "3 is the gateway"      --> joins the router's network, connects to the broker
                                       <-- ADMIN_GATEWAY_REPORT with its state, every second

While a node joins a Wi-Fi network, it receives no frames for a few seconds. So the leader appoints
itself only if it is alone. If no other node may be the gateway, it transfers its leadership.
A gateway that wins an election tries once to transfer the leadership.

Each appointment has a new number, which fences the gateway's writes (raft.sessions): they take
effect only while that appointment is the latest one in the log.
"""

from struct import pack, unpack

from raftnow.firmware.node import admin
from raftnow.firmware.node.metadata import GATEWAY
from raftnow.firmware.services.wifi_turns import backoff_ms
from raftnow.raft import message as codes
from raftnow.raft.core import Busy
from raftnow.raft.message import const

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence

    from raftnow.firmware.interfaces import RaftView
    from raftnow.firmware.node.replica import Replica
    from raftnow.firmware.services.channels import Channels

# The reason codes with which an MQTT 3 broker and a later one reject the protocol version.
NO_MQTT_5 = (0x01, 0x84)

# The kinds of report. Each carries one number, as described here.
ACTIVE = const(0)  # seconds since it became active, capped at 48 days
NO_ROUTER = const(1)  # MicroPython's WLAN status
FAR_CHANNEL = const(2)  # the router's channel
NO_BROKER = const(3)
REJECTED = const(4)  # rejected by the broker: the MQTT reason code
FAILED = const(5)  # an unexpected error
CONNECTING = const(6)  # no gateway is active yet
SCAN_ABORTED = const(7)  # the scan for the router was aborted, because the quorum needs this node
NO_NODE = const(8)  # no node that may be the gateway is reachable

_STATUS = "<BBI"
# A report is its kind + number * NUMBER, and an appointment is a node id + number * NUMBER.
NUMBER = const(256)
# Appointment numbers wrap here, so that an appointment fits in 30 bits.
_APPOINTMENTS = const(1 << 22)
_REVIEW_MS = const(100)
SILENT_MS = const(1000)  # replace a gateway that is unreachable for this long
_MUTE_MS = const(4000)  # replace a gateway that is reachable, but has not reported for this long
_JOIN_MS = const(10_000)  # time allowed for a new gateway's first report
_BROKER_MS = const(60_000)  # replace a gateway that cannot connect to the broker for this long


class Appointer:
    """The leader's side of the gateway. It is all that a node loads if it may not be the gateway.

    Args:
        replica: The node's replica.
        channels: The service that moves the cluster to another channel.
        nodes: The ids of the nodes that may be the gateway. If it is empty, any node may.
    """

    due_ms = wakes_on = 0

    def __init__(self, replica: "Replica", channels: "Channels", nodes: "Sequence[int]") -> None:
        self.replica = replica
        self._channels = channels
        self._nodes = nodes
        self.appointee = None  # id of the appointed node; None if we are not the leader
        self._appointed_ms = 0
        self.last_contact_ms = 0  # when that node was last reachable
        self.reported_ms = 0  # when it last reported
        self.last_report = None  # its last report
        self._last = CONNECTING  # the last report from any node
        self._tries = 0  # appointments and transfers since a gateway was active, or another led
        replica.on_poll(admin.GATEWAY_STATUS, self.status)
        replica.on_admin(admin.ADMIN_GATEWAY_REPORT, self._on_report)

    def tick(self, now_ms: int) -> int:
        """As leader, review the appointment. Return when to do that again (ms)."""
        raft = self.replica.raft
        if raft.role != codes.LEADER:
            self.appointee = None
            if raft.leader != codes.NOBODY:
                self._tries = 0
        elif raft.is_current():
            self._appoint(raft, now_ms)
        return now_ms + _REVIEW_MS

    def _appointment(self) -> int:
        """Return the latest appointment that this node has applied, or 0 if there is none."""
        return self.replica.metadata()[GATEWAY]

    def _appointed_id(self) -> int:
        """Return the id of the node that it names."""
        return self._appointment() % NUMBER

    def _appoint(self, raft: "RaftView", now_ms: int) -> None:
        """As leader, appoint a new gateway unless the current one is healthy."""
        appointee = self._appointed_id()
        if self.appointee is None:  # newly elected: assume that the gateway is active
            self.appointee, self.last_report = appointee, ACTIVE
            self.last_contact_ms = self.reported_ms = now_ms
            self._last = CONNECTING
            if not self._tries:  # otherwise no other node has led since, and perhaps none can
                self._appointed_ms = now_ms - _JOIN_MS
            if not self._tries and appointee == raft.id:
                self._tries = 1
                self.replica.transfer_leadership()  # an ESP32's heap is too small for both jobs
        members = raft.configuration.voters + raft.configuration.learners
        reachable = sorted([codes.id_of(peer) for peer in members if raft.is_recently_active(peer)])
        if appointee in reachable or appointee == raft.id:
            self.last_contact_ms = now_ms
        if appointee and self.is_appointee_healthy(now_ms):
            return
        if now_ms - self._appointed_ms < backoff_ms(self._tries):
            return
        eligible = [peer for peer in reachable if self._is_eligible(peer)]
        if eligible:
            self._choose(eligible, now_ms)
        elif not self._is_eligible(raft.id):
            self._last = NO_NODE
        elif raft.configuration.majority == 1:
            self._choose([raft.id], now_ms)  # no voter can miss its heartbeats
        elif reachable:
            self._appointed_ms = now_ms
            self._tries += 1
            self.replica.transfer_leadership()  # the next leader appoints this node

    def _is_eligible(self, node_id: int) -> bool:
        return not self._nodes or node_id in self._nodes

    def _choose(self, eligible: list[int], now_ms: int) -> None:
        """Appoint the node of the sorted list `eligible` that follows the present appointee."""
        appointee = self._appointed_id()
        chosen = ([peer for peer in eligible if peer > appointee] + eligible)[0]
        if chosen != appointee:
            number = (self._appointment() // NUMBER + 1) % _APPOINTMENTS
            try:
                self.replica.set_metadata({GATEWAY: chosen + number * NUMBER})
            except Busy:
                return
        self.appointee, self._appointed_ms, self.last_report = chosen, now_ms, None
        self._tries += 1
        if kind_of(self._last) in (ACTIVE, NO_NODE):
            self._last = CONNECTING

    def is_appointee_healthy(self, now_ms: int) -> bool:
        """Return True if the appointee is active, or if another node would do no better."""
        if self.last_report is None:
            return now_ms - self._appointed_ms < _JOIN_MS
        if now_ms - self.last_contact_ms >= SILENT_MS or now_ms - self.reported_ms >= _MUTE_MS:
            return False
        if kind_of(self.last_report) in (NO_BROKER, REJECTED):
            return now_ms - self._appointed_ms < _BROKER_MS
        return kind_of(self.last_report) == ACTIVE

    def _on_report(self, sender: int, report: int) -> None:
        """As leader, record a `report` from the node with the identity `sender`."""
        if codes.id_of(sender) != self.appointee:
            return
        self.last_report = self._last = report
        self.reported_ms = self.replica.now_ms()
        if kind_of(report) == ACTIVE:
            self._tries = 0

    def status(self) -> bytes:
        """Return the leader's answer to a POLL for GATEWAY_STATUS (see `read_status`)."""
        if self.appointee is None:
            return b""
        return pack(_STATUS, self.appointee, self._channels.home, self._last)


def kind_of(report: int) -> int:
    """Return the kind of `report`, such as ACTIVE."""
    return report % NUMBER


def read_status(data: bytes) -> tuple[int, int, int, int] | None:
    """Decode the result of `Appointer.status`.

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
    return appointee, channel, kind_of(report), report // NUMBER
