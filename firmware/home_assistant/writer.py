"""The gateway's writes, and the record of which MQTT commands are done.

All gateways share one Raft session (raft.state.sessions). A command's sequence number there is the
next one that ends in its packet id. So the id is committed with the command, and the session table
tells the next gateway how far the last one came.

Earlier firmware would repeat a command whose id is recorded, even a press. So no id is recorded
until each node that may be the gateway has confirmed that it knows this session. They do so in the
order of their ids: each raises the sequence number to the id of the next, and the last to
_PACKET_IDS.
"""

from raftnow.firmware.home_assistant.mqtt import LATE_MS, RETRY_MS
from raftnow.firmware.node.metadata import GATEWAY
from raftnow.raft.state.sessions import commands_entry, metadata_fence
from raftnow.raft.wire import message as codes
from raftnow.raft.wire.framing import COMMAND_MAX
from raftnow.raft.wire.message import const

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from raftnow.firmware.node.replica import Replica

_SESSION = const(b"\0\0\0gateways")  # its client name. No node and no host has the id 0.
_PACKET_IDS = const(1 << 16)
# Beyond this sequence number, the session is used up. No id is recorded until it has been evicted.
_SEQUENCE_MAX = const((1 << 30) - 2 * _PACKET_IDS)
# The metadata have no field 7. An entry with this fence only takes its sequence number.
_NEVER = const(b"\7\0\0\0\0")


class GatewayWriter:
    """The proposer of the gateway's writes.

    It outlives each broker connection, so that a new connection can wait for the previous one's
    last write instead of overtaking it.

    Attributes:
        appointment: This gateway's appointment. A write fails once there is a newer one.
        result: The result code of the last write, or None while it is in flight.
    """

    def __init__(self, replica: Replica) -> None:
        self.replica = replica
        self.appointment = 0
        self.result: int | None = codes.COMMITTED
        self._is_confirmed = False  # It stays True even if the session is evicted.
        self._sending = None  # the generator `_send`, while it runs

    def confirm(self, nodes: Sequence[int], is_active: bool) -> None:
        """Take this node's turn in the confirmation, which the active gateway begins.

        Call this repeatedly. `nodes` may be the gateway, or all nodes if it is empty.
        """
        raft = self.replica.raft
        session, turn = raft.sessions.progress(_SESSION)
        if turn >= _PACKET_IDS:
            self._is_confirmed = True
        elif session:
            waiting = [_PACKET_IDS]
            for node in map(codes.id_of, raft.configuration.voters + raft.configuration.learners):
                if node >= turn and node != raft.id and (not nodes or node in nodes):
                    waiting.append(node)
            # A node that remembers the confirmation of an evicted session can speak for all.
            turn_after = _PACKET_IDS if self._is_confirmed else min(waiting)
            if turn_after > max(turn, raft.id):
                data = commands_entry(session, turn_after, 0, b"", fence=_NEVER)
                self.replica.submit(codes.SESSION_COMMAND, data)
        elif is_active and not self._is_confirmed:
            self.replica.submit(codes.OPEN_SESSION, _SESSION)

    def done_id(self) -> int | None:
        """Return the packet id up to which the commands are done, or None if none can be recorded.

        It is 0 or less while no command is known to be done.
        """
        sessions = self.replica.raft.sessions
        session, sequence = sessions.progress(_SESSION)
        if sequence < _PACKET_IDS:
            return 0 if self._is_confirmed else None
        if sequence > _SEQUENCE_MAX:
            return None
        if sessions.result(session, sequence)[0] == codes.FENCED:
            return sequence % _PACKET_IDS - 1  # That command has had no effect.
        return sequence % _PACKET_IDS

    # Call each of the next three only once the previous one has got its `result`.

    def write(self, command: bytes, packet_id: int = 0) -> None:
        """Propose `command`. With it, record `packet_id` as done, unless that is 0."""
        fence = metadata_fence(GATEWAY, self.appointment)
        # Propose first: after a MemoryError, no result would ever arrive.
        if packet_id and len(command) + len(fence) <= COMMAND_MAX:
            self._sending = self._send(command, packet_id, fence)
        elif self.replica.propose(command, self._on_result, fence) is None:
            return
        self.result = None
        self.poll()

    def forget_ids(self) -> None:
        """Record that no command is done, because the broker's ids have begun again."""
        self._sending = self._send(b"", 0, _NEVER)
        self.result = None
        self.poll()  # Its deadline counts from now, even if the connection ends first.

    def check_quorum(self) -> None:
        """Find out whether a write could commit now. `result` tells, as after `write`."""
        self.result = None
        try:
            self.replica.read(self._on_result)
        except MemoryError:
            self.result = codes.BUSY  # No other result would ever arrive.

    def poll(self) -> None:
        """Advance a write in the shared session."""
        # A generator that has raised an error is exhausted, so it gives INDETERMINATE too.
        if self._sending and (result := next(self._sending, codes.INDETERMINATE)):
            self._sending = None
            self.result = result

    def _send(self, command: bytes, packet_id: int, fence: bytes) -> Iterator[int]:
        """Open the session if necessary, and repeat the command. Yield 0, and then its result."""
        replica = self.replica
        sessions = replica.raft.sessions
        entry = codes.OPEN_SESSION, _SESSION
        session = 0
        sequence = 0
        due_ms = 0
        end_ms = replica.now_ms() + LATE_MS
        while (now_ms := replica.now_ms()) < end_ms:
            if not session:
                session, sequence = sessions.progress(_SESSION)
                if session:
                    sequence = max(sequence, _PACKET_IDS) + 1
                    sequence += (packet_id - sequence) % _PACKET_IDS
                    data = commands_entry(session, sequence, 0, command, fence=fence)
                    entry = codes.SESSION_COMMAND, data
                    due_ms = 0
            result = sessions.result(session, sequence)[0] if session else 0
            if not result and now_ms >= max(due_ms, replica.raft.throttled_until_ms):
                due_ms = now_ms + RETRY_MS
                replica.submit(*entry)
            yield result

    def _on_result(self, code: int, *_: int) -> None:
        self.result = code
