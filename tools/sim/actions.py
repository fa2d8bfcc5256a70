"""What can be done to a simulated cluster: to its boards, their clients and the radio.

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

from raftnow.firmware.admin import ORDER_RUN
from raftnow.firmware.programs.program_files import FREE_IN_PIECE, number_of
from raftnow.host_ui.client.database import contents
from raftnow.raft import membership
from raftnow.raft.core import Busy
from raftnow.raft.message import COMMITTED, FIRST_PC, LINEARIZABLE, PIECE, STALE, Message
from raftnow.tools.sim.air import Air
from raftnow.tools.sim.board import RXBUF_BYTES, Board
from raftnow.tools.sim.checks import Checks
from raftnow.tools.sim.client import Client
from raftnow.tools.sim.scenario_parser import form, spelled

_HEALED_WRITE_US = 2000  # after repair(), a flash write takes at most this long
_AGAIN_US = 100_000  # an order to run a program is repeated this often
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
    """A proposal and its outcome: `code` is None until the board has answered."""

    board: int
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
class Reading:
    """A read of the whole database and its result: `code` is None until the board has answered."""

    board: int
    boot: int
    level: int
    at_us: int
    answered_us: int | None = None
    code: int | None = None
    index: int = 0  # the last entry that the board had applied
    values: Any = None


class Actions:
    """The methods of a World that change something."""

    # What they use of the World.
    seed: int
    now_us: int
    air: Air
    checks: Checks
    boards: dict[int, Board]
    clients: list[Client]
    proposals: list[Proposal]
    readings: list[Reading]
    sent: deque[bytes]
    held: dict[int, tuple[int, list]]
    at: Callable[[int, Callable, Any], None]
    alive: Callable[[], list[Board]]
    leader: Callable[[], int | None]
    touch: Callable[[int, Callable], Any]
    deliver: Callable[[int, bytes], None]
    links: Callable[[str], None]
    _new_board: Callable[..., Board]
    _boot: Callable[[Board], None]
    _die: Callable[[Board, str], None]
    _wake: Callable[[Board], None]
    _arm: Callable[[Board, int], None]
    _call: Callable[[Board, Callable], Any]
    _note: Callable[..., None]
    _await_air: Callable[[int | None], None]

    # Boards.

    @action("crash A..")
    def crash(self, me: int):
        """Cut the board's power, if it has any."""
        self._power_off(self.boards[me])

    @action("crash A in write N")
    def crash_in_write(self, me: int, writes: int):
        """Cut the board's power in the middle of its N-th flash write from now on."""
        self.boards[me].cut_at_sync = writes

    @action("restart A..")
    def restart(self, me: int):
        """Give the board power, if it has none."""
        if not self.boards[me].alive:
            self._boot(self.boards[me])

    def reset(self, me: int, why: str = ""):
        """The board restarts itself, and says `why`."""
        self.crash(me)
        self.restart(me)

    @action("tear A..")
    def tear(self, me: int):
        """From now on, a power cut during a write leaves a part of the data on the board's
        flash."""
        self.boards[me].tears = True

    @action("wipe A..")
    def wipe(self, me: int):
        """Cut the board's power, and erase its flash, except for its config and the mark that it
        has joined."""
        board = self.boards[me]
        self._power_off(board)
        self.checks.wiped(board)
        board.wipe()

    def _power_off(self, board):
        if board.alive:
            self._die(board, "power off")

    @action("join N")
    def join(self, number: int):
        """Switch on a new board with number N, which wants to join."""
        if number in self.boards or not 1 <= number < FIRST_PC:
            raise ValueError("a new board needs a number that no other board has")
        board = self._new_board(number, voters=[])
        self.checks.added(board)
        self._boot(board)

    @action("stall A TIME")
    def stall(self, me: int, ms: float):
        """For this time, the board's program stands still. Its radio still receives frames."""
        board = self.boards[me]
        if board.alive:
            board.pause(self.now_us, self.now_us + round(ms * 1000))
            self._arm(board, board.busy_until_us)

    @action("slow A TIME", "slow A TIME SHARE TIME")
    def slow(self, me: int, ms: float, stall: float = 0.0, stall_ms: float = 0):
        """From now on, each flash write of the board takes this long. With SHARE, this share of the
        writes takes the second time longer."""
        board = self.boards[me]
        board.write_us = round(ms * 1000)
        board.stall = stall
        board.stall_us = round(stall_ms * 1000)

    @action("rxbuf A N")
    def rxbuf(self, me: int, size: int):
        """From now on, the board has N bytes for frames that it has received and not yet read."""
        self.boards[me].rxbuf_limit = size

    # Clients

    @action("propose A bytes HEX")
    def propose(self, me: int, command: bytes) -> Proposal:
        """The program on the board proposes these bytes as a command."""
        board = self.boards[me]
        proposal = self.begin_proposal(me, command)
        if not board.alive:
            return proposal

        def answer(code, index, term):
            self.end_proposal(proposal, code, index, term)

        self._call(board, lambda driver: driver.replica.propose(command, answer))
        return proposal

    @action("read A", "read A LEVEL")
    def read(self, me: int, level: int = LINEARIZABLE) -> Reading:
        """The program on the board reads the database as of now. `by lease`: the leader's lease
        proves that it is current. `as it is`: what the board has applied, which may be old."""
        board = self.boards[me]
        reading = Reading(me, board.boots, level, self.now_us)
        self.readings.append(reading)
        floor = self.checks.told_index

        def begin(driver):
            def done(code):
                self._answer(reading, code, driver)
                if code == COMMITTED:
                    self.checks.read_ends(board, driver, floor)

            driver.replica.read(done, level)

        if board.alive and level == STALE:
            self._answer(reading, COMMITTED, board.driver)
        elif board.alive:
            self._call(board, begin)
        return reading

    def _answer(self, reading, code, driver):
        reading.code = code
        reading.answered_us = self.now_us
        if code == COMMITTED:
            reading.index = driver.raft.applied_index
            reading.values = contents(driver.machine)

    def begin_proposal(self, who: int, command: bytes) -> Proposal:
        """A board's program or a client, `who`, proposes `command`."""
        proposal = Proposal(who, command, self.now_us)
        self.proposals.append(proposal)
        self._note(b"asked", who, command)
        self.checks.proposed(proposal)
        return proposal

    def end_proposal(self, proposal: Proposal, code: int, index: int, term: int):
        """Whoever proposed it learns the outcome."""
        proposal.code, proposal.index, proposal.term = code, index, term
        proposal.answered_us = self.now_us
        if code == COMMITTED:
            self.checks.told(index)
        self._note(b"told", proposal.board, pack("<BII", code, index, term))
        self.checks.answers.append(proposal)

    @action("client TIME")
    def client(self, patience_ms: float):
        """Start a client on a PC, which makes one change after another. If a board does not answer
        within this time, it asks another one."""
        number = len(self.clients)
        random = Random("%d/client %d" % (self.seed, number))
        self.clients.append(Client(self, FIRST_PC + number, random, patience_ms))

    @action("order transfer A")
    def transfer(self, target: int) -> bool:
        """Tell the leader to hand over to A. Prints `refused` if that is not possible."""
        return self._order(lambda raft: raft.transfer(target))

    @action("order ROLE A")
    def change(self, role: int, member: int) -> bool:
        """Tell the leader to `remove`, `promote` or `demote` A."""
        return self._order(lambda raft: membership.order(raft, member, role))

    @action("program N")
    def program(self, number: int):
        """Give all boards program N."""
        self.push(b"app 500\n" + b"%500d" % number)

    def push(self, image: bytes):
        """As `raftnow app push`: send `image` (tools.boards.program) to all boards that have power,
        then tell the leader to run it everywhere. Tries for some seconds."""
        message = Message()
        message.type, message.src = PIECE, FIRST_PC
        message.digest, message.total = number_of(sha256(image).digest()), len(image)
        for board in self.alive():
            for message.offset in range(0, len(image), FREE_IN_PIECE):
                message.data = image[message.offset : message.offset + FREE_IN_PIECE]
                board.programs.deployment().on_piece(message)
            self._wake(board)
        self._run_program((message.digest, self.now_us + _PATIENCE_US))

    def _run_program(self, order):
        number, until_us = order

        def give(raft):
            self.boards[raft.me].programs.order(ORDER_RUN, number)

        if not self._order(give) and self.now_us < until_us:
            self.at(self.now_us + _AGAIN_US, self._run_program, order)

    def _order(self, give):
        leader = self.leader()
        if leader is not None and self.boards[leader].busy_until_us > self.now_us:
            return False  # the leader stands still
        try:
            if leader is not None:
                self.touch(leader, give)
        except (ValueError, membership.NotNow, Busy):
            return False
        return leader is not None

    # Radio

    @action("cut A -> B")
    def cut(self, a: int, b: int):
        """Nothing that A sends reaches B."""
        self.air.cut(self.boards[a].mac, self.boards[b].mac)
        self.links("%d is not heard by %d" % (a, b))

    @action("mend A -> B")
    def mend(self, a: int, b: int):
        """B hears A again."""
        self.air.heal(self.boards[a].mac, self.boards[b].mac)
        self.links("%d is heard by %d again" % (a, b))

    @action("heal")
    def heal(self):
        """Undo every cut and partition."""
        self.air.heal()
        self.links("the radio is whole")

    @action("partition GROUPS")
    def partition(self, groups: list[list[int]]):
        """Boards hear each other only within a group, as in `1 2 | 3 4 5`. A board may be in
        several groups."""
        self.air.partition([[self.boards[me].mac for me in group] for group in groups])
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
        """From now on, boards have positions, and the radio depends on them (docs/inside.md)."""
        self.air.use("radio")

    @action("place A X Y")
    def place(self, me: int, x: float, y: float):
        """Put the board at this position, in metres."""
        self.air.place(self.boards[me].mac, (x, y))

    @action("jam TIME")
    def jam(self, ms: float):
        """Fill the channel with noise for this time: boards that want to send must wait."""
        self.air.jam(self.now_us, self.now_us + round(ms * 1000))
        self.links("the radio is jammed for %d ms" % ms)

    @action("hear A HEX")
    def disturb(self, me: int, frame: bytes):
        """The board hears a frame with these bytes, which no board sent."""
        self.deliver(me, frame)

    @action("play back frame N -> A")
    def play_back(self, number: int, me: int):
        """The board hears the N-th frame that was sent so far once more; after the last one, it
        counts from the first again."""
        if self.sent:
            self.deliver(me, self.sent[number % len(self.sent)])

    @action("hold back A TIME")
    def hold_back(self, me: int, ms: float):
        """For this time, the board hears nothing. An attacker records the frames for it."""
        self.held[me] = self.now_us + round(ms * 1000), []

    @action("give back A")
    def give_back(self, me: int):
        """The board hears now the frames that were held back."""
        for frame in self.held.pop(me, (0, ()))[1]:
            self.deliver(me, frame)

    @action("skip TIME")
    def skip(self, ms: float):
        """All clocks jump forward by this time, and nothing else happens."""
        self.skipped_us += round(ms * 1000)

    @action("advance clock A TIME")
    def advance_clock(self, me: int, ms: float):
        """The node's clock jumps forward by this time. Leases are not safe then."""
        self._shift_clock(self.boards[me], ms)

    @action("stop clock A TIME")
    def stop_clock(self, me: int, ms: float):
        """The node's clock stands still for this time. Leases are not safe then."""
        self._shift_clock(self.boards[me], -ms)

    def _shift_clock(self, board, ms: float) -> None:
        if board.alive:
            self.checks.clock_jumped(ms)
            board.shift_clock(ms)
            self._wake(board)

    @action("age A TIME")
    def age(self, me: int, left_ms: float):
        """From now on, the node boots as if it had run for 12 days: its epoch ends after this time,
        and its clock passes 2**30 ms."""
        self.boards[me].epoch_left_ms = left_ms

    def repair(self):
        """Repair radio, flash and power of all boards, and stop all clients."""
        self.held.clear()
        self.air.calm(self.now_us)
        self._await_air(self.air.next_us())
        self.heal()
        for client in self.clients:
            client.goes_on = False
        for board in self.boards.values():
            board.cut_at_sync = 0
            board.rxbuf_limit = RXBUF_BYTES
            board.stall = 0.0
            board.write_us = min(board.write_us, _HEALED_WRITE_US)
            if not board.alive:
                self.restart(board.id)
