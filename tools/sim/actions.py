"""What can be done to a simulated cluster: to its nodes, their clients and the radio.

Each action is also a command of scenarios.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from functools import wraps
from hashlib import sha256
from random import Random
from struct import pack
from typing import Any

from raftnow.firmware.admin import ADMIN_RUN
from raftnow.firmware.apps.app_files import FREE_IN_APP_CHUNK, number_of
from raftnow.host_ui.client.store_text import contents
from raftnow.raft import membership
from raftnow.raft.core import Busy
from raftnow.raft.message import APP_CHUNK, COMMITTED, FIRST_CLIENT_ID, LINEARIZABLE, STALE, Message
from raftnow.tools.sim.air import Air
from raftnow.tools.sim.checks import Checks
from raftnow.tools.sim.client import SimulatedClient
from raftnow.tools.sim.node import RXBUF_BYTES, SimulatedNode
from raftnow.tools.sim.scenario_parser import form, spelled

_HEALED_WRITE_US = 2000  # after repair(), a flash write takes at most this long
_AGAIN_US = 100_000  # an admin request to run an app is repeated this often
_PATIENCE_US = 5_000_000  # and given up after this time


def action(*forms):
    """Mark a method as a command of scenarios with these `forms`. If the world has a `transcript`,
    each call is added to it as a line of a scenario."""

    def mark(method):
        @wraps(method)
        def noted(self, *arguments):
            if self.transcript is not None:
                self.transcript.append((self.now_us, spelled(forms, arguments)))
            return method(self, *arguments)

        return form(*forms)(noted)

    return mark


@dataclass(eq=False)
class Proposal:
    """A proposal and its result: `code` is None until the node has answered."""

    node: int
    command: bytes
    at_us: int
    answered_us: int | None = None
    code: int | None = None
    index: int = 0
    term: int = 0

    @property
    def took_ms(self):
        """Milliseconds until the answer."""
        assert self.answered_us is not None, "no answer yet"
        return (self.answered_us - self.at_us) / 1000


@dataclass(eq=False)
class SimulatedRead:
    """A read of the whole store and its result: `code` is None until the node has answered."""

    node: int
    boot: int
    level: int
    at_us: int
    answered_us: int | None = None
    code: int | None = None
    index: int = 0  # the last entry that the node had applied
    values: Any = None


class Actions:
    """The methods of a World that change something."""

    # What they use of the World.
    seed: int
    now_us: int
    air: Air
    checks: Checks
    nodes: dict[int, SimulatedNode]
    clients: list[SimulatedClient]
    proposals: list[Proposal]
    readings: list[SimulatedRead]
    sent: deque[bytes]
    held: dict[int, tuple[int, list]]
    at: Callable[[int, Callable, Any], None]
    alive: Callable[[], list[SimulatedNode]]
    leader: Callable[[], int | None]
    touch: Callable[[int, Callable], Any]
    deliver: Callable[[int, bytes], None]
    links: Callable[[str], None]
    _new_node: Callable[..., SimulatedNode]
    _boot: Callable[[SimulatedNode], None]
    _die: Callable[[SimulatedNode, str], None]
    _wake: Callable[[SimulatedNode], None]
    _arm: Callable[[SimulatedNode, int], None]
    _call: Callable[[SimulatedNode, Callable], Any]
    _note: Callable[..., None]
    _await_air: Callable[[int | None], None]

    # Nodes.

    @action("crash A..")
    def crash(self, node_id: int):
        """Cut the node's power, if it has any."""
        self._power_off(self.nodes[node_id])

    @action("crash A in write N")
    def crash_in_write(self, node_id: int, writes: int):
        """Cut the node's power in the middle of its N-th flash write from now on."""
        self.nodes[node_id].cut_at_sync = writes

    @action("restart A..")
    def restart(self, node_id: int):
        """Give the node power, if it has none."""
        if not self.nodes[node_id].alive:
            self._boot(self.nodes[node_id])

    def reset(self, node_id: int, why: str = ""):
        """The node restarts itself, and says `why`."""
        self.crash(node_id)
        self.restart(node_id)

    @action("tear A..")
    def tear(self, node_id: int):
        """From now on, a power cut during a write leaves a part of the data on the node's
        flash."""
        self.nodes[node_id].tears = True

    @action("wipe A..")
    def wipe(self, node_id: int):
        """Cut the node's power, and erase its flash, except for its config and the mark that it
        has joined."""
        node = self.nodes[node_id]
        self._power_off(node)
        self.checks.wiped(node)
        node.wipe()

    def _power_off(self, node):
        if node.alive:
            self._die(node, "power off")

    @action("join N")
    def join(self, number: int):
        """Switch on a new node with number N, which wants to join."""
        if number in self.nodes or not 1 <= number < FIRST_CLIENT_ID:
            raise ValueError("a new node needs a number that no other node has")
        node = self._new_node(number, voters=[])
        self.checks.added(node)
        self._boot(node)

    @action("stall A TIME")
    def stall(self, node_id: int, ms: float):
        """For this time, the node's app stands still. Its radio still receives frames."""
        node = self.nodes[node_id]
        if node.alive:
            node.pause(self.now_us, self.now_us + round(ms * 1000))
            self._arm(node, node.busy_until_us)

    @action("slow A TIME", "slow A TIME SHARE TIME")
    def slow(self, node_id: int, ms: float, stall: float = 0.0, stall_ms: float = 0):
        """From now on, each flash write of the node takes this long. With SHARE, this share of the
        writes takes the second time longer."""
        node = self.nodes[node_id]
        node.write_us = round(ms * 1000)
        node.stall = stall
        node.stall_us = round(stall_ms * 1000)

    @action("rxbuf A N")
    def rxbuf(self, node_id: int, size: int):
        """From now on, the node has N bytes for frames that it has received and not yet read."""
        self.nodes[node_id].rxbuf_limit = size

    # Clients

    @action("propose A bytes HEX")
    def propose(self, node_id: int, command: bytes) -> Proposal:
        """The app on the node proposes these bytes as a command."""
        node = self.nodes[node_id]
        proposal = self.begin_proposal(node_id, command)
        if not node.alive:
            return proposal

        def answer(code, index, term):
            self.end_proposal(proposal, code, index, term)

        self._call(node, lambda driver: driver.replica.propose(command, answer))
        return proposal

    @action("read A", "read A LEVEL")
    def read(self, node_id: int, level: int = LINEARIZABLE) -> SimulatedRead:
        """The app on the node reads the store as of now. `by lease`: the leader's lease
        proves that it is current. `as it is`: what the node has applied, which may be old."""
        node = self.nodes[node_id]
        reading = SimulatedRead(node_id, node.boots, level, self.now_us)
        self.readings.append(reading)
        floor = self.checks.told_index

        def begin(driver):
            def done(code):
                self._answer(reading, code, driver)
                if code == COMMITTED:
                    self.checks.read_ends(node, driver, floor)

            driver.replica.read(done, level)

        if node.alive and level == STALE:
            self._answer(reading, COMMITTED, node.driver)
        elif node.alive:
            self._call(node, begin)
        return reading

    def _answer(self, reading, code, driver):
        reading.code = code
        reading.answered_us = self.now_us
        if code == COMMITTED:
            reading.index = driver.raft.applied_index
            reading.values = contents(driver.state_machine)

    def begin_proposal(self, who: int, command: bytes) -> Proposal:
        """A node's app or a client, `who`, proposes `command`."""
        proposal = Proposal(who, command, self.now_us)
        self.proposals.append(proposal)
        self._note(b"asked", who, command)
        self.checks.proposed(proposal)
        return proposal

    def end_proposal(self, proposal: Proposal, code: int, index: int, term: int):
        """Whoever proposed it learns the result."""
        proposal.code, proposal.index, proposal.term = code, index, term
        proposal.answered_us = self.now_us
        if code == COMMITTED:
            self.checks.told(index)
        self._note(b"told", proposal.node, pack("<BII", code, index, term))
        self.checks.answers.append(proposal)

    @action("client TIME")
    def client(self, patience_ms: float):
        """Start a client on a host, which makes one change after another. If a node does not answer
        within this time, it asks another one."""
        number = len(self.clients)
        random = Random("%d/client %d" % (self.seed, number))
        self.clients.append(SimulatedClient(self, FIRST_CLIENT_ID + number, random, patience_ms))

    @action("admin transfer A", "order transfer A")
    def transfer(self, target: int) -> bool:
        """Tell the leader to transfer leadership to A. Prints `rejected` if that is not
        possible."""
        return self._on_leader(lambda raft: raft.transfer(target))

    @action("admin ROLE A", "order ROLE A")
    def change(self, role: int, member: int) -> bool:
        """Tell the leader to `remove`, `promote` or `demote` A."""
        return self._on_leader(lambda raft: membership.change_role(raft, member, role))

    @action("app N")
    def app(self, number: int):
        """Give all nodes app N."""
        self.push(b"app 500\n" + b"%500d" % number)

    def push(self, bundle: bytes):
        """As `raftnow app push`: send `bundle` (tools.boards.apps) to all nodes that have power,
        then tell the leader to run it everywhere. Tries for some seconds."""
        message = Message()
        message.type, message.src = APP_CHUNK, FIRST_CLIENT_ID
        message.digest, message.total = number_of(sha256(bundle).digest()), len(bundle)
        for node in self.alive():
            for message.offset in range(0, len(bundle), FREE_IN_APP_CHUNK):
                message.data = bundle[message.offset : message.offset + FREE_IN_APP_CHUNK]
                node.apps.deployment().on_app_chunk(message)
            self._wake(node)
        self._run_app((message.digest, self.now_us + _PATIENCE_US))

    def _run_app(self, pending):
        number, until_us = pending

        def give(raft):
            self.nodes[raft.id].apps.activate(ADMIN_RUN, number)

        if not self._on_leader(give) and self.now_us < until_us:
            self.at(self.now_us + _AGAIN_US, self._run_app, pending)

    def _on_leader(self, give):
        leader = self.leader()
        if leader is not None and self.nodes[leader].busy_until_us > self.now_us:
            return False  # the leader stands still
        try:
            if leader is not None:
                self.touch(leader, give)
        except (ValueError, membership.ChangePending, Busy):
            return False
        return leader is not None

    # Radio

    @action("cut A -> B")
    def cut(self, a: int, b: int):
        """Nothing that A sends reaches B."""
        self.air.cut(self.nodes[a].mac, self.nodes[b].mac)
        self.links("%d is not heard by %d" % (a, b))

    @action("mend A -> B")
    def mend(self, a: int, b: int):
        """B hears A again."""
        self.air.heal(self.nodes[a].mac, self.nodes[b].mac)
        self.links("%d is heard by %d again" % (a, b))

    @action("heal")
    def heal(self):
        """Undo every cut and partition."""
        self.air.heal()
        self.links("the radio is whole")

    @action("partition GROUPS")
    def partition(self, groups: list[list[int]]):
        """Nodes hear each other only within a group, as in `1 2 | 3 4 5`. A node may be in
        several groups."""
        self.air.partition([[self.nodes[node_id].mac for node_id in group] for group in groups])
        self.links("the radio is split: " + " | ".join(str(list(g))[1:-1] for g in groups))

    @action("lose SHARE")
    def lose(self, share: float):
        """From now on, this share of all frames is lost, at random."""
        self.air.set_loss(share)

    @action("duplicate SHARE")
    def duplicate(self, share: float):
        """From now on, this share of all frames arrives twice."""
        self.air.set_duplicate(share)

    @action("delay TIME")
    def delay(self, ms: float):
        """From now on, each frame arrives up to this much later, at random: so one frame may
        overtake another."""
        self.air.set_delay(0, ms)

    @action("radio")
    def radio(self):
        """From now on, nodes have positions, and the radio depends on them (docs/inside.md)."""
        self.air.use("radio")

    @action("place A X Y")
    def place(self, node_id: int, x: float, y: float):
        """Put the node at this position, in metres."""
        self.air.place(self.nodes[node_id].mac, (x, y))

    @action("jam TIME")
    def jam(self, ms: float):
        """Fill the channel with noise for this time: nodes that want to send must wait."""
        self.air.jam(self.now_us, self.now_us + round(ms * 1000))
        self.links("the radio is jammed for %d ms" % ms)

    @action("hear A HEX")
    def disturb(self, node_id: int, frame: bytes):
        """The node hears a frame with these bytes, which no node sent."""
        self.deliver(node_id, frame)

    @action("play back frame N -> A")
    def play_back(self, number: int, node_id: int):
        """The node hears the N-th frame that was sent so far once more; after the last one, it
        counts from the first again."""
        if self.sent:
            self.deliver(node_id, self.sent[number % len(self.sent)])

    @action("hold back A TIME")
    def hold_back(self, node_id: int, ms: float):
        """For this time, the node hears nothing. An attacker records the frames for it."""
        self.held[node_id] = self.now_us + round(ms * 1000), []

    @action("give back A")
    def give_back(self, node_id: int):
        """The node hears now the frames that were held back."""
        for frame in self.held.pop(node_id, (0, ()))[1]:
            self.deliver(node_id, frame)

    @action("skip TIME")
    def skip(self, ms: float):
        """All clocks jump forward by this time, and nothing else happens."""
        self.skipped_us += round(ms * 1000)

    @action("advance clock A TIME")
    def advance_clock(self, node_id: int, ms: float):
        """The node's clock jumps forward by this time. Leases are not safe then."""
        self._shift_clock(self.nodes[node_id], ms)

    @action("stop clock A TIME")
    def stop_clock(self, node_id: int, ms: float):
        """The node's clock stands still for this time. Leases are not safe then."""
        self._shift_clock(self.nodes[node_id], -ms)

    def _shift_clock(self, node, ms: float) -> None:
        if node.alive:
            self.checks.clock_jumped(ms)
            node.shift_clock(ms)
            self._wake(node)

    @action("age A TIME")
    def age(self, node_id: int, left_ms: float):
        """From now on, the node boots as if it had run for 12 days: its epoch ends after this time,
        and its clock passes 2**30 ms."""
        self.nodes[node_id].epoch_left_ms = left_ms

    def repair(self):
        """Repair radio, flash and power of all nodes, and stop all clients."""
        self.held.clear()
        self.air.calm(self.now_us)
        self._await_air(self.air.next_us())
        self.heal()
        for client in self.clients:
            client.goes_on = False
        for node in self.nodes.values():
            node.cut_at_sync = 0
            node.rxbuf_limit = RXBUF_BYTES
            node.stall = 0.0
            node.write_us = min(node.write_us, _HEALED_WRITE_US)
            if not node.alive:
                self.restart(node.id)
