"""Gathers the facts about a running cluster. checks.py finds the problems in them."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import NamedTuple, NotRequired, TypedDict

from raftnow.client.config.cluster_config import OWN_BUILD, ClusterConfig
from raftnow.client.connection.diagnostics import UsbAdvice
from raftnow.client.connection.link import Link, LinkError
from raftnow.client.connection.route import Route, cannot_send_text, not_joined_advice
from raftnow.client.observer.state import observe
from raftnow.client.observer.state.model import Model
from raftnow.client.observer.state.node_state import ASLEEP
from raftnow.client.operations.members import ask_whom_leader_hears, known_members
from raftnow.client.protocol import queries
from raftnow.client.protocol.client import ReceivedFrame
from raftnow.client.protocol.reads import REACHABLE_MS
from raftnow.client.protocol.requests import DONE
from raftnow.client.status import home_assistant
from raftnow.client.status.app_status import with_blocking_advice
from raftnow.client.status.counters import Wear
from raftnow.client.status.firmware import FirmwareReport
from raftnow.client.status.members import Member, roles_of
from raftnow.client.text.advice import command_line, problems_in, program
from raftnow.client.text.names import MEMBER_NAMES
from raftnow.client.text.printing import node_label, printable
from raftnow.client.usb.port_record import garbled_problem
from raftnow.firmware.config.collector import STATION
from raftnow.firmware.frame_types import HELLO, JOINED, LOST
from raftnow.firmware.node.peers import name_in
from raftnow.raft.wire.configuration import NODES_MAX
from raftnow.raft.wire.message import LEADER, LINEARIZABLE, REMOVED, STALE, VOTER, Message
from raftnow.tools import build
from raftnow.tools.admin import Problem, node_time
from raftnow.tools.admin.fault_tolerance import Pair, pairs_out_of_range
from raftnow.tools.admin.health_probe import HealthProbe, ProbeFailure, ProbeResult, may_be_offline
from raftnow.tools.admin.hidden_keys import has_no_entry
from raftnow.tools.admin.node_time import KnownTime, UnknownTime
from raftnow.tools.admin.settings import problems as settings_problems
from raftnow.tools.app.budget import with_budget

LISTEN_S = 3  # Each node sends a status report within this time.
COLLECTOR_S = 6  # timeout for the collector's response
STORE_S = 10  # The largest store takes several seconds through a cable.
PART_S = 1  # timeout for the leader's report on the gateway
RELAYS_S = 1.3  # Each far node sends two relay requests within this time.
LOSS_HIGH = 0.2  # Above this loss rate, a node starts spurious elections.
LOSS_S = 10  # A high loss rate may be chance, so it is measured for this much longer.
_LOSS_CLEAR = 0.15  # The measurement ends below this rate, which a few more frames cannot tip over.

UNREACHABLE = "unreachable"  # in place of a role

type AgreedSettings = dict[str, int]  # those that all nodes must agree on, by name


class Waiting(Problem):
    """A board that is not admitted. `message` follows its node id."""

    id: int
    is_retired: bool  # It was removed, and another board has its id now.
    is_intruder: bool  # It wants a member's id, which the cluster file does not give it.


class _GeneralFindings(TypedDict):
    """What the link and the cluster file tell."""

    restore_from: str | None  # the backup that an unfinished rebuild must restore
    bytes_max: int  # according to the cluster file
    c6_nodes: NotRequired[list[int]]
    never_vote: list[int]
    may_be_offline: list[int]
    flashed: list[int]
    unflashed: list[str]  # the labels of the boards that the file lists as not ready
    other_firmware: list[str]  # the labels of those that are not known to run this firmware
    gone_back: NotRequired[list[int]]  # the nodes that have given this firmware up, once confirmed
    has_gateway_without_entry: NotRequired[bool]
    host_link: str | None
    crashes: NotRequired[list[Problem]]  # what the boards on USB have printed meanwhile
    slow_link: NotRequired[int]  # as in HealthProbe
    unused_collector: NotRequired[str]  # why USB is used instead
    usb_resets: NotRequired[list[int]]  # The link has restarted these, by opening their ports.
    link_errors: NotRequired[list[Problem]]  # The link has failed, or damages most frames.
    advice: NotRequired[str]  # what to do if no node answers
    advice_by_usb: NotRequired[dict[int, UsbAdvice]]  # for each unreachable node, by id
    switched_off: NotRequired[list[int]]  # simulated nodes


class _LeaderFindings(TypedDict, total=False):
    """What can be known only if there is a leader."""

    gateway: home_assistant.GatewayStatus | None
    is_gateway_unknown: bool
    surely_removed: list[int]  # Any other node that is no member may just be joining.
    is_store_unknown: bool
    out_of_host_range: Collection[int]  # reachable from the leader, but not from this host
    maybe_distant: list[int]  # unreachable from this host, and not reported on by the leader
    missing_links: list[Pair]  # of voters


class Findings(_GeneralFindings, _LeaderFindings):
    """What the cluster file, the link and the reads tell."""

    time: KnownTime | UnknownTime | None  # None unless a node has the time or needs it
    diverged: list[int]
    differences: list[Problem]  # between the nodes' settings and the cluster file
    waiting: list[Waiting]
    dropped_frames: int
    lost_datagrams: int
    wrong_secret_frames: int


@dataclass
class Node:
    """The facts about one node. None means unknown."""

    id: int
    member: str | None
    unreachable: bool = True
    role: str | None = UNREACHABLE
    probe_failure: ProbeFailure | None = ProbeFailure.NO_RESPONSE
    read_confirmed: bool = False
    applied_index: int | None = None
    uptime_s: int | None = None
    boot: str | None = None  # It changes at each restart.
    free_kb: int | None = None
    lowest_free_kb: int | None = None
    is_low_on_memory: bool = False
    settings: AgreedSettings | None = None
    app_error: str | None = None
    app_name: str | None = None  # empty if it runs no app
    app_number: int = 0  # 0 for a flashed app
    is_self_test: bool = False
    has_previous_app: bool = False  # to which `app rollback` would return
    flashed_digest: int = 0  # as in AppStatus
    flash: Wear | None = None
    leader_rssi: int | None = None
    relay_node: int | None = None
    frames: int = 0
    loss: float | None = None
    last_seen_ms: int | None = None
    restarts: int | None = None  # in a row, each soon after a boot
    firmware: FirmwareReport | None = None
    name: str | None = None

    @property
    def label(self) -> str:
        return node_label(self.id, self.name)

    def is_rejected(self, agreed: AgreedSettings | None) -> bool:
        """Return whether the cluster rejects it, because its settings are not the `agreed` ones."""
        return bool(self.settings) and self.settings != agreed


class Voters(NamedTuple):
    """The voters, in three lists. Each is a subset of the list before."""

    all: list[Node]
    reachable: list[Node]
    following: list[Node]  # the leader and its followers

    @property
    def majority(self) -> int:
        return len(self.all) // 2 + 1


class Facts(NamedTuple):
    """Everything that the checks look at."""

    model: Model  # what this host has overheard
    leader: int | None
    nodes: list[Node]
    voters: Voters  # empty if no node has reported the membership
    agreed: AgreedSettings | None  # the shared settings of the leader, or else of most nodes
    found: Findings
    names_in_file: dict[int, str]

    @property
    def names(self) -> dict[int, str]:
        return {node.id: node.name or "" for node in self.nodes}

    def advice_by_usb(self, node: Node) -> UsbAdvice:
        advice = self.found.get("advice_by_usb", {}) if node.unreachable else {}
        return advice.get(node.id, UsbAdvice())

    def label(self, node_id: int) -> str:
        return node_label(node_id, self.names.get(node_id))


async def gather(cluster: ClusterConfig, seconds: float, beside: Link | None = None) -> Facts:
    """Listen to the nodes for about `seconds`, and then query them. See `status.check`."""
    model = Model()
    # Maps the (node id, chip id) of each board to its latest HELLO.
    hellos: dict[tuple[int, int], Message] = {}
    have_asked_to_join: set[int] = set()

    # The callback feeds each frame to the model, and keeps each HELLO.
    def on_frame(received: ReceivedFrame) -> None:
        observe.apply_frame(model, received)
        if received.message is not None and received.message.type == HELLO:
            hellos[received.message.src, received.message.chip_id] = received.message
            if received.message.state == LOST:
                have_asked_to_join.add(received.message.src)

    with beside.guest(cluster, on_frame) if beside else Link.to(cluster, on_frame) as link:
        expected = await _wait_for_reports(link, model, seconds)
        if not link.node_for_reads():
            # The link may have failed, rather than the leader.
            await _wait_for_collector(link)
            if await link.until(link.node_for_reads, 2 * REACHABLE_MS / 1000):
                expected = await _wait_for_reports(link, model, seconds)
        everyone = {*expected, *link.client.nodes, *cluster.node_ids}
        removed = [node_id for node_id, role in expected.items() if role == REMOVED]
        optional = [*may_be_offline(link, expected), *(removed - link.client.nodes.keys())]
        probe = HealthProbe(link, everyone, optional, may_give_up=True)
        await probe.call(probe.results)
        heard_before_list = set(model.nodes)
        # A retired board can answer a stale read in a member's place.
        member_lists = await probe.ask(queries.MEMBERS, LINEARIZABLE)
        listed = next(filter(None, member_lists.values()), ())
        wear = await probe.ask(queries.WEAR)
        restarts = await probe.ask(queries.RESTARTS)
        firmware = await probe.ask(queries.FIRMWARE)
        settings = await probe.ask(queries.SETTINGS_STATUS)
        corruption = await probe.ask(queries.CORRUPTION)
        answer = None if probe.has_given_up else await node_time.ask(link, corruption.keys())
        time = node_time.describe(answer, cluster.timezone) if answer else None

        quorum_reads = probe.quorum_reads()
        members = roles_of(listed) or expected
        general = _general_findings(link, cluster, members)
        if probe.has_given_up:
            of_leader: _LeaderFindings = {"is_store_unknown": True}
        else:
            of_leader = await _leader_findings(
                link, cluster, probe.leader(), members, list(quorum_reads), general
            )
            await _measure_loss(link, model)
            await probe.call(quorum_reads)  # All this has taken a while.
        leader = probe.leader()
        waiting = _waiting_to_join(cluster, listed, hellos) if leader else []
        # A push does not reach a removed board, which may even have answered in a member's place.
        removed = [node_id for node_id, role in members.items() if role == REMOVED]
        removed += [board["id"] for board in waiting if board["is_retired"]]
        settings = {n: each for n, each in settings.items() if each and n not in removed}
        # A board that the file lists may be new, even with the id of a removed one.
        current = {node_id for node_id, role in members.items() if role != REMOVED}
        surely_removed = heard_before_list - current - cluster.node_ids if listed else set()
        found: Findings = {
            **general,
            "other_firmware": _other_firmware(cluster, firmware),
            "gone_back": _gone_back(cluster, firmware),
            "time": time,
            **of_leader,
            "surely_removed": sorted(surely_removed - have_asked_to_join),
            "usb_resets": list(link.transport.usb_resets),
            "diverged": [node_id for node_id, is_diverged in corruption.items() if is_diverged],
            "differences": settings_problems(cluster, settings),
            "waiting": waiting,
            # These three have kept counting during the queries above.
            "dropped_frames": link.client.subscription.dropped,
            "lost_datagrams": link.client.subscription.lost,
            "wrong_secret_frames": link.client.wrong_secret_frames,
        }
        if crashes := link.transport.crashes:
            found["crashes"] = [Problem(message=each.problem, hint=each.advice) for each in crashes]
        if probe.slow_link:
            found["slow_link"] = probe.slow_link
        if port := link.transport.garbled_port:
            message, hint = garbled_problem(port)
            found["link_errors"] = [Problem(message=message, hint=hint)]
        silent = [node_id for node_id, result in probe.results.items() if not result.is_answering]
        found["advice_by_usb"] = {each: link.diagnostics.advice_by_usb(each) for each in silent}
        now_ms = link.now_ms()

    model.tick(now_ms)
    if leader in found.get("out_of_host_range", ()):
        model.commit_index = max(each.applied_index for each in probe.quorum_reads().values())
    facts = combine(model, leader, members, found, now_ms, probe.results, cluster.names)
    for node in facts.nodes:
        node.flash = wear.get(node.id)
        node.restarts = restarts.get(node.id)
        node.firmware = firmware.get(node.id)
        result = probe.results.get(node.id)
        # The model has added this advice to an overheard error.
        if node.app_error and result and result.app:
            node.app_error = with_blocking_advice(node.app_error, cluster.has_long_timeouts)
        node.app_error = with_budget(node.app_error, cluster, node.id)
    return facts


async def _wait_for_reports(link: Link, model: Model, seconds: float) -> dict[int, int]:
    """Wait about `seconds` for a leader and each member's status report. Return {id: role}."""
    await link.wait_connected()
    end_ms = link.now_ms() + 1000 * seconds
    await link.until(link.leader, seconds)
    expected = await known_members(link)

    def have_all_reported() -> bool:
        # A node's uptime is known once its status report has arrived.
        reported = {node.node_id for node in model.nodes.values() if node.uptime_s is not None}
        return all(node in reported or role == REMOVED for node, role in expected.items())

    await link.until(have_all_reported, (end_ms - link.now_ms()) / 1000)
    if not link.client.nodes and link.diagnostics.connection_error():
        raise LinkError(link.diagnostics.connection_error())
    if model.copies:
        # Some frames are relayed. Listen a little longer, to see which node relays for which.
        await link.sleep(RELAYS_S)
    return expected


async def _wait_for_collector(link: Link) -> None:
    """Wait for the collector's next response, which comes once per second."""
    subscription = link.client.subscription
    seen_ms = subscription.last_seen_ms
    await link.until(lambda: subscription.last_seen_ms != seen_ms, COLLECTOR_S)


def without_link(cluster: ClusterConfig, error: LinkError) -> Facts:
    """Return the little that is known if `gather` has raised `error`."""
    problems = problems_in(str(error))
    found: Findings = {
        **_findings_in_file(cluster),
        "link_errors": [Problem(message=what, hint=hint or "try again") for what, hint in problems],
        "time": None,
        "diverged": [],
        "differences": [],
        "waiting": [],
        "dropped_frames": 0,
        "lost_datagrams": 0,
        "wrong_secret_frames": 0,
    }
    return combine(Model(), None, {}, found, 0, {})


def _other_firmware(
    cluster: ClusterConfig, reports: Mapping[int, FirmwareReport | None]
) -> list[str]:
    """Return the labels of the boards with other firmware. Without a report, the file decides."""
    reported = {node: report.digest for node, report in reports.items() if report}
    current = build.firmware_digest(), OWN_BUILD
    return [
        board.label
        for board in cluster.boards
        if board.is_ready and reported.get(board.id, board.firmware) not in current
    ]


def _gone_back(cluster: ClusterConfig, reports: Mapping[int, FirmwareReport | None]) -> list[int]:
    return [
        board.id
        for board in cluster.boards
        if (report := reports.get(board.id))
        and report.has_given_up(build.firmware_digest(), board.firmware)
    ]


def _findings_in_file(cluster: ClusterConfig) -> _GeneralFindings:
    return {
        "restore_from": cluster.restore_from,
        "bytes_max": cluster.bytes_max,
        "c6_nodes": sorted(cluster.c6_nodes),
        "never_vote": cluster.non_voters,
        "may_be_offline": [board.id for board in cluster.boards if board.may_be_offline],
        "flashed": [board.id for board in cluster.boards if board.id and board.is_ready],
        "unflashed": [board.label for board in cluster.boards if not board.is_ready],
        "other_firmware": _other_firmware(cluster, {}),
        "has_gateway_without_entry": has_no_entry(cluster),
        "host_link": None,
    }


def _general_findings(
    link: Link, cluster: ClusterConfig, members: dict[int, int]
) -> _GeneralFindings:
    found = _findings_in_file(cluster)
    found["may_be_offline"] = may_be_offline(link, members)
    found["host_link"] = link.transport.via() or None
    route = link.transport.route
    if route and route.is_usb and cluster.has_collector and cluster.collector_wifi_mode == STATION:
        found["unused_collector"] = _why_unused(route, cluster)
    if not members:
        found["advice"] = link.diagnostics.advice_without_nodes()
    if simulation := link.client.subscription.state:
        found["switched_off"] = [node for node, is_on in simulation.power.items() if not is_on]
    return found


def _why_unused(route: Route, cluster: ClusterConfig) -> str:
    if route.has_found_collector:
        return "the collector answers, but passes on no frames: wait 15 s, or move it to the nodes"
    if route.send_error:
        return cannot_send_text(route.send_error)
    return (
        "the collector does not answer: check its power, and that this host is in its network;"
        f" {not_joined_advice(cluster.path)}"
    )


async def _leader_findings(
    link: Link,
    cluster: ClusterConfig,
    leader: int | None,
    members: dict[int, int],
    verified: list[int],
    general: _GeneralFindings,
) -> _LeaderFindings:
    found: _LeaderFindings = {}
    if not leader:
        return found

    if cluster.gateway:
        report = await link.query(leader, home_assistant.GATEWAY_STATUS, PART_S)
        found["gateway"] = home_assistant.describe(cluster, report)
        found["is_gateway_unknown"] = report is None
    # The model learns the store's size, its locks and its ephemeral keys.
    if (await link.read(link.node_for_reads() or leader, STORE_S, STALE)).state != DONE:
        found["is_store_unknown"] = True

    # If the leader can reach a member that this host has never seen, only the advice differs.
    away = *general.get("switched_off", ()), *general["may_be_offline"]
    explained = {leader, *link.client.nodes, *away}
    missing = [node for node, role in members.items() if role != REMOVED and node not in explained]
    distant = await ask_whom_leader_hears(link, missing)
    if distant is None:
        found["maybe_distant"] = missing
    found["out_of_host_range"] = sorted({leader, *(distant or ())} - link.client.nodes.keys())

    voters = [node_id for node_id in verified if members.get(node_id) == VOTER]
    found["missing_links"] = await pairs_out_of_range(link, voters) if len(voters) > 2 else []
    return found


def _waiting_to_join(
    cluster: ClusterConfig, members: Collection[Member], hellos: dict[tuple[int, int], Message]
) -> list[Waiting]:
    """Return the boards that the leader has not admitted.

    `hellos` is {(node id, chip id): HELLO}. A node in the state LOST is asking to join.
    """
    chip_ids = {member.id: member.chip_id for member in members if member.role != REMOVED}

    waiting = []
    for (node_id, chip_id), hello in sorted(hellos.items()):
        is_id_taken = chip_ids.get(node_id, 0) not in (0, chip_id)  # 0 if unknown
        is_retired = is_id_taken and hello.state == JOINED
        is_intruder = is_retired or (is_id_taken and not cluster.gives_id(node_id, chip_id))
        if is_retired:
            what = "shares its id with a retired board"
            if name := name_in(hello):
                what += f", once named {printable(name)}"
            remedy = how_to_erase("retired")
        elif hello.state != LOST:
            continue
        elif is_id_taken:
            what = "cannot join, because another board has its id"
            remedy = "flash the new board again, with the newest cluster file"
            if not is_intruder:
                remove = command_line("cluster remove", node_id)
                remedy = (
                    f"if the other board is gone, and not just asleep, run {remove}; otherwise"
                    f" {remedy}"
                )
        elif node_id not in chip_ids and len(chip_ids) >= NODES_MAX:
            what = f"cannot join, because the cluster has {NODES_MAX} nodes already"
            remedy = (
                "switch off one that you can spare, and remove it with"
                f" {command_line('cluster remove NODE')}"
            )
        else:
            what = "is waiting to join"
            remedy = (
                "wait a moment; if that persists, switch on all voters, and move it closer to the"
                " leader"
            )
        waiting.append(
            Waiting(
                id=node_id,
                is_retired=is_retired,
                is_intruder=is_intruder,
                message=what,
                hint=remedy,
            )
        )
    return waiting


def how_to_erase(adjective: str) -> str:
    erase = program("esptool", "erase-flash")
    return f"with only the {adjective} board on USB, erase it with {erase}"


async def _measure_loss(link: Link, model: Model) -> None:
    """Listen for longer while many frames of a node seem lost, unless the USB link drops frames."""
    subscription = link.client.subscription

    def is_explained() -> bool:
        heard = [node for node in model.nodes.values() if not node.unreachable]
        is_high = any(node.missed > _LOSS_CLEAR * (node.frames + node.missed) for node in heard)
        return bool(subscription.dropped) or not is_high

    if not subscription.dropped and any(node.missed for node in model.nodes.values()):
        await _wait_for_collector(link)  # The link reports its count only once per second.
    await link.until(is_explained, LOSS_S)


def combine(
    model: Model,
    leader: int | None,
    members: dict[int, int],
    found: Findings,
    now_ms: int,
    results: dict[int, ProbeResult],
    names: dict[int, str] | None = None,
) -> Facts:
    """Combine the observations of `gather`. The dicts are by node id, and `members` has the roles.

    `now_ms` is the time on the link's clock. `names` are those in the cluster file.
    """
    names = names or {}
    nodes = []
    unheard = (*found.get("switched_off", ()), *found.get("out_of_host_range", ()))
    for node_id in sorted({*model.nodes, *members, *unheard}):
        node = _node(model, members, node_id, now_ms)
        seen = model.nodes.get(node_id)
        node.name = (seen.name if seen else names.get(node_id)) or None
        result = results.get(node_id, ProbeResult())
        node.probe_failure = result.failure
        node.read_confirmed = result.quorum_read is not None
        if result.app:
            node.app_error = result.app.app_error
            node.app_name = result.app.name
            node.app_number = result.app.running_app
            node.is_self_test = result.app.is_self_test
            node.has_previous_app = result.app.has_previous_app
            node.flashed_digest = result.app.flashed_digest
        if found["dropped_frames"]:
            # The host's own link has dropped frames, so the radio's loss rate cannot be known.
            node.loss = None
        nodes.append(node)

    agreed = _agreed_settings(nodes, leader)
    # Hide former members, unless the report must explain that they are rejected for their settings.
    gone = [node for node in nodes if node.member == "removed" and node.unreachable]
    nodes = [node for node in nodes if node not in gone or node.is_rejected(agreed)]
    _explain_silence(nodes, leader, found)
    voters = _classify_voters(model, nodes)
    return Facts(model, leader, nodes, voters, agreed, found, names)


def _node(model: Model, members: dict[int, int], node_id: int, now_ms: int) -> Node:
    node = model.nodes.get(node_id)
    role = members.get(node_id, REMOVED)
    member = MEMBER_NAMES[role] if members else None  # Empty `members` means they are unknown.
    if node is None:
        return Node(node_id, member)  # This host has received no frame from the node.

    sent = node.frames + node.missed
    return Node(
        id=node_id,
        member=member,
        unreachable=node.unreachable,
        role=UNREACHABLE if node.unreachable else node.role_name,
        applied_index=node.last_applied,
        uptime_s=node.uptime_s,
        boot=f"{node.incarnation}/{node.epoch}" if node.incarnation else None,
        free_kb=node.free_kb,
        lowest_free_kb=node.lowest_free_kb,
        is_low_on_memory=node.is_low_on_memory,
        settings=node.settings,
        app_error=node.app_error,
        leader_rssi=node.leader_rssi if node.role != LEADER else None,
        relay_node=None if node.unreachable else node.via,
        frames=sent,
        loss=round(node.missed / sent, 3) if sent else None,
        last_seen_ms=now_ms - node.last_seen_ms,
    )


def _explain_silence(nodes: list[Node], leader: int | None, found: Findings) -> None:
    """Show a node beyond this host's range with its role, and one that may sleep as asleep."""
    for node in nodes:
        if node.id in found.get("out_of_host_range", ()):
            node.unreachable = False
            node.role = "leader" if node.id == leader else None

        may_sleep = node.id in found["may_be_offline"] and node.member == "learner"
        is_off = node.id in found.get("switched_off", ())
        if may_sleep and node.unreachable and not is_off:
            # A guess, because a node with a flat battery looks the same.
            node.role = ASLEEP


def _classify_voters(model: Model, nodes: list[Node]) -> Voters:
    """Return the voters among `nodes`, and which of them are reachable and follow the leader."""
    voters = [node for node in nodes if node.member == "voter"]
    # Incarnation 0 means that a node has no identity yet, for example because it was erased. Such a
    # node cannot vote, so it does not count as reachable.
    unidentified = {node.node_id for node in model.nodes.values() if node.incarnation == 0}
    reachable = [node for node in voters if not node.unreachable and node.id not in unidentified]
    return Voters(voters, reachable, [node for node in reachable if node.read_confirmed])


def _agreed_settings(nodes: list[Node], leader: int | None) -> AgreedSettings | None:
    """Return the leader's settings if known, else the most common settings, else None."""
    known = [node for node in nodes if node.settings]
    for node in known:
        if node.id == leader:
            return node.settings
    settings = [node.settings for node in known]
    return max(settings, key=settings.count, default=None)
