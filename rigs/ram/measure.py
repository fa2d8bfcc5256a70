"""Measure raftnow's heap usage on a board: `make ram`.

A cluster of five runs in the simulator, which records all inputs of the leader and of one follower.
Both are then replayed on the official MicroPython image. Short runs measure the heap around every
iteration of the main loop. A long life runs in an ESP32's heap, with the firmware's own policy for
garbage collection, and shows what is left for an app.
"""

import functools
import json
import operator
import pathlib
from collections.abc import Callable
from typing import NamedTuple

from raftnow.firmware.apps.runner import APP_KB
from raftnow.firmware.storage.ring_storage import RingStorage
from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.proposals import CAPACITY
from raftnow.raft.sessions import SESSIONS_MAX
from raftnow.tools.build import ROOT
from raftnow.tools.sim.memory_flash import ERASED, MemoryFlash
from raftnow.tools.sim.timing import SECTORS
from raftnow.tools.sim.world import World
from rigs.ram.interpreter import OfficialInterpreter, ProgramError, with_firmware
from rigs.ram.trace import TraceRecorder

CODE = pathlib.Path(__file__).with_name("replay.py")
ACTIVE_GATEWAY = pathlib.Path(__file__).with_name("active_gateway.py")
BROKER = pathlib.Path(__file__).with_name("stub_broker.py")
FLASH = ROOT / "tools" / "sim" / "memory_flash.py"  # replay.py imports it
MEMORY_AT = 0x20000000  # as in replay.py
NODES = 5
_APART_MS = 200  # between two writes
_SEED = 8
_WHOSE = ("leader", "follower")
_FAKES_BYTES = 28_000  # added to the first area, for the fake hardware
_LIMIT_MS = 60_000
_LIMIT_S = 600  # of CPU time, for a trace

# An ESP32's heap, as observed on the official image with Wi-Fi started: one area at boot, and a
# second one from ESP-IDF's memory when that is full. A third would leave Wi-Fi only 1.5 KB, so here
# the allocation that would need it fails.
AREA_BYTES = 56_000
WIFI_LEFT_BYTES = 40_000  # with two areas
_USABLE = 128 / 131  # each block of 16 bytes has three bits in the collector's tables
_KEYS = 250
_LIFE_WRITES = 300
_LIFE_APART_MS = 20

# Upper and lower limits, in bytes. 64 bytes of garbage are two tuples with ESP-NOW's counters.
LIMITS = {"idle_alloc_bytes": 64, "gateway_bytes": 3000, "active_gateway_bytes": 14_000}
MINIMA = {"largest_block_bytes": 8192, "free_bytes": APP_KB * 1024, "survives_burst": True}
MINIMA |= {"gateway_largest_block_bytes": 8192, "gateway_survives_burst": True}

_APP = """\
async def main(cluster):
    async for _ in cluster.watch("lamp"):
        pass
"""


class LoadProfile(NamedTuple):
    """A workload for the measurement.

    `command(n)` returns the nth write, and `app` is the source of the nodes' app.
    """

    command: Callable[[int], bytes]
    app: str = ""


PROFILES = {
    "basic": LoadProfile(lambda n: set_command(n % 5, n)),
    "full": LoadProfile(lambda n: set_command("sensor %03d" % (n % _KEYS), 1000 + n), _APP),
}


def measure(on_progress: Callable[[str], None] = print) -> dict:
    """Run all profiles.

    Returns:
        The JSON report: bytes by name, and `missed`, {name: bytes beyond its limit}. `ok` is true
            if that is empty.

    Raises:
        ProgramError: A replay failed.
    """
    nodes = {}
    for name, profile in PROFILES.items():
        simulation = MeasuredCluster(profile, idle_ms=1000, writes=5)
        nodes[name] = [Replayed(simulation, node_id) for node_id in simulation.traces]
        for node, whose in zip(nodes[name], _WHOSE, strict=True):
            on_progress("%s, %s: %s" % (name, whose, node))
    basic, full = nodes["basic"], nodes["full"]
    modules = basic[0].modules | full[0].modules
    for name, size in sorted(modules.items(), key=lambda item: -item[1]):
        on_progress("%7d  %s%s" % (size, name, "" if name in basic[0].modules else "  (full only)"))
    simulation = MeasuredCluster(PROFILES["full"], idle_ms=0, writes=0)
    simulation.live(_LIFE_WRITES)
    lives = {}
    for prefix, has_gateway in (("", False), ("gateway_", True)):
        both = [replay_life(simulation, node_id, has_gateway) for node_id in simulation.traces]
        for life, whose in zip(both, _WHOSE, strict=True):
            on_progress("long life, %s%s: %s" % (whose, " and gateway" * has_gateway, life))
        lives |= {prefix + name: min(life[name] for life in both) for name in both[0]}
    result = {
        "basic_heap_bytes": max(node.heap for node in basic),
        "app_heap_bytes": max(node.heap for node in full),
        "idle_alloc_bytes": max(node.idle for node in basic),
        "idle_tag_bytes": max(node.tags for node in basic),
        "write_alloc_bytes": max(node.write for node in basic),
        "code_bytes": basic[0].code,
        "app_code_bytes": full[0].code,
        **lives,
        "wifi_left_bytes": WIFI_LEFT_BYTES,
        **gateway_memory(),
    }
    missed = {name: result[name] - most for name, most in LIMITS.items() if result[name] > most}
    missed |= {name: low - result[name] for name, low in MINIMA.items() if result[name] < low}
    return {"ok": not missed, **result, "missed": missed}


def replay_life(simulation: "MeasuredCluster", node_id: int, has_gateway: bool) -> dict:
    """Replay a node's `MeasuredCluster.live` in an ESP32's heap, which the trace's garbage shares.

    Returns:
        `free_bytes`, the least free heap before the burst, and `largest_block_bytes`, the largest
            bytearray that can be allocated then. Both are 0 if the heap ran out earlier.
            `survives_burst` is True if it never ran out.

    Raises:
        ProgramError: The replay failed for another reason.
    """
    survives = True
    with OfficialInterpreter(_application(), AREA_BYTES + _FAKES_BYTES) as chip:
        chip.offer_second_area(AREA_BYTES)
        fakes_bytes = int(_FAKES_BYTES * _USABLE) + _asyncio_bytes()
        try:
            _replay(chip, simulation, node_id, fakes_bytes=fakes_bytes, has_gateway=has_gateway)
        except ProgramError as error:
            if "MemoryError" not in str(error):
                raise
            survives = False
        left = next((line for line in _reports(chip.output()) if "free" in line), {})
    result = {name + "_bytes": left.get(name, 0) for name in ("free", "largest_block")}
    return result | {"survives_burst": survives}


def _reports(output: str) -> list[dict]:
    return [json.loads(line) for line in output.splitlines() if line.startswith("{")]


@functools.cache
def _asyncio_bytes() -> int:
    """Return the heap that an interpreter with asyncio uses. A replay loads it with its fakes."""
    source = b"import asyncio, gc\ngc.collect()\nprint(gc.mem_alloc())\n"
    with OfficialInterpreter(with_firmware({"weigh.py": source})) as chip:
        return int(chip.run("weigh"))


def gateway_memory() -> dict:
    """Return the gateway's heap usage in bytes, on every node and on the active gateway."""
    with OfficialInterpreter(_application()) as chip:
        return json.loads(chip.run(ACTIVE_GATEWAY.stem))


class MeasuredCluster:
    """A recorded simulation: `idle_ms` without writes, then `writes`.

    `traces` holds the traces of the leader and of one follower, by node id.
    """

    def __init__(self, profile, idle_ms=5000, writes=20):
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

    def live(self, writes: int) -> None:
        """Open all sessions, make `writes` writes and send a snapshot. End with a burst, in which
        every node proposes as many commands at once as it accepts.
        """
        world = self.world
        leader, follower = self.traces
        self._phase("life")
        for _ in range(SESSIONS_MAX):
            world.client(500)
        self._wait(lambda: all(len(b.raft.sessions.ids()) == SESSIONS_MAX for b in world.alive()))
        world.repair()
        for number in range(writes):
            self._write(1 + number % NODES)
            world.run(_LIFE_APART_MS)
        settings = world.nodes[leader].config.settings
        world.partition([[follower], [node_id for node_id in world.nodes if node_id != follower]])
        for _ in range(2 * (settings.snapshot_entries + settings.keep_entries)):
            self._write(leader)
            world.run(_LIFE_APART_MS)
        world.heal()
        self._wait(world.checks.all_equal)
        self._phase("burst")
        for _ in range(CAPACITY):
            for node_id in world.nodes:
                self._write(node_id)
        world.run(1000)
        assert world.leader() == leader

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

    def __init__(self, simulation, node_id):
        node = simulation.world.nodes[node_id]
        with OfficialInterpreter(_application()) as chip:
            fakes, *lines, end = _replay(chip, simulation, node_id)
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


def _replay(
    chip: OfficialInterpreter, simulation: MeasuredCluster, node_id: int, **options
) -> list[dict]:
    """Replay the trace of a node, and return what replay.py reports."""
    node = simulation.world.nodes[node_id]
    files = {"config.json": json.dumps(simulation.world.config_of(node_id))}
    if simulation.profile.app:
        files["app.py"] = simulation.profile.app
    lines = [{"mac": node.mac.hex(), "files": files, **options}, *simulation.traces[node_id].lines]
    trace = "\n".join(map(json.dumps, lines)) + "\n\0"
    flash = MemoryFlash(SECTORS)
    node.initialize_journal(RingStorage(flash))
    chip.put(MEMORY_AT, flash.image + ERASED * SECTORS + trace.encode())
    output = chip.run("replay", _LIMIT_S)
    told = _reports(output)
    if told[-1].get("state") != [node.raft.term, node.raft.commit_index, node.raft.applied_index]:
        raise ProgramError("%s\nthe node ended differently from the simulator" % output[-2000:])
    return told


@functools.cache
def _application():
    """Return the official application with the firmware and replay.py frozen in."""
    return with_firmware(
        {path.name: path.read_bytes() for path in (CODE, FLASH, BROKER, ACTIVE_GATEWAY)}
    )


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
