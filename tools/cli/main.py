"""The command `raftnow`. Most make targets run one of its commands.

Results go to standard output, progress and errors to standard error. Exit codes: 0 it worked, 1 it
failed (a line says what to do), 2 the command or an option is wrong.
"""

import sys
from importlib import metadata
from typing import Annotated

import typer
from typer.core import TyperGroup

from collector import protocol
from host_ui.client.cluster import ClusterError
from host_ui.client.faults import KINDS
from host_ui.client.link import LinkError
from host_ui.client.printing import say
from host_ui.model.recording import RecordingError
from raft import wire
from tools.boards import BoardError
from tools.cli import (
    cluster,
    database,
    fail,
    faults,
    programs,
    testing,
    usb,
    view,
    web,
)
from tools.demo.running_demo import DemoError

# `raftnow` without a command shows these examples.
FIRST = {
    "raftnow demo": "try it without hardware: five boards in a window",
    "raftnow flash --all": "make a cluster of the boards on USB",
    "raftnow status": "see how the boards are, and what to do",
    "raftnow set lamp 1": "set the value lamp to 1, on all boards",
    "raftnow get": "show all values",
    "raftnow app push lamp.py": "run your program on all boards",
    "raftnow fault kill leader": "in the demo: another board takes over",
}
GROUPS = (
    ("Watch a cluster, and cause faults", view.group),
    ("Watch a cluster, and cause faults", faults.group),
    ("Read and change values", database.group),
    ("Manage a cluster", programs.group),
    ("Manage a cluster", cluster.group),
    ("Use a browser", web.group),
    ("Boards on USB", usb.group),
    ("Test raftnow itself", testing.group),
)


class Commands(TyperGroup):
    """All commands. Given `kill leader`, it says that faults come after `fault`."""

    def resolve_command(self, ctx, args):
        if args[0] in KINDS and not self.get_command(ctx, args[0]):
            ctx.fail("type 'raftnow fault %s'" % " ".join(args))
        return super().resolve_command(ctx, args)


app = typer.Typer(
    cls=Commands,
    help="Shared state for ESP32 boards that survives failures.",  # .ci/computers looks for it
    pretty_exceptions_enable=False,
    context_settings={"help_option_names": ["--help", "-h"]},
)


@app.callback(invoke_without_command=True)
def first(
    context: typer.Context,
    version: Annotated[
        bool, typer.Option("--version", help="Show the versions of raftnow and its protocols.")
    ] = False,
):
    if version:
        text = "raftnow %s: radio protocol %d, collector protocol %d"
        say(text % (metadata.version("raftnow"), wire.VERSION, protocol.VERSION))
    elif context.invoked_subcommand is None:
        say("\n".join("%-28s %s" % pair for pair in FIRST.items()))
        say("\n'raftnow --help' lists all commands. 'raftnow set --help' explains one of them.")


for title, commands in GROUPS:
    for command in (*commands.registered_commands, *commands.registered_groups):
        command.rich_help_panel = title
    app.add_typer(commands)


# Errors that a user can solve: their text says how.
ERRORS = BoardError, ClusterError, DemoError, LinkError, RecordingError


def main():
    """Run the command. ERRORS become one line and exit code 1."""
    sys.stdout.reconfigure(errors="backslashreplace")  # a file on Windows may not take a ✔
    try:
        app()
    except ERRORS as error:
        fail(error)


if __name__ == "__main__":
    main()
