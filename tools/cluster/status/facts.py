"""Gathers the facts about a running cluster. checks.py finds the problems in them."""

from collections.abc import Collection
from dataclasses import dataclass
from typing import NamedTuple, NotRequired, TypedDict

from raftnow.firmware.frame_types import HELLO, LOST
from raftnow.host_ui.client.config.cluster_config import ClusterConfig
from raftnow.host_ui.client.connection.link import Link, LinkError
from raftnow.host_ui.client.operations.members import ask_whom_leader_hears, known_members
from raftnow.host_ui.client.protocol import queries
from raftnow.host_ui.client.protocol.client import ReceivedFrame
from raftnow.host_ui.client.protocol.reads import REACHABLE_MS
from raftnow.host_ui.client.protocol.requests import DONE
from raftnow.host_ui.client.status import home_assistant
from raftnow.host_ui.client.status.counters import Wear
from raftnow.host_ui.client.status.members import roles_of
from raftnow.host_ui.client.status.query import Answer, Query
from raftnow.host_ui.client.text.names import MEMBER_NAMES
from raftnow.host_ui.client.text.printing import node_label
from raftnow.host_ui.model.state import observe
from raftnow.host_ui.model.state.model import Model
from raftnow.host_ui.model.state.node_state import ASLEEP
from raftnow.raft.wire.configuration import NODES_MAX
from raftnow.raft.wire.message import LEADER, LINEARIZABLE, NOBODY, REMOVED, STALE, VOTER
from raftnow.tools.app.budget import with_budget
from raftnow.tools.cluster import Problem, node_time
from raftnow.tools.cluster.fault_tolerance import Pair, pairs_out_of_range
from raftnow.tools.cluster.node_time import KnownTime, UnknownTime
from raftnow.tools.cluster.settings import problems as settings_problems

LISTEN_S = 3  # Each node sends a status report within this time.
COLLECTOR_S = 6  # timeout for the collector's response
READ_S = 3
STORE_S = 10  # The largest store takes several seconds through a cable.
# The timeout for reading one small report from a node, such as its flash wear.
PART_S = 1
RELAYS_S = 1.3  # Each far node sends two relay requests within this time.
ELECTION_S = 5  # A majority of the voters replaces a leader within this time.
LEADER_TRIES = 3
RETRY_S = 0.2  # the pause between two of these tries

AgreedSettings = dict[str, int]  # those that all nodes must agree on, by name


class Waiting(Problem):
    """A board that asks to join. `what` follows its label."""

    id: int


class _GeneralFindings(TypedDict):
    """What the link, the cluster file and the gateway tell."""

    restore_from: str | None  # the backup that an unfinished rebuild must restore
    bytes_max: int  # according to the cluster file
    may_sleep: list[int]
    flashed: list[int]
    unflashed: list[str]  # the labels of the boards that the file lists as not ready
    via: str | None
    advice: NotRequired[str]  # what to do if no node answers
    switched_off: NotRequired[list[int]]  # simulated nodes
    gateway: NotRequired[home_assistant.GatewayStatus | None]
    is_gateway_unknown: NotRequired[bool]


class _LeaderFindings(TypedDict, total=False):
    """What can be known only if there is a leader."""

    is_store_unknown: bool
    distant: Collection[int]  # These members work with the leader, but this host misses them.
    maybe_distant: list[int]  # The leader has not said whether it hears these silent members.
    out_of_range: list[Pair]  # of voters
    cut_off: list[int]  # These members hear the leader, but get no answer from it.


class Findings(_GeneralFindings, _LeaderFindings):
    """What the cluster file, the link and the reads tell. The JSON report has these fields too."""

    time: KnownTime | UnknownTime | None  # None unless a node has the time or needs it
    diverged: list[int]
    unanswered: list[int]  # These nodes are heard, but have left a question unanswered.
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
    silent: bool = True
    role: str | None = "silent"
    is_led: bool = False
    applied_index: int | None = None
    behind: int | None = None  # in log entries
    uptime_s: int | None = None
    free_kb: int | None = None
    lowest_free_kb: int | None = None
    is_low_on_memory: bool = False
    settings: AgreedSettings | None = None
    app: str | None = None  # the app's error
    flash: Wear | None = None
    leader_rssi: int | None = None
    via: int | None = None  # its relay node
    frames: int = 0
    loss: float | None = None
    last_seen_ms: int | None = None
    restarts: int | None = None  # in a row, each soon after a boot
    name: str | None = None

    @property
    def label(self) -> str:
        return node_label(self.id, self.name)

    def is_refused(self, agreed: AgreedSettings | None) -> bool:
        """Return whether the others refuse it, because its settings are not the `agreed` ones."""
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

    def label(self, node_id: int) -> str:
        return node_label(node_id, self.names.get(node_id))


class _Leadership(NamedTuple):
    """Who leads, as seen at one moment."""

    node: int
    term: int
    is_distant: bool


def gather(cluster: ClusterConfig, seconds: float) -> Facts:
    """Listen to the nodes for about `seconds`, and then query them. Raises LinkError."""
    model = Model()
    # Maps the (node id, chip id) of each board to its latest join state.
    hellos: dict[tuple[int, int], int] = {}

    # The callback feeds each frame to the model, and notes the join state in each HELLO.
    def on_frame(received: ReceivedFrame) -> None:
        observe.apply_frame(model, received)
        if received.message is not None and received.message.type == HELLO:
            hellos[received.message.src, received.message.chip_id] = received.message.state

    with Link.to(cluster, on_frame) as link:
        _wait_for_reports(link, model, seconds)
        if not _leadership(link, model):
            # The link may have been silent, rather than the leader.
            _wait_for_collector(link)
            if link.run(link.read_node, 2 * REACHABLE_MS / 1000):
                _wait_for_reports(link, model, seconds)
        present, members = _find_leader(link, model)
        # The questions take seconds. After an election or a missing answer, ask once more.
        is_second_round = False
        while True:
            asked = present
            found, restarts = _ask_nodes(link, model, cluster, asked, members, hellos)
            if asked or _leadership(link, model):
                present, newest_members = _find_leader(link, model)
                members = newest_members or members
            # A battery node may wake or fall asleep at any moment.
            heard = set(_heard_nodes(link, model)).difference(cluster.sleepers)
            unasked = heard.difference(restarts)  # These have appeared meanwhile.
            found["unanswered"] = sorted(unasked | heard.intersection(found["unanswered"]))
            is_complete = present == asked and not found["unanswered"] and "cut_off" not in found
            # Without a leader, the questions about the store and the gateway were left out.
            is_leader_unasked = present and not asked
            if is_complete or (is_second_round and not is_leader_unasked):
                break
            is_second_round = True
        now_ms = link.now_ms()

    leader = present.node if present else None
    if present and present.is_distant:
        found["distant"] = sorted({present.node, *found.get("distant", ())})
        # Only the followers can tell the commit index.
        model.commit_index = max(node.commit_index or 0 for node in model.nodes.values())
    facts = combine(model, leader, members, found, now_ms, cluster.names, restarts)
    for node in facts.nodes:
        node.app = with_budget(node.app, cluster, node.id)
    return facts


def _heard_nodes(link: Link, model: Model) -> list[int]:
    model.tick(link.now_ms())
    return [node_id for node_id, node in sorted(model.nodes.items()) if not node.silent]


def _ask_nodes(
    link: Link,
    model: Model,
    cluster: ClusterConfig,
    leadership: _Leadership | None,
    members: dict[int, int],
    hellos: dict[tuple[int, int], int],
) -> tuple[Findings, dict[int, int | None]]:
    """Query the nodes that are heard. Return the findings, and {node id: its recent restarts}."""
    leader = leadership.node if leadership else None
    general = _general_findings(link, cluster, leader, members)
    reachable = _heard_nodes(link, model)
    unanswered: set[int] = set()

    def ask_each(query: Query[Answer], timeout_s: float = PART_S) -> dict[int, Answer | None]:
        readings = [link.read(node_id, timeout_s, STALE, query) for node_id in reachable]
        unanswered.update(reading.node for reading in readings if reading.state != DONE)
        return {reading.node: reading.values for reading in readings}

    # These two answers update the model.
    ask_each(queries.WEAR)
    ask_each(queries.APP_STATUS)
    restarts = ask_each(queries.RESTARTS)
    # A push does not reach a removed node, so its settings do not matter.
    settings = {
        node_id: report
        for node_id, report in ask_each(queries.SETTINGS_STATUS).items()
        if report and members.get(node_id) != REMOVED
    }
    corruption = ask_each(queries.CORRUPTION, READ_S)
    found: Findings = {
        **general,
        "time": _find_time(link, leader, reachable, cluster.timezone),
        "diverged": [node_id for node_id in reachable if corruption[node_id]],
        "unanswered": sorted(unanswered),
        **_leader_findings(link, leadership, members, reachable, general),
        "differences": settings_problems(cluster, settings),
        "waiting": _waiting_to_join(link, leader, hellos),
        "dropped_frames": _dropped_frames(link, model),
        # These two have gone on counting during the questions above.
        "lost_datagrams": link.client.subscription.lost,
        "wrong_secret_frames": link.client.wrong_secret_frames,
    }
    if leader:
        excused = {leader, *cluster.sleepers, *unanswered, *found["diverged"]}
        admitted = {node_id for node_id in reachable if members.get(node_id, REMOVED) != REMOVED}
        led = [node_id for node_id in admitted - excused if model.nodes[node_id].leader != NOBODY]
        if cut_off := _cut_off(link, sorted(led)):
            found["cut_off"] = cut_off
    return found, restarts


def _wait_for_reports(link: Link, model: Model, seconds: float) -> None:
    """Wait for a leader and for each member's status report, but only for about `seconds`."""
    link.wait_connected()
    end_ms = link.now_ms() + 1000 * seconds
    link.run(link.leader, seconds)
    expected = known_members(link)

    def have_all_reported() -> bool:
        # A node's uptime is known once its status report has arrived.
        reported = {node.node_id for node in model.nodes.values() if node.uptime_s is not None}
        return all(node in reported or role == REMOVED for node, role in expected.items())

    link.run(have_all_reported, (end_ms - link.now_ms()) / 1000)
    if not link.client.nodes and link.diagnostics.connection_error():
        raise LinkError(link.diagnostics.connection_error())
    if model.copies:
        # Some frames are relayed. Listen a little longer, to see which node relays for which.
        link.wait(RELAYS_S)


def _wait_for_collector(link: Link) -> None:
    """Wait for the collector's next response, which comes once per second."""
    subscription = link.client.subscription
    seen_ms = subscription.last_seen_ms
    link.run(lambda: subscription.last_seen_ms != seen_ms, COLLECTOR_S)


def _general_findings(
    link: Link, cluster: ClusterConfig, leader: int | None, members: dict[int, int]
) -> _GeneralFindings:
    found: _GeneralFindings = {
        "restore_from": cluster.restore_from,
        "bytes_max": cluster.bytes_max,
        "may_sleep": cluster.sleepers,
        "flashed": [board.id for board in cluster.boards if board.id and board.is_ready],
        "unflashed": [board.label for board in cluster.boards if not board.is_ready],
        "via": link.transport.via(),
    }
    if not members:
        found["advice"] = link.diagnostics.advice_without_nodes()
    if simulation := link.client.subscription.state:
        found["switched_off"] = [node for node, is_on in simulation.power.items() if not is_on]
    if cluster.gateway and leader:
        reading = link.read(leader, PART_S, STALE, home_assistant.GATEWAY_STATUS)
        found["gateway"] = home_assistant.describe(cluster, reading.values)
        found["is_gateway_unknown"] = reading.state != DONE
    return found


def _leader_findings(
    link: Link,
    leader: _Leadership | None,
    members: dict[int, int],
    reachable: list[int],
    general: _GeneralFindings,
) -> _LeaderFindings:
    found: _LeaderFindings = {}
    if not leader:
        return found

    # The model learns the store's size, its locks and its ephemeral keys.
    if link.read(link.read_node() or leader.node, STORE_S, STALE).state != DONE:
        found["is_store_unknown"] = True
    # If the leader still hears a missing member, that member is just out of our range.
    missing = _missing_members(members, [*reachable, leader.node], general)
    distant = ask_whom_leader_hears(link, missing)
    if distant is None:
        found["maybe_distant"] = missing
        distant = []
    if leader.is_distant:
        distant.append(leader.node)
    if distant:
        found["distant"] = distant
    found["out_of_range"] = _voters_out_of_range(link, members, reachable, distant)
    return found


def _cut_off(link: Link, nodes: Collection[int]) -> list[int]:
    """Return the `nodes` that cannot serve a linearizable read, for which they ask the leader.

    A node names its leader for as long as it hears it, even if its own frames are lost.
    """
    return [node for node in nodes if not link.query(node, queries.MEMBERS, READ_S, LINEARIZABLE)]


def _missing_members(
    members: dict[int, int], reachable: list[int], found: _GeneralFindings
) -> list[int]:
    """Return the members that are silent without a known reason."""
    # Leave out the nodes that may sleep. If one woke up briefly and only the leader heard it, the
    # caller would wrongly conclude that it is out of the host's range.
    explained = {*reachable, *found.get("switched_off", ()), *found["may_sleep"]}
    present = {node_id for node_id, role in members.items() if role != REMOVED}
    return sorted(present - explained)


def _voters_out_of_range(
    link: Link, members: dict[int, int], reachable: list[int], distant: Collection[int]
) -> list[Pair]:
    """Return the pairs of working voters that do not hear each other, if any voter may fail."""
    voters = [node_id for node_id, role in members.items() if role == VOTER]
    working = [node_id for node_id in voters if node_id in (*reachable, *distant)]
    majority = len(voters) // 2 + 1
    return pairs_out_of_range(link, working, reachable) if len(working) > majority else []


def _find_time(
    link: Link, leader: int | None, reachable: list[int], zone: str
) -> KnownTime | UnknownTime | None:
    """Return the cluster's time of day, or None if no node has it or needs it."""
    # Usually the leader has the time, so that the other nodes need not be asked.
    nodes = sorted(reachable, key=lambda node_id: node_id != leader)
    answer = node_time.ask(link, nodes[:1]) or node_time.ask(link, nodes[1:])
    return node_time.describe(answer, zone) if answer else None


def _leadership(link: Link, model: Model) -> _Leadership | None:
    """Return who leads according to the latest frames, or None if no node does."""
    acked = link.client.acked_leader
    if acked and link.distant_leader():
        return _Leadership(acked.node, acked.term, is_distant=True)
    node = model.nodes.get(link.leader() or NOBODY)
    # The role is None if the model has not learned it yet.
    if node and not node.silent and node.role in (LEADER, None):
        return _Leadership(node.node_id, node.term or 0, is_distant=False)
    return None


def _find_leader(link: Link, model: Model) -> tuple[_Leadership | None, dict[int, int]]:
    """Return the present leader, and {id: role} of the members, which is empty if unknown.

    A leader that has just failed still looks alive. The linearizable read of the members shows
    whether it has a quorum.
    """
    has_had_leader = link.client.leader or link.client.acked_leader
    for attempt in range(LEADER_TRIES):
        link.run(lambda: _leadership(link, model), ELECTION_S if has_had_leader else 0)
        leader = _leadership(link, model)
        if leader is None:
            return None, known_members(link)
        node = link.read_node(attempt) or leader.node
        members = link.query(node, queries.MEMBERS, READ_S, LINEARIZABLE)
        if members and _leadership(link, model) == leader:
            return leader, roles_of(members)
        link.wait(RETRY_S)
    leader = _leadership(link, model)
    return leader, {} if leader else known_members(link)


def _waiting_to_join(
    link: Link, leader: int | None, hellos: dict[tuple[int, int], int]
) -> list[Waiting]:
    """Return the nodes that are waiting to join.

    `hellos` is {(node id, chip id): join state}. A node in the state LOST is asking to join.
    """
    if leader is None or LOST not in hellos.values():
        return []
    members = link.query(link.read_node() or leader, queries.MEMBERS, READ_S) or ()
    chip_ids = {member.id: member.chip_id for member in members if member.role != REMOVED}

    waiting = []
    for node_id, chip_id in sorted(board for board, state in hellos.items() if state == LOST):
        members_chip = chip_ids.get(node_id, 0)  # 0 if unknown
        if members_chip and members_chip != chip_id:
            what = "cannot join, because another board has its id"
            remedy = (
                f"if that one is gone, run 'raftnow cluster remove {node_id}';"
                " otherwise flash the new one again, with the newest cluster file"
            )
        elif node_id not in chip_ids and len(chip_ids) >= NODES_MAX:
            what = f"cannot join, because the cluster has {NODES_MAX} nodes already"
            remedy = (
                "switch off one that you can spare, and remove it with 'raftnow cluster remove'"
            )
        else:
            what = "is waiting to join"
            remedy = (
                "wait a moment; if it goes on, switch on all voters, and move it closer to the"
                " leader"
            )
        waiting.append(Waiting(id=node_id, what=what, do=remedy))
    return waiting


def _dropped_frames(link: Link, model: Model) -> int:
    """Return how many frames the USB link has dropped.

    The link reports its count only once per second. If frames are missing although the count is
    still 0, this function waits for the next report.
    """
    subscription = link.client.subscription
    if not subscription.dropped and any(node.missed for node in model.nodes.values()):
        _wait_for_collector(link)
    return subscription.dropped


def combine(
    model: Model,
    leader: int | None,
    members: dict[int, int],
    found: Findings,
    now_ms: int,
    names: dict[int, str] | None = None,
    restarts: dict[int, int | None] | None = None,
) -> Facts:
    """Combine the observations of `gather`. The dicts are by node id, and `members` has the roles.

    `now_ms` is the time on the link's clock. `names` are those in the cluster file.
    """
    names = names or {}
    nodes = []
    unheard = (*found.get("switched_off", ()), *found.get("distant", ()))
    for node_id in sorted({*model.nodes, *members, *unheard}):
        node = _node(model, members, node_id, now_ms)
        seen = model.nodes.get(node_id)
        node.name = (seen.name if seen else names.get(node_id)) or None
        node.restarts = (restarts or {}).get(node_id)
        if node_id in found.get("cut_off", ()):
            node.is_led = False
        if found["dropped_frames"]:
            # The host's own link has dropped frames, so the radio's loss rate cannot be known.
            node.loss = None
        nodes.append(node)

    agreed = _agreed_settings(nodes, leader)
    # Hide former members, unless the report must explain that they are refused for their settings.
    gone = [node for node in nodes if node.member == "removed" and node.silent]
    nodes = [node for node in nodes if node not in gone or node.is_refused(agreed)]
    _explain_silence(nodes, leader, found)
    voters = _classify_voters(model, nodes, leader, agreed, found)
    return Facts(model, leader, nodes, voters, agreed, found, names)


def _node(model: Model, members: dict[int, int], node_id: int, now_ms: int) -> Node:
    node = model.nodes.get(node_id)
    role = members.get(node_id, REMOVED)
    member = MEMBER_NAMES[role] if members else None  # Empty `members` means they are unknown.
    if node is None:
        return Node(node_id, member)  # This host has received no frame from the node.

    applied = node.last_applied
    behind = None
    if applied is not None and model.commit_index is not None:
        behind = max(0, model.commit_index - applied)
    sent = node.frames + node.missed
    return Node(
        id=node_id,
        member=member,
        silent=node.silent,
        role="silent" if node.silent else node.role_name,
        is_led=node.leader != NOBODY,
        applied_index=applied,
        behind=behind,
        uptime_s=node.uptime_s,
        free_kb=node.free_kb,
        lowest_free_kb=node.lowest_free_kb,
        is_low_on_memory=node.is_low_on_memory,
        settings=node.settings,
        app=node.app_error,
        flash=node.wear,
        leader_rssi=node.leader_rssi if node.role != LEADER else None,
        via=None if node.silent else node.via,
        frames=sent,
        loss=round(node.missed / sent, 3) if sent else None,
        last_seen_ms=now_ms - node.last_seen_ms,
    )


def _explain_silence(nodes: list[Node], leader: int | None, found: Findings) -> None:
    """Show a node beyond this host's range with its role, and one that may sleep as asleep."""
    for node in nodes:
        if node.id in found.get("distant", ()):
            node.silent = False
            node.role = "leader" if node.id == leader else "follower"

        may_sleep = node.id in found["may_sleep"] and node.member == "learner"
        is_off = node.id in found.get("switched_off", ())
        if may_sleep and node.silent and not is_off:
            # A guess, because a node with a flat battery looks the same.
            node.role = ASLEEP


def _classify_voters(
    model: Model,
    nodes: list[Node],
    leader: int | None,
    agreed: AgreedSettings | None,
    found: Findings,
) -> Voters:
    """Return the voters among `nodes`, and which of them are reachable and follow `leader`."""

    def is_following(node: Node) -> bool:
        if node.id in found.get("distant", ()):
            # This host cannot hear the node, but the leader does.
            return True
        # None means that the node has not yet reported whom it follows.
        reported_leader = model.nodes[node.id].leader
        return node.is_led and reported_leader in (leader, None) and not node.is_refused(agreed)

    voters = [node for node in nodes if node.member == "voter"]
    # Incarnation 0 means that a node has no identity yet, for example because it was erased. Such a
    # node cannot vote, so it does not count as reachable.
    unidentified = {node.node_id for node in model.nodes.values() if node.incarnation == 0}
    reachable = [node for node in voters if not node.silent and node.id not in unidentified]
    return Voters(voters, reachable, [node for node in reachable if is_following(node)])


def _agreed_settings(nodes: list[Node], leader: int | None) -> AgreedSettings | None:
    """Return the leader's settings if known, else the most common settings, else None."""
    known = [node for node in nodes if node.settings]
    for node in known:
        if node.id == leader:
            return node.settings
    settings = [node.settings for node in known]
    return max(settings, key=settings.count, default=None)
