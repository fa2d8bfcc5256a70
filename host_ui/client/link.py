"""A `Client` with a UDP socket and a clock.

    with Link("127.0.0.1", 5310, "demo", secret) as link:
        print(link.set(None, 3, 42, 5).text)

The viewer uses the same class, and calls `poll()` regularly.
"""

import contextlib
import os
import select
import socket
import time

from raftnow.collector import protocol
from raftnow.firmware.admin import (
    ADMIN_MOVE,
    ADMIN_PATCH,
    ADMIN_RUN,
    ADMIN_TRANSFER,
    MEMBERS,
    STORE,
)
from raftnow.host_ui.client.client import COLLECTOR_SILENT_MS, Client
from raftnow.host_ui.client.cluster_config import ClusterConfig, ClusterError
from raftnow.host_ui.client.errors import UserError
from raftnow.host_ui.client.reads import REACHABLE_MS
from raftnow.host_ui.client.requests import DONE, STATE_INDETERMINATE, STATE_REJECTED
from raftnow.host_ui.client.simulated import SimulationClock
from raftnow.host_ui.client.store_text import CHANGES
from raftnow.raft.message import LINEARIZABLE, REMOVED

RECEIVE_MAX = 65535
DATAGRAMS_PER_POLL = 2000  # so that a flood of frames does not block the caller
TICK_S = 0.02
AGAIN_S = 0.2
MEMBERS_S = 5
LEADER_S = 20
TICKS_MAX = 0x3FFFFFFF  # the largest value of the collector's clock; then it begins at 0
# Where to look for a collector: on this computer, in its own network, in all of this network.
NEAR = ("127.0.0.1", "192.168.4.1", "255.255.255.255")
FIND_EVERY_MS = 300
FILE_EVERY_MS = 1000
AWAY_MS = 1000  # after a longer gap, this host was busy or slept: the collector is not to blame
NODES_SPEAK_MS = 1500  # every node in range is heard within this time
# Clocks that go on while the computer sleeps: on Linux the first one, on macOS the second one.
_CLOCKS = ("CLOCK_BOOTTIME", "CLOCK_MONOTONIC")


class LinkError(UserError):
    """The cluster cannot be reached; the text says what to check."""


def _best_clock():
    """The first of _CLOCKS that this system has."""
    for name in _CLOCKS:
        # A browser has the names, but not the clocks.
        with contextlib.suppress(AttributeError, OSError):
            clock = getattr(time, name)
            return time.clock_gettime_ns(clock) and clock
    return None


_CLOCK = _best_clock()


def clock_ms():
    """Milliseconds that never go back. They go on while this host sleeps, so that an old request is
    not sent hours later."""
    if _CLOCK is None:
        return time.monotonic_ns() // 1_000_000
    return time.clock_gettime_ns(_CLOCK) // 1_000_000


def _date_back(received, since_ms):
    """Frames may have waited for us, since `since_ms` at the longest. Give them the time at which
    the collector heard them: else a busy host would believe that the nodes were silent."""
    newest = next((one for one in reversed(received) if one.ticks_ms is not None), None)
    for one in received:
        if newest is not None and one.ticks_ms is not None:
            ago_ms = newest.ticks_ms - one.ticks_ms & TICKS_MAX
            # A larger difference means that the collector has restarted.
            one.at_ms = max(since_ms, newest.at_ms - ago_ms)
    received.sort(key=lambda one: one.at_ms)  # our own frames are of now


class Link:
    """Connects to `cluster` (its network name) through the collector at `host`:`port`.

    `host` "": look for the collector in the networks of this computer. `secret`: the cluster's, of
    16 to 64 bytes. `on_frame(frame)` gets each ReceivedFrame. `file`: the cluster file, to read a
    changed secret from. `udp`: replaces the socket, if the collector is in this process.

    Raises LinkError if the host has no address, ValueError if the secret has a wrong length.
    """

    def __init__(self, host, port, cluster, secret, on_frame=None, file=None, udp=None):
        self.cluster = cluster
        self.host = host
        self.port = port
        self.client = Client(cluster, secret, os.urandom)
        self.rejected = False  # True: no program listens at the port (ICMP)
        self._on_frame = on_frame
        self._file = file
        self._file_read_ms = 0
        self._clock = SimulationClock(clock_ms)
        # The last call of `poll`; the first one without a gap; when the collector first answered.
        self._polled_ms = self._listens_ms = self._subscribed_ms = self.now_ms()
        self._address = None  # of the collector that was found
        self._finds = not host
        self._find_at_ms = 0
        self._socket = udp or self._opened()

    def _opened(self):
        """A socket to the collector. Raises LinkError."""
        try:
            if self._finds:
                udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
                udp.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
                udp.bind(("", 0))
            else:
                at = socket.getaddrinfo(self.host, self.port, type=socket.SOCK_DGRAM)[0]
                udp = socket.socket(at[0], at[1])
                # Only a connected socket learns that no program listens at the port (ICMP).
                udp.connect(at[4])
        except (OSError, UnicodeError) as error:
            text = "cannot reach the collector at %s: %s" % (self.host, error)
            raise LinkError(text) from error
        udp.setblocking(False)
        return udp

    @classmethod
    def to(cls, cluster, on_frame=None):
        """The Link to `cluster`, a host_ui.client.cluster_config.ClusterConfig."""
        at = cluster.host, cluster.port
        return cls(*at, cluster.network_name, cluster.secret, on_frame, cluster.path)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        self.send(self.client.subscription.subscribe(stays=False))
        self._socket.close()

    def now_ms(self):
        """The time for all calls of `client`, in ms."""
        return self._clock.now_ms()

    def fileno(self):
        return self._socket.fileno()

    def poll(self):
        """Receive, do what is due, and send; never blocks. Returns the frames that were heard."""
        began_ms = self.now_ms()
        if began_ms - self._polled_ms > AWAY_MS:
            self._listens_ms = began_ms
        for _ in range(DATAGRAMS_PER_POLL):
            try:
                data, address = self._socket.recvfrom(RECEIVE_MAX)
            except BlockingIOError:
                break
            except OSError:
                self.rejected = True
                continue
            self.rejected = False
            if self._finds and address != self._address:
                if self._address is not None or protocol.kind_of(data) != protocol.PROVE:
                    continue
                self._address = address
                self.host = address[0]
            self.client.datagram(data, self.now_ms())
        self._clock.synchronize(self.client.subscription.state)
        if self._finds:
            self._find()
        if self._file is not None and self.client.subscription.denied:
            self._reload_secret(self._file)
        self.client.tick(self.now_ms())
        self.flush()
        if self.client.subscription.last_seen_ms is None:
            self._subscribed_ms = began_ms
        received = self.client.received()
        _date_back(received, self._polled_ms)
        self._polled_ms = self.now_ms()
        if self._on_frame is not None:
            for one in received:
                self._on_frame(one)
        return received

    def _reload_secret(self, file):
        """The collector rejects us: read the secret from the cluster file again."""
        if self.now_ms() - self._file_read_ms >= FILE_EVERY_MS:
            self._file_read_ms = self.now_ms()
            with contextlib.suppress(ClusterError):
                self.client.use_secret(ClusterConfig.load(file).secret)

    def _find(self):
        """Look for the collector until it answers, and again when it is silent."""
        if self._address is not None and self.silence():
            self._address = None
            self.host = ""
        now_ms = self.now_ms()
        if self._address is not None or now_ms < self._find_at_ms:
            return
        self._find_at_ms = now_ms + FIND_EVERY_MS
        client = self.client
        question = protocol.find(client.codec.cluster, client.subscription.name)
        for host in NEAR:
            try:
                self._socket.sendto(question, (host, self.port))
            except OSError:
                pass  # this computer is not in that network

    def flush(self):
        """Send the datagrams of the client."""
        for data in self.client.outgoing():
            self.send(data)

    def send(self, data):
        """Send a datagram to the collector. UDP: it may be lost."""
        try:
            if not self._finds:
                self._socket.send(data)
            elif self._address is not None:
                self._socket.sendto(data, self._address)
        except BlockingIOError:
            pass
        except OSError:
            self.rejected = True

    def silence(self):
        """Why the collector does not answer, as a sentence; None: it does, or had no time yet."""
        since_ms = self.now_ms() - max(self._listens_ms, self.client.subscription.last_seen_ms or 0)
        if since_ms < COLLECTOR_SILENT_MS:
            return None
        if self.client.subscription.denied:
            return self.client.subscription.denied
        if not self.host:
            return (
                "no collector of this cluster answers at port %d:"
                " does it have power, and is this host in its network?" % self.port
            )
        where = "%s port %d" % (self.host, self.port)
        if self.rejected:
            return "nobody listens on %s: is the collector running there?" % where
        text = "nothing heard from the collector at %s for %d s: is this host in its network?"
        return text % (where, since_ms // 1000)

    def run(self, until, timeout_s):
        """Call `poll` until `until()` is true; return False if that takes longer than `timeout_s`.

        Raises LinkError if nothing is heard from the collector for 5 s.
        """
        end = self._passed_s() + timeout_s
        while True:
            self.poll()
            if until():
                return True
            left_s = end - self._passed_s()
            if left_s <= 0:
                return False
            silence = self.silence()
            if silence:
                raise LinkError(silence)
            select.select([self._socket], [], [], min(TICK_S, left_s))

    def _passed_s(self):
        """Seconds that have passed, without those in which this host slept or the nodes stood
        still."""
        return time.monotonic() - self._clock.behind_ms() / 1000

    def leader(self):
        """Node id of the leader whose AppendEntries were heard in the last second, or None."""
        if self.client.leader is None:
            return None
        node = self.client.leader[1]
        ago_ms = self.now_ms() - self.client.nodes[node].last_seen_ms
        return node if ago_ms < REACHABLE_MS else None

    def wait_leader(self, timeout_s: float, other_than: int | None = None) -> int:
        """Wait for a leader (other than node `other_than`) and return its node id.

        Raises LinkError, with what was heard instead, if there is none in `timeout_s`.
        """
        leader = None

        def is_led():
            nonlocal leader
            leader = self.leader()  # keep it: a moment later, it may count as silent
            return leader not in (None, other_than)

        if not self.run(is_led, timeout_s) or leader is None:
            raise LinkError(self._leaderless(timeout_s))
        return leader

    def _leaderless(self, timeout_s):
        nodes = ", ".join(map(str, sorted(self.client.nodes)))
        why = self.diagnosis() or "heard nodes %s: 'raftnow status' says what to do" % nodes
        return "no leader within %g s: %s" % (timeout_s, why)

    def diagnosis(self):
        """Why no node is heard, and what to do; "": one is heard, or there was no time yet."""
        if self.connection_error() or not self._is_quiet():
            return self.connection_error()
        return "no node answers: do they have power, and are they on the collector's channel?"

    def connection_error(self):
        """What keeps this host from hearing a cluster that may work well, and what to do; or ""."""
        client = self.client
        silence = client.subscription.denied or self.silence()
        if silence or not self._is_quiet():
            return silence or ""
        if client.wrong_secret_frames:
            text = "%d frames of this cluster have another secret: take the cluster file"
            return (text + " with which the boards were flashed") % client.wrong_secret_frames
        if client.codec.drops["cluster"]:
            return "only another cluster is heard: is this the newest cluster file?"
        return ""

    def _is_quiet(self):
        """True if no node was heard, and there was time enough."""
        return not self.client.nodes and self.now_ms() - self._subscribed_ms >= NODES_SPEAK_MS

    def wait_node(self, timeout_s):
        """Wait until a node is heard. Raises LinkError, with what to do, if none is in
        `timeout_s`."""
        if not self.run(lambda: len(self.client.nodes) > 0, timeout_s):
            raise LinkError(self.diagnosis() or "no node answers: 'raftnow status' says what to do")

    def ask(self, what, node, key, values, timeout_s):
        """Change `key`, as `change` (`what` and `values`: see Client.ask). Raises ValueError if
        the key or a value is not allowed."""
        return self.change(node, CHANGES[what](key, *values), timeout_s)

    def set(self, node, key, value, timeout_s):
        """Set `key` to `value`, as `change`."""
        return self.ask("set", node, key, (value,), timeout_s)

    def change(self, node, data, timeout_s):
        """Send `data`, a command of the state machine, to node `node` (None: any node); wait for
        the result, and return the Command.

        If the named node does not answer within 5 s, other nodes are asked. The change is still
        applied only once. Raises LinkError if the collector does not answer or there is no leader.
        """
        began_ms = self.now_ms()
        command = self.client.change(node, data, began_ms)
        if node is None:
            command.patience_ms = 1000 * timeout_s
        self._end(command, timeout_s)
        left_s = timeout_s - (self.now_ms() - began_ms) / 1000
        if command.state == STATE_INDETERMINATE and node is not None and left_s > 0:
            self.client.retry(command, None, self.now_ms())
            command.patience_ms = 1000 * left_s
            self._end(command, left_s)
        if command.node is None:
            raise LinkError(self._leaderless(timeout_s))
        return command

    def _end(self, command, timeout_s):
        try:
            # One tick more, as the command itself gives up after `timeout_s`.
            self.run(lambda: command.finished, timeout_s + TICK_S)
        except LinkError as error:
            if command.copies:
                raise LinkError("the change may still be committed: %s" % error) from None
            raise
        self.client.finished()
        return command

    def _at_leader(self, do, timeout_s):
        """The Command that `do(leader)` returns. Call it again while that may still succeed."""
        end = self._passed_s() + timeout_s
        while True:
            command = do(self.wait_leader(timeout_s))
            if not command.may_pass or self._passed_s() >= end:
                return command
            self.run(lambda: False, AGAIN_S)

    def read(self, node, timeout_s, level=LINEARIZABLE, part=STORE):
        """Read the store (or another `part`, see Client.read) from node `node`; return the
        Reading. With the level LINEARIZABLE, it is not older than this call.

        Raises ValueError for a wrong id, LinkError if the collector does not answer.
        """
        reading = self.client.read(node, self.now_ms(), level, part)
        self.run(lambda: reading.finished, timeout_s)
        return reading

    def transfer(self, target, timeout_s):
        """Make node `target` the leader, and wait until it leads.

        Raises LinkError if that takes longer than `timeout_s`, ValueError for a wrong id.
        """
        leader = self.wait_leader(timeout_s)
        if leader == target:
            return
        self._check_member(target)
        command = self.client.admin_request(leader, ADMIN_TRANSFER, target, self.now_ms())
        self.run(lambda: command.state == STATE_REJECTED or self.leader() == target, timeout_s)
        self.client.finished()
        if self.leader() != target:
            why = "node %d did not take over within %g s" % (target, timeout_s)
            raise LinkError(command.text if command.state == STATE_REJECTED else why)

    def admin_request(self, operation, target, timeout_s):
        """Send `operation` (of firmware.admin) to the leader, and wait until it has begun.
        `target`: the node, channel or number of an app that it is about.

        Raises LinkError if the leader rejects, or does not answer in `timeout_s`; ValueError for a
        wrong id.
        """
        if operation not in (ADMIN_MOVE, ADMIN_RUN, ADMIN_PATCH):
            self._check_member(target)

        def do(leader):
            return self._end(
                self.client.admin_request(leader, operation, target, self.now_ms()), timeout_s
            )

        command = self._at_leader(do, timeout_s)
        if command.state != DONE:
            raise LinkError(command.text)

    def members(self):
        """{id: role} of all nodes; roles: raft.message.VOTER, LEARNER, REMOVED.

        Raises LinkError if there is no leader, or it does not answer.
        """
        reading = self.read(self.wait_leader(LEADER_S), MEMBERS_S, part=MEMBERS)
        members = reading.values_as(tuple)
        if members is None:
            raise LinkError("the members could not be read: " + reading.reason)
        return {member: role for member, _, role, _ in members}

    def present(self) -> list[int]:
        """Ids of the voters and learners. Raises LinkError, as `members` does."""
        return [member for member, role in self.members().items() if role != REMOVED]

    def _check_member(self, node):
        """Raises LinkError if the cluster has no such `node`: the answer of a leader is less
        clear."""
        known = self.members()
        if node not in known:
            raise LinkError(
                "there is no node %d here, only %s" % (node, ", ".join(map(str, known)))
            )

    def stores(self):
        """{node: (applied index, {key: value})}: the last complete store of each node."""
        return self.client.stores()
