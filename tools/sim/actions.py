"""Actions on a simulated cluster: on its nodes, its clients and the radio medium.

Each method marked with `action` is also a scenario command, and its docstring is the help text.
"""

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial, wraps
from hashlib import sha256
from itertools import permutations
from random import Random
from struct import pack
from typing import Any, cast

from raftnow.firmware.frame_types import APP_CHUNK, APP_CHUNK_MAX
from raftnow.firmware.node.admin import ADMIN_RUN
from raftnow.firmware.node.replica import Replica
from raftnow.firmware.storage.app_files import number_of
from raftnow.host_ui.client.store_text import contents
from raftnow.raft import membership
from raftnow.raft.core import Busy
from raftnow.raft.message import COMMITTED, FIRST_CLIENT_ID, LINEARIZABLE, STALE, Message
from raftnow.tools.sim.air import Air
from raftnow.tools.sim.checks.holders import Holder
from raftnow.tools.sim.checks.invariants import Checks
from raftnow.tools.sim.client import SimulatedClient
from raftnow.tools.sim.forms import form, read_settings, spelled
from raftnow.tools.sim.node import RXBUF_BYTES, SimulatedNode

_HEALED_WRITE_US = 2000  # after repair(), a flash write takes at most this long
_AGAIN_US = 100_000  # retry interval of the admin request to run an app
_REQUEST_TIMEOUT_US = 5_000_000  # timeout of that request


def action(*forms):
    """Mark a method as a scenario command with the syntax `forms`.

    If the world has a `transcript`, each call is appended to it as a scenario line.
    """

    def mark(method):
        @wraps(method)
        def noted(self, *arguments):
            if self.transcript is not None:
                self.transcript.append((self.now_us, spelled(forms, arguments)))
            return method(self, *arguments)

        return form(*forms)(noted)

    return mark


class _Proxy:
    """A read-only stand-in for `target`, with some attributes replaced."""

    def __init__(self, target: object, **replaced: object):
        vars(self).update(replaced, _target=target)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._target, name)


def _both(first: Callable, second: Callable) -> Callable:
    return lambda *arguments: (first(*arguments), second(*arguments))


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
    output: int | None = None  # the state machine's, if the command was committed
    took_ms: float | None = None  # from the app's call until its return


@dataclass(eq=False)
class SimulatedRead:
    """A read of the entire store and its result: `code` is None until the node has answered."""

    node: int
    boot: int
    level: int
    at_us: int
    answered_us: int | None = None
    code: int | None = None
    index: int = 0  # the node's applied index at the time of the read
    values: Any = None


class Actions:
    """The methods of World that change the simulated cluster."""

    # Provided by World.
    seed: int
    now_us: int
    air: Air
    checks: Checks
    nodes: dict[int, SimulatedNode]
    clients: list[SimulatedClient]
    holders: list[Holder]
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
        """Cut the node's power, if it is on."""
        self._power_off(self.nodes[node_id])

    @action("crash A in write N")
    def crash_in_write(self, node_id: int, writes: int):
        """Cut the node's power during its N-th flash write from now."""
        self.nodes[node_id].cut_at_sync = writes

    @action("restart A..")
    def restart(self, node_id: int):
        """Power the node on, if it is off."""
        if not self.nodes[node_id].alive:
            self._boot(self.nodes[node_id])

    def reset(self, node_id: int, why: str = ""):
        """Reboot the node, as the firmware does on its own. The reason `why` is ignored."""
        self.crash(node_id)
        self.restart(node_id)

    @action("tear A..")
    def tear(self, node_id: int):
        """Enable torn writes: a power cut during a write leaves part of the data on flash."""
        self.nodes[node_id].tears = True

    @action("wipe A..")
    def wipe(self, node_id: int):
        """Cut the node's power and erase its flash, except for its config and its joined flag."""
        node = self.nodes[node_id]
        self._power_off(node)
        self.checks.wiped(node)
        node.wipe()

    @action("configure A", "configure A WORDS")
    def configure(self, node_id: int, words: Sequence[str] = ()):
        """Cut the node's power, and give it its first config again, except for these `name=value`
        words.
        """
        node = self.nodes[node_id]
        self._power_off(node)
        node.flash(node.first_settings | read_settings(words))
        node.is_reconfigured = bool(words)

    def _power_off(self, node):
        if node.alive:
            self._die(node, "power off")

    @action("join N")
    def join(self, number: int):
        """Power on a new node with id N, which asks to join the cluster."""
        if number in self.nodes or not 1 <= number < FIRST_CLIENT_ID:
            raise ValueError("a new node needs an unused id from 1 to %d" % (FIRST_CLIENT_ID - 1))
        node = self._new_node(number, voters=[])
        self.checks.added(node)
        self._boot(node)

    @action("stall A TIME")
    def stall(self, node_id: int, ms: float):
        """Pause the node's processor for this time. Its radio still receives frames."""
        node = self.nodes[node_id]
        if node.alive:
            node.pause(self.now_us, self.now_us + round(ms * 1000))
            self._arm(node, node.busy_until_us)

    @action("slow A TIME", "slow A TIME SHARE TIME")
    def slow(self, node_id: int, ms: float, stall: float = 0.0, stall_ms: float = 0):
        """Set the duration of each flash write on the node. With SHARE, that share of the writes is
        delayed further by the second TIME.
        """
        node = self.nodes[node_id]
        node.write_us = round(ms * 1000)
        node.stall = stall
        node.stall_us = round(stall_ms * 1000)

    @action("rxbuf A N")
    def rxbuf(self, node_id: int, size: int):
        """Set the size of the node's receive buffer to N bytes."""
        self.nodes[node_id].rxbuf_limit = size

    # Clients

    @action("propose A bytes HEX")
    def propose(self, node_id: int, command: bytes) -> Proposal:
        """Propose these bytes as a command, from the app on the node."""
        node = self.nodes[node_id]
        proposal = self.begin_proposal(node_id, command)
        if not node.alive:
            return proposal

        def call(driver):
            began_us = node.call_began_us if node.processor else proposal.at_us

            def resume():
                proposal.took_ms = (node.time_us - began_us) / 1000

            def answer(*result):
                self.end_proposal(proposal, *result)
                if node.processor:
                    node.processor.resume_app(resume)
                else:
                    resume()

            driver.replica.propose(command, answer)

        self._call(node, call)
        return proposal

    @action("lock A..")
    def lock(self, node_id: int):
        """Run an app on the node that competes for one lock, and writes while it holds it."""
        self.holders.append(Holder(self, self.nodes[node_id]))

    @action("read A", "read A LEVEL")
    def read(self, node_id: int, level: int = LINEARIZABLE) -> SimulatedRead:
        """Read the store from the app on the node; linearizable by default. `by lease`: a lease
        read, which relies on the leader lease. `as it is`: a stale read of the local copy.
        """
        node = self.nodes[node_id]
        answer = self._begin_read(node, level)
        if node.alive and level == STALE:
            answer(COMMITTED)
        elif node.alive:
            self._call(node, lambda driver: driver.replica.read(answer, level))
        return self.readings[-1]

    def _begin_read(self, node: SimulatedNode, level: int) -> Callable[[int], None]:
        """Record the call of a read, and return the function that records its result code."""
        reading = SimulatedRead(node.id, node.boots, level, self.now_us)
        self.readings.append(reading)
        floor = self.checks.known_commit_index

        def answer(code):
            reading.code = code
            reading.answered_us = self.now_us
            if code == COMMITTED:
                reading.index = node.raft.applied_index
                reading.values = contents(node.running.state_machine)
                if level != STALE:
                    self.checks.read_ends(node, node.driver, floor)

        return answer

    def recorded(self, node: SimulatedNode) -> Replica:
        """Return the node's replica for its app or gateway, whose requests join the history."""
        replica = node.running.replica

        def propose(command, answer, *fence):
            proposal = self.begin_proposal(node.id, command)
            record = partial(self.end_proposal, proposal)
            return replica.propose(command, _both(record, answer), *fence)

        def read(done, level=LINEARIZABLE):
            replica.read(_both(self._begin_read(node, level), done), level)

        return cast(Replica, _Proxy(replica, propose=propose, read=read))

    def begin_proposal(self, who: int, command: bytes) -> Proposal:
        """Record that `who`, the id of a node or client, proposes `command`."""
        proposal = Proposal(who, command, self.now_us)
        self.proposals.append(proposal)
        self._note(b"asked", who, command)
        self.checks.proposed(proposal)
        return proposal

    def end_proposal(self, proposal: Proposal, code: int, index: int, term: int, output: int):
        """Record the result that the proposer received."""
        proposal.code, proposal.index, proposal.term = code, index, term
        proposal.answered_us = self.now_us
        if code == COMMITTED:
            proposal.output = output
            self.checks.told(index)
        self._note(b"told", proposal.node, pack("<BII", code, index, term))
        self.checks.note_answer(proposal)

    @action("client TIME")
    def client(self, result_timeout_ms: float):
        """Start a client that makes one write after another. It retries on another node if it gets
        no answer within this time.
        """
        number = len(self.clients)
        random = Random("%d/client %d" % (self.seed, number))
        self.clients.append(
            SimulatedClient(self, FIRST_CLIENT_ID + number, random, result_timeout_ms)
        )

    @action("admin transfer A", "order transfer A")
    def transfer(self, target: int) -> bool:
        """Ask the leader to transfer leadership to A. Prints `rejected` if it cannot."""
        return self._on_leader(lambda raft: raft.transfer(target))

    @action("admin ROLE A", "order ROLE A")
    def change(self, role: int, member: int) -> bool:
        """Ask the leader to `remove`, `promote` or `demote` A."""
        return self._on_leader(lambda raft: membership.change_role(raft, member, role))

    @action("app N")
    def app(self, number: int):
        """Deploy app N to all nodes."""
        self.push(b"app 500\n" + b"%500d" % number)

    def push(self, bundle: bytes, operation: int = ADMIN_RUN):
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
            self._wake(node)
        self._run_app((operation, message.digest, self.now_us + _REQUEST_TIMEOUT_US))

    def _run_app(self, pending):
        operation, number, until_us = pending

        def give(raft):
            self.nodes[raft.id].running.replica.operations[operation](FIRST_CLIENT_ID, number)

        if not self._on_leader(give) and self.now_us < until_us:
            self.at(self.now_us + _AGAIN_US, self._run_app, pending)

    def _on_leader(self, give):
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

    @action("cut A -> B")
    def cut(self, a: int, b: int):
        """Cut the link in one direction: no frame from A reaches B."""
        self.air.cut(self.nodes[a].mac, self.nodes[b].mac)
        self.links("%d is not heard by %d" % (a, b))

    @action("mend A -> B")
    def mend(self, a: int, b: int):
        """Restore the link from A to B."""
        self.air.heal(self.nodes[a].mac, self.nodes[b].mac)
        self.links("%d is heard by %d again" % (a, b))

    @action("heal")
    def heal(self):
        """Undo every cut and partition."""
        self.air.heal()
        self.links("the radio is whole")

    @action("partition GROUPS")
    def partition(self, groups: list[list[int]]):
        """Partition the network, as in `1 2 | 3 4 5`. A node may be in several groups."""
        self.air.partition([[self.nodes[node_id].mac for node_id in group] for group in groups])
        self.links("the radio is split: " + " | ".join(str(list(g))[1:-1] for g in groups))

    @action("row", "row N")
    def row(self, reach: int = 1):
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
    def cut_link(self, a: int, b: int):
        """Cut the link in both directions: A and B are out of each other's range."""
        self.air.cut(self.nodes[a].mac, self.nodes[b].mac)
        self.air.cut(self.nodes[b].mac, self.nodes[a].mac)
        self.links("%d and %d are out of each other's range" % (a, b))

    @action("lose SHARE")
    def lose(self, share: float):
        """Set the probability that a frame is lost."""
        self.air.set_loss(share)

    @action("duplicate SHARE")
    def duplicate(self, share: float):
        """Set the probability that a frame is delivered twice."""
        self.air.set_duplicate(share)

    @action("delay TIME")
    def delay(self, ms: float):
        """Delay each frame by a random time up to this limit, which can reorder frames."""
        self.air.set_delay(0, ms)

    @action("radio")
    def radio(self):
        """Switch to the 802.11 radio model, with backoff and collisions (see air.py)."""
        self.air.use("radio")

    @action("place A X Y")
    def place(self, node_id: int, x: float, y: float):
        """Move the node to this position, in metres."""
        self.air.place(self.nodes[node_id].mac, (x, y))

    @action("jam TIME")
    def jam(self, ms: float):
        """Jam the channel for this time: nodes must wait before they send."""
        self.air.jam(self.now_us, self.now_us + round(ms * 1000))
        self.links("the radio is jammed for %d ms" % ms)

    @action("hear A HEX")
    def disturb(self, node_id: int, frame: bytes):
        """Deliver these bytes to the node as a frame that no node sent."""
        self.deliver(node_id, frame)

    @action("play back frame N -> A")
    def play_back(self, number: int, node_id: int):
        """Replay the N-th frame sent so far to the node. N wraps around after the last frame."""
        if self.sent:
            self.deliver(node_id, self.sent[number % len(self.sent)])

    @action("hold back A TIME")
    def hold_back(self, node_id: int, ms: float):
        """Let an attacker intercept all frames for the node during this time."""
        self.held[node_id] = self.now_us + round(ms * 1000), []

    @action("give back A")
    def give_back(self, node_id: int):
        """Deliver the frames that `hold back` intercepted."""
        for frame in self.held.pop(node_id, (0, ()))[1]:
            self.deliver(node_id, frame)

    @action("skip TIME")
    def skip(self, ms: float):
        """Move all clocks forward by this time, without running any events."""
        self.skipped_us += round(ms * 1000)

    @action("advance clock A TIME")
    def advance_clock(self, node_id: int, ms: float):
        """Move the node's clock forward by this time. This makes lease reads unsafe."""
        self._shift_clock(self.nodes[node_id], ms)

    @action("stop clock A TIME")
    def stop_clock(self, node_id: int, ms: float):
        """Stop the node's clock for this time. This makes lease reads unsafe."""
        self._shift_clock(self.nodes[node_id], -ms)

    def _shift_clock(self, node, ms: float) -> None:
        if node.alive:
            self.checks.clock_jumped(ms)
            node.shift_clock(ms)
            self._wake(node)

    @action("age A TIME")
    def age(self, node_id: int, left_ms: float):
        """Make the node boot as if it had run for 12 days: after this time, its epoch ends and its
        clock passes 2**30 ms.
        """
        self.nodes[node_id].epoch_left_ms = round(left_ms)

    def repair(self):
        """Clear all radio, flash and power faults, undo `configure`, and stop all clients."""
        self.held.clear()
        self.air.calm(self.now_us)
        self._await_air(self.air.next_us())
        self.heal()
        for client in self.clients:
            client.keeps_running = False
        for node in self.nodes.values():
            node.cut_at_sync = 0
            node.rxbuf_limit = RXBUF_BYTES
            node.stall = 0.0
            node.write_us = min(node.write_us, _HEALED_WRITE_US)
            if node.is_reconfigured:
                self.configure(node.id)
            if not node.alive:
                self.restart(node.id)
