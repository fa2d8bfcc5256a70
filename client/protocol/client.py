"""The cluster client: observes the nodes, reads from them and submits commands.

Like the core, it is sans-IO: it has no socket and no clock. The inputs are `datagram` (from the
collector) and `tick` (the time in ms). The outputs are `outgoing` (datagrams to send) and
`received` (overheard frames). `client/connection/link.py` adds the socket.

A client holds the cluster secret, but it is not a member: it never votes, and no node waits for it.
It picks a random id from 0xE0 to 0xFE and a random incarnation, and picks a new id if it detects
another client with the same one.

requests.py   the state of one command or read
commands.py   retransmits writes and admin requests until their result is known
reads.py      reads from nodes, and schedules background polls
mirror.py     a copy of a node's keys, which a read brings up to date
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Self

from raftnow.client.protocol import queries
from raftnow.client.protocol.acked_leader import AckedLeader, after_ack
from raftnow.client.protocol.commands import Commands
from raftnow.client.protocol.handshake import Handshake
from raftnow.client.protocol.mirror import KeyRange
from raftnow.client.protocol.reads import REACHABLE_MS, ClientReads, KnownNode
from raftnow.client.protocol.requests import Command, ReadRequest
from raftnow.client.protocol.simulated import REPORTS, ReceivedReport
from raftnow.client.protocol.subscription import Subscription
from raftnow.client.status.query import Answer, Query
from raftnow.client.text.admin_names import ADMIN_TEXTS
from raftnow.client.text.names import LAST_CLIENT_ID
from raftnow.client.text.node_names import check_node
from raftnow.client.text.printing import node_label
from raftnow.client.text.store_text import CHANGES, Key, Value, command_text
from raftnow.collector import protocol
from raftnow.firmware.auth import FrameSealer, cluster_hash
from raftnow.firmware.frame_types import (
    ANNOUNCE,
    APP_CHUNK,
    APP_CHUNK_MAX,
    DISCOVER,
    HELLO,
    STATUS,
    new_codec,
)
from raftnow.firmware.node.admin import (
    ADMIN_CONFIGURE,
    ADMIN_RESTART,
    ADMIN_RESTART_APP,
    ADMIN_RUN,
    ADMIN_SET_TIME,
    ADMIN_TEST_APP,
)
from raftnow.firmware.node.peers import name_in
from raftnow.firmware.services import fault_injection
from raftnow.firmware.services.time_of_day import END_S, FIRST_S
from raftnow.firmware.store.pages import ALL_KEYS
from raftnow.raft.interfaces import Sealer
from raftnow.raft.wire.framing import COPY, EPOCH_MS, FRAME_MAX, TAG_SIZE, Codec
from raftnow.raft.wire.message import (
    ACK,
    APPEND,
    EPOCH_LIMIT,
    EVERYONE,
    FIRST_CLIENT_ID,
    LINEARIZABLE,
    NOBODY,
    RESULT,
    SUCCESS,
    Message,
)

COLLECTOR_SILENT_MS = 5000
COMMAND_TIMEOUT_MS = 5000
# A leader that is in radio range sends at least one frame within this time.
LEADER_SILENCE_MAX_MS = 250
# Request numbers count up from a random start. The start is limited to this value, so that at least
# half of the numbers lie above it.
FIRST_REQUEST_MAX = 1 << 29
_WITHOUT_NODE_ID = ADMIN_RUN, ADMIN_CONFIGURE, ADMIN_RESTART, ADMIN_RESTART_APP, ADMIN_TEST_APP


@dataclass(slots=True)
class ReceivedFrame:
    """A frame that the collector received, or that this client sent through it.

    Attributes:
        at_ms: The time on the client's clock.
        frame: The frame's bytes, decrypted if it is authentic.
        message: The decoded message, or None if the frame was dropped.
        reason: Why it was dropped: one of framing.DROP_REASONS, "replay" or "unverified"
            (firmware.node.peers).
        ours: True if this client sent it.
        store: The snapshot data of the sender's store if this frame completed it, otherwise None.
        is_copy: True if a relay node sent it. `rssi` and `mac` then belong to the relay node.
        unverified: The message of a frame that was dropped as "unverified". It may be a replay.
    """

    at_ms: int
    frame: bytes
    message: Message | None
    reason: str | None = None
    ticks_ms: int | None = None  # collector's clock
    rssi: int | None = None  # dBm, at the collector
    mac: bytes | None = None
    ours: bool = False
    store: bytes | None = None
    is_copy: bool = False
    unverified: Message | None = None

    @classmethod
    def decode(
        cls,
        codec: Codec,
        at_ms: int,
        frame: bytes,
        ticks_ms: int | None = None,
        rssi: int | None = None,
        mac: bytes | None = None,
        ours: bool = False,
    ) -> Self:
        """Decode `frame`. If `codec` rejects it, the result has a `reason` and no `message`."""
        message = Message()
        original = original_of(frame)
        reason = codec.decode(original, len(original), message)
        if reason is not None:
            return cls(at_ms, frame, None, reason, ticks_ms, rssi, mac, ours)
        plaintext = decrypted_frame(codec.sealer, original)
        return cls(
            at_ms, plaintext, message, None, ticks_ms, rssi, mac, ours, is_copy=original != frame
        )


def original_of(frame: bytes) -> bytes:
    """Return `frame` as its author sent it, without the mark that a relay node adds to a copy."""
    # A relay node adds COPY to the frame's second byte, which holds its type.
    if len(frame) < 2 or frame[1] < COPY:
        return frame
    return bytes([frame[0], frame[1] - COPY, *frame[2:]])


def decrypted_frame(sealer: Sealer, frame: bytes) -> bytes:
    """Decrypt an authentic `frame`, keeping its tag."""
    tag_offset = len(frame) - TAG_SIZE
    plaintext = sealer.open(frame, tag_offset)
    assert plaintext is not None
    return bytes(plaintext[:tag_offset]) + frame[tag_offset:]


class Client:
    """A sans-IO client of one cluster.

    Args:
        cluster: The cluster's name.
        secret: The cluster secret.
        random_bytes: A source of randomness, like `os.urandom`.
        names: {node: its name}. A name that a node announces replaces the name given here.

    Raises:
        ValueError: If the secret is shorter than 16 or longer than 64 bytes.
    """

    def __init__(
        self,
        cluster: str,
        secret: bytes,
        random_bytes: Callable[[int], bytes],
        names: dict[int, str] | None = None,
    ) -> None:
        self._random_bytes = random_bytes
        # A session is identified by (id, incarnation, epoch). All three are random, so that they
        # differ between clients.
        incarnation = 1 + int.from_bytes(random_bytes(2), "little") % 0xFFFF
        epoch = 1 + self._draw_number() % (EPOCH_LIMIT // 2)
        self.codec = new_codec(
            cluster_hash(cluster), FrameSealer(secret), self._draw_id(()), incarnation, epoch
        )

        self.subscription = Subscription(secret, random_bytes(protocol.NAME_SIZE))

        self._request = self._draw_number()
        # Gets each command that has its result. It must not call this client.
        self.on_finished: Callable[[Command], object] = lambda command: None
        self._commands = Commands(
            self.codec,
            self._send,
            self._new_request,
            self._choose_node,
            lambda command: self.on_finished(command),
        )
        self._reads = ClientReads(self._send, self._new_request, self.label)
        # Background polls keep the nodes' stores and status up to date.
        self.polls_in_background = True

        # Counts the frames that the collector has delivered.
        self.frames = 0
        # {node id: protocol version}, for the nodes whose version differs from ours.
        self.other_versions: dict[int, int] = {}
        # Maps each node id to the node's name, which is "" for an unnamed node.
        self.names = dict(names or {})
        self.leader: tuple[int, int] | None = None  # (term, node) of the current leader
        self.acked_leader: AckedLeader | None = None
        # The (sender, epoch, term) of the last AppendEntries.
        self._last_appender: tuple[int, int, int] | None = None
        # When a frame last showed that a leader exists.
        self._leader_alive_ms = -REACHABLE_MS

        self._handshake = Handshake(self.codec, self._send, self._on_handshake)
        self._buf = bytearray(FRAME_MAX)
        self._outgoing: list[bytes] = []
        self._received: list[ReceivedFrame | ReceivedReport] = []
        self.guest: Client | None = None  # See `share_with`.

    def share_with(self, guest: Client) -> None:
        """Let a new client use this one's subscription, until `self.guest` is cleared."""
        guest.codec.src = self._draw_id((self.id,))
        guest.subscription = self.subscription
        guest._outgoing = self._outgoing  # The collector takes datagrams only in their order.
        self.guest = guest

    @property
    def id(self) -> int:
        return self.codec.src

    @property
    def nodes(self) -> dict[int, KnownNode]:
        """All nodes seen so far, by id."""
        return self._reads.nodes

    @property
    def wrong_secret_frames(self) -> int:
        """The number of frames with this cluster's hash that failed authentication."""
        return self.codec.drops["tag"]

    def label(self, node: int) -> str:
        """Return the name of `node` or, if it has none, `node 3`."""
        return node_label(node, self.names.get(node))

    def followers(self, now_ms: int) -> dict[int, int]:
        """Return {id: time of its last ack} of the nodes that have just acked a leader."""
        return {
            node: known.acked_ms
            for node, known in sorted(self.nodes.items())
            if known.acked_ms is not None and now_ms - known.acked_ms < REACHABLE_MS
        }

    def distant_leader(self, now_ms: int) -> int | None:
        """Return the leader if other nodes keep acking it, but its frames do not arrive here."""
        leader = self.acked_leader
        if leader is None:
            return None
        unseen_since_ms = leader.first_ms
        if leader.node in self.nodes:
            unseen_since_ms = max(unseen_since_ms, self.nodes[leader.node].last_seen_ms)
        return leader.node if leader.is_distant(unseen_since_ms, now_ms, REACHABLE_MS) else None

    def outgoing(self) -> list[bytes]:
        """Drain the datagrams to send to the collector, oldest first."""
        datagrams = self._outgoing.copy()
        self._outgoing.clear()
        return datagrams

    def received(self) -> list[ReceivedFrame | ReceivedReport]:
        """Drain the frames received or sent since the last call, oldest first.

        A simulator's reports are among them only after `SimulationControl.request_reports`.
        """
        frames = self._received
        self._received = []
        return frames

    def open_session(self, now_ms: int) -> None:
        """Open the session that the first write would open. Call this repeatedly."""
        if self.leader is not None:
            _, leader = self.leader
            self._commands.open_session(leader, now_ms)

    def tick(self, now_ms: int) -> None:
        """Run the timers: renew the subscription, retransmit or time out requests, poll nodes."""
        self._outgoing += self.subscription.due_datagrams(now_ms)
        self._handshake.tick(now_ms)
        self._commands.tick(now_ms)
        self._reads.tick(now_ms, COMMAND_TIMEOUT_MS)
        last_seen_ms = self.subscription.last_seen_ms
        has_collector = last_seen_ms is not None and now_ms - last_seen_ms <= COLLECTOR_SILENT_MS
        if has_collector and self.polls_in_background:
            self._reads.poll(now_ms)

    def datagram(self, data: bytes, now_ms: int) -> None:
        """Process a received datagram, which may be untrusted."""
        if protocol.kind_of(data) == REPORTS:
            for ticks_ms, line in self.subscription.simulators_content(data) or ():
                self._received.append(ReceivedReport(now_ms, ticks_ms, line))
        for record in self.subscription.take(data, now_ms):
            self.receive(record, now_ms)
            if self.guest:
                self.guest.receive(record, now_ms)

    def submit_write(
        self, what: str, node: int | None, key: Key | int, values: Sequence[Value], now_ms: int
    ) -> Command:
        """Submit a write. It is applied at most once, even if it fails over to another node.

        Args:
            what: The operation, one of CHANGES.
            node: The node to send it to. None selects any node, with failover.
            key: The key to change.
            values: (new value,) for set, (delta,) for add, (expected value, new value) for cas, ()
                for delete.
            now_ms: The current time.

        Returns:
            The Command that tracks the write.

        Raises:
            ValueError: If the key or a value is invalid. The message is meant for the user.
        """
        return self.propose(node, CHANGES[what](key, *values), now_ms)

    def set(self, node: int | None, key: Key | int, value: Value, now_ms: int) -> Command:
        """Set `key` to `value`. See `submit_write`."""
        return self.submit_write("set", node, key, (value,), now_ms)

    def propose(self, node: int | None, data: bytes, now_ms: int) -> Command:
        """Submit `data`, an encoded state machine command. See `submit_write`."""
        return self._start(node, now_ms, command_text(data), data=data, any_node=node is None)

    def retry(self, command: Command, node: int | None, now_ms: int) -> None:
        """Resubmit an indeterminate `command` to `node` (None for any node).

        It keeps its sequence number, so it is applied at most once.

        Raises:
            ValueError: If it is too late to retry safely.
        """
        self._commands.retry(command, node, now_ms)

    def duplicate(self, command: Command, node: int, now_ms: int) -> Command:
        """Send `node` a copy of a write that has been sent, to test that it applies only once.

        The copy gets the original's result, unless a later write has been applied meanwhile.
        """
        return self._commands.duplicate(command, node, now_ms)

    def admin_request(self, node: int, operation: int, target: int, now_ms: int) -> Command:
        """Send an admin request.

        Args:
            node: The node to send it to. Most operations must go to the leader.
            operation: One of ADMIN_TEXTS.
            target: The node id, channel or app number that the operation applies to. For
                ADMIN_RESTART, it is the node's current epoch.
            now_ms: The current time.

        Returns:
            The Command that tracks the request.

        Raises:
            ValueError: If a number is out of range.
        """
        words = ADMIN_TEXTS[operation]
        if operation not in _WITHOUT_NODE_ID:
            # The target is a node id or a channel, so add it to the description.
            check_node(target)
            words += f" ({target})"
        return self._start(node, now_ms, words, target=target, operation=operation)

    def set_time(self, unix_s: float, now_ms: int) -> Command:
        """Send the current time, `unix_s`, to the leader, or else to the node that was seen last.

        Raises:
            ValueError: The time is out of range, or no node has been seen.
        """
        if not FIRST_S <= unix_s < END_S:
            raise ValueError("this host's clock is not in the years 2025 to 2058: correct it")
        last_seen_ms = {node: known.last_seen_ms for node, known in self.nodes.items()}
        if not last_seen_ms:
            raise ValueError("no node is reachable, so the time was not set")
        # Use the node that was seen last, unless the leader has been seen recently.
        node = max(last_seen_ms, key=lambda seen: last_seen_ms[seen])
        if self.leader:
            _, leader = self.leader
            if now_ms - last_seen_ms[leader] < LEADER_SILENCE_MAX_MS:
                node = leader

        words = ADMIN_TEXTS[ADMIN_SET_TIME]
        # The request's `target` field carries the time, in ms since FIRST_S.
        time_ms = round(1000 * (unix_s - FIRST_S))
        return self._start(node, now_ms, words, target=time_ms, operation=ADMIN_SET_TIME)

    def send_app_chunk(self, app: int, bundle: bytes, offset: int, now_ms: int) -> int:
        """Broadcast the chunk of `bundle` at `offset`. Return the frame's length in bytes."""
        message = Message()
        message.type = APP_CHUNK
        message.dst = EVERYONE
        message.digest = app
        message.total = len(bundle)
        message.offset = offset
        message.data = bundle[offset : offset + APP_CHUNK_MAX]
        return self._send(message, now_ms)

    def fault(
        self,
        node: int,
        what: int,
        now_ms: int,
        amount: int,
        lasts_s: int,
        members: Sequence[int],
        words: str,
    ) -> Command:
        """Inject a fault on a node.

        Args:
            node: The node that applies the fault to itself.
            what: The kind of fault (firmware.services.fault_injection).
            now_ms: The current time.
            amount: Frame loss in percent, or a time in ms, depending on the kind.
            lasts_s: The duration.
            members: The peers whose frames a DEAFEN drops; empty for all.
            words: The fault as the user described it, for messages.

        Returns:
            The Command that tracks the request.

        Raises:
            ValueError: If a number is out of range.
        """
        data = fault_injection.body(amount, lasts_s, members)
        return self._start(node, now_ms, words, operation=what, fault=data)

    def read(
        self,
        node: int,
        now_ms: int,
        level: int = LINEARIZABLE,
        query: Query[Answer] = queries.STORE,
        keys: KeyRange = ALL_KEYS,
        payload: bytes = b"",
    ) -> ReadRequest[Answer]:
        """Start a read.

        Args:
            node: The node to read from.
            now_ms: The current time.
            level: The consistency level: STALE, LINEARIZABLE or LEASE.
            query: What to read (queries.py).
            keys: Which keys of the STORE to read (mirror.key_range).
            payload: Which piece of the LOGS to read (client.operations.logs).

        Returns:
            The ReadRequest that tracks the read.

        Raises:
            ValueError: If the node id is invalid.
        """
        return self._reads.start(node, now_ms, level, query, keys, payload=payload)

    def cancel(self, request: Command | ReadRequest[object], now_ms: int) -> None:
        """Do not send `request` again. A write that was sent may still be committed."""
        if isinstance(request, ReadRequest):
            self._reads.cancel(request)
        elif not request.finished:
            self._commands.give_up(request, now_ms)

    def abandon(self, write: Command, now_ms: int) -> None:
        """Cancel `write` and never retry it. It cannot be applied after a write submitted later."""
        self._commands.abandon(write, now_ms)

    def _start(self, node: int | None, now_ms: int, words: str, **fields: Any) -> Command:
        """Create a Command with the description `words` and further `fields`, and submit it."""
        if node is not None:
            check_node(node)
        fields["result_timeout_ms"] = COMMAND_TIMEOUT_MS
        command = Command(self._new_request(), node, now_ms, words, names=self.names, **fields)
        return self._commands.start(command)

    def _choose_node(self, command: Command, now_ms: int) -> int | None:
        """Choose the target of a `command` that may go to any node.

        The first attempt goes to the leader if possible. Otherwise choose the most recently seen
        node, avoiding the one last tried. Return None if the command should wait for a leader.
        """
        is_first_attempt = command.node is None
        if is_first_attempt:
            leader_exists = now_ms - self._leader_alive_ms < REACHABLE_MS
            if not leader_exists:
                return None
            # `self.leader` is None if the client has so far only overheard the followers' ACKs.
            if self.leader:
                _, leader = self.leader
                if now_ms - self.nodes[leader].last_seen_ms < REACHABLE_MS:
                    return leader
            # A leader exists, but none of its frames has reached this client lately. Wait a moment
            # for such a frame before using another node.
            if now_ms - command.started_ms < LEADER_SILENCE_MAX_MS:
                return None

        # Leave out the node of the previous attempt, unless it is the only known node.
        last_seen_ms = {
            node: known.last_seen_ms for node, known in self.nodes.items() if node != command.node
        }
        return max(last_seen_ms, key=lambda node: last_seen_ms[node], default=command.node)

    def _draw_id(self, taken: Sequence[int]) -> int:
        """Return a random client id that is not in `taken`."""
        free = [i for i in range(FIRST_CLIENT_ID, LAST_CLIENT_ID + 1) if i not in taken]
        return free[int.from_bytes(self._random_bytes(2), "little") % len(free)]

    def _draw_number(self) -> int:
        """Return a random number below FIRST_REQUEST_MAX."""
        return int.from_bytes(self._random_bytes(4), "little") % FIRST_REQUEST_MAX

    def _new_request(self) -> int:
        """Return the next request number."""
        self._request += 1
        return self._request

    def _send(self, message: Message, now_ms: int) -> int:
        """Send a frame through the collector, and return its length in bytes."""
        epoch_is_over = self.codec.clock(now_ms) >= EPOCH_MS
        if epoch_is_over:
            self.codec.begin_epoch(now_ms)
        self.codec.now_ms = now_ms
        length = self.codec.encode(message, self._buf)
        frame = bytes(self._buf[:length])
        self._outgoing.append(self.subscription.send(frame))

        # `received()` also reports the client's own frames.
        plaintext = decrypted_frame(self.codec.sealer, frame)
        self._received.append(ReceivedFrame(now_ms, plaintext, message, ours=True))
        return length

    def _on_handshake(self, node: int, epoch: int, now_ms: int) -> None:
        """Retransmit the requests to `node`, which ignored them until the handshake was done."""
        self._commands.on_handshake(node, epoch, now_ms)
        self._reads.on_handshake(node, now_ms)

    def receive(self, record: tuple[int, int, bytes, bytes], now_ms: int) -> None:
        """Decode and record one frame from the collector. Act on it unless it may be a replay."""
        ticks_ms, rssi, mac, frame = record
        self.frames += 1
        # The MAC address and the RSSI are zero if unknown, as for a frame that the collector sent.
        mac = mac if any(mac) else None
        received = ReceivedFrame.decode(self.codec, now_ms, frame, ticks_ms, rssi or None, mac)
        self._received.append(received)
        message = received.message
        if message is None:
            # The frame could not be decoded, perhaps because it uses another protocol version.
            if received.reason == "version":
                self._note_other_version(frame)
            return

        if message.src == self.id and message.incarnation != self.codec.incarnation:
            # Another client has drawn the same id.
            self._change_id(now_ms)
        if message.src == NOBODY or message.type in (DISCOVER, ANNOUNCE):
            # Discovery frames are not trusted, because a collector's key authenticates them.
            return

        # An AppendEntries reveals the leader, so note its sender even if the frame is dropped.
        if message.type == APPEND:
            self._last_appender = (message.sender, message.epoch, message.term)
        received.reason = self._handshake.drop_reason(message, now_ms)
        if received.reason is not None:
            received.message = None  # Marks the recorded frame as dropped.
            received.unverified = message if received.reason == "unverified" else None
        elif message.src < FIRST_CLIENT_ID:
            self._on_node_frame(received, message, now_ms)

    def _on_node_frame(self, received: ReceivedFrame, message: Message, now_ms: int) -> None:
        """Record what a fresh frame tells about the node that sent it, and handle the frame."""
        self.other_versions.pop(message.src, None)
        if message.type == HELLO:
            self.names[message.src] = name_in(message)
        sender = self._reads.on_frame(message, now_ms)
        sent_last_append = (message.sender, message.epoch, message.term) == self._last_appender
        if sent_last_append:
            # Only the leader of a term sends AppendEntries (§5.2). So this sender is the leader,
            # even if its AppendEntries arrived before the handshake and was dropped.
            self._note_leader(message, now_ms)
        self._dispatch(received, message, sender, now_ms)

    def _note_other_version(self, frame: bytes) -> None:
        """Record the protocol version of a frame's sender, if it belongs to this cluster."""
        # The codec has rejected the frame, so the header is read here
        # (raft.wire.framing.HEADER_FIELDS).
        version = frame[0]
        cluster = int.from_bytes(frame[2:4], "little")
        if cluster == self.codec.cluster:
            sender = frame[4]
            self.other_versions[sender] = version

    def _note_leader(self, message: Message, now_ms: int) -> None:
        """Record the sender of `message` as the leader, unless a newer term has a known leader."""
        self._leader_alive_ms = now_ms
        if self.leader is not None:
            known_term, _ = self.leader
            if message.term < known_term:
                return

        leader = (message.term, message.src)
        if leader != self.leader:
            self.leader = leader
            self._commands.on_new_leader(message.src, now_ms)

    def _note_ack(self, message: Message, sender: KnownNode, now_ms: int) -> None:
        self.acked_leader = after_ack(self.acked_leader, message, now_ms)
        if message.term == self.acked_leader.term:
            sender.acked_ms = now_ms

    def _dispatch(
        self, received: ReceivedFrame, message: Message, sender: KnownNode, now_ms: int
    ) -> None:
        """Handle a fresh frame from the node `sender`, according to the frame's type.

        APPEND and ACK are overheard, and show how much of the log is committed. STATUS and RESULT
        are replies to a client.
        """
        if message.type == APPEND:
            sender.reported = (message.commit_index, None)  # An APPEND has no digest of the store.
            self._note_commit(message.commit_index, now_ms)
        elif message.type == ACK:
            sender.reported = (message.applied_index, message.digest)
            self._note_commit(message.applied_index, now_ms)
            self._leader_alive_ms = now_ms  # An ACK answers a leader, so a leader exists.
            if message.flags & SUCCESS:
                self._note_ack(message, sender, now_ms)
        elif message.dst == self.id:
            if message.type == STATUS:
                received.store = self._reads.on_status(message, len(received.frame), now_ms)
            elif message.type == RESULT:
                # The result has our id, but its incarnation and epoch must match too.
                addressee = (message.dst_incarnation, message.dst_epoch)
                is_ours = addressee == (self.codec.incarnation, self.codec.epoch)
                if not is_ours:
                    return
                # A result either rejects a read or answers a command.
                was_for_read = self._reads.on_rejection(message)
                if not was_for_read:
                    self._commands.on_result(message, now_ms)

    def _note_commit(self, index: int, now_ms: int) -> None:
        """Pass the commit index `index` on to `_commands`, unless it may be outdated."""
        # If the subscription has expired, this process was paused. Frames have queued up in the
        # socket meanwhile, and their commit index is outdated.
        if not self.subscription.has_expired(now_ms):
            self._commands.note_commit(index, now_ms)

    def _change_id(self, now_ms: int) -> None:
        """Pick a new id after a collision with another client."""
        self.codec.src = self._draw_id((self.id,))
        self._commands.change_id(now_ms)
