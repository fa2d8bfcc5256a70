"""Measure raftnow's heap usage on a board: `make ram`.

A cluster of five runs in the simulator, which records all inputs of the leader and of one follower.
Both are then replayed on the official MicroPython image, and the heap is measured before and after
every iteration of the main loop.
"""

import functools
import json
import operator
import pathlib
from collections.abc import Callable
from typing import NamedTuple

from raftnow.firmware.storage.ring_storage import RingStorage
from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.proposals import CAPACITY
from raftnow.raft.sessions import SESSIONS_MAX
from raftnow.tools.build import ROOT
from raftnow.tools.sim.memory_flash import ERASED, MemoryFlash
from raftnow.tools.sim.timing import SECTORS
from raftnow.tools.sim.world import World
from rigs.ram.interpreter import OfficialInterpreter, with_firmware
from rigs.ram.trace import TraceRecorder

CODE = pathlib.Path(__file__).with_name("replay.py")
ACTIVE_GATEWAY = pathlib.Path(__file__).with_name("active_gateway.py")
FLASH = ROOT / "tools" / "sim" / "memory_flash.py"  # replay.py imports it
MEMORY_AT = 0x20000000  # as in replay.py
NODES = 5
_APART_MS = 200  # between two writes
_SEED = 8
_LIMIT_MS = 60_000
_LIMIT_S = 600  # of CPU time, for a trace

# The limits, in bytes. 64 bytes of garbage are two tuples with ESP-NOW's counters.
LIMITS = {"basic_heap_bytes": 54_000, "full_heap_bytes": 65_000, "idle_alloc_bytes": 64}
LIMITS |= {"gateway_bytes": 3000, "active_gateway_bytes": 14_000}

_APP = """\
async def main(cluster):
    async for _ in cluster.watch("lamp"):
        pass
"""


class LoadProfile(NamedTuple):
    """A workload for the measurement.

    `command(n)` returns the nth write, and `app` is the source of the nodes' app. With
    `needs_compaction`, the log and the session table are filled.
    """

    command: Callable[[int], bytes]
    app: str = ""
    needs_compaction: bool = False


def _text_command(n):
    return set_command("sensor %d" % (n % 50), "a value of %d bytes or so" % n)


_FULL = LoadProfile(_text_command, _APP)
PROFILES = {
    "basic": LoadProfile(lambda n: set_command(n % 5, n)),
    "full": _FULL,
    "crowded": _FULL._replace(needs_compaction=True),
}


def measure(on_progress: Callable[[str], None] = print) -> dict:
    """Run all profiles.

    Returns:
        The JSON report: bytes by name, and `above_goal`, {name: bytes above its limit}. `ok` is
            true if that is empty.

    Raises:
        ProgramError: A replay failed.
    """
    nodes = {}
    for name, profile in PROFILES.items():
        simulation = MeasuredCluster(profile)
        nodes[name] = [
            Replayed(simulation, node_id, trace) for node_id, trace in simulation.traces.items()
        ]
        for node, whose in zip(nodes[name], ("leader", "follower"), strict=True):
            on_progress("%s, %s: %s" % (name, whose, node))
    basic, full = nodes["basic"], nodes["full"]
    modules = basic[0].modules | full[0].modules
    for name, size in sorted(modules.items(), key=lambda item: -item[1]):
        on_progress("%7d  %s%s" % (size, name, "" if name in basic[0].modules else "  (full only)"))
    result = {
        "basic_heap_bytes": max(node.heap for node in basic),
        "full_heap_bytes": max(node.heap for node in full),
        "crowded_heap_bytes": max(node.heap for node in nodes["crowded"]),
        "data_bytes": max(node.heap - node.code for node in basic),
        "full_data_bytes": max(node.heap - node.code for node in full),
        "peak_bytes": max(node.peak for node in basic + full),
        "idle_alloc_bytes": max(node.idle for node in basic),
        "idle_tag_bytes": max(node.tags for node in basic),
        "write_alloc_bytes": max(node.write for node in basic),
        "code_bytes": basic[0].code,
        "full_code_bytes": full[0].code,
        **gateway_memory(),
    }
    above = {name: result[name] - most for name, most in LIMITS.items() if result[name] > most}
    return {"ok": not above, **result, "above_goal": above}


def gateway_memory() -> dict:
    """Return the gateway's heap usage in bytes, on every node and on the active gateway."""
    with OfficialInterpreter(
        with_firmware({ACTIVE_GATEWAY.name: ACTIVE_GATEWAY.read_bytes()})
    ) as chip:
        return json.loads(chip.run(ACTIVE_GATEWAY.stem))


class MeasuredCluster:
    """A recorded simulation: `idle_ms` without writes, then `writes`.

    Unless it `is_short`, the log fills up and a snapshot is sent. `traces` holds the traces of the
    leader and of one follower, by node id.
    """

    def __init__(self, profile, idle_ms=5000, writes=20, is_short=False):
        self.profile = profile
        self.idle_ms = idle_ms
        self.writes = writes
        self._written = 0
        self.world = world = World(_SEED, NODES)
        self._traces = {node_id: TraceRecorder(node) for node_id, node in world.nodes.items()}
        self._wait(lambda: world.leader() and world.checks.all_equal())
        leader = world.leader()
        assert leader is not None
        follower = next(node_id for node_id in world.nodes if node_id != leader)
        self.traces = {node_id: self._traces[node_id] for node_id in (leader, follower)}
        self._write(follower)  # this opens its session
        world.run(2000)  # until the nodes have derived the discovery key
        self._phase("idle")
        world.run(idle_ms)
        self._phase("writes")
        for _ in range(writes):
            self._write(follower)
            world.run(_APART_MS)
        if is_short:
            return
        if profile.needs_compaction:
            self._crowd()
        self._phase("window")
        settings = world.nodes[leader].config.settings
        for _ in range(settings.window):
            self._write(leader)
        self._wait(world.checks.all_equal)
        self._phase("snapshot")
        others = [node_id for node_id in world.nodes if node_id != follower]
        world.partition([[follower], others])
        for _ in range(2 * (settings.snapshot_entries + settings.keep_entries)):
            self._write(leader)
            world.run(20)
        world.heal()
        self._wait(world.checks.all_equal)
        assert world.leader() == leader

    def _crowd(self):
        """Open all sessions, and let all nodes write concurrently at full rate."""
        self._phase("crowd")
        world = self.world
        for _ in range(SESSIONS_MAX):
            world.client(500)
        self._wait(lambda: all(len(b.raft.sessions.ids()) == SESSIONS_MAX for b in world.alive()))
        world.repair()
        for _ in range(CAPACITY):
            for node_id in world.nodes:
                self._write(node_id)
        self._wait(world.checks.all_equal)

    def _write(self, node_id):
        self._written += 1
        self.world.propose(node_id, self.profile.command(self._written))

    def _phase(self, name):
        for trace in self._traces.values():
            trace.phase(name)

    def _wait(self, predicate):
        assert self.world.run_until_true(predicate, _LIMIT_MS), "the nodes took too long"


class Replayed:
    """The replay of one node of a `simulation` on the official image. Raises ProgramError.

    Attributes:
        modules: {module name: bytes of heap}; `code` is their sum.
        heap: The most bytes in use between two loop iterations.
        peak: The same, including one iteration's garbage.
        idle: Bytes of garbage per heartbeat, without authentication.
        tags: Bytes of garbage per heartbeat for authentication.
        write: Bytes of garbage per write at this node.
    """

    def __init__(self, simulation, node_id, trace):
        node = simulation.world.nodes[node_id]
        files = {"config.json": json.dumps(simulation.world.config_of(node_id))}
        if simulation.profile.app:
            files["app.py"] = simulation.profile.app
        lines = [{"mac": node.mac.hex(), "files": files}, *trace.lines]
        with OfficialInterpreter(_application()) as chip:
            trace = "\n".join(map(json.dumps, lines)) + "\n\0"
            flash = MemoryFlash(SECTORS)
            node.initialize_journal(RingStorage(flash))
            chip.put(MEMORY_AT, flash.image + ERASED * SECTORS + trace.encode())
            told = [
                line for line in chip.run("replay", _LIMIT_S).splitlines() if line.startswith("{")
            ]
        fakes, *lines, end = map(json.loads, told)
        state = [node.raft.term, node.raft.commit_index, node.raft.applied_index]
        assert end["state"] == state, "the node behaved differently from the simulator"
        self.modules = {line["module"]: line["size"] for line in lines if "module" in line}
        self.code = sum(self.modules.values())
        turns = [line for line in lines if "used" in line]
        self.heap = max(turn["used"] for turn in turns) - fakes["fakes"]
        self.peak = max(turn["used"] + turn["left"] for turn in turns) - fakes["fakes"]
        beats = simulation.idle_ms // node.config.settings.heartbeat_ms
        left, tags = _left(turns, "idle", end["crypto"])
        self.idle = round(left / beats) + end["spin"]
        self.tags = round(tags / beats)
        left, tags = _left(turns, "writes", end["crypto"])
        quiet = _APART_MS // node.config.settings.heartbeat_ms * (self.idle + self.tags)
        self.write = round((left + tags) / simulation.writes) - quiet

    def __str__(self):
        return "heap %d, peak %d, code %d, idle %d + %d, write %d bytes" % (
            (self.heap, self.peak, self.code, self.idle, self.tags, self.write)
        )


@functools.cache
def _application():
    """Return the official application with the firmware and replay.py frozen in."""
    return with_firmware({path.name: path.read_bytes() for path in (CODE, FLASH)})


def _left(turns, phase, crypto):
    """Return the garbage of a phase in bytes: (the node's own, that of encryption and
    authentication). `crypto` is the garbage for one received and one sent frame.
    """
    now, left, tags = None, 0, 0
    for turn in turns:
        now = turn["phase"] or now
        if now == phase:
            left += turn["left"]
            tags += sum(map(operator.mul, crypto, turn["frames"]))
    return left - tags, tags
