"""A simulated cluster in virtual time, and the actions on its nodes, clients and radio medium.

    world = World(seed=7, nodes=5)
    world.run_until_true(world.leader, 5000)
    proposal = world.propose(3, set_command(2, 34))
    world.run(200)

Nothing inherits from World. Choose a `kind` of node, and add `observers` for everything else:

    World(seed=7, kind=AppNode, observers=[Wifi()], settings=GATEWAY_SETTINGS)

Each method marked with `action` is also a scenario command, and its docstring is the help text.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import wraps
from hashlib import sha256
from itertools import permutations
from random import Random
from struct import pack
from typing import TYPE_CHECKING, Any, Generic, Protocol, cast

from raftnow.firmware.apps.app_files import number_of
from raftnow.firmware.config import Config
from raftnow.firmware.frame_types import APP_CHUNK, APP_CHUNK_MAX
from raftnow.firmware.node.admin import ADMIN_RUN
from raftnow.firmware.node.driver import Driver
from raftnow.firmware.services.time_of_day import FIRST_S
from raftnow.host_ui.client.store_text import contents
from raftnow.raft import membership
from raftnow.raft.core import Busy, Raft
from raftnow.raft.membership import VOTERS_MAX
from raftnow.raft.message import COMMITTED, FIRST_CLIENT_ID, LEADER, LINEARIZABLE, STALE, Message
from raftnow.tools.sim.actions.forms import Command, form, read_settings
from raftnow.tools.sim.checks.frames import FrameChecks
from raftnow.tools.sim.checks.invariants import Checks
from raftnow.tools.sim.environment import Environment, T
from raftnow.tools.sim.hardware.radio import RXBUF_BYTES
from raftnow.tools.sim.node import SimulatedNode, chip_of, mac_of
from raftnow.tools.sim.observer import Observer, Proposal, SimulatedRead
from raftnow.tools.sim.timing.model import Timing

CLUSTER = "simulated"
SECRET_HEX = "5a" * 32
BOOT_SPREAD_MS = 200  # the initial nodes boot within this time
_HEALED_WRITE_US = 2000  # after repair(), a flash write takes at most this long
# The retry interval of the admin request that activates a push. With a multiple of the heartbeat
# period, each retry could find the leader busy.
_AGAIN_US = 97_000
_REQUEST_TIMEOUT_US = 5_000_000  # timeout of that request

if TYPE_CHECKING:  # a plain `World` has SimulatedNodes; `typing` has no defaults before Python 3.13
    from typing_extensions import TypeVar

    Node = TypeVar("Node", bound=SimulatedNode, default=SimulatedNode, covariant=True)
else:
    from typing import TypeVar

    Node = TypeVar("Node")


def action(*forms: str) -> Callable[[Command], Command]:
    """Mark a function of a World as a scenario command, whose calls its observers see."""

    def mark(function: Command) -> Command:
        @wraps(function)
        def observed(world: Environment, *arguments: object) -> object:
            for observer in world.observers:
                observer.acted(forms, arguments)
            return function(world, *arguments)

        return form(*forms)(cast(Command, observed))

    return mark


class Client(Protocol):
    """A source of requests, such as tools.sim.workloads.client.SimulatedClient."""

    keeps_running: bool


class LockHolder(Client, Protocol):
    """An app that competes for a lock, such as tools.sim.workloads.holders.Holder."""

    @property
    def node(self) -> SimulatedNode: ...

    @property
    def token(self) -> int:
        """The fencing token while the app is inside, otherwise 0."""
        ...


class World(Environment, Generic[Node]):
    """A discrete-event simulation of one cluster. A call that advances time may raise Violation.

    Args:
        seed: Determines all random choices.
        nodes: The number of nodes, with ids 1..nodes.
        voters: The number of initial voters. The remaining nodes join the cluster.
        kind: The class of the nodes.
        settings: Additional config values for all nodes.
        own_kinds: {node id: another class for that node}.
        own_settings: {node id: additional config values for that node}.
        observers: They see all events from the start. More can be appended later.
        is_checked: False for a world without `checks`, whose memory use grows without bound.
        joined: True: the initial voters are members with empty logs. False: they are new nodes.
        boot_spread_ms: The initial voters boot at random times within this interval.
        drift_ppm: The maximum clock drift of a node, in parts per million.
        timing: The timing model; with None, processing takes no time.
        replay: The command that a Violation reports for reproducing the run.

    Attributes:
        own_app: The app that is built into the firmware, as {module name: source, absolute path of
            a file: contents}. Its first module defines `main`. An AppNode runs it until another one
            is deployed.
        proposals: The history of all writes, for tools.sim.workloads.histories.
        readings: The history of all reads.
    """

    def __init__(
        self,
        seed: int,
        nodes: int = 5,
        *,
        voters: int = VOTERS_MAX,
        kind: type[Node] = SimulatedNode,
        settings: dict[str, Any] | None = None,
        own_kinds: Mapping[int, type[Node]] | None = None,
        own_settings: dict[int, dict[str, Any]] | None = None,
        observers: Iterable[Observer] = (),
        is_checked: bool = True,
        joined: bool = True,
        boot_spread_ms: int = BOOT_SPREAD_MS,
        drift_ppm: int = 0,
        timing: Timing | None = None,
        replay: str | None = None,
    ) -> None:
        voter_ids = range(1, min(nodes, voters) + 1)
        self._settings = {
            "cluster": CLUSTER,
            "secret": SECRET_HEX,
            "voters": [[node_id, 1, chip_of(mac_of(node_id))] for node_id in voter_ids],
            **(settings or {}),
        }
        self._own_settings = own_settings or {}
        self._kind, self._own_kinds = kind, own_kinds or {}
        config = Config(self.config_of(1))
        replay = replay or "World(seed=%d, nodes=%d), driven as in the test" % (seed, nodes)
        super().__init__(seed, config, replay)
        self.timing = timing
        self.drift_ppm = drift_ppm
        self.random = Random("%d/world" % seed)
        self.nodes: dict[int, Node] = {}
        self.own_app: dict[str, bytes] = {}
        self.clients: list[Client] = []
        self.holders: list[LockHolder] = []
        self.proposals: list[Proposal] = []
        self.readings: list[SimulatedRead] = []
        self._known_index = 0  # the newest entry that any client knows to be committed
        self.is_checked = is_checked
        if is_checked:
            self.checks = Checks(self, config)
            self.observers += [FrameChecks(self, self.checks, drift_ppm), self.checks]
        self.observers += observers
        for node_id in voter_ids:
            node = self.add_node(node_id)
            if joined:
                node.initialize_journal(node.open_storage())
                node.identity.mark_joined()
            boot_us = self.random.randrange(1000 * boot_spread_ms + 1)
            self.at(boot_us, type(node).power_on, node)
        for node_id in range(len(voter_ids) + 1, nodes + 1):
            self.join(node_id)
        kind.begin(self, self.nodes)

    def add_node(self, node_id: int, **settings: object) -> Node:
        """Create a node without power, in place of any other with this id."""
        kind = self._own_kinds.get(node_id, self._kind)
        drift_ppm = self.random.randint(-self.drift_ppm, self.drift_ppm)
        node = kind(self, self.config_of(node_id) | settings, self.timing, drift_ppm)
        node.boots = self.nodes.get(node_id, node).boots  # checkers identify a boot by (id, boots)
        self.nodes[node_id] = node
        for observer in self.observers:
            observer.added(node)
        return node

    def find(self, kind: type[T]) -> T:
        """Return the observer of the class `kind`."""
        return next(observer for observer in self.observers if isinstance(observer, kind))

    def close(self) -> None:
        """Free the threads and event loops of all apps."""
        for node in self.nodes.values():
            node.close()

    # State

    def config_of(self, node_id: int) -> dict[str, Any]:
        """Return the flashed config of node `node_id`."""
        return {**self._settings, "id": node_id, **self._own_settings.get(node_id, {})}

    def alive(self) -> list[Node]:
        """Return the running nodes."""
        return [node for node in self.nodes.values() if node.alive]

    def leader(self) -> int | None:
        """Return the id of the leader with the highest term, or None if there is no leader."""
        leading = [b for b in self.alive() if b.raft.role == LEADER]
        return max(leading, key=lambda b: b.raft.term).id if leading else None

    def relays(self) -> dict[int, int]:
        """Return {far node's id: id of the node that it asks to relay}, for the running nodes."""
        return {
            node.id: node.running.transport.relay.uplink.via
            for node in self.alive()
            if node.running.transport.relay.uplink.via
        }

    def stores(self) -> dict[int, Any]:
        """Return {id: store contents} for the running nodes."""
        return {node.id: contents(node.running.state_machine) for node in self.alive()}

    # Nodes

    def touch(self, node_id: int, change: Callable[[Raft], object]) -> None:
        """Call `change(core)` on node `node_id`, then let the node run."""
        node = self.nodes[node_id]
        node.running.replica.wake()
        node.raft.set_time(node.clock.local_ms(self.now_us))
        change(node.raft)
        node.wake()

    @action("crash A..")
    def crash(self, node_id: int) -> None:
        """Cut the node's power, if it is on."""
        self.nodes[node_id].power_off()

    @action("crash A in write N")
    def crash_in_write(self, node_id: int, writes: int) -> None:
        """Cut the node's power during its N-th flash write from now."""
        self.nodes[node_id].flash_faults.cut_at_sync = writes

    @action("restart A..")
    def restart(self, node_id: int) -> None:
        """Power the node on, if it is off."""
        self.nodes[node_id].power_on()

    def reset(self, node_id: int, why: str = "") -> None:
        """Reboot the node, as the firmware does on its own for the reason `why`."""
        self.nodes[node_id].reset(why)

    @action("tear A..")
    def tear(self, node_id: int) -> None:
        """Enable torn writes: a power cut during a write leaves part of the data on flash."""
        self.nodes[node_id].flash_faults.tears = True

    @action("wipe A..")
    def wipe(self, node_id: int) -> None:
        """Cut the node's power and erase its flash, except for its config and its joined flag."""
        self.nodes[node_id].wipe()

    @action("configure A", "configure A WORDS")
    def configure(self, node_id: int, words: Sequence[str] = ()) -> None:
        """Cut the node's power, and give it its first config again, except for these `name=value`
        words.
        """
        node = self.nodes[node_id]
        node.power_off()
        node.flash(node.first_settings | read_settings(words))
        node.is_reconfigured = bool(words)

    @action("join N")
    def join(self, number: int) -> None:
        """Power on a new node with id N, which asks to join the cluster."""
        if number in self.nodes or not 1 <= number < FIRST_CLIENT_ID:
            raise ValueError("a new node needs an unused id from 1 to %d" % (FIRST_CLIENT_ID - 1))
        self.add_node(number, voters=[]).power_on()

    @action("stall A TIME")
    def stall(self, node_id: int, ms: float) -> None:
        """Pause the node's processor for this time. Its radio still receives frames."""
        self.nodes[node_id].stall(ms)

    @action("slow A TIME", "slow A TIME SHARE TIME")
    def slow(self, node_id: int, ms: float, stall: float = 0.0, stall_ms: float = 0) -> None:
        """Set the duration of each flash write on the node. With SHARE, that share of the writes is
        delayed further by the second TIME.
        """
        faults = self.nodes[node_id].flash_faults
        faults.write_us, faults.stall_us = round(ms * 1000), round(stall_ms * 1000)
        faults.stall = stall

    @action("rxbuf A N")
    def rxbuf(self, node_id: int, size: int) -> None:
        """Set the size of the node's receive buffer to N bytes."""
        self.nodes[node_id].radio.rxbuf_limit = size

    # Clients

    @action("propose A bytes HEX")
    def propose(self, node_id: int, command: bytes) -> Proposal:
        """Propose these bytes as a command, from the app on the node."""
        node = self.nodes[node_id]
        proposal = self.begin_proposal(node_id, command)
        if not node.alive:
            return proposal

        def call(driver: Driver) -> None:
            began_us = node.call_began_us if node.processor else proposal.at_us

            def resume() -> None:
                proposal.took_ms = (node.clock.time_us - began_us) / 1000

            def answer(*result: int) -> None:
                self.end_proposal(proposal, *result)
                if node.processor:
                    node.processor.resume_app(resume)
                else:
                    resume()

            driver.replica.propose(command, answer)

        node.call(call)
        return proposal

    @action("read A", "read A LEVEL")
    def read(self, node_id: int, level: int = LINEARIZABLE) -> SimulatedRead:
        """Read the store from the app on the node; linearizable by default. `by lease`: a lease
        read, which relies on the leader lease. `as it is`: a stale read of the local copy.
        """
        node = self.nodes[node_id]
        answer = self.begin_read(node, level)
        if node.alive and level == STALE:
            answer(COMMITTED)
        elif node.alive:
            node.call(lambda driver: driver.replica.read(answer, level))
        return self.readings[-1]

    def begin_read(self, node: SimulatedNode, level: int) -> Callable[[int], None]:
        """Record the call of a read, and return the function that records its result code."""
        reading = SimulatedRead(node.id, node.boots, level, self.now_us, self._known_index)
        self.readings.append(reading)
        for observer in self.observers:
            observer.read_begun()

        def answer(code: int) -> None:
            reading.code = code
            reading.answered_us = self.now_us
            if code == COMMITTED:
                reading.index = node.raft.applied_index
                reading.values = contents(node.running.state_machine)
                if level != STALE:
                    self._known_index = max(self._known_index, reading.index)
                    for observer in self.observers:
                        observer.read_confirmed(reading)

        return answer

    def begin_proposal(self, who: int, command: bytes) -> Proposal:
        """Record that `who`, the id of a node or client, proposes `command`."""
        proposal = Proposal(who, command, self.now_us)
        self.proposals.append(proposal)
        self.add_to_hash(b"asked", who, command)
        for observer in self.observers:
            observer.proposed(proposal)
        return proposal

    def end_proposal(
        self, proposal: Proposal, code: int, index: int, term: int, output: int
    ) -> None:
        """Record the result that the proposer received."""
        proposal.code, proposal.index, proposal.term = code, index, term
        proposal.answered_us = self.now_us
        if code == COMMITTED:
            proposal.output = output
            self._known_index = max(self._known_index, index)
        self.add_to_hash(b"told", proposal.node, pack("<BII", code, index, term))
        for observer in self.observers:
            observer.answered(proposal)

    def forget_results(self) -> None:
        """Make all writes so far indeterminate, and forget the reads: a recovery loses entries."""
        self.proposals = [Proposal(each.node, each.command, each.at_us) for each in self.proposals]
        self.readings, self._known_index = [], 0

    def set_time(self, unix_s: int) -> None:
        """Set the time of day of all running nodes, as a host that reaches each of them would."""
        self.unix_offset_us = 1_000_000 * unix_s - self.now_us
        for node in self.alive():
            node.call(lambda _, node=node: node.time_of_day.set(FIRST_CLIENT_ID, unix_s - FIRST_S))

    @action("admin transfer A")
    def transfer(self, target: int) -> bool:
        """Ask the leader to transfer leadership to A. Prints `rejected` if it cannot."""
        return self._on_leader(lambda raft: raft.transfer(target))

    @action("admin ROLE A")
    def change(self, role: int, member: int) -> bool:
        """Ask the leader to `remove`, `promote` or `demote` A."""
        return self._on_leader(lambda raft: membership.change_role(raft, member, role))

    @action("app N")
    def app(self, number: int) -> None:
        """Deploy app N to all nodes."""
        self.push(b"app 500\n" + b"%500d" % number)

    def push(self, bundle: bytes, operation: int = ADMIN_RUN) -> None:
        """Deploy `bundle` (see tools.app.packing) as `raftnow app push` does.

        Send it to all running nodes, then ask the leader to activate it. Retry for a few seconds.
        The `operation` for a bundle of settings is ADMIN_CONFIGURE.
        """
        message = Message()
        message.type, message.src = APP_CHUNK, FIRST_CLIENT_ID
        message.digest, message.total = number_of(sha256(bundle).digest()), len(bundle)
        for node in self.alive():
            for message.offset in range(0, len(bundle), APP_CHUNK_MAX):
                message.data = bundle[message.offset : message.offset + APP_CHUNK_MAX]
                node.receive_app_chunk(message)
            node.wake()
        until_us = self.now_us + _REQUEST_TIMEOUT_US

        def activate(raft: Raft) -> None:
            operations = self.nodes[raft.id].running.replica.operations
            operations[operation](FIRST_CLIENT_ID, message.digest)

        def request() -> None:
            if not self._on_leader(activate) and self.now_us < until_us:
                self.after(_AGAIN_US, request)

        request()

    def _on_leader(self, give: Callable[[Raft], object]) -> bool:
        leader = self.leader()
        if leader is not None and self.nodes[leader].busy_until_us > self.now_us:
            return False  # the leader is stalled
        try:
            if leader is not None:
                self.touch(leader, give)
        except (ValueError, membership.ChangePending, Busy):
            return False
        return leader is not None

    # Radio

    def deliver(self, node_id: int, frame: bytes) -> None:
        """Deliver `frame` to node `node_id` now, if it is running."""
        node = self.nodes[node_id]
        if node.alive:
            self._receive(frame, [(node.mac, -70)])

    @action("cut A -> B")
    def cut(self, a: int, b: int) -> None:
        """Cut the link in one direction: no frame from A reaches B."""
        self.air.cut(self.nodes[a].mac, self.nodes[b].mac)
        self.links("%d is not heard by %d" % (a, b))

    @action("mend A -> B")
    def mend(self, a: int, b: int) -> None:
        """Restore the link from A to B."""
        self.air.heal(self.nodes[a].mac, self.nodes[b].mac)
        self.links("%d is heard by %d again" % (a, b))

    @action("heal")
    def heal(self) -> None:
        """Undo every cut and partition."""
        self.air.heal()
        self.links("the radio is whole")

    @action("partition GROUPS")
    def partition(self, groups: list[list[int]]) -> None:
        """Partition the network, as in `1 2 | 3 4 5`. A node may be in several groups."""
        self.air.partition([[self.nodes[node_id].mac for node_id in group] for group in groups])
        self.links("the radio is split: " + " | ".join(str(list(g))[1:-1] for g in groups))

    @action("row", "row N")
    def row(self, reach: int = 1) -> None:
        """Put the nodes in a row, in the order of their ids: each is in range only of the next N on
        either side (1 by default). This restores all other links between them.
        """
        if reach < 1:
            raise ValueError("a node in a row reaches at least 1 node on either side")
        macs = [self.nodes[node_id].mac for node_id in sorted(self.nodes)]
        for (at, src), (to, dst) in permutations(enumerate(macs), 2):
            (self.air.cut if abs(at - to) > reach else self.air.heal)(src, dst)
        self.links("the nodes are in a row, and each reaches %d on either side" % reach)

    @action("cut A - B")
    def cut_link(self, a: int, b: int) -> None:
        """Cut the link in both directions: A and B are out of each other's range."""
        self.air.cut(self.nodes[a].mac, self.nodes[b].mac)
        self.air.cut(self.nodes[b].mac, self.nodes[a].mac)
        self.links("%d and %d are out of each other's range" % (a, b))

    @action("lose SHARE")
    def lose(self, share: float) -> None:
        """Set the probability that a frame is lost."""
        self.air.set_loss(share)

    @action("duplicate SHARE")
    def duplicate(self, share: float) -> None:
        """Set the probability that a frame is delivered twice."""
        self.air.set_duplicate(share)

    @action("delay TIME")
    def delay(self, ms: float) -> None:
        """Delay each frame by a random time up to this limit, which can reorder frames."""
        self.air.set_delay(0, ms)

    @action("radio")
    def radio(self) -> None:
        """Switch to the 802.11 radio model, with backoff and collisions (see air.py)."""
        self.air.use("radio")

    @action("place A X Y")
    def place(self, node_id: int, x: float, y: float) -> None:
        """Move the node to this position, in metres."""
        self.air.place(self.nodes[node_id].mac, (x, y))

    @action("jam TIME")
    def jam(self, ms: float) -> None:
        """Jam the channel for this time: nodes must wait before they send."""
        self.air.jam(self.now_us, self.now_us + round(ms * 1000))
        self.links("the radio is jammed for %d ms" % ms)

    @action("hear A HEX")
    def disturb(self, node_id: int, frame: bytes) -> None:
        """Deliver these bytes to the node as a frame that no node sent."""
        self.deliver(node_id, frame)

    @action("play back frame N -> A")
    def play_back(self, number: int, node_id: int) -> None:
        """Replay the N-th frame sent so far to the node. N wraps around after the last frame."""
        if self.sent:
            self.deliver(node_id, self.sent[number % len(self.sent)])

    @action("hold back A TIME")
    def hold_back(self, node_id: int, ms: float) -> None:
        """Let an attacker intercept all frames for the node during this time."""
        self.held[mac_of(node_id)] = self.now_us + round(ms * 1000), []

    @action("give back A")
    def give_back(self, node_id: int) -> None:
        """Deliver the frames that `hold back` intercepted."""
        for frame in self.held.pop(mac_of(node_id), (0, ()))[1]:
            self.deliver(node_id, frame)

    @action("skip TIME")
    def skip(self, ms: float) -> None:
        """Move all clocks forward by this time, without running any events."""
        self.skipped_us += round(ms * 1000)

    @action("advance clock A TIME")
    def advance_clock(self, node_id: int, ms: float) -> None:
        """Move the node's clock forward by this time. This makes lease reads unsafe."""
        self._shift_clock(self.nodes[node_id], ms)

    @action("stop clock A TIME")
    def stop_clock(self, node_id: int, ms: float) -> None:
        """Stop the node's clock for this time. This makes lease reads unsafe."""
        self._shift_clock(self.nodes[node_id], -ms)

    def _shift_clock(self, node: SimulatedNode, ms: float) -> None:
        if node.alive:
            for observer in self.observers:
                observer.clock_jumped(ms)
            node.clock.shift(ms)
            node.wake()

    @action("age A TIME")
    def age(self, node_id: int, left_ms: float) -> None:
        """Make the node boot as if it had run for 12 days: after this time, its epoch ends and its
        clock passes 2**30 ms.
        """
        self.nodes[node_id].epoch_left_ms = round(left_ms)

    def repair(self) -> None:
        """Clear all radio, flash and power faults, undo `configure`, and stop all clients."""
        self.held.clear()
        self.air.calm(self.now_us)
        self._await_air(self.air.next_us())
        self.heal()
        for client in self.clients:
            client.keeps_running = False
        for node in self.nodes.values():
            faults = node.flash_faults
            faults.cut_at_sync, faults.stall = 0, 0.0
            faults.write_us = min(faults.write_us, _HEALED_WRITE_US)
            node.radio.rxbuf_limit = RXBUF_BYTES
            if node.is_reconfigured:
                self.configure(node.id)
            if not node.alive:
                self.restart(node.id)
        for observer in self.observers:
            observer.repaired()
