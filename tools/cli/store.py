"""Commands that read and change the store."""

import json
import sys
from typing import Annotated

import typer

from raftnow.host_ui.client.cluster_config import ClusterConfig
from raftnow.host_ui.client.printing import echo, printable
from raftnow.host_ui.client.store_text import (
    key_text,
    natural_order,
    read_key,
    read_values,
    to_json,
    value_text,
)
from raftnow.raft.message import STALE
from raftnow.tools.boards import backup as backups
from raftnow.tools.boards import table
from raftnow.tools.boards.reporter import ConsoleReporter
from raftnow.tools.cli.common import ClusterFile, Json, Yes, connect, fail, progress

group = typer.Typer()
ANSWER_S = 10
SHOWN = 10  # 'restore' lists at most this many changes

Key = Annotated[str, typer.Argument(help="The name or number of the key.")]
Value = Annotated[
    str, typer.Argument(help="An integer or a string, of the same type as the current value.")
]
Delta = Annotated[str, typer.Argument(help="An integer, which may be negative.")]
NUMBERS = {"ignore_unknown_options": True}  # so that -4 is parsed as a value, not as an option


@group.command()
def get(
    key: Annotated[
        str, typer.Argument(help="The name or number of a key. Omit it to show all keys.")
    ] = "",
    node: Annotated[
        int,
        typer.Option(
            help="Do a linearizable (up-to-date) read through this node.", show_default=False
        ),
    ] = 0,
    as_json: Json = False,
    cluster: ClusterFile = "",
):
    """Show the keys and values that each node holds."""
    with connect(cluster) as link:
        try:
            wanted = read_key(key) if key else None
            if node:
                link.wait_leader(ANSWER_S)
                reading = link.read(node, ANSWER_S)
                store = reading.values_as(dict)
                if store is None:
                    fail(reading.reason)
                held = {node: (reading.applied_index, store)}
            else:
                node_ids = set(ClusterConfig.load(cluster).nodes)
                link.run(lambda: node_ids <= set(link.stores()), ANSWER_S / 2)
                held = link.stores()
                if not held:
                    fail(link.diagnosis() or "no node answers: run 'raftnow status' for details")
        except ValueError as error:
            fail(error)
        leader = link.leader()
    if as_json:
        nodes = {
            node_id: {"applied_index": applied}
            | ({"value": values.get(wanted)} if key else {"values": values})
            for node_id, (applied, values) in held.items()
        }
        echo(json.dumps({"leader": leader, "nodes": nodes}, default=to_json))
        return
    columns = [values for _, values in held.values()]
    if wanted is not None and not any(wanted in column for column in columns):
        fail("there is no key %s: 'raftnow get' shows all keys" % value_text(wanted))
    keys = [wanted] if key else sorted(set().union(*columns), key=natural_order)
    rows = [["", *("node %d" % node_id for node_id in held)]]
    for one in keys:
        values = [value_text(column[one]) if one in column else "-" for column in columns]
        rows.append([printable(str(one)), *values])
    echo("\n".join(table(rows)))


@group.command(name="set", context_settings=NUMBERS)
def set_value(
    key: Key,
    value: Value,
    only_if: Annotated[
        str | None,
        typer.Option("--if", help="Only if this is the current value ('nothing': no such key)."),
    ] = None,
    cluster: ClusterFile = "",
):
    """Set a key to a value, on all nodes."""
    if only_if is None:
        change(cluster, "set", key, value)
    change(cluster, "cas", key, only_if, value)


@group.command(context_settings=NUMBERS)
def add(key: Key, delta: Delta, cluster: ClusterFile = ""):
    """Add to an integer value atomically."""
    change(cluster, "add", key, delta)


@group.command()
def delete(key: Key, cluster: ClusterFile = ""):
    """Delete a key and its value."""
    change(cluster, "delete", key)


def change(cluster, what, key, *texts):
    """Perform the write `what`, print its result, and exit."""
    with connect(cluster) as link:
        try:
            key = read_key(key)
            values = []
            if texts:  # the current value decides whether they are integers or strings
                reading = link.read(link.wait_leader(ANSWER_S), ANSWER_S, STALE)
                store = reading.values_as(dict)
                if store is None:
                    fail(reading.reason)
                values = read_values(what, store.get(key), *texts)
            command = link.ask(what, None, key, values, ANSWER_S)
        except ValueError as error:
            fail(error)
    echo(command.text)
    if values and isinstance(values[-1], str) and texts[-1].lstrip("+-").isdigit():
        text = (
            "%s holds a string, so the new value is a string, too: for an integer, delete it first"
        )
        progress(text % key_text(key))
    raise typer.Exit(0 if command.state == "committed" else 1)


@group.command()
def backup(
    file: Annotated[str, typer.Argument(help="The name of the new file.")],
    cluster: ClusterFile = "",
):
    """Save all keys and values to a text file."""
    loaded = ClusterConfig.load(cluster)
    with connect(cluster) as link:
        taken = backups.take(link, loaded)
    backups.save(taken, file)
    progress("%d values saved in %s" % (len(taken["values"]), file))


@group.command()
def restore(
    file: Annotated[str, typer.Argument(help="A file from 'raftnow backup'.")],
    cluster: ClusterFile = "",
    yes: Yes = False,
):
    """Restore a backup. Shows the differences and asks first.

    The cluster stays available. It is safe to interrupt this and run it again.
    """
    wanted = backups.load(file)
    with connect(cluster) as link:
        changes = backups.changes(backups.read(link)[1], wanted)
        if not changes:
            progress("nothing to restore: the store has these values already")
            return
        for text, _ in changes[:SHOWN]:
            progress(text)
        if len(changes) > SHOWN:
            progress("... and %d more" % (len(changes) - SHOWN))
        ConsoleReporter(yes).confirm("Make these changes?")
        with typer.progressbar(length=len(changes), file=sys.stderr) as bar:
            backups.restore(link, wanted, lambda: bar.update(1))
    progress("restored: the store has the values of the backup")
