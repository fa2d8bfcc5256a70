"""What an emulated board goes through in `make ram`, while its app runs.

In the worst case, the store is full, all sessions are open, and each node holds a lock. The board's
app has TASKS tasks that keep writing, and so do four of its peers. The peers are simulated and take
no time, so their tasks pause, or they would leave the board behind.
One peer also reads the board's logs.

An ordinary cluster goes through the same phases, with few keys, no locks, and one writing task.
"""

import pathlib
import struct
import tempfile
from collections.abc import Callable, Sequence
from statistics import median_low
from typing import Any, NamedTuple

from raftnow.client.config.home_assistant import expand
from raftnow.client.operations.logs import ROUND_MS
from raftnow.firmware import frame_types
from raftnow.firmware.apps.run import OUT_OF_MEMORY, STACK_BYTES
from raftnow.firmware.board.console import QUERY
from raftnow.firmware.node.admin import FIRMWARE, LOGS
from raftnow.firmware.node.relay import COPY
from raftnow.firmware.store.encoding import LOCK
from raftnow.firmware.store.kvstore import delete_command, set_command
from raftnow.raft.core import Raft
from raftnow.raft.state.sessions import SESSIONS_MAX, client_name, commands_entry
from raftnow.raft.wire import message as codes
from raftnow.raft.wire.framing import SRC_AT, TYPE_AT
from raftnow.tools.app import packing
from raftnow.tools.flasher import installation
from raftnow.tools.image import firmware
from raftnow.tools.sim.hardware.radio import RXBUF_BYTES
from raftnow.tools.sim.world import World
from tests.rigs.chip.interpreter import ProgramError
from tests.rigs.chip.measured import Finished
from tests.rigs.costs.workload import CHIP, Script, Workload, world_of_peers
from tests.rigs.downloads import libraries
from tests.rigs.ram.board import EmulatedBoard

APP = pathlib.Path(__file__).parent / "on_board" / "app.py"
IDLE_APP = APP.with_name("idle_app.py")
TASKS = 8  # the number of writing tasks on each node

_GATEWAY = {"wifi": "Home", "broker": "10.0.0.5"}
_VOTERS = 5
# The heap that `network.WLAN` takes. It is charged to the app, as a library's heap would be.
_WLAN_BYTES = 1024
_OUTPUT_BYTES = 368  # So is its first declared output, as measured on the official image.
# A peer's task pauses this long between its writes.
_PEER_PAUSE_MS = 1000
# The pause is longer while the board leads. With a crowded heap, more writes would overload the
# board until it lost the leadership.
_LED_PEER_PAUSE_MS = 4000
_KEY = "sensor %03d"
_LARGE_VALUE = 1 << 20
# Deliberately more than the store can hold.
_KEYS = 300
ORDINARY_KEYS = 20
# In an ordinary cluster, a peer pauses this long between single writes.
_ORDINARY_PAUSE_MS = 500
# Deleted from the full store, to make room for the board's lock and its app's keys.
_SPARE_KEYS = 8
_LOCK_MS = 60_000
_LOAD_MS = 1500
_IDLE_MS = 2000
_TRIES = 3
# The median covers this many garbage collections. Under load, they span about a second.
_SAMPLES = 25
# The peers advance in steps of this length, instead of at every read of the chip's clock. That
# halves the run time.
STEP_US = 1000
_BOTH = """\
import asyncio, load, other
async def main(cluster):
    asyncio.create_task(other.run(cluster))
    await load.run(cluster)
"""


class Case(NamedTuple):
    """A node and its app.

    Attributes:
        app_bytes: The heap that the app holds, without its tasks. The app allocates small objects
            until they and its bundle have this size.
        nodes: The size of the cluster.
        is_gateway: Whether the node is the active MQTT gateway.
        app_wifi: The nodes' setting of that name. The app then joins a network.
        is_ordinary: Whether there are few keys and sessions, nobody locks, and peers write little.
        pause_ms: How long each of the app's tasks pauses after two writes.
        tasks: How many of the app's tasks write.
        peer_tasks: How many tasks write on each of four peers, unless the cluster is ordinary.
        also_runs: An app that runs beside APP, or None. It may import the libraries of
            tests.rigs.downloads.libraries. Both apps are then frozen.
        prints: Text that `also_runs` must print, without ever blocking the node; or "".
        entities: The gateway's setting of that name, as in a cluster file.
        keeps_bluetooth: Whether Bluetooth keeps its memory.
    """

    app_bytes: int
    nodes: int = 5
    is_gateway: bool = False
    app_wifi: bool = False
    is_ordinary: bool = False
    pause_ms: int = 0
    tasks: int = TASKS
    peer_tasks: int = TASKS
    also_runs: pathlib.Path | None = None
    prints: str = ""
    entities: dict | None = None
    keeps_bluetooth: bool = True

    @property
    def uses_router(self) -> bool:
        return self.is_gateway or self.app_wifi


def _build(case: Case) -> tuple[bytes, dict[str, bytes]]:
    """Return the bundle of the app, and {path: .mpy data} of its frozen modules.

    If the case has a second app, both apps become modules that one `main` runs together.
    """
    if case.also_runs is None:
        return packing.load(APP).bundle, {}
    with tempfile.TemporaryDirectory() as name:
        folder = libraries.install(pathlib.Path(name))
        (folder / "both.py").write_text(_BOTH)
        for module, path in ("load", APP), ("other", case.also_runs):
            source = path.read_text().replace("def main", "def run")
            # The build has inlined `STACK_BYTES`, so an app on the chip cannot import it.
            source = source.replace(
                "from raftnow.firmware.apps.run import STACK_BYTES", f"STACK_BYTES = {STACK_BYTES}"
            )
            (folder / (module + ".py")).write_text(source)
        frozen = firmware.app_modules(installation.modules_of(installation.compiled_app(folder)))
        return packing.load(folder).bundle, frozen


class IdleLife(Workload):
    """The board follows and then leads an idle cluster with an empty store, while its app waits.

    Attributes:
        garbage_bytes: What the board allocates per heartbeat, in the role that takes more.
        free_bytes: The free heap after a garbage collection at the end.
    """

    chip: EmulatedBoard

    def _new_chip(self) -> EmulatedBoard:
        node = self._world.nodes[CHIP]
        chip = EmulatedBoard(
            node, uses_router=False, frozen={}, on_time=self._advance, on_send=self._from_chip
        )
        self._allocations: list[int] = []
        chip.watch_allocations(self._allocations.append)
        return chip

    def _boot_and_play(self) -> Script:
        """Measure how much an idle board allocates, first as a follower and then as the leader.

        Finally, record how much heap is free after a garbage collection.
        """
        yield self._has_peer_as_leader
        self._world.admin.push(packing.load(IDLE_APP).bundle)
        # The app prints "waits" once it has started.
        yield lambda: "waits" in self.chip.output()
        self.garbage_bytes = 0
        yield from self._measure_idle_garbage()
        yield from self._make_chip_leader()
        yield from self._measure_idle_garbage()
        # Wait for the next garbage collection.
        self.chip.collections.clear()
        yield lambda: self.chip.collections
        self.free_bytes, _ = self.chip.collections[0]
        raise Finished

    def _measure_idle_garbage(self) -> Script:
        """Measure the bytes allocated per heartbeat, and keep the maximum in `garbage_bytes`."""
        # The board first needs to finish its background work.
        yield from self._pause(_IDLE_MS)
        self._allocations.clear()
        yield from self._pause(_IDLE_MS)
        heartbeats = _IDLE_MS / self._peer().config.settings.heartbeat_ms
        self.garbage_bytes = max(self.garbage_bytes, round(sum(self._allocations) / heartbeats))


class _Life(Workload):
    """The board boots, joins a busy cluster and downloads its app. Then `_play` follows.

    Raises:
        ProgramError: The board has restarted.
        RuntimeError: The board does not get through a phase.
    """

    chip: EmulatedBoard

    def __init__(self, case: Case, on_progress: Callable[[str], object]) -> None:
        self._case = case
        # The time of the peers' next write, or None while they do not write.
        self._next_write_ms: float | None = None
        self._next_advance_us = 0
        # When the board's logs are next read.
        self._next_poll_ms = 0.0
        self._polls = 0
        self._has_sent_output = False
        self._acked_index = 0  # the board's applied index
        # The lowest free memory that the board has reported.
        self._lowest_kb = 0
        # The id of the peer whose frames reach the board only through a relay node.
        self._out_of_range = codes.NOBODY
        # The board has sent frames of these types.
        self._sent_types = set()
        super().__init__(on_progress)

    def _new_world(self) -> World:
        """Return a running cluster of peers that already has the case's store and app."""
        case = self._case
        entities: dict[str, Any] = (case.entities or {}) | {"*": {}}
        gateway = _GATEWAY | {"entities": expand(entities)}
        world = world_of_peers(
            case.nodes,
            settings={
                "gateway_nodes": [CHIP] if case.is_gateway else [],
                "app_wifi": case.app_wifi,
            },
            voters=_VOTERS,
            own_settings={CHIP: {"gateway": gateway} if case.is_gateway else {}},
        )
        self._world = world
        self._run_peers_until(lambda: len(self._peer().raft.configuration.members) == case.nodes)

        if case.app_wifi:
            self._commit([set_command("wifi", True)])
        if case.is_ordinary:
            self._keys = ORDINARY_KEYS
            self._commit([set_command(key, 0) for key in ("tasks", "held", "leak", "writes")])
            self._commit([set_command("alive", "no lock")])
            self._commit([set_command(_KEY % key, _LARGE_VALUE) for key in range(self._keys)])
        else:
            self._open_sessions()
            self._fill_store()

        bundle, self._frozen = _build(case)
        # The app should use `app_bytes` in total. The bundle, Wi-Fi and the lock's output count
        # towards that, and the app allocates the rest as ballast.
        wlan_bytes = _WLAN_BYTES if case.app_wifi else 0
        output_bytes = 0 if case.is_ordinary else _OUTPUT_BYTES
        self._held_bytes = max(0, case.app_bytes - len(bundle) - wlan_bytes - output_bytes)
        world.admin.push(bundle)
        self._run_peers_until(lambda: self._peer().apps.running_app)
        self._boot_us = world.now_us
        self._limit_us = 0
        return world

    def _new_chip(self) -> EmulatedBoard:
        # The time that the peers have already run does not count against the time limit.
        self._limit_us += self._boot_us
        return EmulatedBoard(
            self._world.nodes[CHIP],
            self._case.uses_router,
            self._frozen,
            self._advance,
            self._from_chip,
            self._case.keeps_bluetooth,
        )

    # Before the board boots.

    def _run_peers_until(self, is_done: Callable[[], object]) -> None:
        """Run the peers until they have a leader and `is_done()` is true."""
        world = self._world
        assert world.run_until_true(lambda: world.leader() and is_done(), 60_000)

    def _commit(self, commands: list[bytes]) -> None:
        writes = [self._world.propose(self._peer().id, command) for command in commands]
        self._run_peers_until(lambda: all(write.code is not None for write in writes))

    def _open_sessions(self) -> None:
        """Fill the session table, with one write in each session."""

        def open_and_write(raft: Raft) -> None:
            for number in range(SESSIONS_MAX):
                client = client_name(codes.FIRST_CLIENT_ID, 1, number)
                session = raft.propose(client, codes.OPEN_SESSION)
                entry = commands_entry(session, 1, 0, set_command("writes", 0))
                raft.propose(entry, codes.SESSION_COMMAND)

        self._world.admin.touch(self._world.leader() or 0, open_and_write)
        self._run_peers_until(lambda: len(self._peer().raft.sessions.ids()) == SESSIONS_MAX)

    def _fill_store(self) -> None:
        """Give each peer a lock, and fill the store until only _SPARE_KEYS more keys would fit."""
        for node in self._world.alive():
            node.leases.claim(LOCK + b"pump %d" % node.id, _LOCK_MS)
        self._run_peers_until(lambda: len(self._store.leases()) == len(self._world.alive()))
        self._commit([set_command("tasks", 0), set_command("held", 0), set_command("leak", 0)])
        self._commit([set_command("pause", self._case.pause_ms)])

        # Write more keys than fit, and then delete the last few that did fit.
        for first in range(0, _KEYS, 20):
            self._commit(
                [set_command(_KEY % key, _LARGE_VALUE) for key in range(first, first + 20)]
            )
        stored_keys = len(list(self._store.items("sensor")))
        assert stored_keys < _KEYS, "the store is not full"
        self._keys = stored_keys - _SPARE_KEYS
        self._commit([delete_command(_KEY % key) for key in range(self._keys, stored_keys)])

    # The peers and the radio.

    @property
    def _store(self) -> Any:
        return self._peer().running.state_machine

    def _advance(self, now_us: int) -> None:
        """Run the peers up to the chip's time, and start any writes that are due.

        To save time, this is done at most once per `STEP_US`.
        """
        # The chip's clock starts at 0, but the peers had already run until `_boot_us`.
        now_us += self._boot_us
        if now_us < self._next_advance_us:
            return
        self._next_advance_us = now_us + STEP_US
        # `_next_write_ms` is None while the peers do not write.
        if self._next_write_ms is not None and self._world.now_ms >= self._next_write_ms:
            self._write_at_next_peer()
            self._read_logs_if_due()
        super()._advance(now_us)

    def _write_at_next_peer(self) -> None:
        """Make a burst of writes on one peer, and schedule the next burst. The peers take turns."""
        world = self._world
        peers = self._world.alive()[: _VOTERS - 1]
        if self._case.is_ordinary:
            pause_ms = _ORDINARY_PAUSE_MS
            burst_size = 1
        else:
            pause_ms = _LED_PEER_PAUSE_MS if peers[0].raft.leader == CHIP else _PEER_PAUSE_MS
            burst_size = self._case.peer_tasks

        # `pause_ms` is the time between two bursts of the same peer.
        self._next_write_ms = world.now_ms + pause_ms / len(peers)
        burst_number = self._written // burst_size
        node = peers[burst_number % len(peers)]
        for _ in range(burst_size):
            self._written += 1
            key = _KEY % (self._written % self._keys)
            world.propose(node.id, set_command(key, _LARGE_VALUE + self._written))

    def _read_logs_if_due(self) -> None:
        """Poll the board's logs as `raftnow logs` would, alternating between output and crash log.

        Every third poll asks for the firmware instead, as `raftnow status` does.

        A peer sends the request, so that no client has to be simulated.
        """

        def poll(_: object) -> None:
            message = peer.running.replica.send(frame_types.POLL, CHIP)
            message.request = self._polls
            message.part = LOGS
            message.level = codes.STALE
            message.offset = 0
            which_log = self._polls % 2
            position = 0
            message.data = struct.pack(QUERY, which_log, position)
            if self._polls % 3 == 0:
                message.part = FIRMWARE
                message.data = b""

        if self._world.now_ms >= self._next_poll_ms:
            self._next_poll_ms = self._world.now_ms + ROUND_MS
            peer = self._peer()
            self._polls += 1
            self._world.admin.touch(peer.id, poll)

    def _to_chip(self, frame: bytes) -> None:
        """Pass `frame` to the board, unless it comes directly from the peer `_out_of_range`."""
        is_relayed = frame[TYPE_AT] & COPY
        if is_relayed or frame[SRC_AT] != self._out_of_range:
            super()._to_chip(frame)

    def _from_chip(self, frame: bytes) -> None:
        """Pass the board's frame on to the peers, and note what it reveals about the board."""
        self._sent_types.add(frame[TYPE_AT])
        message = self._world.message_of(frame)
        if message is not None and message.type == codes.ACK:
            self._acked_index = message.applied_index
            # The high byte of `message.heap` is one more than the lowest free memory in KB.
            self._lowest_kb = (message.heap >> 8) - 1
        if message is not None and message.type == frame_types.STATUS and message.part == LOGS:
            # The app prints lines of dashes, so this frame carries the app's output.
            if b"---" in bytes(message.data):
                self._has_sent_output = True
        super()._from_chip(frame)

    # Phases.

    def _boot_and_play(self) -> Script:
        """Wait until the app runs, start the load, and run the phases in `_play`."""
        yield lambda: self._store.get("alive") and "tasks:" in self.chip.output()
        if self._case.is_gateway:
            yield lambda: "the MQTT gateway is active" in self.chip.output()
        yield lambda: self._case.prints in self.chip.output()

        yield from self._set("tasks", self._case.tasks)
        self._next_write_ms = self._world.now_ms  # The peers start to write.
        yield from self._keep_writing()
        yield from self._play()
        # The board must have answered at least one log poll with the app's output.
        yield lambda: self._has_sent_output
        raise Finished

    def _check_app_is_healthy(self) -> None:
        if "blocked" in self.chip.output() or "Error" in self.chip.output():
            raise ProgramError(self.chip.output() + "the app has failed or blocked")

    def _set(self, key: str, value: Any) -> Script:
        """Set one of the keys that control the app."""
        while self._store.get(key) != value:
            write = self._world.propose(self._peer().id, set_command(key, value))
            yield lambda write=write: write.code is not None

    def _keep_writing(self) -> Script:
        """Let some time pass, and wait until the app has shown that it still writes."""
        yield from self._pause(_LOAD_MS)
        writes = self._store.get("writes")
        yield lambda: self._store.get("writes") > writes + self._case.tasks

    def _follow_through_relay(self) -> Script:
        """Put the board out of the leader's range for a while, so that it asks for a relay node."""
        self._on_progress("out of the leader's range")
        self._out_of_range = self._peer().raft.leader
        self._sent_types.clear()
        yield lambda: frame_types.RELAY_REQUEST in self._sent_types
        yield from self._pause(_LOAD_MS // 2)
        self._out_of_range = codes.NOBODY

    def _receive_snapshot(self) -> Script:
        """Cut the board off until its peers have compacted their logs, and let it catch up."""
        self._on_progress("receives a snapshot")
        self._is_connected = False
        yield self._has_peer_as_leader
        last_index = self._peer().raft.log.last_index
        yield lambda: all(node.raft.log.base_index > last_index for node in self._world.alive())
        self._is_connected = True
        self._sent_types.clear()
        yield lambda: codes.SNAPSHOT_ACK in self._sent_types and self._acked_index > last_index
        yield from self._keep_writing()

    def _send_snapshot(self) -> Script:
        self._on_progress("leads, and sends a snapshot")
        self._sent_types.clear()
        # An overloaded leader may be replaced before it has sent the snapshot, so try several
        # times.
        for _ in range(_TRIES):
            yield from self._lead_a_late_follower()
            if codes.SNAPSHOT in self._sent_types:
                yield from self._pause(_LOAD_MS)
                return
        raise RuntimeError("the board does not lead for long enough to send a snapshot")

    def _lead_a_late_follower(self) -> Script:
        """Leave a peer powered off until it needs a snapshot. Restart it once the board leads."""
        world = self._world
        follower = world.nodes[max(world.nodes)]
        last_index = self._peer().raft.log.last_index
        world.crash(follower.id)
        entries_until_compaction = (
            follower.config.settings.snapshot_entries + follower.config.settings.keep_entries
        )
        # Wait until all running nodes have compacted their logs. That includes the leader, which
        # does not postpone compaction for a silent follower.
        yield lambda: self._peer().raft.applied_index > last_index + entries_until_compaction

        # The peers stop writing, so that the board can catch up and take over the leadership.
        self._next_write_ms = None
        yield from self._make_chip_leader()
        self._next_write_ms = world.now_ms  # The peers write again.
        world.restart(follower.id)
        yield lambda: follower.raft.applied_index > last_index


class BusyLife(_Life):
    """The app takes what the case allows it, and the node goes through its worst moments.

    Attributes:
        largest_block_bytes: The largest free block under load, before the app takes its share.
        spare_kb: The lowest free memory that the node has reported for its app.
        free_bytes: The least free heap after a garbage collection, once the app takes its share.
        largest_allocation_bytes: The largest allocation in the same period. The radio's buffer does
            not count, because a new buffer takes the place of the old one.

    Raises:
        ProgramError: The board restarted, the app was stopped, or the heap took Wi-Fi's memory.
    """

    def _new_chip(self) -> EmulatedBoard:
        chip = super()._new_chip()
        self._allocations: set[int] = set()  # the sizes, in bytes
        chip.watch_allocations(self._allocations.add)
        return chip

    def _from_chip(self, frame: bytes) -> None:
        """Pass the board's frame on, or end the measurement if the board has run out of heap."""
        if self.chip.overflows or OUT_OF_MEMORY in self.chip.output():
            raise ProgramError(self.chip.output() + "the app does not fit")
        super()._from_chip(frame)

    def _play(self) -> Script:
        """Measure the heap while the board exchanges snapshots and uses a relay node.

        The app keeps its share of the heap allocated all the while.
        """
        collections = self.chip.collections
        self.largest_block_bytes = median_low(block for _, block in collections[-_SAMPLES:])
        collections.clear()
        self._allocations.clear()
        yield from self._set("held", self._held_bytes)
        # Only a leader sends snapshots, and a gateway gives up the leadership at once.
        if not self._case.is_gateway:
            yield from self._send_snapshot()
        yield from self._receive_snapshot()
        yield from self._follow_through_relay()
        if self._case.prints:
            self._check_app_is_healthy()
        # The radio's receive buffer is not counted.
        self.largest_allocation_bytes = max(self._allocations - {RXBUF_BYTES})
        self.spare_kb = self._lowest_kb
        self.free_bytes = min(free for free, _ in collections)


class Overload(_Life):
    """The app repeatedly allocates too much. Each time, the node stops it and starts it again.

    Args:
        overloads: (key, value) pairs, such as ("tasks", 200). Writing the value to the key makes
            the app allocate too much. A value of -n stands for all the free heap except n bytes.

    Attributes:
        messages: {"key = value": the node's out-of-memory message}.
    """

    def __init__(
        self, case: Case, overloads: Sequence[tuple[str, int]], on_progress: Callable[[str], object]
    ) -> None:
        self._overloads = overloads
        self.messages: dict[str, str] = {}
        super().__init__(case, on_progress)

    def _play(self) -> Script:
        """Make the app run out of memory in several ways, and record each error message.

        Each item of `_overloads` is a (key, value) to write, which tells the app what to allocate.
        A value of -n means all the free heap except n bytes.
        """
        for key, value in self._overloads:
            self._on_progress(f"{key} = {value}")
            normal_value = self._store.get(key)
            output_start = len(self.chip.output())
            free_bytes = median_low(free for free, _ in self.chip.collections[-_SAMPLES:])
            # Overload the app, and wait until the board reports that it is out of memory.
            yield from self._set(key, value if value >= 0 else free_bytes + value)
            yield (
                lambda output_start=output_start: OUT_OF_MEMORY in self.chip.output()[output_start:]
            )
            # The app must work again once the overload ends.
            yield from self._set(key, normal_value)
            yield from self._keep_writing()

            lines = self.chip.output()[output_start:].split("\n")
            reports = [line for line in lines if OUT_OF_MEMORY in line]
            self.messages[f"{key} = {value}"] = reports[0].removeprefix("raftnow: ")


class DeepSleeper(_Life):
    """The node runs inside a deeply nested time.sleep of its app, also while the app is replaced.

    Attributes:
        spare_stack_bytes: The stack that is still free at the deepest point.
    """

    def _play(self) -> Script:
        """Let the node do its hardest work while the app sleeps deep in the stack.

        `spare_stack_bytes` records how much of the stack was never used.
        """
        yield from self._send_snapshot()
        yield from self._receive_snapshot()
        self._on_progress("receives a push")
        # The key "pause" tells the app to sleep until a push replaces it.
        yield from self._set("pause", 1)
        yield lambda: "sleeps until it is replaced" in self.chip.output()
        self._world.admin.push(packing.load(APP).bundle)
        # The ephemeral key disappears with the old app, and returns with the new one.
        yield lambda: not self._store.get("alive")
        yield lambda: self._store.get("alive")
        self._check_app_is_healthy()
        self.spare_stack_bytes = self.chip.spare_stack_bytes()
