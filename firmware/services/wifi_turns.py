"""The leader's side of joining a Wi-Fi network: it lets one node at a time scan for the router.

    leader                                       node 3 (firmware.services.station)
                                             <-- ADMIN_WIFI_REPORT: WAITING, every second
    log entry: "3 may scan; TTLs are extended" --> scans, and receives no frames for up to 5 s
                                             <-- ADMIN_WIFI_REPORT: that turn is over; JOINED

A turn is the metadata's EXTENSION, so that the scan costs no node its lock
(firmware.services.leases). After a turn that has failed, all apps pause. The gateway goes first,
and has its own backoff. A leader must not scan, so it transfers its leadership if its app waits,
but only to a voter that does not wait too. So a router that is off causes no election.
"""

from raftnow.firmware.node import admin
from raftnow.firmware.node.metadata import EXTENSION, GATEWAY
from raftnow.firmware.node.replica import IDLE_MS, LEADER_CHANGE, METADATA
from raftnow.firmware.services import add_leases
from raftnow.raft import message as codes
from raftnow.raft.core import Busy
from raftnow.raft.message import const

TYPE_CHECKING = False
if TYPE_CHECKING:
    from raftnow.firmware.node.replica import Replica

# A report is one of these states + STATES * the serial number of the sender's finished turn.
IDLE = const(0)
WAITING = const(1)
URGENT = const(2)  # the gateway waits, or a node that has just moved the cluster to its router
JOINED = const(3)
STATES = const(4)
# A turn is 1 + 2 * node id + MAY_MOVE + SERIAL * serial number. It becomes even when it expires.
MAY_MOVE = const(512)  # no other node has joined a router, so the cluster may follow this one
SERIAL = const(1024)
TURN_MS = const(6500)  # from a turn's log entry until its node is back, at the latest
REPORT_MS = const(1000)

_SERIALS = const((1 << 20) - 1)  # they begin at 1, and a turn must fit in 30 bits
_REVIEW_MS = const(100)
_FRESH_MS = const(2500)  # a report holds for this long
_RETRIES_MS = const(60_000)  # an app that has waited within this time will probably do so again
_PAUSES = const(5)


class Turns:
    """The turns to scan. It is all that a node loads if it may not join a network itself."""

    due_ms = 0
    wakes_on = METADATA | LEADER_CHANGE

    def __init__(self, replica: "Replica") -> None:
        self.replica = replica
        self._serial: int | None = None  # of the latest turn
        self._turn_end_ms = 0
        # As the leader.
        self._reports: dict[int, tuple[int, int]] = {}  # node id -> (state, when it was reported)
        self._granted = 0  # the id of the node that got the last turn
        self._failures = 0  # turns since a node has last joined
        self._pause_end_ms = 0
        self._transfer_ms = 0  # from when it may transfer its leadership
        replica.on_admin(admin.ADMIN_WIFI_REPORT, self._on_report)

    def tick(self, now_ms: int) -> int:
        """As leader, grant the next turn if that is due. Return when to look again (ms)."""
        raft, turn = self.replica.raft, self.replica.metadata()[EXTENSION]
        if self._serial not in (None, turn // SERIAL):
            self._turn_end_ms = now_ms + TURN_MS * (turn % 2)
        self._serial = turn // SERIAL
        if raft.role != codes.LEADER:
            self._reports.clear()
        urgent, waiting = self._nodes(URGENT, now_ms), self._nodes(WAITING, now_ms)
        if not (urgent or waiting):
            return now_ms + IDLE_MS
        if now_ms >= self._turn_end_ms and raft.is_current():
            try:
                if urgent:
                    self._grant(urgent[0], True, now_ms)
                else:
                    self._serve_apps(waiting, now_ms)
            except (Busy, ValueError):  # the second: that voter cannot be elected
                pass
        return now_ms + _REVIEW_MS

    def _nodes(self, state: int, now_ms: int) -> list[int]:
        """Return the ids of the nodes that are in `state`, in order."""
        reports, since_ms = self._reports.items(), now_ms - _FRESH_MS
        return sorted([node for node, (its, ms) in reports if its == state and ms > since_ms])

    def _serve_apps(self, waiting: list[int], now_ms: int) -> None:
        raft = self.replica.raft
        if raft.id in waiting and raft.configuration.majority > 1:
            waiting.remove(raft.id)
            if now_ms >= self._transfer_ms and (successors := self._successors(now_ms)):
                self._transfer_ms = now_ms + TURN_MS
                self.replica.transfer_leadership(successors[raft.random_below(len(successors))])
                return
        if waiting and now_ms >= self._pause_end_ms:
            chosen = ([node for node in waiting if node > self._granted] + waiting)[0]
            self._grant(chosen, not self._nodes(JOINED, now_ms), now_ms)

    def _successors(self, now_ms: int) -> list[int]:
        """Return the ids of the voters that could lead without having to give that up again."""
        raft, found = self.replica.raft, []
        for peer in raft.configuration.voters:
            node = codes.id_of(peer)
            state, ms = self._reports.get(node, (JOINED, 0))
            is_content = state == JOINED or now_ms - ms >= _RETRIES_MS
            is_gateway = node == self.replica.metadata()[GATEWAY] & 0xFF
            if is_content and not is_gateway and raft.is_recently_active(peer):
                found.append(node)
        return found

    def _grant(self, node: int, may_move: bool, now_ms: int) -> None:
        """Begin a turn, unless a lock must fail over first. May raise Busy."""
        replica = self.replica
        leases = add_leases(replica)
        if leases and leases.is_failover_due():
            return
        serial = replica.metadata()[EXTENSION] // SERIAL % _SERIALS + 1
        replica.set_metadata({EXTENSION: 1 + 2 * node + MAY_MOVE * may_move + SERIAL * serial})
        replica.postpone_step_down(now_ms + TURN_MS)  # the quorum may need that node
        self._granted = node

    def _on_report(self, sender: int, report: int) -> None:
        node, state, now_ms = codes.id_of(sender), report % STATES, self.replica.now_ms()
        before, _ = self._reports.get(node, (IDLE, 0))
        if node == self.replica.raft.id and before != WAITING:
            self._transfer_ms = now_ms + _FRESH_MS  # first find out who else waits
        self._reports[node] = state, now_ms
        if report // STATES == self._serial and self._turn_end_ms:
            self._failures = 0 if state == JOINED else self._failures + 1
            self._turn_end_ms, self._pause_end_ms = 0, now_ms + backoff_ms(self._failures)
        self.replica.schedule(self)


def backoff_ms(failures: int) -> int:
    """Return the pause after this many failures in a row: 0, 1, 3, 7, 15, and then 31 s."""
    return ((1 << min(failures, _PAUSES)) - 1) * 1000
