"""Whether the app of `raftnow flash --app` really runs. A pushed app overrides a flashed one."""

from collections.abc import Mapping
from pathlib import Path

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.errors import UserError
from raftnow.client.status.app_status import AppStatus, app_error_texts
from raftnow.client.text.advice import command_line
from raftnow.client.text.node_names import node_names
from raftnow.tools.app import packing
from raftnow.tools.app.budget import WARNING
from raftnow.tools.flasher.commands.flash import Flashed
from raftnow.tools.flasher.commands.summary import FlashResult
from raftnow.tools.flasher.interfaces import Say


def needs_push(app: Path, file: Path, flashed: Flashed, result: FlashResult, say: Say) -> bool:
    """Return whether `app` must be pushed too. That may change only the nodes that were flashed.

    Args:
        app: What the user has flashed.
        file: The cluster file.
        flashed: What the run has done.
        result: What was seen afterwards. A run that has failed pushes nothing.
        say: Prints a line.

    Raises:
        UserError: The app does not run, or it fails.
    """
    if not flashed.macs:
        return False
    cluster = ClusterConfig.load(file)
    statuses = result.apps
    nodes = {entry.id for entry in cluster.boards if entry.id and entry.mac in flashed.macs}
    if not nodes:
        return False

    push = command_line("app push", app)
    pushed = _pushed_apps(flashed, statuses)
    if pushed - {packing.load(app).number}:
        # The file may be an old copy, which lacks some members.
        if result.is_success and nodes >= {*cluster.node_ids, *result.nodes}:
            return True
        overridden = (
            f"{app} is flashed, but a pushed app overrides it. To run it on all nodes: {push}"
        )
        # A new board is meant to run what the others run. A failed run has its own error.
        if flashed.members and result.is_success:
            raise UserError(overridden)
        say(WARNING + overridden)
        return False

    # This compares the file's records, because a node that sleeps or is off cannot answer.
    if not pushed and len(set(cluster.flashed_apps.values())) > 1:
        say(
            f"{WARNING}other nodes were flashed with a different app: run {push}, or flash them too"
        )
    logs = command_line("logs")
    errors = {node: statuses[node].failure for node in sorted(nodes & statuses.keys())}
    if texts := app_error_texts(errors, cluster.names):
        raise UserError(f"{app} is flashed, but fails: {texts[0]}. See {logs}")
    if ending := nodes.intersection(result.not_running):
        where = node_names(ending, 0, cluster.names)
        raise UserError(f"{app} is flashed, but does not keep running on {where}: see {logs}")
    return False


def _pushed_apps(flashed: Flashed, statuses: Mapping[int, AppStatus]) -> set[int]:
    """Return the numbers of the pushed apps that the nodes run, or are about to."""
    if statuses:
        numbers = {status.desired_app or status.running_app for status in statuses.values()}
    else:
        numbers = {board.identity.pushed_app for board in flashed.members if board.identity}
    return numbers - {0}
