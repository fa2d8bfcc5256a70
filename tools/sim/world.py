"""A simulated cluster: nodes and their radio medium in virtual time, determined by one seed.

    world = World(seed=7, nodes=5)
    world.run_until_true(world.leader, 5000)
    proposal = world.propose(3, set_command(2, 34))
    world.run(200)

The clock counts microseconds; most methods take milliseconds. An event is a frame arrival, a node's
deadline, or an action of the caller or of `faults`. Simultaneous events run in the order in which
they were scheduled. Two worlds with the same seed and the same calls have the same `hash()` in any
process, so the simulator must never iterate over a set.
"""

from collections import deque
from collections.abc import Callable
from hashlib import blake2b
from heapq import heappop, heappush
from random import Random
from struct import pack
from typing import Any

from raftnow.firmware.node.recovery import MustRejoin
from raftnow.firmware.storage.base import JournalDamaged
from raftnow.host_ui.client.client import original_of
from raftnow.host_ui.client.store_text import contents
from raftnow.raft.membership import VOTERS_MAX
from raftnow.raft.message import LEADER
from raftnow.tools.rates import MBITS
from raftnow.tools.sim.actions import Actions
from raftnow.tools.sim.air import Air
from raftnow.tools.sim.checks.invariants import Checks, Violation
from raftnow.tools.sim.node import PowerCut, SimulatedNode, chip_of, reader
from raftnow.tools.sim.timing import Timing

CLUSTER = "simulated"
OUTSIDER = b"\x02client"[:6]
SECRET_HEX = "5a" * 32
BOOT_SPREAD_MS = 200  # the initial nodes boot within this time
_REMEMBERED = 100_000  # frames kept for replay attacks: about an hour's worth
_AGAIN_US = 100  # the shortest time between two steps of a node


class World(Actions):
    """A discrete-event simulation of one cluster.

    Every call that advances time may raise `tools.sim.checks.invariants.Violation`.

    Args:
        seed: Determines all random choices.
        nodes: The number of nodes, with ids 1..nodes.
        boot_spread_ms: The initial voters boot at random times within this interval.
        drift_ppm: The maximum clock drift of a node, in parts per million.
        settings: Additional config values for all nodes.
        joined: True: the initial voters are members with empty logs. False: they are new nodes.
        watcher: An observer with the methods `changed(node)` and `died(node, how)`.
        replay: The command that a Violation reports for reproducing the run.
        timing: The timing model; with None, processing takes no time.
        voters: The number of initial voters. The remaining nodes join the cluster.
        own_settings: {node id: additional config values for that node}.
    """

    checks_class = Checks  # tools.demo has a world without checks

    def __init__(
        self,
        seed: int,
        nodes: int = 5,
        boot_spread_ms: int = BOOT_SPREAD_MS,
        drift_ppm: int = 0,
        settings: dict[str, Any] | None = None,
        joined: bool = True,
        watcher=None,
        replay: str | None = None,
        timing: Timing | None = None,
        voters: int = VOTERS_MAX,
        own_settings: dict[int, dict[str, Any]] | None = None,
    ):
        self._own_settings = own_settings or {}
        self.seed = seed
        self.timing = timing
        self.now_us = 0
        self.random = Random("%d/world" % seed)
        self.air = Air(Random("%d/air" % seed))
        self._air_us = None  # when to call air.advance() next
        self.watcher = watcher
        self.replay = replay or "World(seed=%d, nodes=%d), driven as in the test" % (seed, nodes)
        self.events = 0
        self._listeners = []
        self.proposals = []  # every Proposal, for tools.sim.checks.histories
        self.readings = []  # every SimulatedRead, for tools.sim.checks.histories
        # None, or a list that receives every action as (time_us, scenario line).
        self.transcript: list[tuple[int, str]] | None = None
        self.clients = []
        self.holders = []  # the apps that compete for a lock
        self.retention = None  # set by tools.sim.checks.holders.require_lock_retention
        self.sent = deque(maxlen=_REMEMBERED)  # the frames of all stations, the newest last
        self.skipped_us = 0  # total time by which skip() has advanced all clocks
        self.held = {}  # node id -> (end of the interception, intercepted frames)
        self.on_frame = None  # None, or a function that is called with each frame that is sent
        self._sequence = 0
        self._queue = []
        self._hash = blake2b(digest_size=16)
        self.nodes = {}
        self.by_mac = {}
        self.drift_ppm = drift_ppm
        voters = min(nodes, voters)
        self._settings = {
            "cluster": CLUSTER,
            "secret": SECRET_HEX,
            "voters": [[node_id, 1, chip_of(mac_of(node_id))] for node_id in range(1, voters + 1)],
            **(settings or {}),
        }
        for node_id in range(1, voters + 1):
            node = self._new_node(node_id, joined)
            self.at(self.random.randrange(1000 * boot_spread_ms + 1), self._boot, node)
        self.message_of = reader(self.nodes[1].config)
        self.checks = self.checks_class(self)
        for node_id in range(voters + 1, nodes + 1):
            self.join(node_id)

    def node_class(self, number: int) -> type[SimulatedNode]:
        """Return the class to instantiate for the node with id `number`."""
        return SimulatedNode

    def _new_node(self, number, joined=False, **settings):
        mac = mac_of(number)
        settings = self.config_of(number) | settings
        drift = self.random.randint(-self.drift_ppm, self.drift_ppm)
        node = self.node_class(number)(self, settings, mac, drift, joined)
        self.nodes[number] = self.by_mac[mac] = node
        self.air.station(mac, on=False)
        return node

    # Time

    @property
    def now_ms(self) -> float:
        return self.now_us / 1000

    def at(self, time_us: int, function: Callable[[Any], Any], argument: Any):
        """Call `function(argument)` at `time_us`."""
        self._sequence += 1
        heappush(self._queue, (time_us, self._sequence, function, argument))

    def run_until(self, ms: float):
        """Run until `ms` milliseconds after the start."""
        end_us = round(ms * 1000)
        self._run(end_us, lambda: False)
        self.now_us = end_us

    def run(self, ms: float):
        """Run for `ms` milliseconds."""
        self.run_until(self.now_ms + ms)

    def run_until_true(self, predicate: Callable[[], Any], limit_ms: float) -> Any:
        """Run until `predicate()` is true or `limit_ms` have passed, and return its last value."""
        self._run(self.now_us + round(limit_ms * 1000), predicate)
        return predicate()

    def _run(self, end_us, is_over):
        queue = self._queue
        while not is_over() and queue and queue[0][0] <= end_us:
            self.now_us, _, function, argument = heappop(queue)
            self.events += 1
            function(argument)

    # Nodes

    def config_of(self, node_id):
        """Return the flashed config of node `node_id`, as a dict."""
        return {**self._settings, "id": node_id, **self._own_settings.get(node_id, {})}

    def alive(self) -> list[SimulatedNode]:
        """Return the running nodes."""
        return [node for node in self.nodes.values() if node.alive]

    def is_quiescent(self):
        """Return True if no node is busy or has flash sectors left to erase."""
        return not any(
            node.busy_until_us > self.now_us or node.running.persistence.journal.storage.dirty
            for node in self.alive()
        )

    def leader(self) -> int | None:
        """Return the id of the leader with the highest term, or None if there is no leader."""
        leading = [b for b in self.alive() if b.raft.role == LEADER]
        return max(leading, key=lambda b: b.raft.term).id if leading else None

    def relays(self) -> dict[int, int]:
        """Return {far node's id: id of the node that it asks to relay}, for the running nodes."""
        return {
            node.id: node.running.transport.relay.via
            for node in self.alive()
            if node.running.transport.relay.via
        }

    def stores(self) -> dict[int, Any]:
        """Return {id: store contents} for the running nodes."""
        return {node.id: contents(node.running.state_machine) for node in self.alive()}

    def touch(self, node_id: int, change: Callable):
        """Call `change(core)` on node `node_id`, then let the node run."""
        node = self.nodes[node_id]
        raft = node.raft
        node.running.replica.wake()
        raft.set_time(node.local_ms(self.now_us))
        change(raft)
        self._wake(node)

    def _call(self, node, function):
        """Call `function(driver)` as the node's app would, as soon as the processor is free."""
        if node.busy_until_us > self.now_us or node.processor:
            node.calls.append(function)
            self._wake(node)
        else:
            node.wake_up(self.now_us)
            function(node.driver)
            self._wake(node)

    def add_listener(self, listener: Callable[[bytes], Any]):
        """Call `listener(frame)` for every frame that a node sends."""
        self._listeners.append(listener)
        self.air.station(OUTSIDER)

    def send_from_outside(self, frame):
        """Send a frame from a station that is not a node. It can reach every node."""
        self._sent(0, frame, OUTSIDER)

    # Radio

    def deliver(self, node_id: int, frame: bytes):
        """Deliver `frame` to node `node_id` now, if it is running."""
        node = self.nodes[node_id]
        if node.alive:
            self._receive(frame, [(node.mac, -70)])

    def links(self, text):
        """Add `text`, which describes a link change, to the hash."""
        self._note(b"links", 0, text.encode())

    # Events

    def hash(self) -> str:
        """Return a digest of all events so far, as 32 hex digits."""
        return self._hash.hexdigest()

    def violation(self, name: str, facts: str) -> Violation:
        """Return the exception for a violated property, with the command that reproduces it."""
        return Violation(name, facts, self.seed, self.now_ms, self.replay)

    def _note(self, kind, node_id, data):
        self._hash.update(pack("<QBB", self.now_us, node_id, len(data) & 0xFF) + kind + data)

    def _boot(self, node):
        if node.alive:
            return
        self._note(b"boots", node.id, b"")
        try:
            node.boot(self.now_us)
        except PowerCut:
            self._die(node, "power off while it starts")
            return
        except JournalDamaged as error:
            raise self.violation("durability", "node %d cannot start: %s" % (node.id, error))
        self.tuned(node)
        self.checks.booted(node)
        self._finish_step(node, node.local_ms(self.now_us))

    def tuned(self, node):
        """Apply the node's current channel and rate to its station."""
        self.air.station(node.mac, node.channel, on=True, rate=MBITS[node.rate])

    def _die(self, node, how):
        self.checks.counts["crashes"] += 1
        node.power_off()
        self._note(b"dies", node.id, b"")
        self.air.station(node.mac, on=False)
        if self.watcher:
            self.watcher.died(node, how)

    def _wake(self, node):
        """Run `node` to handle new input, now or as soon as it is free."""
        if node.busy_until_us > self.now_us:
            self._arm(node, node.busy_until_us)
        elif node.processor:
            self._arm(node, min(node.wake_us, node.processor.notices_us(self.now_us)))
        else:
            self._step(node)

    def _step(self, node):
        try:
            deadline_ms = node.step(self.now_us)
        except PowerCut:
            self.checks.after(node)
            self._die(node, "power off in a flash write")
            return
        except MustRejoin as reason:
            self.reset(node.id, str(reason))
            return
        except Violation:
            raise
        except Exception as error:
            self.checks.after(node)
            self._fails(node, error)
            return
        self.checks.after(node)
        self.checks.stepped(node)
        if self.watcher:
            self.watcher.changed(node)
        self._finish_step(node, deadline_ms)

    def _fails(self, node, error):
        """Report an exception from the node's driver as a Violation."""
        where = error.__traceback__
        while where.tb_next:
            where = where.tb_next
        name = where.tb_frame.f_code.co_name
        facts = "node %d, in %s: %s: %s" % (node.id, name, type(error).__name__, error)
        raise self.violation("no node fails", facts) from error

    def _finish_step(self, node, deadline_ms):
        now_us = self.now_us
        node.busy_until_us = now_us + node.elapsed_us
        due_us = node.world_us(deadline_ms)
        if node.processor:
            due_us = node.processor.wait(node.busy_until_us, node.has_input())
        self._arm(node, max(due_us, node.busy_until_us, now_us + _AGAIN_US))

    def _arm(self, node, at_us):
        """Schedule `node` to run at `at_us`. An earlier timer stays, and re-arms on expiry."""
        node.wake_us = at_us
        if node.timer_us is None or at_us < node.timer_us:
            node.timer_us = at_us
            self.at(at_us, self._on_timer, node)

    def _on_timer(self, node):
        if node.timer_us != self.now_us:
            return
        node.timer_us = None
        if not node.alive:
            return
        if node.wake_us > self.now_us:
            self._arm(node, node.wake_us)
        else:
            self._step(node)

    def transmit(self, node, frame):
        """Check and transmit a `frame` from `node`."""
        message = self.message_of(frame)
        if original_of(frame) != frame:
            self.checks.relays(node, original_of(frame))
        elif message is not None:
            self.checks.sent(node, message)
        if node.elapsed_us:
            # The frame is sent once the work so far is done, unless the power is cut first.
            leaves_us = self.now_us + node.elapsed_us
            self.at(leaves_us, self._leave, (node, node.boots, frame))
        else:
            self._on_air(node, frame)

    def _leave(self, late):
        node, boots, frame = late
        if node.alive and node.boots == boots:
            self._on_air(node, frame)

    def _on_air(self, node, frame):
        for listener in self._listeners:
            listener(frame)
        self._sent(node.id, frame, node.mac)

    def _sent(self, number, frame, mac):
        self._note(b"sent", number, frame)
        self.sent.append(frame)
        if original_of(frame) == frame:  # a copy is as old as its original
            self.checks.record_sent(frame)
        if self.on_frame is not None:
            self.on_frame(frame)
        self._await_air(self.air.submit(self.now_us, mac, len(frame), frame))

    def _await_air(self, due_us):
        if due_us is not None and (self._air_us is None or due_us < self._air_us):
            self._air_us = due_us
            self.at(due_us, self._on_air_due, due_us)

    def _on_air_due(self, due_us):
        if due_us != self._air_us:
            return  # superseded by an earlier event
        self._air_us = None
        for _, sent, deliveries, _ in self.air.advance(due_us):
            if deliveries:
                self._receive(sent.token, deliveries)
        self._await_air(self.air.next_us())

    def _receive(self, frame, deliveries):
        ids = bytearray()
        nodes, wake = self.by_mac, self._wake
        for mac, rssi in deliveries:
            node = nodes.get(mac)  # None: a client, which receives through add_listener()
            if node is not None and node.driver is not None:
                held = self.held.get(node.id)
                if held is not None and self.now_us < held[0]:
                    held[1].append(frame)
                    continue
                ids.append(node.id)
                node.enqueue_frame(frame, rssi)
                wake(node)
        self._hash.update(pack("<Q", self.now_us) + b"heard" + ids)


def mac_of(number):
    return b"\x02raft" + bytes([number])
