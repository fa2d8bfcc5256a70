"""A simulated cluster: boards and the radio between them, in virtual time, from one seed.

    world = World(seed=7, boards=5)
    world.run_until_true(world.leader, 5000)
    asked = world.propose(3, set_command(2, 34))
    world.run(200)

The clock counts microseconds; the methods take milliseconds. An event is a frame that arrives, a
deadline of a board, or an action of the caller or of `faults`. Events of the same microsecond
happen in the order in which they were scheduled. Two worlds with the same seed and the same calls
have the same `hash()`, in any process. So nothing in here may iterate over a set."""

from collections import deque
from collections.abc import Callable
from hashlib import blake2b
from heapq import heappop, heappush
from random import Random
from struct import pack
from typing import Any

from raftnow.firmware.storage.store import JournalDamaged
from raftnow.host_ui.client.database import contents
from raftnow.raft.membership import VOTERS_MAX
from raftnow.raft.message import LEADER
from raftnow.tools.sim.actions import Actions
from raftnow.tools.sim.air import Air
from raftnow.tools.sim.board import Board, PowerCut, chip_of, reader
from raftnow.tools.sim.checks import Checks, Violation
from raftnow.tools.sim.rates import MBITS
from raftnow.tools.sim.timing import AWAKE_MS, SLEEPS, Timing

CLUSTER = "simulated"
OUTSIDER = b"\x02client"[:6]
KEY_HEX = "5a" * 32
BOOT_SPREAD_MS = 200  # the first boards are switched on within this time
_REMEMBERED = 100_000  # frames that an attacker can play back: those of about an hour
_AGAIN_US = 100  # the shortest time between two steps of a board


class World(Actions):
    """`boards` boards with ids 1..boards, switched on within `boot_spread_ms`. The first `voters`
    of them vote, the others join.

    `drift_ppm`: the largest error of a board's clock, parts per million. `settings`: more values
    for the boards' config. `joined`: the boards are members with empty logs; else they are new.
    `watcher`: its methods `changed` and `died` are called for a board. `replay`: the command that a
    Violation names. `timing`: a `tools.sim.timing.Timing`; None: the boards' work takes no time.

    Every call that lets time pass may raise `tools.sim.checks.Violation`.
    """

    checks_class = Checks  # tools.demo has a world without checks

    def __init__(
        self,
        seed: int,
        boards: int = 5,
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
        self.replay = replay or "World(seed=%d, boards=%d), driven as in the test" % (seed, boards)
        self.events = 0
        self._listeners = []
        self.proposals = []  # every Proposal, for tools.sim.histories
        self.readings = []  # every Reading, for tools.sim.histories
        # None, or a list of all actions: (time_us, line of a scenario)
        self.transcript: list[tuple[int, str]] | None = None
        self.clients = []
        self.sent = deque(maxlen=_REMEMBERED)  # the frames of all stations, the newest last
        self.skipped_us = 0  # by how much skip() has moved all clocks forward
        self.held = {}  # board -> (until when its frames are held back, these frames)
        self.on_frame = None  # None, or a function that is called with each frame that is sent
        self._sequence = 0
        self._queue = []
        self._hash = blake2b(digest_size=16)
        self.boards = {}
        self.by_mac = {}
        self.drift_ppm = drift_ppm
        voters = min(boards, voters)
        self._settings = {
            "cluster": CLUSTER,
            "key": KEY_HEX,
            "voters": [[me, 1, chip_of(_mac(me))] for me in range(1, voters + 1)],
            **(settings or {}),
        }
        for me in range(1, voters + 1):
            board = self._new_board(me, joined)
            self.at(self.random.randrange(1000 * boot_spread_ms + 1), self._boot, board)
        self.message_of = reader(self.boards[1].config)
        self.checks = self.checks_class(self)
        for me in range(voters + 1, boards + 1):
            self.join(me)

    def board_class(self, number: int) -> type[Board]:
        """The class of the board with this number."""
        return Board

    def _new_board(self, number, joined=False, **settings):
        mac = _mac(number)
        board_class = self.board_class(number)
        config = board_class.config_class({**self._settings, "id": number, **settings})
        drift = self.random.randint(-self.drift_ppm, self.drift_ppm)
        board = board_class(self, config, mac, drift, joined)
        self.boards[number] = self.by_mac[mac] = board
        self.air.station(mac, on=False)
        return board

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

    # Boards

    def config_of(self, me):
        """The contents of /config.json on board `me`, as a dict."""
        return {**self._settings, "id": me}

    def alive(self) -> list[Board]:
        """The boards that have power, by id."""
        return [board for board in self.boards.values() if board.alive]

    def is_rested(self):
        """True if no board is busy, and none has flash sectors to erase."""
        return not any(
            board.busy_until_us > self.now_us or board.running.journal.store.dirty
            for board in self.alive()
        )

    def leader(self) -> int | None:
        """Id of the leader of the highest term; None if there is no leader."""
        leading = [b for b in self.alive() if b.raft.role == LEADER]
        return max(leading, key=lambda b: b.raft.term).id if leading else None

    def databases(self) -> dict[int, Any]:
        """{id: the board's database} of the boards that have power."""
        return {board.id: contents(board.running.machine) for board in self.alive()}

    def touch(self, me: int, change: Callable):
        """Call `change(core)` on board `me`, then let the board run."""
        board = self.boards[me]
        raft = board.running.replica.for_update()
        raft.note_time(board.local_ms(self.now_us))
        change(raft)
        self._wake(board)

    def _call(self, board, function):
        """The program on the board calls `function(driver)`, as soon as the processor is free."""
        if board.busy_until_us > self.now_us:
            board.calls.append(function)
            self._arm(board, board.busy_until_us)
        else:
            board.wake_up(self.now_us)
            function(board.driver)
            self._wake(board)

    def hear_all(self, hear: Callable[[bytes], Any]):
        """Call `hear(frame)` for every frame that a board sends."""
        self._listeners.append(hear)
        self.air.station(OUTSIDER)

    def send_from_outside(self, frame):
        """Send a frame from a station that is not a board. Every board may hear it."""
        self._sent(0, frame, OUTSIDER)

    # Radio

    def deliver(self, me: int, frame: bytes):
        """Let board `me` hear `frame` now, if it has power."""
        board = self.boards[me]
        if board.alive:
            self._hear(frame, [(board.mac, -70)])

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

    def _note(self, kind, me, data):
        self._hash.update(pack("<QBB", self.now_us, me, len(data) & 0xFF) + kind + data)

    def _boot(self, board):
        if board.alive:
            return
        self._note(b"boots", board.id, b"")
        try:
            board.boot(self.now_us)
        except PowerCut:
            self._die(board, "power off while it starts")
            return
        except JournalDamaged as error:
            raise self.violation("durability", "board %d cannot start: %s" % (board.id, error))
        self.tuned(board)
        self.checks.booted(board)
        self._finish_step(board, board.local_ms(self.now_us))

    def tuned(self, board):
        """`board` uses another channel now."""
        self.air.station(board.mac, board.channel, on=True, rate=MBITS[board.rate])

    def _die(self, board, how):
        self.checks.counts["crashes"] += 1
        board.power_off()
        self._note(b"dies", board.id, b"")
        self.air.station(board.mac, on=False)
        if self.watcher:
            self.watcher.died(board, how)

    def _wake(self, board):
        """Something has come in for `board`: let it run, now or as soon as it is free."""
        if board.busy_until_us > self.now_us:
            self._arm(board, board.busy_until_us)
        elif self.timing is not None and self.timing.loop == SLEEPS:
            self._arm(board, self.now_us)
        else:
            self._step(board)

    def _step(self, board):
        try:
            deadline_ms = board.step(self.now_us)
        except PowerCut:
            self.checks.after(board)
            self._die(board, "power off in a flash write")
            return
        except Violation:
            raise
        except Exception as error:
            self.checks.after(board)
            self._fails(board, error)
            return
        self.checks.after(board)
        if self.watcher:
            self.watcher.changed(board)
        self._finish_step(board, deadline_ms)

    def _fails(self, board, error):
        """The board's driver has raised `error`."""
        where = error.__traceback__
        while where.tb_next:
            where = where.tb_next
        name = where.tb_frame.f_code.co_name
        facts = "board %d, in %s: %s: %s" % (board.id, name, type(error).__name__, error)
        raise self.violation("no board fails", facts) from error

    def _finish_step(self, board, deadline_ms):
        now_us = self.now_us
        board.busy_until_us = now_us + board.elapsed_us
        due_us = board.world_us(deadline_ms)
        is_soon = due_us - board.busy_until_us <= 1000 * AWAKE_MS
        if is_soon or board.driver.expects_frames():
            board.awake_us = due_us
        elif self.timing is not None and self.timing.loop == SLEEPS:
            due_us = min(due_us, now_us + _AGAIN_US)  # a sleeping loop runs at every tick
        self._arm(board, max(due_us, board.busy_until_us, now_us + _AGAIN_US))

    def _arm(self, board, at_us):
        """Let `board` run at `at_us`. If that moves to a later time, the old timer stays, and finds
        out when it ends."""
        if self.timing is not None:
            at_us = self.timing.wakes_us(at_us, board.id, board.awake_us)
        board.wake_us = at_us
        if board.timer_us is None or at_us < board.timer_us:
            board.timer_us = at_us
            self.at(at_us, self._on_timer, board)

    def _on_timer(self, board):
        if board.timer_us != self.now_us:
            return
        board.timer_us = None
        if not board.alive:
            return
        if board.wake_us > self.now_us:
            self._arm(board, board.wake_us)
        else:
            self._step(board)

    def transmit(self, board, frame):
        """The board sends `frame`."""
        message = self.message_of(frame)
        if message is not None:
            self.checks.sent(board, message)
        if board.elapsed_us:
            # It is sent when the flash write is over, unless the power is cut before.
            leaves_us = self.now_us + board.elapsed_us
            self.at(leaves_us, self._leave, (board, board.boots, frame))
        else:
            self._on_air(board, frame)

    def _leave(self, late):
        board, boots, frame = late
        if board.alive and board.boots == boots:
            self._on_air(board, frame)

    def _on_air(self, board, frame):
        for hear in self._listeners:
            hear(frame)
        self._sent(board.id, frame, board.mac)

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
                self._hear(sent.token, heard)
        self._await_air(self.air.next_us())

    def _hear(self, frame, heard):
        ids = bytearray()
        boards, wake = self.by_mac, self._wake
        for mac, rssi in heard:
            board = boards.get(mac)  # None: a client, which hears through hear_all()
            if board is not None and board.driver is not None:
                held = self.held.get(board.id)
                if held is not None and self.now_us < held[0]:
                    held[1].append(frame)
                    continue
                ids.append(board.id)
                board.hear(frame, rssi)
                wake(board)
        self._hash.update(pack("<Q", self.now_us) + b"heard" + ids)


def _mac(number):
    return b"\x02raft" + bytes([number])
