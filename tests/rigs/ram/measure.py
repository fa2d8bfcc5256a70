"""Measure raftnow's heap usage on a board: `make ram`.

Each of CASES runs an old emulated board with an app in a cluster, and takes about a minute.
"""

import functools
import json
import pathlib
from collections.abc import Callable, Sequence

from raftnow.client.config.home_assistant import expand
from raftnow.client.errors import UserError
from raftnow.client.paths import ROOT
from raftnow.firmware.board.usb_tap import TAP_BYTES
from raftnow.tools.app import chips
from tests.rigs.chip.interpreter import (
    STUB_HARDWARE,
    OfficialInterpreter,
    ProgramError,
    with_firmware,
)
from tests.rigs.chip.uart import FIFO_BYTES
from tests.rigs.common.workers import workers
from tests.rigs.costs.store_times import store_times
from tests.rigs.ram.life import BusyLife, Case, DeepSleeper, IdleLife, Overload
from tests.rigs.ram.usb_link import LinkCosts

RESULTS = pathlib.Path(__file__).with_name("results.json")  # the docs quote it
_ON_BOARD = RESULTS.with_name("on_board")
TABLE_APP = _ON_BOARD / "table_app.py"
_WAITING_TASKS = _ON_BOARD / "waiting_tasks.py"
_SOCKETS = _ON_BOARD / "sockets.py"
_STATION = ROOT / "examples" / "weather" / "station.py"
_ENTITIES = {
    "heating": {
        "component": "climate",
        "temperature": "goal",
        "mode": "mode",
        "current_temperature": "temperature/hall",
        "min_temp": 10,
        "max_temp": 30,
    },
    "lamp": {"component": "light", "brightness": "brightness"},
    "pump": {"component": "switch"},
    "door": {"component": "lock"},
    "humidity": {"component": "sensor", "device_class": "humidity", "unit_of_measurement": "%"},
}
_PARSE = """\
import gc, json
entities = json.loads("{}")
gc.collect()
before = gc.mem_alloc()
entities = json.loads(%r)
gc.collect()
print(gc.mem_alloc() - before)
"""

_ORDINARY = functools.partial(Case, nodes=3, tasks=1, is_ordinary=True)


def _budget_cases(budgets: chips.Budgets) -> dict[str, Case]:
    """Return a case for each figure of `budgets`."""
    cases = {
        "ordinary": _ORDINARY(budgets.node.ordinary * 1024),
        "ordinary_wifi": _ORDINARY(budgets.wifi.ordinary * 1024, app_wifi=True),
        "ordinary_gateway": _ORDINARY(
            budgets.gateway.ordinary * 1024, is_gateway=True, entities=_ENTITIES
        ),
        "node": Case(budgets.node.worst * 1024),
        "wifi": Case(budgets.wifi.worst * 1024, app_wifi=True, tasks=chips.WIFI_TASKS),
        "gateway": Case(
            budgets.gateway.worst * 1024,
            is_gateway=True,
            tasks=chips.GATEWAY_TASKS,
            # With eight, an old gateway is so busy publishing that its own writes time out.
            peer_tasks=chips.GATEWAY_TASKS,
            entities=_ENTITIES,
        ),
        # Without pauses, this leader is so overloaded that it never gets to send the snapshot.
        "large": Case(budgets.large_kb * 1024, nodes=15, pause_ms=1500),
    }
    if budgets is chips.WITH_BLUETOOTH:
        return {f"{name}_bluetooth": case for name, case in cases.items()}
    return {name: case._replace(keeps_bluetooth=False) for name, case in cases.items()}


CASES = {
    **_budget_cases(chips.WITHOUT_BLUETOOTH),
    **_budget_cases(chips.WITH_BLUETOOTH),
    # The last three apps run in an ordinary cluster, with the smaller heap. Under the worst-case
    # load, the first would fragment it until the node finds no large enough block. The second would
    # not fit.
    "weather": _ORDINARY(0, is_gateway=True, also_runs=_STATION),
    "web": _ORDINARY(0, app_wifi=True, also_runs=_ON_BOARD / "web_app.py"),
    "table": _ORDINARY(0, also_runs=TABLE_APP, prints="150000 parts in 300 bins"),
}
# The ways in which the gateway's app asks for too much, and in which case. They are split over
# several runs, because each failure doubles the delay before the app restarts.
_OVERLOADS = {
    "overload": ("gateway_bluetooth", (("tasks", 32), ("tasks", 200), ("held", 1_000_000))),
    "hoard_bluetooth": ("gateway_bluetooth", (("held", -1500), ("held", 25_000), ("leak", 3000))),
    "hoard": ("gateway", (("held", -1500), ("held", 60_000), ("leak", 3000))),
}
_SLEEPER = Case(0, tasks=1, also_runs=_ON_BOARD / "sleeping_app.py")
# Must stay free, because a real board needs more than the emulator. An interrupt handler may run
# during the deepest step, and an ESP32's stack frames differ in size.
_SPARE_STACK_BYTES = 1500
# The measurements. Each can run alone.
NAMES = (*CASES, *_OVERLOADS, "sleep", "basics", "entities", "link", "sockets")

# An operation on the store should take about 5 ms. The limit is higher, because the measurement
# starts with an empty flash cache. With an empty cache, a write spends 4 ms on cache misses,
# instead of the usual 3 ms.
_STORE_MS = 6.5
_STORE_OPERATIONS = ("get", "next_key", "items", "records", "set", "add", "delete", "pack")
# No figure may exceed its limit in these two tables.
LIMITS = {
    # An idle heartbeat's garbage comes from encrypting its frames and, on an old board, as much
    # again from computing with times.
    "heartbeat_garbage_bytes": 3700,
    "waiting_task_bytes": 608,
    **{f"{name}_ms": _STORE_MS for name in _STORE_OPERATIONS},
    # A follower is silent while it restores a snapshot, so a restore must take less than a
    # heartbeat interval.
    "restore_ms": 50,
}
LINK_LIMITS = {
    "open_bytes": TAP_BYTES,
    "follower_missed_percent": 2,
    "leader_missed_percent": 2,
    "largest_write_bytes": FIFO_BYTES,
    "lost_input_bytes": 0,
    "elections": 0,
}
_LARGE_BLOCK = 8192 + 16  # a bytearray(8192) and its header
# An app in one of these cases cannot need so large a block, because its budget is smaller.
_WORST_CASE_BLOCKS = {
    # In nine versions of the firmware, the largest block had 7.9 to 10.5 KB.
    "node_bluetooth": chips.WITH_BLUETOOTH.node.worst * 1024 + 16,
    # In five runs with slightly different pauses, it had 6.3 to 8.1 KB.
    "large_bluetooth": 2 * chips.WITH_BLUETOOTH.large_kb * 1024 + 16,
}


def measure(on_progress: Callable[[str], None] = print, names: Sequence[str] = NAMES) -> dict:
    """Run the named measurements, and save their figures in RESULTS.

    Returns:
        The JSON report. It holds the figures of each measurement under its name, including the
        saved figures of measurements that were not run again. `missed` says which figures miss
        their limits, and by how much. It also holds the errors of failed measurements. `ok` is true
        if `missed` is empty.

    Raises:
        UserError: There is no such measurement.
    """
    for name in names:
        if name not in NAMES:
            raise UserError(f"there is no measurement {name!r}: use one of {', '.join(NAMES)}")

    earlier = json.loads(RESULTS.read_text())
    results = {name: earlier[name] for name in NAMES if name in earlier}
    with workers() as pool:
        for name, (figures, lines) in zip(names, pool.map(_measure_one, names), strict=True):
            results[name] = figures
            for line in lines:
                on_progress(f"{name}: {line}")

    missed = {}
    for name, figures in results.items():
        missed |= {
            f"{name} {figure}": distance
            for figure, distance in _missed_limits(name, figures).items()
        }
    results = {"ok": not missed, **results, "missed": missed}
    RESULTS.write_text(json.dumps(results, indent=1) + "\n")
    return results


def _missed_limits(name: str, figures: dict) -> dict:
    """Return {figure: by how much it misses its limit} for the measurement `name`.

    If the measurement has failed, return its {"error": message} instead.
    """
    distances = {}
    if "error" in figures:
        return figures
    if name == "basics":
        distances = {figure: figures[figure] - limit for figure, limit in LIMITS.items()}
    elif name == "link":
        distances = {figure: figures[figure] - limit for figure, limit in LINK_LIMITS.items()}
    elif name == "sleep":
        distances = {"spare_stack_bytes": _SPARE_STACK_BYTES - figures["spare_stack_bytes"]}
    elif name in CASES:
        needed_bytes = _WORST_CASE_BLOCKS.get(name, _LARGE_BLOCK)
        # A busy node that uses a router has no large block. It only needs room for its largest
        # allocation.
        if CASES[name].uses_router:
            needed_bytes = figures["largest_allocation_bytes"]
        distances = {"largest_block_bytes": needed_bytes - figures["largest_block_bytes"]}
        # Demand at least 1 KB to spare, because otherwise the timing decides whether the app fits.
        distances["spare_kb"] = 1 - figures["spare_kb"]
    return {figure: round(distance, 1) for figure, distance in distances.items() if distance > 0}


def _measure_one(name: str) -> tuple[dict, list[str]]:
    """Run one measurement. Return (its figures or {"error": message}, its progress lines)."""
    lines: list[str] = []
    try:
        if name == "basics":
            return measure_basics(lines.append), lines
        if name == "sockets":
            return socket_memory(), lines
        if name == "entities":
            return entity_memory(), lines
        if name == "link":
            return LinkCosts(lines.append).figures, lines
        if name in _OVERLOADS:
            case, overloads = _OVERLOADS[name]
            return Overload(CASES[case], overloads, lines.append).messages, lines
        if name == "sleep":
            life = DeepSleeper(_SLEEPER, lines.append)
            return {"spare_stack_bytes": life.spare_stack_bytes}, lines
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
    """Return the figures of an idle node and of a task, and the store's times."""
    times_ms = {name + "_ms": time_ms for name, time_ms in store_times().items()}
    return idle_memory(on_progress) | task_memory() | times_ms


def idle_memory(on_progress: Callable[[str], object]) -> dict[str, int]:
    """Return the figures of an `IdleLife`."""
    life = IdleLife(on_progress)
    return {"idle_free_bytes": life.free_bytes, "heartbeat_garbage_bytes": life.garbage_bytes}


def entity_memory() -> dict[str, int]:
    """Return {component: bytes of heap} of each entity in the gateway's case."""
    scripts = {
        entity["component"]: _PARSE % json.dumps(expand({name: entity}))
        for name, entity in _ENTITIES.items()
    }
    application = with_firmware({name + ".py": text.encode() for name, text in scripts.items()})
    figures = {}
    for name in scripts:
        with OfficialInterpreter(application) as chip:
            figures[name] = int(chip.run(name))
    return figures


def task_memory() -> dict[str, int]:
    """Return the heap bytes that an app's task takes while it awaits an event, or awaits `set`."""
    application = with_firmware({_WAITING_TASKS.name: _WAITING_TASKS.read_bytes()})
    with OfficialInterpreter(application) as chip:
        return json.loads(chip.run(_WAITING_TASKS.stem))


def socket_memory() -> dict[str, int]:
    """Return how much heap the socket code and the DNS resolver take, in bytes."""
    sources = {path.name: path.read_bytes() for path in (_SOCKETS, STUB_HARDWARE)}
    with OfficialInterpreter(with_firmware(sources)) as chip:
        return json.loads(chip.run(_SOCKETS.stem))
