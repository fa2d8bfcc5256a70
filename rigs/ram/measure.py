"""Measure raftnow's heap usage on a board: `make ram`.

Each of CASES runs an emulated board with an app in a busy cluster, and takes about half a minute.
For the figures of an idle node and of a single write, a cluster of five runs in the simulator,
which records all inputs of the leader and of one follower. Both are then replayed on the official
image, and the heap is measured around every iteration of the main loop.
"""

import functools
import json
import operator
import pathlib
from collections.abc import Callable, Sequence
from typing import NamedTuple

from raftnow.firmware.storage.ring_storage import RingStorage
from raftnow.firmware.store.kvstore import set_command
from raftnow.host_ui.client.errors import UserError
from raftnow.tools.app import chips
from raftnow.tools.build import ROOT
from raftnow.tools.sim.memory_flash import ERASED, MemoryFlash
from raftnow.tools.sim.timing import SECTORS
from raftnow.tools.sim.world import World
from rigs.chip.interpreter import STUB_HARDWARE, OfficialInterpreter, ProgramError, with_firmware
from rigs.costs.store_times import store_times
from rigs.ram.life import BusyLife, Case, DeepSleeper, Overload
from rigs.ram.trace import TraceRecorder
from rigs.workers import workers

RESULTS = pathlib.Path(__file__).with_name("results.json")  # the docs quote it
CODE = pathlib.Path(__file__).with_name("replay.py")
WAITING_TASKS = pathlib.Path(__file__).with_name("waiting_tasks.py")
FLASH = ROOT / "tools" / "sim" / "memory_flash.py"  # replay.py imports it
MEMORY_AT = 0x20000000  # as in replay.py
NODES = 5
_APART_MS = 200  # between two writes
_SEED = 8
_WHOSE = ("leader", "follower")
_LIMIT_MS = 60_000
_LIMIT_S = 600  # of CPU time, for a trace

_KEYS = 300  # more than fit
_STATION = ROOT / "examples" / "weather" / "station.py"

CASES = {
    "node": Case(chips.APP_KB * 1024),
    "wifi": Case(chips.WIFI_APP_KB * 1024, app_wifi=True),
    "gateway": Case(chips.GATEWAY_APP_KB * 1024, is_gateway=True, tasks=chips.GATEWAY_TASKS),
    # Without pauses, this leader is so overloaded that it never gets to send the snapshot.
    "large": Case(chips.LARGE_APP_KB * 1024, nodes=15, pause_ms=1500),
    "weather": Case(0, is_gateway=True, tasks=1, also_runs=_STATION),
    "web": Case(0, app_wifi=True, tasks=1, also_runs=CODE.with_name("web_app.py")),
}
# The ways of an Overload of the gateway. There are two lives, because each way doubles the backoff.
_OVERLOADS = {
    "overload": (("tasks", 32), ("tasks", 200), ("held", 1_000_000)),
    "hoard": (("held", -1500), ("held", 25_000), ("leak", 3000)),
}
_SLEEPER = Case(0, tasks=1, also_runs=CODE.with_name("sleeping_app.py"))
# For what this emulator lacks: a handler that interrupts the deepest step, and an ESP32's frames.
_SPARE_STACK_BYTES = 1500
NAMES = (*CASES, *_OVERLOADS, "sleep", "basics")  # each can be measured alone

# Upper limits. An idle heartbeat's garbage is the tuples of its unpacked frames.
LIMITS = {"idle_alloc_bytes": 128, "waiting_task_bytes": 608}
# About 5 ms. An empty flash cache alone costs a write 4 ms, of which a running node pays 3.
LIMITS |= {name + "_ms": 6.5 for name in "get next_key items records set add delete pack".split()}
LIMITS |= {"restore_ms": 50}  # a follower is silent for less than a heartbeat interval
_LARGE_BLOCK = 8192 + 16  # a bytearray(8192) and its header

_APP = """\
async def main(cluster):
    lock = cluster.lock("pump")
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


def measure(on_progress: Callable[[str], None] = print, names: Sequence[str] = NAMES) -> dict:
    """Run the measurements of these names, and update them in RESULTS.

    Returns:
        The JSON report: {name: its figures}, and `missed`, {figure: the distance to its limit, or
            an error}. `ok` is true if that is empty.

    Raises:
        UserError: There is no such measurement.
    """
    for name in set(names) - set(NAMES):
        raise UserError("there is no measurement %r: use one of %s" % (name, ", ".join(NAMES)))
    earlier = json.loads(RESULTS.read_text())
    results = {name: earlier[name] for name in NAMES if name in earlier}
    with workers() as pool:
        for name, (figures, lines) in zip(names, pool.map(_measure_one, names), strict=True):
            results[name] = figures
            for line in lines:
                on_progress("%s: %s" % (name, line))
    missed = {}
    for name, figures in results.items():
        missed |= {"%s %s" % (name, what): how for what, how in _missed(name, figures).items()}
    results = {"ok": not missed, **results, "missed": missed}
    RESULTS.write_text(json.dumps(results, indent=1) + "\n")
    return results


def _missed(name: str, figures: dict) -> dict:
    """Return {figure: the distance to the limit that it misses}, or the error."""
    distances = {}
    if "error" in figures:
        return figures
    if name == "basics":
        distances = {what: figures[what] - most for what, most in LIMITS.items()}
    elif name == "sleep":
        distances = {"spare_stack_bytes": _SPARE_STACK_BYTES - figures["spare_stack_bytes"]}
    elif name in CASES:
        # A node that may use a router has no room for a large buffer while its app is under load.
        block = figures["largest_allocation_bytes"] if CASES[name].uses_router else _LARGE_BLOCK
        distances = {"largest_block_bytes": block - figures["largest_block_bytes"]}
    return {what: round(distance, 1) for what, distance in distances.items() if distance > 0}


def _measure_one(name: str) -> tuple[dict, list[str]]:
    """Return the figures of a measurement or its `error`, and its progress reports."""
    lines: list[str] = []
    try:
        if name == "basics":
            return measure_basics(lines.append), lines
        if name in _OVERLOADS:
            return Overload(CASES["gateway"], _OVERLOADS[name], lines.append).messages, lines
        if name == "sleep":
            return {
                "spare_stack_bytes": DeepSleeper(_SLEEPER, lines.append).spare_stack_bytes
            }, lines
        return measure_case(CASES[name], lines.append), lines
    except (ProgramError, RuntimeError) as error:
        lines += str(error).splitlines()
        return {"error": lines[-1]}, lines


def measure_case(case: Case, on_progress: Callable[[str], object]) -> dict[str, int]:
    """Return the figures of a `BusyLife`."""
    life = BusyLife(case, on_progress)
    return {
        "heap_bytes": life.chip.heap_bytes,
        "app_bytes": case.app_bytes,
        "spare_kb": life.spare_kb,
        "free_bytes": life.free_bytes,
        "largest_block_bytes": life.largest_block_bytes,
        "largest_allocation_bytes": life.largest_allocation_bytes,
    }


def measure_basics(on_progress: Callable[[str], object]) -> dict:
    """Return the figures of the code, of a heartbeat, a write and a task, and the store's times."""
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
    return {
        "basic_heap_bytes": max(node.heap for node in basic),
        "app_heap_bytes": max(node.heap for node in full),
        "idle_alloc_bytes": max(node.idle for node in basic),
        "idle_tag_bytes": max(node.tags for node in basic),
        "write_alloc_bytes": max(node.write for node in basic),
        "code_bytes": basic[0].code,
        "app_code_bytes": full[0].code,
        **task_memory(),
        **{name + "_ms": time_ms for name, time_ms in store_times().items()},
    }


def task_memory() -> dict[str, int]:
    """Return the heap of a task of an app: while it awaits an event, and while it awaits `set`."""
    with OfficialInterpreter(_application()) as chip:
        return json.loads(chip.run(WAITING_TASKS.stem))


def _reports(output: str) -> list[dict]:
    return [json.loads(line) for line in output.splitlines() if line.startswith("{")]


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


def _replay(chip: OfficialInterpreter, simulation: MeasuredCluster, node_id: int) -> list[dict]:
    """Replay the trace of a node, and return what replay.py reports."""
    node = simulation.world.nodes[node_id]
    files = {"raftnow-config.json": json.dumps(simulation.world.config_of(node_id))}
    if simulation.profile.app:
        files["app.py"] = simulation.profile.app
    lines = [{"mac": node.mac.hex(), "files": files}, *simulation.traces[node_id].lines]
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
    paths = CODE, FLASH, STUB_HARDWARE, WAITING_TASKS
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
