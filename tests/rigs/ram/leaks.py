"""A search for leaks: an old board repeats all that it will do many times in its life.

The rig fakes `machine.Timer`. tests/tools/image/test_timer_patch.py repeats the real one.
"""

import pathlib
import tempfile
from collections.abc import Callable

from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.wire import message as codes
from raftnow.raft.wire.framing import TYPE_AT
from raftnow.tools.app import packing
from tests.rigs.chip.interpreter import CLOCK_READ_US, ProgramError
from tests.rigs.chip.measured import Finished
from tests.rigs.costs.workload import CHIP, Script, Workload
from tests.rigs.ram.board import EmulatedBoard
from tests.rigs.ram.life import STEP_US

APP = pathlib.Path(__file__).parent / "on_board" / "repeating_app.py"
_LATE_PEER = 5


class _UntimedBoard(EmulatedBoard):
    chips = ()

    def now_us(self) -> int:
        self._advance_clock(CLOCK_READ_US)  # Otherwise a loop that polls the clock would never end.
        return super().now_us()


class Repetitions(Workload):
    """The board goes through `rounds` equal rounds.

    In each, it loses an election and wins one, and installs a snapshot and sends one. It gets a new
    version of its app, which starts, takes a lock, fails, starts again, takes the lock and writes.

    Attributes:
        free_bytes: The free heap after a garbage collection, at the end of each round.

    Raises:
        ProgramError: The board has restarted, or its heap has taken Wi-Fi's memory.
        RuntimeError: The board does not get through a round.
    """

    chip: EmulatedBoard

    def __init__(self, rounds: int, on_progress: Callable[[str], object]) -> None:
        self.free_bytes: list[int] = []
        self._rounds = rounds
        self._sent_types: set[int] = set()
        super().__init__(on_progress)

    def _new_chip(self) -> EmulatedBoard:
        node = self._world.nodes[CHIP]
        return _UntimedBoard(
            node, uses_router=False, frozen={}, on_time=self._advance, on_send=self._from_chip
        )

    def _advance(self, now_us: int) -> None:
        if now_us >= self._world.now_us + STEP_US:
            super()._advance(now_us)

    def _from_chip(self, frame: bytes) -> None:
        self._sent_types.add(frame[TYPE_AT])
        super()._from_chip(frame)

    def _boot_and_play(self) -> Script:
        yield lambda: codes.ACK in self._sent_types or codes.APPEND in self._sent_types
        for version in range(1, self._rounds + 1):
            self._world.crash(_LATE_PEER)
            yield from self._install_snapshot()
            yield from self._push(version)
            yield from self._send_snapshot()
            yield from self._measure_heap()
            self._on_progress(f"round {version}: {self.free_bytes[-1]} bytes free")
        raise Finished

    def _install_snapshot(self) -> Script:
        """Cut the board off until its peers have a new leader, and have compacted their logs."""
        world = self._world
        self._is_connected = False
        yield self._has_peer_as_leader
        last_index = max(node.raft.log.last_index for node in world.alive())
        while any(node.raft.log.base_index <= last_index for node in world.alive()):
            write = world.propose(world.leader() or self._peer().id, set_command("lamp", True))
            yield lambda write=write: write.code is not None

        self._sent_types.clear()
        self._is_connected = True
        yield lambda: codes.SNAPSHOT_ACK in self._sent_types

    def _push(self, version: int) -> Script:
        """Push a version of the app, and wait until it has failed and has written again."""
        with tempfile.TemporaryDirectory() as folder:
            app = pathlib.Path(folder, "app.py")
            app.write_text(f"{APP.read_text()}\nVERSION = {version}\n")
            self._world.admin.push(packing.load(app).bundle)
        yield lambda: self._peer().running.state_machine.get("running") == version

    def _send_snapshot(self) -> Script:
        """Make the board the leader, and restart the peer that has missed the whole round."""
        yield from self._make_chip_leader()
        index = self._peer().raft.applied_index
        self._sent_types.clear()
        self._world.restart(_LATE_PEER)
        follower = self._world.nodes[_LATE_PEER]
        yield lambda: codes.SNAPSHOT in self._sent_types and follower.raft.applied_index >= index

    def _measure_heap(self) -> Script:
        self.chip.collections.clear()
        yield lambda: self.chip.collections
        free_bytes, _ = self.chip.collections[0]
        self.free_bytes.append(free_bytes)
        if self.chip.overflows:
            raise ProgramError(self.chip.output() + "the heap has taken a third area")
