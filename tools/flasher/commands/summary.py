"""The last lines of `raftnow flash`: the state of the cluster, and what to do next."""

import logging
from collections.abc import Collection, Iterable
from typing import NamedTuple

from raftnow.client.config.cluster_config import NODE, ClusterConfig
from raftnow.client.connection.diagnostics import NODES_SPEAK_MS
from raftnow.client.connection.link import Link, LinkError
from raftnow.client.connection.tasks import complete
from raftnow.client.operations.members import known_members
from raftnow.client.protocol.mirror import Boot
from raftnow.client.status.app_status import AppStatus
from raftnow.client.status.console import Crash
from raftnow.client.status.home_assistant import UNSUITABLE_SECURITY
from raftnow.client.text.advice import (
    cluster_option,
    command_line,
    programs_under_make,
    radio_remedy,
    with_remedies,
)
from raftnow.client.text.printing import node_label, shell_words
from raftnow.client.usb.port_record import Port
from raftnow.client.usb.tap_protocol import Notice
from raftnow.firmware.config.collector import ACCESS_POINT
from raftnow.raft.wire.message import VOTER
from raftnow.tools.admin import Problem, health_probe, settings, status
from raftnow.tools.admin.health_probe import ProbeFailure
from raftnow.tools.admin.upload import read_app_statuses
from raftnow.tools.flasher.advice import MISSING_BOARD
from raftnow.tools.flasher.interfaces import Say, Usb
from raftnow.tools.flasher.session import Session, WifiState
from raftnow.tools.flasher.steps.sequence import Outcome

_log = logging.getLogger(__name__)

_FORM_S = 15  # A node that has to search all channels finds its cluster within this time.
_NO_AP_FOUND = 201  # a WLAN.status()


class _Seen(NamedTuple):
    """What the link has observed of the cluster. If `error` is set, no node was reached."""

    reachable: set[int]
    health: status.Report | None
    erased: set[int]
    apps: dict[int, AppStatus]
    error: LinkError | None
    crashes: list[Crash]
    restarted: Collection[int] = ()  # the voters that have restarted since they joined
    usb_node: int | None = None  # the node through which the link goes


class FlashResult(NamedTuple):
    """The result of a run.

    Attributes:
        is_success: Whether every board was flashed, and works.
        apps: {node id: the app status that it has reported}.
        nodes: The ids of all nodes that the cluster has reported, including unreachable ones.
        not_running: The nodes that follow a leader, but whose app keeps exiting.
    """

    is_success: bool
    apps: dict[int, AppStatus]
    nodes: Collection[int] = ()
    not_running: Collection[int] = ()


def report(session: Session, outcome: Outcome, rebuild: str, say: Say) -> FlashResult:
    """Describe the result of a run.

    Args:
        session: The run. Its cluster file exists if any board was flashed.
        outcome: Which boards were flashed, and which have failed.
        rebuild: The command that would rebuild the cluster on these boards.
        say: Prints a line.

    Returns:
        The result. The run has failed if the firmware has crashed, if the collector has not joined
        its router, if a newly flashed voter is unreachable, if no leader can be elected, or if this
        run has flashed every node and no leader was elected.
    """
    say("")
    if failed_ports := [board.port.name for board in outcome.failed]:
        say(f"Not flashed: {', '.join(sorted(failed_ports))}. See the errors above.")
    if not outcome.finished:
        return FlashResult(not outcome.failed, {})

    cluster = ClusterConfig.load(session.path)
    ports = {
        entry.id: board.port
        for board in outcome.finished
        if (entry := cluster.entry_of(board.mac)) and entry.role == NODE
    }
    collectors = [board.port for board in outcome.finished if board.port not in ports.values()]
    wifi = session.collector_wifi
    if wifi is None:  # Otherwise its output has been read.
        session.usb.map(session.usb.listen, collectors)  # No link opens a collector's port.
    has_crashed = _report_crashes(collectors, [], say)
    is_sound = not (has_crashed or outcome.failed)
    if not ports:
        if wifi and not (wifi.address or has_crashed):
            say(_not_joined_text(cluster, wifi))
            return FlashResult(False, {})
        if not has_crashed:
            say(_how_to_join(cluster, wifi, all(port.is_virtual for port in collectors)))
            say(_next_command())
        return FlashResult(is_sound, {})

    count = len(cluster.node_ids)
    noun = "node" if count == 1 else "nodes"
    say(f"The cluster {cluster.name} has {count} {noun}: {_labels(cluster, cluster.node_ids)}.")
    if _has_too_few_voters(cluster) and not session.named_ports:
        say(MISSING_BOARD)
    if not cluster.initial_nodes:
        say("None of them may vote, so there is no leader yet: flash a board without --no-vote.")
        return FlashResult(not _report_crashes(ports.values(), [], say) and is_sound, {})

    seen = _watch(cluster, ports.keys() - set(cluster.non_voters))
    is_working = _describe_cluster(cluster, seen, session.usb, ports, rebuild, say)
    _log.info(
        "the verdict is %s: through node %s, the nodes %s are reachable; txpower %s",
        seen.health["state"] if seen.health else "that no leader was seen",
        seen.usb_node,
        sorted(seen.reachable),
        {node: cluster.firmware_config(node).txpower for node in sorted(ports)},
    )
    if not is_working:
        _log.warning("the flashed nodes do not work")
    nodes = seen.health["nodes"] if seen.health else []
    # `seen.apps` is newer than the health probe, so an app that has restarted only once runs by
    # now.
    not_running = [
        node.id
        for node in nodes
        if node.probe_failure in (ProbeFailure.APP_NOT_RUNNING, ProbeFailure.RESTARTED)
        if node.id not in cluster.non_voters
        if node.id in seen.apps and seen.apps[node.id].since_s < health_probe.RUN_S
    ]
    return FlashResult(is_working and is_sound, seen.apps, [node.id for node in nodes], not_running)


def _describe_cluster(
    cluster: ClusterConfig, seen: _Seen, usb: Usb, ports: dict[int, Port], rebuild: str, say: Say
) -> bool:
    """Describe the running cluster. `ports` are those of the flashed nodes, by id."""
    voters = ports.keys() - set(cluster.non_voters)
    health = seen.health
    # The link opens only as many ports as it needs, so it may have missed a crash.
    unverified = [ports[node] for node in sorted(voters) if _is_unverified(node, seen)]
    notices = usb.map(usb.listen, unverified)
    if _report_crashes(ports.values(), seen.crashes, say):
        return False
    if seen.error:
        say("The boards have started, but this host cannot reach them.")
        say(f"! {seen.error}")
        return not voters or Notice.NO_MEMORY in notices

    logs = command_line("logs")
    for node in seen.restarted:
        say(f"! {_labels(cluster, [node])} has restarted since it was flashed: see {logs}")

    unreachable = voters - seen.reachable
    if health and health["state"] == status.UNKNOWN:
        say("The boards have started, but the state of the cluster is unknown.")
        _report_problems(health["problems"], say)
        say(f"Then run {command_line('status')}.")
        if unreachable:
            say(f"This host could not check {_labels(cluster, unreachable)}.")
        return not unreachable
    if health is None or health["leader"] is None:
        reason = _likely_reason(cluster, seen.reachable, set(ports))
        if seen.erased:
            aim = "start from scratch" if seen.erased >= cluster.node_ids else "keep the store"
            reason = (
                "The quorum is lost, because these voters were erased:"
                f" {_labels(cluster, seen.erased)}. They cannot rejoin without a leader. To {aim},"
                f" run {rebuild}."
            )
        say(f"There is no leader after {_FORM_S} s. {reason}")
        if unreachable:
            _suspect_usb_node(cluster, seen, say)
        say(f"Run {command_line('status')} to check again.")
        # Unless this run has flashed every node, the others may simply be unplugged.
        return not (unreachable or seen.erased) and ports.keys() != cluster.node_ids

    leader = _labels(cluster, [health["leader"]])
    through = f", as seen through {health['host_link']}" if health["host_link"] else ""
    say(f"The leader is {leader}{through}.")
    say(_describe_fault_tolerance(cluster, health))
    _report_problems(health["problems"], say)
    if unreachable:
        say(_no_frames_text(cluster, unreachable))
        _suspect_usb_node(cluster, seen, say)
        return False
    say(_next_command())
    say(f"To test the boards in five minutes: {_target_or_command('selftest', 'selftest')}")
    if not cluster.has_collector:
        say(f"To watch without a cable, plug in one more board, and run: {_collector_command()}")
    return True


def _suspect_usb_node(cluster: ClusterConfig, seen: _Seen, say: Say) -> None:
    """If the node on USB reaches no other, nothing shows that its own radio works."""
    if seen.reachable == {seen.usb_node}:
        label = _labels(cluster, seen.reachable)
        say(f"The faulty radio may also be that of {label}, through which this host listens.")


def _report_problems(problems: Iterable[Problem], say: Say) -> None:
    for problem in problems:
        say(f"! {problem['message']}: {problem['hint']}")


def _watch(cluster: ClusterConfig, voters: set[int]) -> _Seen:
    crashes: list[Crash] = []
    try:
        with Link.to(cluster) as link:
            try:
                _wait_until_joined(link, voters)
                old_settings = _running_settings(link, voters & link.client.nodes.keys())
                boots = {node: known.boot for node, known in link.client.nodes.items()}
                health = status.collect(cluster) if link.node_for_reads() else None
                erased = set() if health else _erased_majority(link, cluster)
                apps = _ask_for_apps(link)
            finally:
                crashes = link.transport.crashes
            reachable = set(link.client.nodes)
            # `status` is more recent, and also covers nodes that only the leader can reach.
            reachable.update(
                node.id for node in (health["nodes"] if health else ()) if not node.unreachable
            )
            restarted = [
                node
                for node in sorted(voters & boots.keys() - link.transport.usb_resets.keys())
                if boots[node].incarnation and boots[node] != link.client.nodes[node].boot
                if not _has_taken_settings(link, node, boots[node], old_settings.get(node, 0))
            ]
            usb_node, _ = link.transport.usb_node() or (None, "")
            return _Seen(reachable, health, erased, apps, None, crashes, restarted, usb_node)
    except LinkError as error:
        return _Seen(set(), None, set(), {}, error, crashes)


def _running_settings(link: Link, nodes: Iterable[int]) -> dict[int, int]:
    """Return {node: the number of its pushed settings, or 0} for those that answer."""
    reports = complete(settings.read_reports(link, nodes, NODES_SPEAK_MS / 1000))
    return {node: report.running for node, report in reports.items()}


def _has_taken_settings(link: Link, node: int, old_boot: Boot, old_settings: int) -> bool:
    """Return whether `node` has restarted only once, and has other pushed settings since."""
    new_settings = _running_settings(link, [node]).get(node, old_settings)
    next_boot = old_boot._replace(epoch=old_boot.epoch + 1)
    return new_settings != old_settings and link.client.nodes[node].boot == next_boot


def _ask_for_apps(link: Link) -> dict[int, AppStatus]:
    complete(link.sleep(NODES_SPEAK_MS / 1000))  # This link was idle while `status` used its own.
    since_ms = link.now_ms() - NODES_SPEAK_MS
    awake = [node for node, known in link.client.nodes.items() if known.last_seen_ms >= since_ms]
    return {node: app for node, app in complete(read_app_statuses(link, awake)).items() if app}


def _is_unverified(node_id: int, seen: _Seen) -> bool:
    if seen.health is None or node_id in seen.restarted or node_id not in seen.apps:
        return True
    return not any(node.id == node_id and not node.probe_failure for node in seen.health["nodes"])


def _report_crashes(ports: Iterable[Port], others: list[Crash], say: Say) -> bool:
    """Report the crashes of the boards at `ports`, and the `others`. Return True if any."""
    own = [port.console.crash for port in ports if port.console.crash]
    vague_first = sorted(others + own, key=lambda crash: crash.has_cause)
    by_port = {crash.port: crash for crash in vague_first}
    for _, crash in sorted(by_port.items()):
        say(f"! {crash}")
    return bool(by_port)


def _wait_until_joined(link: Link, nodes: set[int]) -> None:
    """Wait at most _FORM_S until there is a leader and all `nodes` have joined."""

    def has_formed() -> bool:
        joined = {node for node, seen in link.client.nodes.items() if seen.reported}
        return link.node_for_reads() is not None and nodes - {link.distant_leader()} <= joined

    complete(link.until(has_formed, _FORM_S))


def _erased_majority(link: Link, cluster: ClusterConfig) -> set[int]:
    """Return the voters that have lost their identity, if the others are not a majority."""
    voters = {node for node, role in complete(known_members(link)).items() if role == VOTER}
    waiting = {node for node, seen in link.client.nodes.items() if not seen.boot.incarnation}
    if not voters and waiting >= cluster.node_ids:
        return waiting  # No node is left that could report the voters.
    return voters & waiting if len(voters - waiting) <= len(voters) // 2 else set()


def _labels(cluster: ClusterConfig, nodes: Collection[int]) -> str:
    return ", ".join(node_label(node, cluster.names.get(node)) for node in sorted(nodes))


def _has_too_few_voters(cluster: ClusterConfig) -> bool:
    return len(cluster.node_ids) - len(cluster.non_voters) < 3


def _describe_fault_tolerance(cluster: ClusterConfig, health: status.Report) -> str:
    """Return a sentence on how many failures the cluster tolerates."""
    if health["fault_tolerance"]:
        return (
            f"The cluster tolerates the failure of {health['fault_tolerance']} of its"
            f" {health['voters']} voters."
        )
    if _has_too_few_voters(cluster):
        return "The cluster tolerates no failure: it needs three voters to survive one."
    return "The cluster currently tolerates no failure."


def _likely_reason(cluster: ClusterConfig, reachable: set[int], flashed: set[int]) -> str:
    """Return why the cluster has no leader. `flashed` are the nodes that certainly have power."""
    unreachable = cluster.node_ids - reachable - set(cluster.non_voters)
    perhaps_off = unreachable - flashed
    if perhaps_off and not unreachable & flashed:
        return (
            f"Currently unreachable: {_labels(cluster, perhaps_off)}. That is expected if you flash"
            " one board at a time: flash the rest, and then power them all."
        )
    if unreachable:
        return _no_frames_text(cluster, unreachable & flashed)
    return "All nodes are reachable: wait a moment. If that does not help, move them closer."


def _no_frames_text(cluster: ClusterConfig, unreachable: set[int]) -> str:
    return (
        f"No frames from {_labels(cluster, unreachable)} arrive by radio. Move the boards closer"
        " together, and keep their antennas clear of metal. If a board is on a USB hub, it may lack"
        f" current while it transmits: {radio_remedy(cluster.path)}."
    )


def _not_joined_text(cluster: ClusterConfig, wifi: WifiState) -> str:
    """State no cause: a wrong password and a slow router give the same status."""
    password = f"check collector_password in {cluster.path}"
    name = f"check collector_ssid in {cluster.path}, and that the network has 2.4 GHz"
    security = "check that the router offers WPA2 Personal, and has a free address (DHCP)"
    if wifi.status in UNSUITABLE_SECURITY:
        remedies = [security, password, name]
    elif wifi.status == _NO_AP_FOUND:
        remedies = [name, password, security]
    else:
        remedies = [password, name, security]
    router = (
        "if the router is off, far away or slow: switch it on, move the collector closer, or wait."
        " The collector keeps trying"
    )
    problem = f"The collector is flashed, but has not joined {cluster.collector_ssid!r} yet"
    return (
        f"{with_remedies(problem, [*remedies, router])}\n"
        f"After you correct {cluster.path}, flash the collector again: {_collector_command()}"
    )


def _how_to_join(cluster: ClusterConfig, wifi: WifiState | None, is_virtual: bool) -> str:
    if is_virtual:
        return "The collector is ready. It is virtual, so there is no Wi-Fi network to join."
    ssid = cluster.collector_ssid
    if cluster.collector_wifi_mode == ACCESS_POINT:
        return (
            f"The collector is ready. Join its Wi-Fi network {ssid!r} with this computer:"
            f" the password is in {cluster.path}."
        )
    if wifi:
        return (
            f"The collector has joined the network {ssid!r}, at the address {wifi.address}."
            " Connect this computer to that network."
        )
    return (
        f"The collector has started. Whether it can join the network {ssid!r} was not"
        f" checked: connect this computer to that network, and check that {command_line('status')}"
        " shows the collector."
    )


def _collector_command() -> str:
    return _target_or_command("collector", "flash --role collector")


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
