"""Handling of client requests: status polls, admin requests and fault injection."""

from raftnow.firmware import admin
from raftnow.firmware.health import counts
from raftnow.firmware.store import pages
from raftnow.firmware.store.kvstore import KeyValueStore
from raftnow.raft import membership
from raftnow.raft import message as codes
from raftnow.raft.core import Busy, NotLeader

_CHANGES = {
    admin.ADMIN_REMOVE: codes.REMOVED,
    admin.ADMIN_PROMOTE: codes.VOTER,
    admin.ADMIN_DEMOTE: codes.LEARNER,
}
_LEADER_OPERATIONS = range(admin.ADMIN_REMOVE, admin.ADMIN_GATEWAY_REPORT + 1)  # leader only


class Requests:
    """Passes each request to the part of the node that it concerns.

    Args:
        replica: A firmware.replica.Replica.
        status: A firmware.status.Status.
        apps: A firmware.apps.current.AppManager.
        corruption: A firmware.corruption.CorruptionCheck.
        channels: A firmware.radio.channels.Channels, or None.
        gateway: A firmware.gateway.gateway.Gateway, or None.
        neighbours: A firmware.radio.neighbours.Neighbours.
        faults: A firmware.faults.FaultyRadio, or None.
        storage: The journal's firmware.storage.base.JournalStorage.
        encode_counts: Returns the node's frame counters, encoded by firmware.health.counts.
    """

    def __init__(
        self,
        replica,
        *,
        status,
        apps,
        corruption,
        restarts,
        channels,
        gateway,
        neighbours,
        faults,
        storage,
        encode_counts,
    ):
        self._replica = replica
        self._status = status
        self._apps = apps
        self._corruption = corruption
        self._restarts = restarts
        self._channels = channels
        self._gateway = gateway
        self._neighbours = neighbours
        self._faults = faults
        self._storage = storage
        self._encode_counts = encode_counts
        # Identifies the last accepted admin request and its client, to detect retransmissions.
        self._accepted = None

    def on_admin_request(self, message):
        """Handle an ADMIN_REQUEST or a FAULT, and reply if a client sent it.

        ACCEPTED means that the change has started. If that reply is lost, the client retransmits
        the request, which is not executed again.
        """
        requester = (message.src, message.incarnation, message.epoch, message.request)
        code = codes.ACCEPTED if requester == self._accepted else self._handle(message)
        if message.src < codes.FIRST_CLIENT_ID:
            return  # nodes expect no reply, and repeat their request if necessary
        if code == codes.ACCEPTED:
            self._accepted = requester
        self._replica.proposals.send_result(requester, code)

    def _handle(self, message):  # noqa: C901
        """Execute the request and return its result code. Only the leader changes the cluster."""
        raft = self._replica.raft
        if message.type == codes.FAULT:
            return admin.NO_FAULTS if self._faults is None else self._faults.inject(raft, message)
        if message.operation == admin.ADMIN_TRANSFER:
            try:
                raft.transfer(message.argument)
            except NotLeader:
                return codes.NO_LEADER
            except ValueError:
                return admin.NOT_A_VOTER
        elif message.operation == admin.ADMIN_RESTART:
            self._restarts.request(message.argument)
        elif message.operation == admin.ADMIN_DIVERGED:
            self._corruption.mark_diverged()
        elif message.operation == admin.ADMIN_REPAIR:
            self._corruption.repair()
        elif message.operation not in _LEADER_OPERATIONS:
            return admin.BAD_ADMIN_REQUEST
        elif raft.role != codes.LEADER:
            return codes.NO_LEADER
        else:
            try:
                if message.operation in _CHANGES:
                    membership.change_role(raft, message.argument, _CHANGES[message.operation])
                elif message.operation == admin.ADMIN_RUN:
                    self._apps.activate(message.argument)
                elif message.operation == admin.ADMIN_FAILS:
                    self._apps.note_failure(message.sender, message.argument)
                elif message.operation == admin.ADMIN_GATEWAY_REPORT:
                    if self._gateway is not None:
                        self._gateway.on_report(message.src, message.argument)
                elif self._channels is None:
                    return admin.BAD_CHANGE
                elif message.src < codes.FIRST_CLIENT_ID:
                    self._channels.move(message.argument)
                else:
                    self._channels.propose_move(message.argument)
            except (membership.ChangePending, Busy):
                return admin.NOT_NOW
            except membership.MayNotVote:
                return admin.MAY_NOT_VOTE
            except ValueError:
                return admin.BAD_CHANGE
        return codes.ACCEPTED

    def on_poll(self, message, now_ms):
        """Answer a POLL as soon as the state machine is recent enough for its read level."""
        replica = self._replica
        dst, request, offset, part = message.src, message.request, message.offset, message.part
        query = bytes(message.data)
        if message.level == codes.STALE:
            self._send_status(dst, request, part, offset, query, now_ms)
            return
        requester = (dst, message.incarnation, message.epoch, request)

        def done(code):
            if part == admin.STORE and replica.is_diverged:
                code = admin.DIVERGED
            if code == codes.COMMITTED:
                self._send_status(dst, request, part, offset, query, replica.raft.now_ms)
            else:
                replica.proposals.send_result(requester, code)

        replica.reads.begin(done, message.level, requester)

    def _send_status(self, dst, request, part, offset, query, now_ms):
        if part == admin.MEMBERS:
            data = self._replica.raft.configuration.encode()
        elif part == admin.WEAR:
            data = counts.encode_wear(self._storage, self._status.uptime_s(now_ms))
        elif part == admin.COUNTS:
            data = self._encode_counts()
        elif part == admin.NEIGHBOURS:
            self._neighbours.listen()
            data = self._neighbours.encode()
        elif part == admin.APP_STATUS:
            data = self._apps.status(now_ms)
        elif part == admin.GATEWAY_STATUS:
            data = b"" if self._gateway is None else self._gateway.status()
        elif part == admin.CORRUPTION:
            data = bytes([self._replica.is_diverged])
        elif part == admin.STORE and isinstance(self._replica.state_machine, KeyValueStore):
            reply = pages.reply(self._replica.state_machine, query)
            data, offset = b"".join(reply), 0
            for page in reply:
                self._status.send(dst, request, part, data, offset, now_ms, len(page))
                offset += len(page)
            return
        else:
            data = b""
        self._status.send(dst, request, part, data, offset, now_ms)
