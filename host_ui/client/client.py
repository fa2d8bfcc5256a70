"""A client of the cluster: it hears the nodes, reads from them and sends commands.

Sans-IO, as the core: no socket and no clock. `datagram` and `tick` take the datagrams of the
collector, and the time in ms. `outgoing` returns the datagrams to send, `received` the frames that
were heard, and `finished` the commands that have a result. `host_ui/client/link.py` has the
socket.

A client holds the cluster secret, but it is not a member: it never votes, and no node waits for it.
It draws a random id from 0xE0 to 0xFE, and a random incarnation. If it hears another client with
the same id, it draws a new one.

requests.py   one command or read, and its result
commands.py   sends changes and admin requests until their result is known
reads.py      reads from nodes, and chooses which one to poll next
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from raftnow.collector import protocol
from raftnow.firmware import faults
from raftnow.firmware.admin import ADMIN_PATCH, ADMIN_RESTART, ADMIN_RUN, STORE
from raftnow.firmware.admin_names import ADMIN_TEXTS
from raftnow.firmware.apps.app_files import FREE_IN_APP_CHUNK
from raftnow.host_ui.client.commands import Commands
from raftnow.host_ui.client.faults import FAULT_TEXTS
from raftnow.host_ui.client.handshake import Handshake
from raftnow.host_ui.client.reads import REACHABLE_MS, ClientReads
from raftnow.host_ui.client.requests import Command, Reading, check_node
from raftnow.host_ui.client.store_text import CHANGES, Key, Value, command_text
from raftnow.host_ui.client.subscription import Subscription
from raftnow.raft.auth import SecretRing, cluster_hash
from raftnow.raft.message import (
    ACK,
    ANNOUNCE,
    APP_CHUNK,
    APPEND,
    DISCOVER,
    EPOCH_LIMIT,
    EVERYONE,
    FIRST_CLIENT_ID,
    LINEARIZABLE,
    NOBODY,
    RESULT,
    STATUS,
    Message,
)
from raftnow.raft.names import LAST_CLIENT_ID
from raftnow.raft.wire import EPOCH_MS, FRAME_MAX, TAG_SIZE, Codec

COLLECTOR_SILENT_MS = 5000
COMMAND_TIMEOUT_MS = 5000
LEADER_SPEAKS_MS = 250  # a leader in range is heard within this time
FIRST_REQUEST_MAX = 1 << 29  # leaves half of the range to count up
_SECRET_NUMBERS = 16  # In a frame, the low 4 bits of the first byte (raft.wire).


@dataclass(slots=True)
class ReceivedFrame:
    """One frame that the collector heard, or that we gave it to send (`ours`).

    `frame` is decrypted if it is authentic. `message` is None if the frame was dropped: `reason` is
    then one of wire.DROP_REASONS, "replay" or "unverified" (firmware.membership.peers). `store`:
    the snapshot that this frame completed, else None.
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

    @classmethod
    def by(cls, codec, at_ms, frame, ticks_ms=None, rssi=None, mac=None, ours=False):
        """`frame` (bytes), decoded by `codec`."""
        message = Message()
        reason = codec.decode(frame, len(frame), message)
        if reason is None:
            frame = in_clear(codec.secrets, frame)
        return cls(at_ms, frame, None if reason else message, reason, ticks_ms, rssi, mac, ours)


def in_clear(secrets, frame):
    """An authentic `frame`, decrypted; its tag stays."""
    end = len(frame) - TAG_SIZE
    return bytes(secrets.open(frame, end, frame[0] % _SECRET_NUMBERS)[:end]) + frame[end:]


class Client:
    """This client, in the cluster with that name and `secret` (bytes); `random_bytes(n)`: as
    os.urandom.

    Raises ValueError if the secret is shorter than 16 or longer than 64 bytes.
    """

    def __init__(self, cluster: str, secret: bytes, random_bytes: Callable[[int], bytes]):
        self._random_bytes = random_bytes
        incarnation = 1 + int.from_bytes(random_bytes(2), "little") % 0xFFFF
        # A session belongs to an id, incarnation and epoch: no other client may have the same
        # three.
        epoch = 1 + self._draw_number() % (EPOCH_LIMIT // 2)
        self.codec = Codec(
            cluster_hash(cluster), SecretRing(secret), self._draw_id(()), incarnation, epoch
        )
        self._secret = b""
        self.subscription = Subscription(secret, random_bytes(protocol.NAME_SIZE))
        self.use_secret(secret)
        self._request = self._draw_number()
        self._commands = Commands(self.codec, self._send, self._new_request, self._choose_node)
        self._reads = ClientReads(self._send, self._new_request)
        self.frames = 0  # how many the collector has heard
        self.other_versions = {}  # node: its protocol version, if it is not ours
        self.leader = None  # (term, node) of the newest AppendEntries
        self._leads = None  # (sender, epoch, term) of the last AppendEntries
        self._led_ms = -REACHABLE_MS  # when a leader was last heard, or a node that follows one
        self._handshake = Handshake(self.codec, self._send, self._introduced)
        self._buf = bytearray(FRAME_MAX)
        self._outgoing = []
        self._received = []

    def use_secret(self, secret: bytes) -> None:
        """Use another cluster secret (bytes)."""
        if secret == self._secret:
            return
        self._secret = secret
        # Nodes say how often the secret was changed. This client only knows the newest one.
        self.codec.secrets = SecretRing(secret)
        for secret_number in range(1, _SECRET_NUMBERS):
            self.codec.secrets.add(secret_number, secret)
        self.subscription.use_secret(secret)

    @property
    def id(self) -> int:
        return self.codec.src

    @property
    def nodes(self):
        """{id: host_ui.client.reads.KnownNode} of the nodes that were heard."""
        return self._reads.nodes

    @property
    def wrong_secret_frames(self) -> int:
        """Frames of this cluster (by its name's hash) that failed authentication."""
        return self.codec.drops["tag"] + self.codec.drops["secret"]

    def outgoing(self) -> list[bytes]:
        """Take the datagrams to send to the collector, the oldest first."""
        taken, self._outgoing = self._outgoing, []
        return taken

    def received(self) -> list[ReceivedFrame]:
        """Take the frames heard since the last call, the oldest first."""
        taken, self._received = self._received, []
        return taken

    def finished(self) -> list[Command]:
        """Take the commands that have finished since the last call."""
        return self._commands.finished()

    def stores(self) -> dict[int, tuple]:
        """{node: (applied index, {key: value})}: the last complete store of each node."""
        return {n: seen.store for n, seen in sorted(self.nodes.items()) if seen.store}

    def tick(self, now_ms: int) -> None:
        """Do what is due: renew the subscription, repeat commands or give them up, poll nodes."""
        self._outgoing += self.subscription.due(now_ms)
        self._handshake.tick(now_ms)
        self._commands.tick(now_ms)
        self._reads.tick(now_ms, COMMAND_TIMEOUT_MS)
        last_seen_ms = self.subscription.last_seen_ms
        if last_seen_ms is not None and now_ms - last_seen_ms <= COLLECTOR_SILENT_MS:
            self._reads.poll(now_ms)

    def datagram(self, data: bytes, now_ms: int) -> None:
        """Take any datagram."""
        for record in self.subscription.take(data, now_ms):
            self._receive(record, now_ms)

    def ask(
        self, what: str, node: int | None, key: Key, values: Sequence[Value], now_ms: int
    ) -> Command:
        """Send a change to node `node`; return its Command. `what`: one of CHANGES. `values`: (new
        value) of a set, (number to add) of an add, (expected value, new value) of a cas.

        `node` None: any node. If the node that was asked dies, another one is asked; the change
        is still applied only once. Raises ValueError, with a sentence for the user, if the key or
        a value is not allowed.
        """
        return self.change(node, CHANGES[what](key, *values), now_ms)

    def set(self, node: int | None, key: Key, value: Value, now_ms: int) -> Command:
        """Set `key` to `value`, as `ask`."""
        return self.ask("set", node, key, (value,), now_ms)

    def change(self, node: int | None, data: bytes, now_ms: int) -> Command:
        """Send `data`, a command of the state machine, to node `node`, as `ask`."""
        return self._start(node, now_ms, command_text(data), data=data, any_node=node is None)

    def retry(self, command: Command, node: int | None, now_ms: int) -> None:
        """Send a `command` that ended STATE_INDETERMINATE again, to node `node` (None: any node).
        It keeps its number, so it is applied only once. Raises ValueError if it is too late for
        that."""
        self._commands.retry(command, node, now_ms)

    def admin_request(self, node: int, operation: int, target: int, now_ms: int) -> Command:
        """Send `operation` (one of ADMIN_TEXTS) to the leader `node`; return the Command. `target`:
        the node, channel or number of an app that it is about.

        Raises ValueError if a number is out of range.
        """
        if operation not in (ADMIN_RUN, ADMIN_PATCH, ADMIN_RESTART):
            check_node(target)
        words = "%s: %d" % (ADMIN_TEXTS[operation], target)
        return self._start(node, now_ms, words, target=target, operation=operation)

    def send_app_chunk(self, app: int, bundle: bytes, offset: int, now_ms: int) -> int:
        """Send all nodes the next part of an app: as much of `bundle` after `offset` as fits
        into a frame. Returns the length of the frame."""
        message = Message()
        message.type = APP_CHUNK
        message.dst = EVERYONE
        message.digest = app
        message.total = len(bundle)
        message.offset = offset
        message.data = bundle[offset : offset + FREE_IN_APP_CHUNK]
        return self._send(message, now_ms)

    def fault(
        self,
        node: int,
        what: int,
        now_ms: int,
        amount: int = 0,
        lasts_s: int = 60,
        members=(),
        words: str = "",
    ) -> Command:
        """Cause the fault `what` (firmware.faults) on node `node`; return the Command. `words`:
        what the user asked for, if this is a part of it.

        Raises ValueError if a number is out of range.
        """
        data = faults.body(amount, lasts_s, members)
        return self._start(node, now_ms, words or FAULT_TEXTS[what], operation=what, fault=data)

    def read(self, node: int, now_ms: int, level: int = LINEARIZABLE, part: int = STORE) -> Reading:
        """Read from node `node`, with `level` STALE, LINEARIZABLE or LEASE; return the Reading.
        `part`: STORE, MEMBERS, or COUNTS, NEIGHBOURS, WEAR or APP_STATUS of that node. Raises
        ValueError for a wrong id."""
        return self._reads.start(node, now_ms, level, part)

    def _start(self, node, now_ms, words, **fields):
        if node is not None:
            check_node(node)
        fields["patience_ms"] = COMMAND_TIMEOUT_MS
        command = Command(self._new_request(), node, now_ms, words, **fields)
        return self._commands.start(command)

    def _choose_node(self, command, now_ms):
        """Choose the node for a `command` that may go to any: the leader, or if that does not
        answer, the node that was heard last. None: there is no leader."""
        if command.node is None:
            if now_ms - self._led_ms >= REACHABLE_MS:
                return None
            leader = self.leader and self.leader[1]
            if leader and now_ms - self.nodes[leader].last_seen_ms < REACHABLE_MS:
                return leader
            if now_ms - command.started_ms < LEADER_SPEAKS_MS:
                return None
        received = {
            node: seen.last_seen_ms for node, seen in self.nodes.items() if node != command.node
        }
        return max(received, key=lambda node: received[node], default=command.node)

    def _draw_id(self, taken):
        free = [i for i in range(FIRST_CLIENT_ID, LAST_CLIENT_ID + 1) if i not in taken]
        return free[int.from_bytes(self._random_bytes(2), "little") % len(free)]

    def _draw_number(self):
        return int.from_bytes(self._random_bytes(4), "little") % FIRST_REQUEST_MAX

    def _new_request(self):
        self._request += 1
        return self._request

    def _send(self, message, now_ms):
        """Send a frame through the collector; return its length."""
        if self.codec.clock(now_ms) >= EPOCH_MS:
            self.codec.begin_epoch(now_ms)
        self.codec.now_ms = now_ms
        length = self.codec.encode(message, self._buf)
        frame = bytes(self._buf[:length])
        self._outgoing.append(self.subscription.send(frame))
        clear = in_clear(self.codec.secrets, frame)
        self._received.append(ReceivedFrame(now_ms, clear, message, ours=True))
        return length

    def _introduced(self, node, epoch, now_ms):
        self._commands.introduced(node, epoch, now_ms)
        self._reads.again(node, now_ms)

    def _receive(self, record, now_ms):
        ticks_ms, rssi, mac, frame = record
        self.frames += 1
        if not any(mac):
            rssi = mac = None  # a frame of another client, which the collector itself has sent
        received = ReceivedFrame.by(self.codec, now_ms, frame, ticks_ms, rssi, mac)
        message, reason = received.message, received.reason
        self._received.append(received)
        if message is None:
            if reason == "version" and frame[2] | frame[3] << 8 == self.codec.cluster:
                self.other_versions[frame[4]] = frame[0] >> 4
            return
        if message.src == self.id and message.incarnation != self.codec.incarnation:
            self._change_id(now_ms)
        if message.src == NOBODY or message.type in (DISCOVER, ANNOUNCE):
            return  # nodes that look for their cluster say it, and may have an old secret
        if message.src < FIRST_CLIENT_ID:
            # Nodes only read frames with the secret that they have themselves.
            self.codec.secrets.secret_number = frame[0] % _SECRET_NUMBERS
        sender = message.sender, message.epoch, message.term
        if message.type == APPEND:
            self._leads = sender
        received.reason = self._handshake.drop_reason(message, now_ms)
        if received.reason is not None:
            received.message = None
            return
        if message.src >= FIRST_CLIENT_ID:
            return
        self.other_versions.pop(message.src, None)
        seen = self._reads.on_frame(message, now_ms)
        if sender == self._leads:
            # Only the leader of a term sends AppendEntries (§5.2), also if that frame was rejected.
            self._led_ms = now_ms
            if self.leader is None or message.term >= self.leader[0]:
                before, self.leader = self.leader, (message.term, message.src)
                if self.leader != before:
                    self._commands.lead(message.src, now_ms)
        if message.type == APPEND:
            seen.stated = (message.commit_index, None)
        elif message.type == ACK:
            seen.stated = (message.applied_index, message.digest)
            self._led_ms = now_ms
        elif message.dst == self.id:
            if message.type == STATUS:
                received.store = self._reads.answered(message, len(received.frame), now_ms)
            elif message.type == RESULT:
                to = (message.dst_incarnation, message.dst_epoch)
                is_ours = to == (self.codec.incarnation, self.codec.epoch)
                if is_ours and not self._reads.rejected(message, now_ms):
                    self._commands.result(message, now_ms)

    def _change_id(self, now_ms):
        """Another client has our id: draw a new one."""
        self.codec.src = self._draw_id((self.id,))
        self._commands.change_id(now_ms)
