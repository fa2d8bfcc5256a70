"""The MQTT gateway: one node at a time connects to the broker, so Home Assistant needs no host.

The leader appoints the active gateway in the cluster metadata (raft.state.sessions). While nobody
is appointed, all nodes that may be the gateway look for the router, which needs no log entry:

    leader                                 node 3
    log entry: "there is no gateway"   --> joins the router's network (firmware.wifi.station)
                                       <-- ADMIN_WIFI_REPORT: JOINED
    log entry: "3 is the gateway"      --> connects to the broker
                                       <-- ADMIN_GATEWAY_REPORT with its state, every second

The leader dismisses a gateway that is silent or reports a failure. An ESP32's heap is too small for
a node to be both leader and gateway. So the leader prefers to appoint another node, and yields its
leadership if it is the gateway itself.

Each appointment has a new number, which fences the gateway's writes (raft.state.sessions): they
take effect only while that appointment is the latest one in the log.
"""

from struct import pack, unpack

from raftnow.firmware.node import admin
from raftnow.firmware.node.metadata import GATEWAY
from raftnow.firmware.wifi.wifi_reports import ELSEWHERE, JOINED, LOST, NOT_FOUND, STATES
from raftnow.raft.core import Busy
from raftnow.raft.wire import message as codes
from raftnow.raft.wire.message import const

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence

    from raftnow.firmware.interfaces import GatewayStatus, RaftView
    from raftnow.firmware.node.replica import Replica
    from raftnow.firmware.services.channels import Channels
    from raftnow.firmware.wifi.wifi_reports import WifiReports

# A broker rejects MQTT 5 with one of these codes: the first is from MQTT 3, the second from later
# versions.
NO_MQTT_5 = (0x01, 0x84)

# The kinds of report. The first four also carry a number.
ACTIVE = const(0)  # The number is the seconds since the gateway became active, capped at 48 days.
NO_ROUTER = const(1)  # The number is the Wi-Fi failure code (firmware.wifi.wifi_reports).
NO_BROKER = const(2)  # The number is UNKNOWN_NAME, or 0 if the broker does not answer.
# The number is the MQTT reason code with which the broker rejected the gateway.
REJECTED = const(3)
FAILED = const(4)  # an unexpected error
CONNECTING = const(5)  # No gateway is active yet.
NO_NODE = const(6)  # Every node that could be the gateway is unreachable.
UNKNOWN_NAME = const(1)

_STATUS = "<BBI"
# Reports and appointments each pack two fields into an integer, as `low + high * NUMBER`. In a
# report, `low` is the kind, and `high` is the report's number. In an appointment, `low` is the
# node's id, and `high` is a serial number.
NUMBER = const(256)
# Appointment numbers wrap here, so that an appointment fits in 30 bits.
_APPOINTMENTS = const(1 << 22)
_REVIEW_MS = const(100)
SILENT_MS = const(1000)  # Replace a gateway that is unreachable for this long.
# A gateway that is reachable is replaced if it has not reported for this long.
_NO_REPORT_MS = const(4000)
# A gateway that reports FAILED is replaced, but no sooner than this long after its appointment.
_FAILED_MS = const(10_000)
# Before a failed gateway is appointed again, other nodes get this long to join the Wi-Fi.
_OTHERS_FIRST_MS = const(15_000)
# A leader that has joined the Wi-Fi waits this long for a follower to join, before it appoints
# itself.
_FOLLOWERS_FIRST_MS = const(2500)
_BROKER_MS = const(60_000)  # Replace a gateway that cannot connect to the broker for this long.


class Appointer:
    """The leader's side of the gateway. A node that cannot be the gateway loads only this part.

    Args:
        replica: The node's replica.
        channels: The service that knows the cluster's channel.
        reports: The states of the nodes' Wi-Fi.
        nodes: The ids of the nodes that may be the gateway. If it is empty, any node may.
    """

    due_ms = 0
    wakes_on = 0

    def __init__(
        self,
        replica: Replica,
        channels: Channels,
        reports: WifiReports,
        nodes: Sequence[int],
    ) -> None:
        self.replica = replica
        self._channels = channels
        self._reports = reports
        self._nodes = nodes
        # On the leader, this is the id of the appointed node, or NOBODY. On other nodes, it is
        # None.
        self.appointee = None
        self._appointed_ms = 0
        self._contact_ms = 0  # when the appointee was last reachable
        self._reported_ms = 0  # when the appointee last reported
        # When the appointee was last active. Until it becomes active, this is when it was
        # appointed.
        self._active_ms = 0
        # The appointee's last report. If there is no appointee, the report gives the reason.
        self._report = CONNECTING
        # The gateway that was dismissed last. NOBODY if that gateway was just unreachable, or had
        # no Wi-Fi.
        self._failed_node = codes.NOBODY
        self._unjoined_ms = 0  # when this node was last seen without Wi-Fi
        replica.on_poll(admin.GATEWAY_STATUS, self.status)
        replica.on_admin(admin.ADMIN_GATEWAY_REPORT, self._on_report)

    def tick(self, now_ms: int) -> int:
        """As leader, review the appointment. Return when to do that again (ms)."""
        raft = self.replica.raft
        if raft.role != codes.LEADER:
            self.appointee = None  # If this node leads later, `_appoint` restarts its timers.
        elif raft.is_current():
            self._appoint(raft, now_ms)
        return now_ms + _REVIEW_MS

    def appointment(self) -> int:
        """Return the latest appointment that this node has applied, or 0 if there is none."""
        return self.replica.metadata()[GATEWAY]

    def appointed_id(self) -> int:
        """Return the id of the node that the latest appointment names, or NOBODY."""
        return self.appointment() % NUMBER

    def _appoint(self, raft: RaftView, now_ms: int) -> None:
        """As leader, replace the gateway unless it is healthy, or is the only candidate."""
        appointee = self.appointed_id()
        if appointee != self.appointee:  # The appointment or the leader is new.
            self.appointee = appointee
            self._report = CONNECTING
            self._appointed_ms = now_ms
            self._unjoined_ms = now_ms
            self._contact_ms = now_ms
            self._reported_ms = now_ms
            self._active_ms = now_ms
        if appointee == raft.id:
            # One node has too little heap to be both the leader and the gateway.
            self.replica.yield_leadership("gateway")

        candidates = []
        for peer in raft.configuration.identities:
            is_reachable = peer == raft.identity or raft.is_recently_active(peer)
            if is_reachable and (not self._nodes or codes.id_of(peer) in self._nodes):
                candidates.append(codes.id_of(peer))
        if appointee in candidates:
            self._contact_ms = now_ms

        # Replacing a gateway takes two calls: one dismisses it, and a later one chooses its
        # successor.
        if appointee:
            if candidates == [appointee] or self.is_appointee_healthy(now_ms):
                return
            # `_choose` avoids `_failed_node` for a while. That is not needed for a node that is
            # unreachable or has no Wi-Fi, because such a node is not chosen anyway.
            has_failed = appointee in candidates and kind_of(self._report) != NO_ROUTER
            self._failed_node = appointee if has_failed else codes.NOBODY
            chosen = codes.NOBODY
        else:
            chosen = self._choose(candidates, now_ms)

        if chosen != appointee:
            # An appointment combines the node's id with a serial number, so that two appointments
            # of the same node differ.
            number = (self.appointment() // NUMBER + 1) % _APPOINTMENTS
            try:
                self.replica.set_metadata({GATEWAY: chosen + number * NUMBER})
            except Busy:
                pass  # The next review tries again.

    def _choose(self, candidates: list[int], now_ms: int) -> int:
        """Return one of the `candidates` that has joined the Wi-Fi, or NOBODY.

        This also sets `_report`, which tells clients why there is no gateway yet.
        """
        raft = self.replica.raft
        joined = []
        failure = 0  # the most informative Wi-Fi failure so far, or 0 if there is none
        for node_id, report in self._reports.fresh().items():
            state = report % STATES
            node_failure = report // STATES
            if node_id not in candidates or state >= ELSEWHERE:
                continue
            if state == JOINED:
                joined.append(node_id)
            elif node_failure and failure in (0, LOST, NOT_FOUND):
                # LOST and NOT_FOUND tell the user least, so any other failure replaces them. Other
                # failures come from nodes that have reached the router.
                failure = node_failure

        if not candidates:
            self._report = NO_NODE
        elif failure and not joined:
            self._report = NO_ROUTER + failure * NUMBER
        else:
            self._report = CONNECTING

        # For a while, do not choose the gateway that has just failed. Its dismissal counts as an
        # appointment of NOBODY, so `_appointed_ms` is the time of that dismissal.
        if self._failed_node in joined and now_ms - self._appointed_ms < _OTHERS_FIRST_MS:
            joined.remove(self._failed_node)

        # Do not choose the leader itself if a follower has joined the Wi-Fi, or may soon join it.
        if raft.id not in joined:
            self._unjoined_ms = now_ms  # The wait for a follower begins once the leader has Wi-Fi.
        elif len(candidates) > 1:
            if len(joined) > 1 or now_ms - self._unjoined_ms < _FOLLOWERS_FIRST_MS:
                joined.remove(raft.id)
        if not joined:
            return codes.NOBODY
        return joined[raft.random_below(len(joined))]

    def is_appointee_healthy(self, now_ms: int) -> bool:
        """Return True if the appointee is active, or still has time to become active."""
        if now_ms - self._contact_ms >= SILENT_MS or now_ms - self._reported_ms >= _NO_REPORT_MS:
            return False  # The node is unreachable, or has stopped reporting.
        if kind_of(self._report) == FAILED:
            # Its task has crashed. Keep it until _FAILED_MS after its appointment.
            return now_ms - self._appointed_ms < _FAILED_MS
        # A node without Wi-Fi is replaced at once. A node without a broker gets _BROKER_MS.
        return kind_of(self._report) != NO_ROUTER and now_ms - self._active_ms < _BROKER_MS

    def _on_report(self, sender: int, report: int) -> None:
        """As leader, record a `report` from the node with the identity `sender`."""
        if codes.id_of(sender) != self.appointee:
            return
        self._report = report
        self._reported_ms = self.replica.now_ms()
        if kind_of(report) == ACTIVE:
            self._active_ms = self._reported_ms

    def status(self) -> bytes:
        """Return the leader's answer to a POLL for GATEWAY_STATUS (see `read_status`)."""
        if self.appointee is None:  # This node does not lead, or has only just been elected.
            return b""
        return pack(_STATUS, self.appointee, self._channels.home, self._report)


def kind_of(report: int) -> int:
    """Return the kind of `report`, such as ACTIVE."""
    return report % NUMBER


def read_status(data: bytes) -> GatewayStatus | None:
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
