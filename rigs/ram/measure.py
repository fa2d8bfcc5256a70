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
import re
from collections import defaultdict
from collections.abc import Callable
from typing import NamedTuple

from raftnow.firmware.api.runner import APP_KB, GATEWAY_APP_KB
from raftnow.firmware.storage.ring_storage import RingStorage
from raftnow.firmware.store.encoding import LOCK
from raftnow.firmware.store.kvstore import BYTES_MAX, set_command
from raftnow.raft.proposals import CAPACITY
from raftnow.raft.sessions import SESSIONS_MAX
from raftnow.tools.build import ROOT
from raftnow.tools.sim.memory_flash import ERASED, MemoryFlash
from raftnow.tools.sim.timing import SECTORS
from raftnow.tools.sim.world import World
from rigs.costs.store_times import store_times
from rigs.ram.interpreter import STUB_HARDWARE, OfficialInterpreter, ProgramError, with_firmware
from rigs.ram.trace import TraceRecorder

RESULTS = pathlib.Path(__file__).with_name("results.json")  # the docs quote it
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
_LARGE_BLOCK = 8192 + 16  # a bytearray(8192) and its header
_KEYS = 300  # more than fit
_LOCK_MS = 2000
_LOSS = 0.1  # of the frames, so that a snapshot transfer takes a while
_LIFE_WRITES = 300
_LIFE_APART_MS = 20
_LIFE = ("sessions", "writes", "relay", "snapshot", "after", "burst", "end")

# Upper and lower limits. An idle heartbeat's garbage is the tuples of its unpacked frames.
LIMITS = {"idle_alloc_bytes": 128, "gateway_bytes": 3000, "active_gateway_bytes": 8000}
# About 5 ms. An empty flash cache alone costs a write 4 ms, of which a running node pays 3.
LIMITS |= {name + "_ms": 6.5 for name in "get next_key items records set add delete pack".split()}
LIMITS |= {"restore_ms": 40}  # a follower is silent for less than a heartbeat interval
MINIMA = {"largest_block_bytes": _LARGE_BLOCK, "app_bytes": APP_KB * 1024}
# An app on the gateway has no room for a large buffer, but `items` may copy the whole store.
MINIMA |= {"gateway_largest_block_bytes": BYTES_MAX + 16}
MINIMA |= {"gateway_app_bytes": GATEWAY_APP_KB * 1024}

_APP = """\
async def main(cluster):
    lock = cluster.lock("pump")  # the trace says when to acquire it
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
    """Run all measurements, and write RESULTS.

    Returns:
        The JSON report: figures by name, and `missed`, {name: the distance to its limit}. `ok` is
            true if that is empty.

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
    gateway = measure_life(simulation, True, GATEWAY_APP_KB * 1024, on_progress)
    result = {
        "basic_heap_bytes": max(node.heap for node in basic),
        "app_heap_bytes": max(node.heap for node in full),
        "idle_alloc_bytes": max(node.idle for node in basic),
        "idle_tag_bytes": max(node.tags for node in basic),
        "write_alloc_bytes": max(node.write for node in basic),
        "code_bytes": basic[0].code,
        "app_code_bytes": full[0].code,
        **measure_life(simulation, False, APP_KB * 1024, on_progress),
        **{"gateway_" + name: size for name, size in gateway.items()},
        "wifi_left_bytes": WIFI_LEFT_BYTES,
        **gateway_memory(),
        **{name + "_ms": time_ms for name, time_ms in store_times().items()},
    }
    missed = {name: result[name] - most for name, most in LIMITS.items() if result[name] > most}
    missed |= {name: low - result[name] for name, low in MINIMA.items() if result[name] < low}
    result = {"ok": not missed, **result, "missed": missed}
    RESULTS.write_text(json.dumps(result, indent=1) + "\n")
    return result


def measure_life(
    simulation: "MeasuredCluster", has_gateway: bool, app_bytes: int, on_progress: Callable
) -> dict[str, int]:
    """Replay the life of the leader and of the follower, and return the worse of their figures.

    Returns:
        All are 0 if the heap ran out.

        - `free_bytes`: the least free heap after any garbage collection.
        - `largest_block_bytes`: the largest free block before the burst.
        - `end_block_bytes`: the largest free block at the very end.
        - `app_bytes`: the argument, if the node with less free heap also lives to the end while its
          app holds that much.
    """
    figures = {}
    for node_id, whose in zip(simulation.traces, _WHOSE, strict=True):
        heap = replay_life(simulation, node_id, has_gateway) or dict.fromkeys(_LIFE, [(0, 0)])
        figures[node_id] = {
            "free_bytes": min(free for phase in heap.values() for free, _ in phase),
            "largest_block_bytes": heap["after"][-1][1],
            "end_block_bytes": heap["end"][-1][1],
        }
        on_progress("long life, %s%s: %s" % (whose, ", gateway" * has_gateway, figures[node_id]))
    fuller = min(figures, key=lambda node_id: figures[node_id]["free_bytes"])
    survives = replay_life(simulation, fuller, has_gateway, app_bytes) is not None
    worst = {name: min(each[name] for each in figures.values()) for name in figures[fuller]}
    return worst | {"app_bytes": app_bytes if survives else 0}


def replay_life(
    simulation: "MeasuredCluster", node_id: int, has_gateway: bool, app_bytes: int = 0
) -> dict[str, list[tuple[int, int]]] | None:
    """Replay a node's `MeasuredCluster.live` in an ESP32's heap, which the trace's garbage shares.

    Args:
        simulation: The cluster.
        node_id: The node.
        has_gateway: Whether it is the active MQTT gateway.
        app_bytes: The heap that its app fills with small objects.

    Returns:
        {phase: (free bytes, largest free block) after each garbage collection}, or None if the heap
        ran out.

    Raises:
        ProgramError: The replay failed for another reason.
    """
    heap = defaultdict(list)
    with OfficialInterpreter(_application(), AREA_BYTES + _FAKES_BYTES) as chip:
        chip.offer_second_area(AREA_BYTES)
        chip.watch_heap(lambda *sizes: heap[_last_phase(chip.output())].append(sizes))
        options = {"has_gateway": has_gateway, "app_bytes": app_bytes}
        options["extra_bytes"] = int(_FAKES_BYTES * _USABLE)
        options["fakes_bytes"] = options["extra_bytes"] + _asyncio_bytes()
        try:
            _replay(chip, simulation, node_id, **options)
        except ProgramError as error:
            if "MemoryError" not in str(error):
                raise
            return None
    return {phase: heap[phase] for phase in _LIFE}


def _last_phase(output: str) -> str:
    return ["", *re.findall(r'{"phase": "(\w+)"}', output)][-1]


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

    def live(self, writes: int, is_short: bool = False) -> None:
        """Go through the phases of a long life, with locks and ephemeral keys in use throughout.

        sessions   clients write until all sessions are open
        writes     `writes` writes, which fill the store if there are enough
        relay      writes while the follower is out of the leader's range
        snapshot   writes while the follower is cut off, and while it receives a snapshot
        after      writes
        burst      every node proposes as many commands at once as it accepts
        end        writes

        If `is_short`, each of the later phases has only a few writes.
        """
        world = self.world
        leader, follower = self.traces
        settings, far = world.nodes[leader].config.settings, world.nodes[follower].running
        entries = 5 if is_short else settings.snapshot_entries + settings.keep_entries
        self._phase("sessions")
        for node_id, node in world.nodes.items():
            self._traces[node_id].lock(LOCK + b"pump %d" % node_id, _LOCK_MS)
            if node_id not in self.traces:
                command = set_command("alive %d" % node_id, True)
                world.propose(node_id, node.leases.as_ephemeral(command))
        for _ in range(SESSIONS_MAX):
            world.client(500)
        self._wait(lambda: all(len(b.raft.sessions.ids()) == SESSIONS_MAX for b in world.alive()))
        world.repair()
        self._phase("writes")
        self._write_steadily(writes)
        assert len(far.state_machine.leases()) == 2 * NODES - len(self.traces)
        self._phase("relay")
        world.cut_link(leader, follower)
        self._write_steadily(until=lambda: far.transport.relay.is_copy)
        self._write_steadily(entries)
        self._phase("snapshot")
        world.partition([[follower], [node_id for node_id in world.nodes if node_id != follower]])
        self._write_steadily(until=lambda: far.raft.log.last_index < self._leader_log().base_index)
        world.heal()
        world.lose(_LOSS)
        self._write_steadily(until=lambda: far.raft.log.last_index > self._leader_log().base_index)
        world.lose(0)
        self._phase("after")
        self._write_steadily(entries)
        self._phase("burst")
        for _ in range(CAPACITY):
            for node_id in world.nodes:
                self._write(node_id)
        world.run(1000)
        self._phase("end")
        self._write_steadily(entries)
        assert world.leader() == leader

    def _leader_log(self):
        return self.world.nodes[next(iter(self.traces))].raft.log

    def _write_steadily(self, writes: int = 0, until: Callable[[], object] = lambda: True) -> None:
        """Let the nodes take turns to write: `writes` times, and then until `until()`."""
        end = self._written + writes
        while self._written < end or not until():
            assert self._written < end + _LIMIT_MS // _LIFE_APART_MS, "the nodes took too long"
            self._write(1 + self._written % NODES)
            self.world.run(_LIFE_APART_MS)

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
    paths = CODE, FLASH, STUB_HARDWARE, BROKER, ACTIVE_GATEWAY
    return with_firmware({path.name: path.read_bytes() for path in paths})


def _left(turns, phase, crypto):
    """Return the garbage of a phase in bytes: (the node's own, that of encryption and
    authentication). `crypto` is the garbage for one received and one sent frame.
    """
    now, left, tags = None, 0, 0
    for turn in turns:
        now = turn["phase"] or now
        if now == phase:
            left += turn["left"]
            most = sum(map(operator.mul, crypto, turn["frames"]))
            tags += min(most, turn["left"])  # some frames are dropped before they are verified
    return left - tags, tags
