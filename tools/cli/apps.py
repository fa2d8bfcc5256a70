"""Commands for the app that all nodes run: docs/your-app.md."""

import json
from pathlib import Path
from typing import Annotated

import typer

from raftnow.firmware.admin import ADMIN_RUN, APP_STATUS
from raftnow.host_ui.client.apps import AppStatus, complaint_texts
from raftnow.host_ui.client.link import Link
from raftnow.host_ui.client.printing import echo
from raftnow.raft.message import LINEARIZABLE, STALE, VOTER
from raftnow.tools.boards.apps import load
from raftnow.tools.boards.apps import push as send
from raftnow.tools.boards.patch import read_firmware
from raftnow.tools.cli.common import ClusterFile, Json, connect, fail, progress

group = typer.Typer()
commands = typer.Typer()
group.add_typer(commands, name="app")
ANSWER_S = 10
FAILS_S = 4  # most mistakes of a new app show within this time
POLLS = 3  # so often we wait for FAILS_S: then nodes that crashed are back


@commands.callback(invoke_without_command=True)
def show(context: typer.Context, cluster: ClusterFile = "", as_json: Json = False):
    """Show or change the app that all nodes run.

    Without a command, it shows which app runs, for how long, and its errors.
    """
    if context.invoked_subcommand is not None:
        return
    with connect(cluster) as link:
        found = read_running(link, link.present())
    if as_json:
        nodes = {
            node: told and {"app": told.name, "since_s": told.since_s, "error": told.complaint}
            for node, told in found.items()
        }
        echo(json.dumps(nodes))
    else:
        echo("\n".join(lines(found)))


@commands.command()
def push(
    file: Annotated[
        Path, typer.Argument(exists=True, help="Your app: a file, or a folder of files.")
    ],
    cluster: ClusterFile = "",
):
    """Run an app on all nodes. They get it by radio, and start it together."""
    with connect(cluster) as link:
        members = link.present()
        firmware = read_firmware(link, link.wait_leader(ANSWER_S))
        app = load(file, is_source=firmware is not None and not firmware.hashes)
        size_kb = len(app.bundle) / 1024
        progress("%s: %.1f KB for %d nodes" % (app.name, size_kb, len(members)))
        holders = send(link, app, list(members))
        change(link, members, holders, app.number)


@commands.command()
def back(cluster: ClusterFile = ""):
    """Go back to the previous app. Run it again to undo that."""
    with connect(cluster) as link:
        members = link.present()
        found = read_running(link, members)
        told = found[link.wait_leader(ANSWER_S)]
        if told is None or told.before == told.shall_run:
            fail("there is no previous app: use 'raftnow app push' to run another one")
        change(link, members, [node for node in members if found[node]], told.before)


def change(link: Link, members: list[int], holders: list[int], number: int):
    """Make all nodes run app `number`, show the result, and exit.

    Args:
        holders: The members that are up and have the app. It counts as a failure if a voter among
            them goes silent; a learner may be asleep.
    """
    roles = link.members()
    expected = [node for node in holders if roles.get(node) == VOTER]
    link.admin_request(ADMIN_RUN, number, ANSWER_S)
    for _ in range(POLLS):
        link.run(lambda: False, FAILS_S)
        found = read_running(link, members)
        if _runs_another_app(link, found, number):
            _fail_as_replaced(found, number)
        is_well = all((report := found[node]) and report.runs == number for node in expected)
        is_well = is_well and not any(told and told.error for told in found.values())
        if is_well:
            break
    echo("\n".join(lines(found)))
    raise typer.Exit(0 if is_well else 1)


def _runs_another_app(link: Link, found: dict[int, AppStatus | None], number: int) -> bool:
    """True if the cluster's app is certainly not `number`. A node that has just restarted reports
    an old number, so its answer is confirmed by a linearizable read."""
    for node, report in found.items():
        if report and report.shall_run != number:
            confirmed = link.read(node, ANSWER_S, LINEARIZABLE, APP_STATUS).values_as(AppStatus)
            if confirmed:
                return confirmed.shall_run != number
    return False


def _fail_as_replaced(found: dict[int, AppStatus | None], number: int) -> None:
    """Show the errors of app `number`, and none of the app that runs instead; exit."""
    errors = {
        node: report and (report.error if report.runs == number else report.failed)
        for node, report in found.items()
    }
    if not any(errors.values()):
        fail("the nodes run another app, and report no error of this one: try again")
    echo("\n".join(complaint_texts(errors)))
    fail("it fails on most nodes, so all nodes went back to the previous app")


def read_running(link: Link, members: list[int]) -> dict[int, AppStatus | None]:
    """{id: which app the node runs, and its errors}; None if the node does not answer."""
    readings = [link.client.read(node, link.now_ms(), STALE, APP_STATUS) for node in members]
    link.run(lambda: all(reading.finished for reading in readings), ANSWER_S)
    return {reading.node: reading.values_as(AppStatus) for reading in readings}


def lines(found):
    for node, told in found.items():
        if told is None:
            yield "node %d  does not answer" % node
            continue
        minutes, seconds = divmod(told.since_s, 60)
        name = told.name or "no app"
        yield "node %d  %s  for %d min %d s" % (node, name, minutes, seconds)
    yield from complaint_texts({node: told and told.complaint for node, told in found.items()})
