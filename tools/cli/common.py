"""What all commands share: output, errors, common options, and finding the cluster file."""

import importlib
import os
import pathlib
import sys
from typing import Annotated, NoReturn

import typer

from raftnow.host_ui.client.cluster_config import PATH, ClusterConfig
from raftnow.host_ui.client.link import Link
from raftnow.host_ui.client.printing import echo
from raftnow.tools.build import ROOT
from raftnow.tools.demo.running_demo import CLUSTER_FILE, is_running


def find_cluster(named: str) -> str:
    """The cluster file to use: the one that was `named`, or that of the running demo, or
    cluster.toml in this folder or the nearest folder above it."""
    if named:
        return named
    here = pathlib.Path.cwd()
    nearest = next((f / PATH for f in (here, *here.parents) if (f / PATH).exists()), PATH)
    if not is_running(CLUSTER_FILE):
        return str(nearest)
    if nearest.exists():
        progress("using the running demo; for your own boards, add --cluster %s" % nearest)
    return str(CLUSTER_FILE)


ClusterFile = Annotated[
    str,
    typer.Option(
        "--cluster",
        callback=find_cluster,
        show_default="that of the running demo, else the nearest %s" % PATH,
        help="The cluster file.",
    ),
]
Json = Annotated[bool, typer.Option("--json", help="Print JSON, for other programs.")]
Ports = Annotated[
    list[str] | None,
    typer.Option("--port", help="The serial port of a board. Repeat it for more boards."),
]
Image = Annotated[
    pathlib.Path | None,
    typer.Option(exists=True, dir_okay=False, help="A file with MicroPython, for the boards."),
]
All = Annotated[bool, typer.Option("--all", help="All boards on USB.")]
Yes = Annotated[bool, typer.Option("--yes", help="Do not ask questions: yes to all.")]


def fail(why: object) -> NoReturn:
    """Print an error, which says what to do, and end with exit code 1."""
    echo("raftnow: %s" % why, sys.stderr)
    sys.exit(1)


def progress(text: str) -> None:
    echo(text, sys.stderr)


def has_screen() -> bool:
    return sys.platform in ("darwin", "win32") or bool(
        os.environ.get("DISPLAY") or os.environ.get("WAYLAND_DISPLAY")
    )


def connect(path: str) -> Link:
    return Link.to(ClusterConfig.load(path))


def import_extra(name: str, extra: str = "flash"):
    """Import a module that needs the packages of an `extra`. If they are missing, say how to
    install them, and end."""
    try:
        return importlib.import_module(name)
    except ImportError as error:
        fail("%s is not installed: %s" % (error.name, how_to_install(extra)))


def how_to_install(extra: str) -> str:
    """How to install the packages of an `extra`."""
    if pathlib.Path(sys.prefix).resolve() == (ROOT / "build" / "venv").resolve():
        return "run 'make setup FOR=%s', then try again" % extra
    return "install raftnow again, with its extra '%s'" % extra
