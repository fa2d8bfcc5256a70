"""A simulated cluster: nodes and the radio between them, in virtual time, from one seed.

    world = World(seed=7, nodes=5)
    world.run_until_true(world.leader, 5000)
    asked = world.propose(3, set_command(2, 34))
    world.run(200)

The clock counts microseconds; the methods take milliseconds. An event is a frame that arrives, a
deadline of a node, or an action of the caller or of `faults`. Events of the same microsecond
happen in the order in which they were scheduled. Two worlds with the same seed and the same calls
have the same `hash()`, in any process. So nothing in here may iterate over a set."""

from collections import deque
from collections.abc import Callable
from hashlib import blake2b
from heapq import heappop, heappush
from random import Random
from struct import pack
from typing import Any

from raftnow.firmware.storage.base import JournalDamaged
from raftnow.host_ui.client.store_text import contents
from raftnow.raft.membership import VOTERS_MAX
from raftnow.raft.message import LEADER
from raftnow.tools.sim.actions import Actions
from raftnow.tools.sim.air import Air
from raftnow.tools.sim.checks import Checks, Violation
from raftnow.tools.sim.node import PowerCut, SimulatedNode, chip_of, reader
from raftnow.tools.sim.rates import MBITS
from raftnow.tools.sim.timing import AWAKE_MS, SLEEPS, Timing

CLUSTER = "simulated"
OUTSIDER = b"\x02client"[:6]
SECRET_HEX = "5a" * 32
BOOT_SPREAD_MS = 200  # the first nodes are switched on within this time
_REMEMBERED = 100_000  # frames that an attacker can play back: those of about an hour
_AGAIN_US = 100  # the shortest time between two steps of a node


class World(Actions):
    """`nodes` nodes with ids 1..nodes, switched on within `boot_spread_ms`. The first `voters`
    of them vote, the others join.

    `drift_ppm`: the largest error of a node's clock, parts per million. `settings`: more values
    for the nodes' config. `joined`: the nodes are members with empty logs; else they are new.
    `watcher`: its methods `changed` and `died` are called for a node. `replay`: the command that a
    Violation names. `timing`: a `tools.sim.timing.Timing`; None: the nodes' work takes no time.

    Every call that lets time pass may raise `tools.sim.checks.Violation`.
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
    ):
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
        self.proposals = []  # every Proposal, for tools.sim.histories
        self.readings = []  # every Reading, for tools.sim.histories
        # None, or a list of all actions: (time_us, line of a scenario)
        self.transcript: list[tuple[int, str]] | None = None
        self.clients = []
        self.sent = deque(maxlen=_REMEMBERED)  # the frames of all stations, the newest last
        self.skipped_us = 0  # by how much skip() has moved all clocks forward
        self.held = {}  # node -> (until when its frames are held back, these frames)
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
            "voters": [[node_id, 1, chip_of(_mac(node_id))] for node_id in range(1, voters + 1)],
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
        """The class of the node with this number."""
        return SimulatedNode

    def _new_node(self, number, joined=False, **settings):
        mac = _mac(number)
        node_class = self.node_class(number)
        config = node_class.config_class({**self._settings, "id": number, **settings})
        drift = self.random.randint(-self.drift_ppm, self.drift_ppm)
        node = node_class(self, config, mac, drift, joined)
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
        """Let time pass until `ms` after the start."""
        end_us = round(ms * 1000)
        self._run(end_us, lambda: False)
        self.now_us = end_us

    def run(self, ms: float):
        """Let `ms` milliseconds pass."""
        self.run_until(self.now_ms + ms)

    def run_until_true(self, predicate: Callable[[], Any], limit_ms: float) -> Any:
        """Let time pass until `predicate()` is true, at most `limit_ms`; return its last value."""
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
        """The contents of /config.json on node `node_id`, as a dict."""
        return {**self._settings, "id": node_id}

    def alive(self) -> list[SimulatedNode]:
        """The nodes that have power, by id."""
        return [node for node in self.nodes.values() if node.alive]

    def is_rested(self):
        """True if no node is busy, and none has flash sectors to erase."""
        return not any(
            node.busy_until_us > self.now_us or node.running.journal.storage.dirty
            for node in self.alive()
        )

    def leader(self) -> int | None:
        """Id of the leader of the highest term; None if there is no leader."""
        leading = [b for b in self.alive() if b.raft.role == LEADER]
        return max(leading, key=lambda b: b.raft.term).id if leading else None

    def stores(self) -> dict[int, Any]:
        """{id: the node's store} of the nodes that have power."""
        return {node.id: contents(node.running.state_machine) for node in self.alive()}

    def touch(self, node_id: int, change: Callable):
        """Call `change(core)` on node `node_id`, then let the node run."""
        node = self.nodes[node_id]
        raft = node.running.replica.for_update()
        raft.set_time(node.local_ms(self.now_us))
        change(raft)
        self._wake(node)

    def _call(self, node, function):
        """The app on the node calls `function(driver)`, as soon as the processor is free."""
        if node.busy_until_us > self.now_us:
            node.calls.append(function)
            self._arm(node, node.busy_until_us)
        else:
            node.wake_up(self.now_us)
            function(node.driver)
            self._wake(node)

    def add_listener(self, listener: Callable[[bytes], Any]):
        """Call `listener(frame)` for every frame that a node sends."""
        self._listeners.append(listener)
        self.air.station(OUTSIDER)

    def send_from_outside(self, frame):
        """Send a frame from a station that is not a node. Every node may hear it."""
        self._sent(0, frame, OUTSIDER)

    # Radio

    def deliver(self, node_id: int, frame: bytes):
        """Let node `node_id` hear `frame` now, if it has power."""
        node = self.nodes[node_id]
        if node.alive:
            self._receive(frame, [(node.mac, -70)])

    def links(self, text):
        """Add `text`, a change of the radio, to the hash."""
        self._note(b"links", 0, text.encode())

    # Events

    def hash(self) -> str:
        """32 hex digits over every event so far."""
        return self._hash.hexdigest()

    def violation(self, name: str, facts: str) -> Violation:
        """The exception for a broken property, with the command that shows it again."""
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
        """`node` uses another channel now."""
        self.air.station(node.mac, node.channel, on=True, rate=MBITS[node.rate])

    def _die(self, node, how):
        self.checks.counts["crashes"] += 1
        node.power_off()
        self._note(b"dies", node.id, b"")
        self.air.station(node.mac, on=False)
        if self.watcher:
            self.watcher.died(node, how)

    def _wake(self, node):
        """Something has come in for `node`: let it run, now or as soon as it is free."""
        if node.busy_until_us > self.now_us:
            self._arm(node, node.busy_until_us)
        elif self.timing is not None and self.timing.loop == SLEEPS:
            self._arm(node, self.now_us)
        else:
            self._step(node)

    def _step(self, node):
        try:
            deadline_ms = node.step(self.now_us)
        except PowerCut:
            self.checks.after(node)
            self._die(node, "power off in a flash write")
            return
        except Violation:
            raise
        except Exception as error:
            self.checks.after(node)
            self._fails(node, error)
            return
        self.checks.after(node)
        if self.watcher:
            self.watcher.changed(node)
        self._finish_step(node, deadline_ms)

    def _fails(self, node, error):
        """The node's driver has raised `error`."""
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
        is_soon = due_us - node.busy_until_us <= 1000 * AWAKE_MS
        if is_soon or node.driver.expects_frames():
            node.awake_us = due_us
        elif self.timing is not None and self.timing.loop == SLEEPS:
            due_us = min(due_us, now_us + _AGAIN_US)  # a sleeping loop runs at every tick
        self._arm(node, max(due_us, node.busy_until_us, now_us + _AGAIN_US))

    def _arm(self, node, at_us):
        """Let `node` run at `at_us`. If that moves to a later time, the old timer stays, and finds
        out when it ends."""
        if self.timing is not None:
            at_us = self.timing.wakes_us(at_us, node.id, node.awake_us)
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
        """The node sends `frame`."""
        message = self.message_of(frame)
        if message is not None:
            self.checks.sent(node, message)
        if node.elapsed_us:
            # It is sent when the flash write is over, unless the power is cut before.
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
        self.checks.leaves(frame)
        if self.on_frame is not None:
            self.on_frame(frame)
        self._await_air(self.air.submit(self.now_us, mac, len(frame), frame))

    def _await_air(self, due_us):
        if due_us is not None and (self._air_us is None or due_us < self._air_us):
            self._air_us = due_us
            self.at(due_us, self._on_air_due, due_us)

    def _on_air_due(self, due_us):
        if due_us != self._air_us:
            return  # an earlier call has done it
        self._air_us = None
        for _, sent, heard, _ in self.air.advance(due_us):
            if heard:
                self._receive(sent.token, heard)
        self._await_air(self.air.next_us())

    def _receive(self, frame, heard):
        ids = bytearray()
        nodes, wake = self.by_mac, self._wake
        for mac, rssi in heard:
            node = nodes.get(mac)  # None: a client, which hears through add_listener()
            if node is not None and node.driver is not None:
                held = self.held.get(node.id)
                if held is not None and self.now_us < held[0]:
                    held[1].append(frame)
                    continue
                ids.append(node.id)
                node.enqueue_frame(frame, rssi)
                wake(node)
        self._hash.update(pack("<Q", self.now_us) + b"heard" + ids)


def _mac(number):
    return b"\x02raft" + bytes([number])
