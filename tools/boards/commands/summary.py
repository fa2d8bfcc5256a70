"""The last lines of `raftnow flash`: what it has made, and what to do next."""

from collections.abc import Callable, Collection
from pathlib import Path

from raftnow.firmware.config.collector import ACCESS_POINT
from raftnow.host_ui.client.config.cluster_config import NODE, ClusterConfig
from raftnow.host_ui.client.connection.link import Link, LinkError
from raftnow.host_ui.client.operations.members import known_members
from raftnow.host_ui.client.text.advice import cluster_option, command_line, programs_under_make
from raftnow.host_ui.client.text.printing import node_label, shell_words
from raftnow.raft.wire.message import VOTER
from raftnow.tools.boards.steps.sequence import Outcome
from raftnow.tools.cluster import status

_FORM_S = 15  # A node that has to search all channels finds its cluster within this time.


def report(path: Path, outcome: Outcome, rebuild: str, say: Callable[[str], object]) -> bool:
    """Describe the result of a run.

    Args:
        path: The cluster file, which exists if any board was flashed.
        outcome: What has become of the boards.
        rebuild: The command that would rebuild the cluster on these boards.
        say: Prints a line.

    Returns:
        False if this run has flashed every node, but no leader was elected. Otherwise True.
    """
    say("")
    if failed_ports := [board.port.name for board in outcome.failed]:
        say(f"Not flashed: {', '.join(sorted(failed_ports))}. The lines above say why.")
    macs = [board.mac for board in outcome.finished]
    return not macs or _describe_cluster(ClusterConfig.load(path), macs, rebuild, say)


def _describe_cluster(
    cluster: ClusterConfig, macs: Collection[str], rebuild: str, say: Callable[[str], object]
) -> bool:
    flashed = [board for board in cluster.boards if board.mac in macs]
    flashed_nodes = {board.id for board in flashed if board.role == NODE}
    if not flashed_nodes:
        # This run has flashed only a collector.
        say(_how_to_join(cluster))
        say(_next_command())
        return True

    count = len(cluster.node_ids)
    noun = "node" if count == 1 else "nodes"
    say(f"The cluster {cluster.name} has {count} {noun}: {_labels(cluster, cluster.node_ids)}.")
    if not cluster.nodes:  # `nodes` lists only the nodes of the initial configuration.
        say("None of them may vote, so there is no leader yet: flash a board without --no-vote.")
        return True

    try:
        with Link.to(cluster) as link:
            _wait_until_joined(link, flashed_nodes - set(cluster.sleepers))
            heard = set(link.client.nodes)
            health = status.collect(cluster) if link.read_node() else None
            erased = set() if health else _erased_majority(link)
    except LinkError as error:
        say(f"The boards have started, but this host cannot watch them: {error}")
        return True

    if health is None or health["leader"] is None:
        reason = _likely_reason(cluster, heard, flashed_nodes)
        if erased:
            reason = (
                "Too many voters were erased, and only a leader can admit them again:"
                f" {_labels(cluster, erased)}. To keep the store, run {rebuild}."
            )
        say(f"There is no leader after {_FORM_S} s. {reason}")
        say(f"{command_line('status')} looks again.")
        # Fail only if this run has flashed every node. Otherwise some may simply be unplugged.
        has_flashed_all = flashed_nodes == cluster.node_ids
        return not has_flashed_all

    say(f"The leader is {_labels(cluster, [health['leader']])}, as seen through {health['via']}.")
    say(_describe_fault_tolerance(cluster, health))
    for problem in health["problems"]:
        say(f"! {problem['what']}: {problem['do']}")
    say(_next_command())
    say(f"To test the boards in five minutes: {_target_or_command('selftest', 'selftest')}")
    if not cluster.has_collector:
        make_collector = _target_or_command("collector", "flash --role collector")
        say(f"To watch without a cable, plug in one more board, and run: {make_collector}")
    return True


def _wait_until_joined(link: Link, nodes: set[int]) -> None:
    """Wait at most _FORM_S until there is a leader and all `nodes` have joined."""

    def has_formed() -> bool:
        joined = {node for node, seen in link.client.nodes.items() if seen.reported}
        return link.read_node() is not None and nodes - {link.distant_leader()} <= joined

    link.run(has_formed, _FORM_S)


def _erased_majority(link: Link) -> set[int]:
    """Return the voters that have lost their identity, if the others are no majority."""
    voters = {node for node, role in known_members(link).items() if role == VOTER}
    waiting = {node for node, seen in link.client.nodes.items() if not seen.boot.incarnation}
    return voters & waiting if len(voters - waiting) <= len(voters) // 2 else set()


def _labels(cluster: ClusterConfig, nodes: Collection[int]) -> str:
    return ", ".join(node_label(node, cluster.names.get(node)) for node in sorted(nodes))


def _describe_fault_tolerance(cluster: ClusterConfig, health: status.Report) -> str:
    """Return a sentence on how many voters may fail."""
    if health["may_fail"]:
        return f"{health['may_fail']} of the {health['voters']} voters may fail."
    possible_voters = len(cluster.node_ids) - len(cluster.sleepers)
    if possible_voters < 3:
        return "No voter may fail: surviving a failure takes three boards."
    return "No voter may fail at present."


def _likely_reason(cluster: ClusterConfig, heard: set[int], flashed: set[int]) -> str:
    """Return why the cluster has no leader. `flashed` are the nodes that certainly have power."""
    silent = cluster.node_ids - heard - set(cluster.sleepers)
    perhaps_off = silent - flashed
    if perhaps_off:
        return (
            f"At present, {_labels(cluster, perhaps_off)} cannot be heard. That is to be"
            " expected if you flash one board at a time: flash the rest, and then power them all."
        )
    if silent:
        return (
            f"No frames of {_labels(cluster, silent)} arrive by radio. A board that transmits draws"
            " more than some USB hubs supply: use a powered hub, or set txpower = 8 under"
            f" [settings] in {cluster.path} and flash again. Keep the antennas clear of metal."
        )
    return "All nodes are heard, so they probably lose too many frames: move them closer together."


def _how_to_join(cluster: ClusterConfig) -> str:
    if cluster.link == ACCESS_POINT:
        return (
            f"The collector is ready. Join its Wi-Fi network {cluster.ssid!r} with this computer:"
            f" the password is in {cluster.path}."
        )
    return f"The collector is ready. It joins the network {cluster.ssid!r}: join that too."


def _next_command() -> str:
    return f"Next, watch the cluster: {_target_or_command('viewer', 'viewer')}"


def _target_or_command(target: str, words: str) -> str:
    """Return a command line for the user to type: `raftnow` followed by `words`.

    If our Makefile has started this program, return `make` followed by `target` instead.
    """
    option = shell_words(*cluster_option())
    if not programs_under_make():
        return f"raftnow {words} {option}".rstrip()
    return f'make {target} ARGS="{option}"' if option else f"make {target}"
