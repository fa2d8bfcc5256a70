"""Commands for the nodes' settings: docs/how-to/change-settings.md."""

import typer

from raftnow.host_ui.client import gateway_status
from raftnow.host_ui.client.cluster_config import ClusterConfig
from raftnow.host_ui.client.link import Link
from raftnow.host_ui.client.printing import echo
from raftnow.tools.app.budget import WARNING
from raftnow.tools.boards.reporter import ConsoleReporter
from raftnow.tools.cli.common import ClusterFile, Yes, fail, progress
from raftnow.tools.cluster import settings
from raftnow.tools.cluster.status import DEGRADED, EXIT_CODES

group = typer.Typer()
commands = typer.Typer(no_args_is_help=True)
group.add_typer(commands, name="config", help="Change the nodes' settings by radio.")


@commands.command()
def push(yes: Yes = False, cluster: ClusterFile = "") -> None:
    """Apply the edited cluster file to all nodes by radio.

    Shows the differences, and asks for confirmation. The nodes restart one at
    a time. If one reaches no leader with the new settings, all roll back.
    The collector's settings and fast_flash are not compared: they need USB.

    The exit code is 3 if the settings were applied, but the gateway fails.
    """
    config = ClusterConfig.load(cluster)
    with Link.to(config) as link:
        found = settings.plan(link, config)
        if found.usb_changes:
            _show(config, found, found.usb_changes)
            fail("nothing was changed, because that needs USB: undo it, or run 'raftnow flash'")
        if not found.changes and not found.silent:
            echo("all nodes have the settings of the file. Those of the collector need USB")
            return
        _show(config, found, found.changes)
        if found.silent:
            text = "no answer from %s: differences there are unknown, and are applied later"
            echo(text % settings.labels(config, found.silent))
        for text in settings.warnings(config, found):
            echo(WARNING + text)
        ConsoleReporter(yes).confirm("Restart the nodes with these settings, one at a time?")
        _report(config, settings.push(link, config, found, progress))
        if config.gateway:
            _check_gateway(link, config)


def _show(config: ClusterConfig, found: settings.Plan, changes: dict[str, list[int]]) -> None:
    for text, nodes in changes.items():
        echo(f"{text}  ({settings.labels(config, nodes, len(found.members))})")


def _report(config: ClusterConfig, outcome: settings.Outcome) -> None:
    if outcome.late:
        text = "not reached yet: %s. Each gets the cluster's settings when it returns"
        echo(text % settings.labels(config, outcome.late))
    if outcome.failed:
        result = "only the others have them" if outcome.is_kept else "the nodes went back"
        text = "the new settings failed on %s, so %s: 'raftnow logs' says why"
        fail(text % (settings.labels(config, outcome.failed), result))
    if not outcome.is_kept:
        fail("a node has failed with the new settings, or another push has replaced them")
    echo("%s nodes have the new settings" % ("the other" if outcome.late else "all"))


def _check_gateway(link: Link, config: ClusterConfig) -> None:
    progress("waiting for the gateway")
    state = settings.await_gateway(link, config)
    if state is None:
        fail("the leader does not report on the gateway: see 'raftnow status'")
    if state["what"]:
        echo("! {what}: {do}".format(**state))
        raise typer.Exit(EXIT_CODES[DEGRADED])
    echo(gateway_status.line(state, config.names.get(state["active"])))
