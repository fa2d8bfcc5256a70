"""The fault injection command."""

from typing import Annotated

import typer

from raftnow.client.connection.link import Link
from raftnow.client.connection.tasks import complete
from raftnow.client.operations.faults import (
    KINDS,
    POWER,
    REAL_BOARDS_QUESTION,
    Fault,
    FaultError,
    FaultInjector,
    parse,
)
from raftnow.client.operations.naming import with_names
from raftnow.client.operations.simulation_control import SimulationControl
from raftnow.client.protocol.requests import DONE
from raftnow.client.text.advice import command_line
from raftnow.client.text.printing import echo
from raftnow.tools.cli.common import ClusterFile, Yes, connect, fail
from raftnow.tools.flasher.reporter import ConsoleReporter

group = typer.Typer()
WAIT_S = 10
# After the first node has answered, the command waits this long for the others.
DISCOVER_S = 0.3
# "heal" waits this long for unreachable nodes, which may simply be off.
SILENT_S = 2


@group.command(context_settings={"ignore_unknown_options": True})
def fault(
    words: Annotated[list[str], typer.Argument(help="For example: mute 3 for 10 s")],
    yes: Yes = False,
    cluster: ClusterFile = "",
) -> None:
    """Inject a fault, to see how the cluster handles it.

    \b
    mute 3                 frames from node 3 are lost
    deafen 3               frames to node 3 are lost
    cut 1 to 3             frames from node 1 to node 3 are lost
    partition 1 2 / 3 4 5  the two groups cannot reach each other
    pause 3                node 3 freezes for two seconds
    reboot 3               node 3 restarts
    step-down leader       the leader becomes a follower
    time-out 3             node 3's election timer expires
    transfer 3             node 3 becomes the leader
    remove 3, add 3        remove node 3, or make it a voter
    kill 3, start 3        in the demo: power node 3 off or on
    heal                   end network faults; a killed node stays off

    You can write a node's name, or 'leader', instead of an id. Most faults last
    one minute, unless you give a duration: mute 3 for 10 s. On real boards, the
    command asks first.
    """
    with connect(cluster) as link:
        simulated = SimulationControl(link)
        # Wait for a first answer. `simulated` becomes true once a demo has answered.
        complete(link.until(lambda: simulated or link.client.nodes, WAIT_S))
        injector = FaultInjector(link.client, simulated)
        try:
            # Replace the word "leader" by the leader's id.
            leader = complete(link.wait_leader(WAIT_S)) if "leader" in words else 0
            text = " ".join(str(leader) if word == "leader" else word for word in words)
            wanted = complete(with_names(link, lambda names: parse(text, names)))
            if wanted.kind == "heal":
                _heal_silent_nodes(link, injector, set(wanted.nodes or link.listed_nodes))
            # The demo itself executes `kill` and `start` (POWER). Other faults go to the nodes.
            if wanted.kind not in POWER:
                complete(link.wait_node(WAIT_S))
                # Discover the other nodes. A muted node shows itself only in a handshake.
                link.call_nodes()
                complete(link.sleep(DISCOVER_S))
            # A demo identifies itself to each new subscriber at once, so it has done that by now.
            if wanted.needs_consent and not simulated:
                ConsoleReporter(yes).confirm(REAL_BOARDS_QUESTION)
            commands = injector.do(wanted, link.now_ms())
        except FaultError as error:
            fail(error)

        if wanted.kind in POWER:
            _await_power_change(link, simulated, wanted)
        complete(link.until(lambda: all(command.finished for command in commands), WAIT_S))

    for command in commands:
        # With several commands, say which one each result belongs to. If `command.fault` is set,
        # that is needless, because the result's text already names the node.
        needs_prefix = len(commands) > 1 and command.fault is None
        echo(f"{command.words}: {command.text}" if needs_prefix else command.text)
    if wanted == Fault("heal"):
        for node in sorted(link.listed_nodes - {command.node for command in commands}):
            echo(f"{link.client.label(node)}: no answer")
    raise typer.Exit(0 if all(command.state == DONE for command in commands) else 1)


def _heal_silent_nodes(link: Link, injector: FaultInjector, nodes: set[int]) -> None:
    """Try to heal those `nodes` that `link` has not seen yet.

    A deafened node answers no poll, so the command may not discover it until it has been healed.
    """
    unreachable = sorted(nodes - link.client.nodes.keys())
    if unreachable:
        commands = injector.do(Fault("heal", (tuple(unreachable),)), link.now_ms())
        complete(link.until(lambda: all(command.finished for command in commands), SILENT_S))


def _await_power_change(link: Link, simulated: SimulationControl, fault: Fault) -> None:
    """Wait until the demo confirms a `kill` or a `start`, and print the result."""
    if fault.kind == "start" and _has_switched(simulated, fault):
        echo(f"{fault}: already on; {command_line('status')} shows which nodes are off")
        return
    if not complete(link.until(lambda: _has_switched(simulated, fault), WAIT_S)):
        fail(f"the demo has not confirmed '{fault}': it may or may not be in effect")
    description, _ = KINDS[fault.kind]
    echo(f"{fault}: {description}")


def _has_switched(simulated: SimulationControl, fault: Fault) -> bool:
    """Return whether the demo reports the fault's nodes as off (`kill`) or as on (`start`)."""
    state = simulated.state
    if state is None:
        return False

    off = {node for node, is_on in state.power.items() if not is_on}
    if fault.kind == "kill":
        return off.issuperset(fault.nodes)
    return off.isdisjoint(fault.nodes)
