"""How far the figures move with the position of the firmware's code in flash."""

import pathlib
import tempfile
from concurrent.futures import ProcessPoolExecutor

from raftnow.tools.sim import timing
from rigs.bench import benchmarks, chip
from rigs.bench.goals import GOALS
from rigs.costs import table


def placements(count=5):
    """Figures with the firmware's modules in five orders, each with its own cost table.

    Any edit moves code in flash, which changes the parts of it that share a line of the cache. The
    first order is the one that ships, and the others are random. `spread` is the highest figure
    less the lowest.
    """
    # A process reads the cost table only once.
    with ProcessPoolExecutor(max_tasks_per_child=1) as pool:
        columns = list(pool.map(_figures, range(count)))
    rows = []
    for figure in columns[0]:
        values = [column[figure] for column in columns]
        row = {"order %d" % number: value for number, value in enumerate(values, 1)}
        rows.append({"figure": figure, **row, "spread": round(max(values) - min(values), 1)})
    return {"rows": rows}


def _figures(placement: int) -> dict:
    """Measure a cost table, and return {a goal's text: its figure with that table}."""
    with tempfile.TemporaryDirectory() as folder:
        timing.COSTS = pathlib.Path(folder, "costs.json")
        report = table.generate(on_progress=lambda text: None, placement=placement)
        assert report["ok"], report
        _, misses, _ = timing.costs().work["in AppendEntries follower"][0][1:]
    results = {
        "latency": chip.latency(nodes=(5, 15)),
        "throughput": chip.throughput(tasks=(8,)),
        "flash_speed": chip.flash_speed(),
        "failover": benchmarks.failover(losses=(0.05,)),
    }
    goals = [goal for goal in GOALS if goal.benchmark in results]
    figures = {goal.text: goal.figure(results[goal.benchmark]) for goal in goals}
    return {"cache misses of a heartbeat at a follower": misses} | figures
