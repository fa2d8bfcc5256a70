"""Run benchmarks, print their tables, and save the results as JSON files."""

import json
import pathlib

from rich.console import Console
from rich.table import Table

from rigs.bench import benchmarks, layouts
from rigs.bench.goals import check_goals
from rigs.docs import tables

BENCHMARKS = {
    "airtime": benchmarks.airtime,
    "latency": benchmarks.latency,
    "throughput": benchmarks.throughput,
    "failover": benchmarks.failover,
    "hand_over": benchmarks.hand_over,
    "jam": benchmarks.jam,
    "catch_up": benchmarks.catch_up,
    "layouts": layouts.layouts,
    "site": benchmarks.site,
}
FOLDER = pathlib.Path("build/bench")


def write_document(folder=FOLDER, document=tables.BENCHMARKS):
    """Write the latest results into the tables of `document`.

    The goals table is updated only if all benchmarks have results; otherwise it would lose rows.
    """
    parts = {}
    if all((folder / (name + ".json")).exists() for name in BENCHMARKS):
        parts["goals"] = check_goals(folder)
    if (folder / "site.json").exists():
        parts["site"] = json.loads((folder / "site.json").read_text())["rows"]
    made = {
        name: tables.markdown(lines[0], [line.values() for line in lines])
        for name, lines in parts.items()
        if lines
    }
    document.write_text(tables.with_parts(document, document.read_text(), made))


def bench(names=(), folder=FOLDER, console=None):
    """Run the benchmarks with these `names`, or all, and save their rows in `folder`/NAME.json.

    Returns:
        {"ok": True, name: its summary}.

    Raises:
        ValueError: There is no benchmark of such a name.
    """
    unknown = sorted(set(names) - set(BENCHMARKS))
    if unknown:
        text = "there is no benchmark '%s': choose from %s"
        raise ValueError(text % (unknown[0], ", ".join(BENCHMARKS)))
    console = console or Console(stderr=True)
    result: dict[str, object] = {"ok": True}
    for name in names or BENCHMARKS:
        numbers = BENCHMARKS[name]()
        folder.mkdir(parents=True, exist_ok=True)
        (folder / (name + ".json")).write_text(json.dumps({"name": name, **numbers}, indent=1))
        console.print("[bold]%s[/]: %s" % (name, " ".join(BENCHMARKS[name].__doc__.split())))
        console.print(_table(numbers["rows"]))
        result[name] = {key: value for key, value in numbers.items() if key != "rows"}
    lines = check_goals(folder)
    if lines:
        console.print("[bold]goals[/], and the last results:")
        console.print(_table(lines))
    return result


def _table(lines):
    table = Table(*lines[0])
    for line in lines:
        table.add_row(*map(str, line.values()))
    return table
