"""Commands that show a cluster or a recording: in the viewer, in the terminal, or as CSV."""

import contextlib
import os
import pathlib
import re
import shutil
import subprocess
import sys
from functools import partial
from types import ModuleType
from typing import TYPE_CHECKING, Annotated

import typer

from raftnow.host_ui.client.cluster_config import ClusterConfig, check_names, check_size
from raftnow.host_ui.client.errors import UserError
from raftnow.host_ui.client.node_names import read_node
from raftnow.host_ui.client.printing import echo
from raftnow.host_ui.model.examples import EXAMPLES, FIRST, NO_APP
from raftnow.host_ui.watch import invariant_report, line, quietly
from raftnow.host_ui.watch import watch as show
from raftnow.tools.build import ROOT
from raftnow.tools.cli.common import ClusterFile, fail, has_screen, how_to_install, progress

if TYPE_CHECKING:
    from raftnow.host_ui.model.timeline import Live
    from raftnow.tools.app.packing import PackedApp

group = typer.Typer()
QT_PACKAGES = ROOT / "host_ui" / "viewer" / "debian-packages.txt"
SCREEN_S = 10  # timeout for connecting to the display
# {example: a command to try}. For other apps, the demo suggests `status`.
SUGGESTIONS = {"lamp": "set lamp false", "thermostat": "set goal 25", NO_APP: "set 2 34"}
Recording = Annotated[str, typer.Argument(help="A recording (a .raftlog file).")]
Plain = Annotated[bool, typer.Option("--plain", help="Print one line for each event.")]


def _parse_nodes(nodes: str, learners: str) -> tuple[list[str], list[str]]:
    """Return the names of the voters and of the learners. A node without a name has "".

    Each argument is a number, or names with commas between.
    """
    names: list[str] = []
    for option, text in ("--nodes", nodes), ("--learners", learners):
        is_number = re.fullmatch(r"-?[0-9]{1,9}", text)
        given = [] if is_number else [name.strip() for name in text.split(",")]
        count, first = len(given) or int(text), len(names)
        try:
            check_size(first + count if count >= 0 else count)
            named = {node_id: name for node_id, name in enumerate(names, 1) if name}
            check_names(named | dict(enumerate(given, first + 1)))
        except ValueError as error:
            fail("%s: %s" % (option, error))
        names += given or [""] * count
    return names[:first], names[first:]


def _parse_link(text: str, count: int, names: list[str]) -> set[int]:
    """Parse a link such as `1-3` or `fan-shed`. A name may itself contain a hyphen."""
    for hyphen in re.finditer("-", text):
        with contextlib.suppress(ValueError):
            ends = text[: hyphen.start()], text[hyphen.end() :]
            link = {read_node(end, dict(enumerate(names, 1))) for end in ends}
            if len(link) == 2 and max(link) <= count:
                return link
    fail("cannot cut '%s': name two of the nodes 1 to %d, like --cut 1-2" % (text, count))


@group.command()
def demo(
    nodes: Annotated[
        str, typer.Option(help="The number of nodes, or their names, like fan,shed,porch.")
    ] = "5",
    learners: Annotated[
        str,
        typer.Option(help="The number or names of further nodes that never vote, and may sleep."),
    ] = "0",
    port: Annotated[int, typer.Option(help="The UDP port; 0 picks a free one.")] = 5310,
    seconds: Annotated[float, typer.Option(help="Exit after this many seconds; 0: never.")] = 0,
    app: Annotated[
        pathlib.Path | None,
        typer.Option("--app", exists=True, help="An app to run on all nodes: a file or a folder."),
    ] = None,
    hardware: Annotated[
        pathlib.Path | None,
        typer.Option(
            exists=True, dir_okay=False, help="A file whose attach(board) adds your own hardware."
        ),
    ] = None,
    example: Annotated[
        str, typer.Option(help="The example to run if there is no --app: %s." % ", ".join(EXAMPLES))
    ] = FIRST,
    seed: Annotated[
        int,
        typer.Option(min=0, help="The same seed elects the same leaders; 0 picks a random one."),
    ] = 0,
    broker: Annotated[
        str, typer.Option(help="Connect to this MQTT broker: user:password@address.")
    ] = "",
    row: Annotated[
        bool, typer.Option("--row", help="Place the nodes in a row: each reaches only the next.")
    ] = False,
    cut: Annotated[
        list[str] | None, typer.Option(help="Put two nodes out of each other's range, like 1-3.")
    ] = None,
    plain: Plain = False,
    bug: Annotated[
        str, typer.Option(help="For lessons: give node 3 this bug, for example double-vote.")
    ] = "",
) -> None:
    """Run a cluster of simulated nodes, in the viewer or the terminal."""
    from raftnow.tools.app.budget import Footprint
    from raftnow.tools.app.packing import sources
    from raftnow.tools.demo.bugs import BUGS, BrokenDemo
    from raftnow.tools.demo.demo import Demo
    from raftnow.tools.demo.gateway import gateway_settings_at
    from raftnow.tools.demo.running_demo import CLUSTER_FILE, RECORDINGS
    from raftnow.tools.sim.board.hardware import attach

    if example not in EXAMPLES:
        fail("there is no example '%s': choose one of %s" % (example, ", ".join(EXAMPLES)))
    make = Demo
    if bug:
        if bug not in BUGS:
            fail("there is no bug '%s': choose one of %s" % (bug, ", ".join(BUGS)))
        make = partial(BrokenDemo, bug)
        example = NO_APP  # the bugs are shown with the five integers
    modules = sources(app) if app else {}
    viewer = None if plain else import_viewer()
    gateway = gateway_settings_at(broker) if broker else {}
    # Before the nodes' thread starts: Python 3.11 cannot parse source code in two threads at once.
    footprint = Footprint(app) if app else None
    forecast = list(footprint.forecast(bool(gateway))) if footprint else []
    voters, sleepers = _parse_nodes(nodes, learners)
    count, names = len(voters + sleepers), voters + sleepers
    links = [_parse_link(text, count, names) for text in cut or ()]
    running = make(
        nodes=len(voters),
        names=voters,
        learners=sleepers,
        port=port,
        app=modules,
        seed=seed or None,
        file=CLUSTER_FILE,
        gateway=gateway,
        settings={"app_wifi": True} if footprint and footprint.wifi_import else {},
    )
    if hardware:
        try:
            attach(hardware, running.world.nodes.values())
        except UserError:
            running.close()
            raise
    if not app:
        running.live.run_example(example)
    if row:
        running.world.row()
    for link in links:
        running.world.cut_link(*link)
    running.live.awaits_client = viewer is not None
    with running:
        cluster = running.cluster
        progress("%d simulated nodes are running, at UDP port %d" % (count, cluster.port))
        command = "raftnow" if shutil.which("raftnow") else sys.argv[0]
        if command.endswith("__main__.py"):
            command = sys.executable + " -m raftnow"
        command += " " + SUGGESTIONS.get("" if app else example, "status")
        if cluster.path != CLUSTER_FILE:
            command += " --cluster %s" % cluster.path
        hints = [*forecast, "try in another terminal: " + command]
        if isinstance(running, BrokenDemo):
            hints.append("node 3 has a bug: it %s" % running.bug.says)
        progress("\n".join(hints))
        if viewer is None:
            show(cluster, seconds, plain, with_output=True, hints=hints)
            return
        code = viewer.run(
            cluster,
            title="raftnow demo",
            seconds=seconds,
            offers_examples=True,
            recordings=str(RECORDINGS),
            run_scenario=run_scenario,
            load=load,
        )
        raise typer.Exit(code)


def import_viewer() -> ModuleType | None:
    """Import host_ui.viewer.app, or return None if it cannot run.

    Prints the reason, unless there is simply no display.
    """
    if not has_screen():
        return None
    try:
        from raftnow.host_ui.viewer import app as viewer
    except ModuleNotFoundError as error:
        text = "no window, because %s is not installed: %s"
        progress(text % (error.name, how_to_install("viewer")))
        return None
    except ImportError as error:
        text = "no window, because a library is missing (%s): on Debian, type 'sudo apt install %s'"
        progress(text % (error, " ".join(QT_PACKAGES.read_text("utf-8").split())))
        return None
    # Probe in a subprocess: with an unresponsive display, Qt aborts or hangs.
    probe = "from PyQt6.QtGui import QGuiApplication; QGuiApplication([])"
    try:
        subprocess.run(
            [sys.executable, "-c", probe], capture_output=True, timeout=SCREEN_S, check=True
        )
    except subprocess.SubprocessError:
        progress("no window, because the screen does not answer: check the variable DISPLAY")
        return None
    return viewer


def _window(instead: str) -> ModuleType:
    """Import host_ui.viewer.app, or exit and suggest the command `instead`."""
    window = import_viewer()
    if window is None:
        fail("there is no screen for a window: 'raftnow %s' shows the same as text" % instead)
    return window


def load(path: str, is_source: bool) -> "PackedApp":
    """Load an app file that was dropped on the viewer. Raises ValueError if it is invalid.

    See tools.app.packing.load for `is_source`.
    """
    from raftnow.tools.app import packing

    try:
        return packing.load(pathlib.Path(path), is_source)
    except UserError as error:
        raise ValueError(str(error)) from None


def run_scenario(name: str) -> "Live":
    """Run a scenario for the viewer."""
    from raftnow.tools.sim.scenario import scenario

    return scenario.run_scenario(name)


@group.command()
def viewer(cluster: ClusterFile = "") -> None:
    """Show your cluster in the graphical viewer."""
    loaded = ClusterConfig.load(cluster)
    raise typer.Exit(_window("watch").run(loaded, run_scenario=run_scenario, load=load))


@group.command()
def watch(
    key: Annotated[
        str, typer.Argument(help="Print only this key's value, and then each change.")
    ] = "",
    cluster: ClusterFile = "",
    seconds: Annotated[float, typer.Option(help="Exit after this many seconds; 0: never.")] = 0,
    record: Annotated[str, typer.Option(help="Also record all frames to this new file.")] = "",
    plain: Plain = False,
    as_json: Annotated[
        bool, typer.Option("--json", help="Print each key, then each change, as a line of JSON.")
    ] = False,
) -> None:
    """Show your cluster in the terminal."""
    if not as_json and not key:
        show(ClusterConfig.load(cluster), seconds, plain, record)
        return
    if record:
        fail("cannot record with a key or --json: run a second 'raftnow watch' with --record")
    from raftnow.tools.cli.store import print_changes

    with quietly():
        print_changes(cluster, key or None, seconds, as_json)


@group.command()
def replay(
    file: Recording,
    plain: Plain = False,
) -> None:
    """Replay a recording in the viewer, where you can pause and seek."""
    if not plain:
        raise typer.Exit(_window("replay --plain").replay(file, run_scenario=run_scenario))
    from raftnow.host_ui.model.timeline import load_history

    history = load_history(file)
    with quietly():
        for event in history.events:
            echo(line(event, history.first_ms, history.model.label))


@group.command()
def check(file: Recording) -> None:
    """Check a recording against Raft's safety invariants.

    The exit code is 0 if they hold, and 1 if one is violated or nothing was checked.
    """
    from raftnow.host_ui.model.timeline import load_history

    history = load_history(file)
    if not history.model.checker.frames:
        fail("nothing was checked, because %s has no frame from a node: record it again" % file)
    echo("\n".join(invariant_report(history)))
    raise typer.Exit(history.model.alarms > 0)


@group.command()
def lesson(
    name: Annotated[
        str, typer.Argument(help="A lesson's name, or a file. Omit it to list the lessons.")
    ] = "",
) -> None:
    """Show a lesson: Raft in slow motion, with a question for a class."""
    from raftnow.host_ui.model.lessons import LESSONS
    from raftnow.tools.sim.scenario.scenario import ScenarioError

    if name not in LESSONS and not os.path.isfile(name):
        echo("\n".join("%-16s %s" % pair for pair in LESSONS.items()))
        if name:
            fail("there is no lesson %s, and no file of that name: choose one of these" % name)
        raise typer.Exit()
    try:
        code = _window("play " + name).teach(name, run_scenario)
    except ScenarioError as error:
        fail(str(error))
    raise typer.Exit(code)


@group.command()
def play(
    name: Annotated[
        str,
        typer.Argument(
            help="A lesson's name, or a scenario file. Omit it to list lessons and commands."
        ),
    ] = "",
) -> None:
    """Play a scenario, and print what happens.

    docs/how-to/teaching.md explains scenarios.
    """
    from raftnow.tools.sim.scenario import scenario

    try:
        if not name:
            echo(scenario.manual())
            return
        echo(scenario.Scenario(scenario.found(name)).played().removesuffix("\n"))
    except scenario.ScenarioError as error:
        fail(str(error))
    except (OSError, UnicodeDecodeError) as error:
        why = getattr(error, "strerror", None) or error
        fail("cannot read %s: %s; 'raftnow play' lists the lessons" % (name, why))


@group.command()
def export(file: Recording) -> None:
    """Print a recording as CSV, with one row per frame."""
    from raftnow.host_ui.model.export import frames_csv
    from raftnow.host_ui.model.recording import Recording as Frames

    with quietly():
        sys.stdout.buffer.writelines(frames_csv(Frames(file)))
