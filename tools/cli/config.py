"""Commands for the nodes' settings: docs/how-to/manage-a-cluster.md."""

import typer

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.config.home_assistant import dropped_options, refused_options
from raftnow.client.connection.link import Link
from raftnow.client.connection.tasks import complete
from raftnow.client.status import home_assistant
from raftnow.client.text.advice import command_line
from raftnow.client.text.printing import echo
from raftnow.tools.admin import hidden_keys, settings
from raftnow.tools.admin.saved_time import keeping_the_time
from raftnow.tools.admin.status import DEGRADED, EXIT_CODES
from raftnow.tools.app.budget import WARNING
from raftnow.tools.cli.common import ClusterFile, Yes, fail, progress
from raftnow.tools.flasher.reporter import ConsoleReporter

group = typer.Typer()
commands = typer.Typer(no_args_is_help=True)
group.add_typer(commands, name="config", help="Change the nodes' settings by radio.")


@commands.command()
def push(yes: Yes = False, cluster: ClusterFile = "") -> None:
    """Apply the edited cluster file to all nodes by radio.

    Shows the differences, and asks for confirmation. The nodes restart one at
    a time. If a node cannot reach the leader with the new settings, all nodes
    go back to the old ones.

    This command ignores edits to fast_flash and to the collector's settings.
    To apply those, connect the boards by USB and run 'raftnow flash'.

    The exit code is 3 if the settings were applied, but the MQTT gateway fails.
    """
    config = ClusterConfig.load(cluster)
    with keeping_the_time(cluster, progress), Link.to(config) as link:
        plan = complete(settings.plan(link, config))
        if plan.usb_changes:
            _print_changes(config, plan, plan.usb_changes)
            fail(
                "nothing was changed, because that needs USB: undo it, or run"
                f" {command_line('flash')}"
            )
        entities = config.gateway.get("entities", {})
        for text in dropped_options(entities) + refused_options(entities):
            echo(WARNING + text)
        if hidden_keys.has_no_entry(config):
            echo(hidden_keys.NO_ENTRY)
        if not plan.changes and not plan.unreachable:
            echo("all nodes have the settings of the file. A collector's settings need USB")
            return

        _print_changes(config, plan, plan.changes)
        if plan.unreachable:
            unreachable = settings.labels(config, plan.unreachable)
            echo(
                f"no response from {unreachable}: differences there are unknown, and are applied"
                " later"
            )
        keys = hidden_keys.read_keys(link) if plan.entries else []
        for text in *settings.warnings(config, plan), *hidden_keys.warnings(plan.entries, keys):
            echo(WARNING + text)

        ConsoleReporter(yes).confirm("Restart the nodes with these settings, one at a time?")
        outcome = complete(settings.push(link, config, plan, progress))
        _report(config, outcome)
        if config.gateway:
            _check_gateway(link, config)


def _print_changes(
    config: ClusterConfig, plan: settings.Plan, changes: dict[str, list[int]]
) -> None:
    """Print each of `changes`, which is {description: node ids}, with the nodes that it affects."""
    for text, nodes in changes.items():
        echo(f"{text}  ({settings.labels(config, nodes, len(plan.members))})")


def _report(config: ClusterConfig, outcome: settings.Outcome) -> None:
    """Print the `outcome` of a push. Exit with an error if any node has failed."""
    if outcome.late:
        late = settings.labels(config, outcome.late)
        echo(f"not reached yet: {late}. Each gets the cluster's settings when it returns")
    if outcome.failed:
        result = "only the others have them" if outcome.is_kept else "the nodes went back"
        failed = settings.labels(config, outcome.failed)
        fail(f"the new settings failed on {failed}, so {result}: see {command_line('logs')}")
    if not outcome.is_kept:
        fail("a node has failed with the new settings, or another push has replaced them")
    which = "the other" if outcome.late else "all"
    echo(f"{which} nodes have the new settings")


def _check_gateway(link: Link, config: ClusterConfig) -> None:
    """Wait for the gateway, and print its state. If it has a problem, print that and exit."""
    progress("waiting for the gateway")
    state, is_confirmed = complete(settings.await_gateway(link, config))
    if state is None:
        fail(f"the leader does not report on the gateway: see {command_line('status')}")
    problem = state["message"]
    if problem:
        echo(f"! {problem}: {state['hint']}")
        raise typer.Exit(EXIT_CODES[DEGRADED])
    if not is_confirmed:
        echo(
            "the leader has not confirmed that the gateway stays active: see"
            f" {command_line('status')}"
        )
        return
    echo(home_assistant.format_active(state, config.names.get(state["active"])))
