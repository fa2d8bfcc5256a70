"""Run benchmarks, print their tables, and save the results as JSON files."""

import inspect
import json
import pathlib
from collections.abc import Callable, Sequence

from rich.console import Console
from rich.table import Column, Table

from docs.generators import markup, tables
from raftnow.client.errors import UserError
from raftnow.tools.sim.timing.model import FLASH_MHZ
from tests.rigs.bench import (
    chip,
    fork,
    history,
    host,
    idle,
    locks,
    neighbours,
    plots,
    relay,
    router,
    sleeping,
    wear,
)

# To add a benchmark, list its function here. `bench` passes it the options that it accepts.
BENCHMARKS: dict[str, Callable[..., list[dict]]] = {
    function.__name__: function
    for function in (
        chip.latency,
        chip.throughput,
        chip.flash_speed,
        chip.old_boards,
        chip.failover,
        relay.relaying,
        neighbours.shared_channel,
        locks.lock_failover,
        locks.lock_retention,
        router.router_outage,
        sleeping.sleeping_apps,
        wear.flash_wear,
        history.history,
        host.host,
    )
}
FOLDER = pathlib.Path("build/bench")
HOME_ASSISTANT = tables.README.parent / "docs" / "how-to" / "home-assistant.md"
# The columns that count failures. They must be 0, because the docs say that no benchmark has a
# failure.
_MUST_BE_ZERO = (
    "elections",
    "failed",
    "locks_lost",
    "long_no_quorum",
    "lost_idle",
)


def write_documents(
    folder: pathlib.Path = FOLDER,
    document: pathlib.Path = tables.BENCHMARKS,
    readme: pathlib.Path = tables.README,
    guide: pathlib.Path = HOME_ASSISTANT,
    reference: pathlib.Path = tables.APP_ENVIRONMENT,
) -> None:
    """Write the latest results, if there are any, into `document`, its plots and the other pages.

    Raises:
        UserError: Only some benchmarks have results. A page must not mix old and new figures.
    """
    paths = {name: folder / (name + ".json") for name in BENCHMARKS}
    missing = [name for name, path in paths.items() if not path.exists()]
    if len(missing) == len(paths):
        return
    if missing:
        names = " ".join(missing)
        raise UserError(f"{document.name} was not updated: first run 'make bench NAME=\"{names}\"'")
    rows = {name: json.loads(path.read_text()) for name, path in paths.items()}
    rows["host"] = [{name: row[name] for name in host.PUBLISHED_COLUMNS} for row in rows["host"]]

    sections = []
    for name, function in BENCHMARKS.items():
        sections.append(f"### {name}\n\n{inspect.getdoc(function)}\n")
        if name in plots.PLOTS:
            plot = plots.PLOTS[name]
            image = f"plots/{name}.svg"
            (document.parent / "plots").mkdir(exist_ok=True)
            (document.parent / image).write_text(plots.draw(plot, rows[name]), encoding="utf-8")
            sections.append(f"![{plot.title}: a plot of the table below]({image})\n")
        sections.append(_markdown_table(rows[name]))

    results = {"results": "\n".join(sections)}
    figures = {"figures": _key_figures(rows)}
    document.write_text(markup.with_parts(document, document.read_text(), results))
    readme.write_text(markup.with_parts(readme, readme.read_text(), figures))
    clusters = {"clusters": neighbours.summary(rows["shared_channel"])}
    guide.write_text(markup.with_parts(guide, guide.read_text(), clusters))
    lifetimes = {"wear": wear.lifetimes(rows["flash_wear"])}
    reference.write_text(markup.with_parts(reference, reference.read_text(), lifetimes))


def _key_figures(rows: dict[str, list[dict]]) -> str:
    """Return the README's table, from the `rows` of all benchmarks.

    Its numbers come from `old_boards`, which has a row for each flash clock.
    """
    columns = {}
    for row in rows["old_boards"]:
        name = "ESP32" if row["flash_mhz"] == FLASH_MHZ else "with `fast_flash`"
        columns[name] = row
    figures = (
        ("Write at a follower, median", "latency", "follower_median", "ms"),
        ("Peak throughput", "throughput", "committed", "writes/s"),
        ("New leader at 5 % frame loss, median", "failover", "failover", "ms"),
    )
    lines = []
    for text, linked_benchmark, column, unit in figures:
        link = f"[{text}](docs/reference/benchmarks.md#{linked_benchmark})"
        lines.append([link, *(f"{row[column]:.0f} {unit}" for row in columns.values())])
    return markup.table(["Five nodes", *columns], lines)


def _markdown_table(rows: list[dict]) -> str:
    return markup.table(rows[0].keys(), [row.values() for row in rows])


def bench(names: Sequence[str] = (), folder: pathlib.Path = FOLDER, **options: object) -> dict:
    """Run the benchmarks with these `names`, or all, and save their rows in `folder`/NAME.json.

    Each benchmark gets those `options` that it has a parameter for, such as `minutes`.

    Returns:
        A dict with the keys "ok" and "not_zero". "not_zero" lists the columns that must be zero and
        are not, such as "throughput: elections".

    Raises:
        UserError: There is no benchmark of such a name.
    """
    available = BENCHMARKS | {"fork": fork.fork, "idle": idle.idle}
    unknown = sorted(set(names) - set(available))
    if unknown:
        choices = ", ".join(available)
        raise UserError(f"there is no benchmark '{unknown[0]}': choose from {choices}")

    console = Console(stderr=True)
    failures = []
    folder.mkdir(parents=True, exist_ok=True)
    for name in names or BENCHMARKS:
        parameters = inspect.signature(available[name]).parameters
        arguments = {key: value for key, value in options.items() if key in parameters}
        rows = available[name](**arguments)
        (folder / (name + ".json")).write_text(json.dumps(rows, indent=1))
        console.print(f"[bold]{name}[/]: {inspect.getdoc(available[name])}")
        console.print(_terminal_table(rows))

        columns = [column for column in _MUST_BE_ZERO if any(row.get(column) for row in rows)]
        failures += [f"{name}: {column}" for column in columns]
    return {"ok": not failures, "not_zero": failures}


def _terminal_table(rows: list[dict]) -> Table:
    table = Table(*(Column(name, overflow="fold") for name in rows[0]))
    for row in rows:
        table.add_row(*map(str, row.values()))
    return table
