"""Step 1, Survey: the facts about the cluster file, the radio and each plugged board.

Reading a board restarts it, so `listen` must come first: the nodes keep the time of day only in
RAM.
"""

import contextlib
import logging
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

from raftnow.client.config.cluster_config import (
    COLLECTOR,
    NODE,
    BoardEntry,
    ClusterConfig,
    git_problem,
)
from raftnow.client.connection.diagnostics import NODES_SPEAK_MS
from raftnow.client.connection.link import Link, LinkError
from raftnow.client.connection.tasks import complete
from raftnow.client.errors import UserError
from raftnow.client.operations.members import heard_by_leader, read_members
from raftnow.client.status.members import roles_of
from raftnow.client.tracebacks import safe_traceback
from raftnow.client.usb.port_record import Port
from raftnow.firmware.flash.ring_storage import is_newer_format
from raftnow.raft.wire.message import REMOVED, VOTER
from raftnow.tools.admin import backup, hidden_keys, saved_time, settings
from raftnow.tools.app import packing
from raftnow.tools.flasher import BoardError, Refusal, installation
from raftnow.tools.flasher.advice import how_to_erase
from raftnow.tools.flasher.hardware import provision, wiping
from raftnow.tools.flasher.hardware.serial import NotRunning
from raftnow.tools.flasher.interfaces import Contents, Repl
from raftnow.tools.flasher.planner.facts import (
    BoardConfig,
    ClusterObservation,
    PluggedBoard,
    Survey,
)
from raftnow.tools.flasher.session import Session

_log = logging.getLogger(__name__)

_ELECTION_S = 5  # A majority of the voters elects a leader within this time.
# A node without a leader stays at its router for up to 30 s at a time (firmware.wifi.station), and
# must first find and join it.
_AT_ROUTER_S = 60
_NO_LINK = (
    "it has no collector, and no node is at a port that the cluster file names: plug a node into"
    " the USB socket in which that node was flashed"
)


@dataclass(frozen=True)
class Purpose:
    """What a command needs from the survey of a board.

    Attributes:
        writes_firmware: A board without our firmware is examined in its bootloader, and waits
            there.
        waits_at_repl: The board stays stopped until the next step, which saves it a restart.
    """

    writes_firmware: bool = True
    waits_at_repl: bool = False


# The radio


def listen(
    session: Session, cluster: ClusterConfig, ports: Sequence[Port] = (), for_rebuild: bool = False
) -> ClusterObservation:
    """Listen to `cluster`, and let `session` keep its time of day. Without a link, do not wait.

    If the file's collector and ports reach no node, listen through any node at `ports`.
    """
    observed = _listen_through(session, cluster, for_rebuild)
    if not observed.running:
        untried = [port for port in ports if port.identity not in observed.link_ports]
        if moved := session.usb.find_nodes(untried, cluster):
            via = _with_ports(cluster, moved)
            observed = replace(_listen_through(session, via, for_rebuild), via=via)

    if not observed.running and saved_time.may_run(cluster):
        session.say(saved_time.no_answer())
    return observed


def _with_ports(cluster: ClusterConfig, nodes: dict[Port, int]) -> ClusterConfig:
    """Return a copy of `cluster` for a link, which may also go through {port: node id}."""
    entries = [
        BoardEntry(port.mac, NODE, node, is_ready=True, usb=port.identity)
        for port, node in nodes.items()
    ]
    # With a path, the link would read the ports from the file again.
    return replace(cluster, boards=[*entries, *cluster.boards], path=None)


def _listen_through(
    session: Session, cluster: ClusterConfig, for_rebuild: bool
) -> ClusterObservation:
    link_ports = frozenset(session.usb.link_ports(cluster))
    observed = ClusterObservation(_NO_LINK)
    if link_ports or cluster.has_collector:
        try:
            with Link.to(cluster) as link:
                observed = _ask_for_members(link)
                if observed.running:
                    time_of_day = saved_time.take(link, cluster, session.say)
                    session.saved_time = session.saved_time or time_of_day
                if observed.has_leader and cluster.gateway:
                    session.store_keys = hidden_keys.read_keys(link)
                if for_rebuild:
                    observed = _ask_for_the_rest(link, cluster, observed)
        except LinkError as error:
            observed = replace(observed, error=str(error))
    return replace(observed, link_ports=link_ports)


def _ask_for_members(link: Link) -> ClusterObservation:
    complete(link.wait_connected())
    has_leader = complete(link.until(link.node_for_reads, _ELECTION_S))
    source, members = complete(read_members(link))
    roles = roles_of(members)
    is_leaders_list = source == link.leader()
    voters = frozenset(node for node, role in roles.items() if role == VOTER)
    complete(link.until(lambda: voters.issubset(link.client.nodes), NODES_SPEAK_MS / 1000))
    distant = complete(heard_by_leader(link, voters.difference(link.client.nodes)))
    if leader := link.distant_leader():
        distant.append(leader)
    return ClusterObservation(
        has_leader=has_leader,
        members=frozenset(node for node, role in roles.items() if role != REMOVED),
        voters=voters,
        leaders_list=members if is_leaders_list else (),
        running=frozenset([*link.client.nodes, *distant]),
    )


def _ask_for_the_rest(
    link: Link, cluster: ClusterConfig, observed: ClusterObservation
) -> ClusterObservation:
    complete(link.sleep(NODES_SPEAK_MS / 1000))
    try:
        if observed.has_leader:
            observed = replace(observed, store=complete(backup.take(link, cluster)))
        else:
            copies = complete(backup.take_from_each(link, cluster))
            observed = replace(
                observed, store=backup.newest(copies.values()), compared=frozenset(copies)
            )
    except UserError as error:
        observed = replace(observed, error=str(error))
    nodes = set(link.client.nodes)
    reports = complete(settings.read_reports(link, sorted(nodes), settings.ANSWER_S))
    return replace(
        observed,
        running=observed.running | nodes,
        channel=(link.client.subscription.channel or 0) if nodes else 0,
        revision=max((report.revision for report in reports.values()), default=None),
        has_other_secret=link.client.wrong_secret_frames > 0,
    )


def wait_for_survivors(
    session: Session, cluster: ClusterConfig, observed: ClusterObservation
) -> ClusterObservation:
    """Add the nodes that were away at their router to `observed`, with any newer store."""
    uses_router = cluster.gateway or cluster.settings.get("app_wifi")
    has_link = observed.link_ports or cluster.has_collector
    if observed.has_leader or not (uses_router and has_link):
        return observed

    session.say(f"waiting up to {_AT_ROUTER_S} s for nodes that may be on the router's channel")
    # Even a node that was seen may have left before its copy was read.
    expected = (cluster.node_ids | observed.members) - set(cluster.non_voters)
    copies: dict[int, backup.Backup] = {}
    latest = observed
    with contextlib.suppress(LinkError), Link.to(observed.via or cluster) as link:
        end_s = link.monotonic_s() + _AT_ROUTER_S
        while expected - copies.keys() and not link.node_for_reads() and link.monotonic_s() < end_s:
            complete(link.sleep(NODES_SPEAK_MS / 1000))
            for node in link.client.nodes.keys() - copies.keys():
                if copy := complete(backup.take_from(link, cluster, node)):
                    copies[node] = copy
        if link.client.nodes:
            # The nodes that have appeared may be a majority.
            latest = _ask_for_members(link)
            latest = _ask_for_the_rest(link, cluster, latest)

    stores = [store for store in (observed.store, latest.store, *copies.values()) if store]
    return replace(
        latest if latest.voters else observed,
        link_ports=observed.link_ports,
        via=observed.via,
        running=observed.running.union(latest.running, copies),
        store=backup.newest(stores) if stores else None,
        compared=observed.compared.union(latest.compared, copies),
    )


# The file


def read_file(session: Session) -> Survey:
    """Return a survey that has only the cluster file, or a new cluster if there is no file."""
    if session.path.exists():
        return Survey(session.path, session.load(()))
    # Without an address, commands search the local networks for the collector.
    cluster = ClusterConfig.create(
        "raftnow", [], collector_address="", settings={"planned_voters": 5}
    )
    # A random name gives each cluster its own Wi-Fi network, in case a neighbour runs one too.
    name = f"raftnow-{cluster.cluster_id & 0xFFFF:04x}"
    return Survey(session.path, replace(cluster, name=name, collector_ssid=""))


def with_boards(session: Session, survey: Survey, boards: Iterable[PluggedBoard]) -> Survey:
    """Return `survey` with `boards`, and with the cluster file as it is now."""
    boards = tuple(boards)
    if session.path.exists():
        cluster = session.load(board.mac for board in boards if board.mac)
        return replace(survey, cluster=cluster, boards=boards)
    return replace(survey, boards=boards)


def check_file_is_untracked(session: Session) -> None:
    """Raise Refusal if git would commit a secret that this run writes to the cluster file."""
    if problem := git_problem(session.path):
        raise Refusal(f"{problem}, and then run this again")


def check_file_is_unchanged(session: Session, survey: Survey, outcome: str) -> None:
    """Raise BoardError, which begins with `outcome`, unless the file is still as in `survey`."""
    if not session.path.exists():
        raise BoardError(f"{outcome}: {session.path} was deleted meanwhile")
    if with_boards(session, survey, survey.boards).cluster != survey.cluster:
        raise BoardError(f"{outcome}: {session.path} was edited meanwhile. Run this again")


# The boards


def examine(session: Session, ports: Sequence[Port], purpose: Purpose) -> list[PluggedBoard]:
    """Return the facts about the boards at `ports`. A board that has two ports appears once."""
    with session.deferring_ctrl_c():
        found = session.usb.map(lambda port: _examine(session, port, purpose), ports)
    boards: dict[object, PluggedBoard] = {}
    for board in sorted(found, key=lambda board: bool(board.problem)):
        boards.setdefault(board.mac or board.port, board)
    return [board for board in found if boards[board.mac or board.port] is board]


def _examine(session: Session, port: Port, purpose: Purpose) -> PluggedBoard:
    session.reporter.info(port.name, "probing")
    _log.info("%s: probing", port.name)
    try:
        board = _ask_micropython(session, port, session.usb.repl(port), purpose)
        if not _needs_bootloader(board, purpose):
            return board
        board = _ask_bootloader(session, board)
        # An S2 that cannot boot would lose its port by a restart.
        if board.is_unread and board.model != "ESP32-S2":
            return _wake(session, board, purpose)
        return board
    except BoardError as error:
        _log.warning("%s cannot be examined: %s", port.name, safe_traceback(error))
        return PluggedBoard(port, port.mac, problem=str(error))


def _needs_bootloader(board: PluggedBoard, purpose: Purpose) -> bool:
    # Of a damaged file system, the bootloader knows less than MicroPython.
    return board.identity is None or (purpose.writes_firmware and board.contents == Contents.OTHER)


def _wake(session: Session, board: PluggedBoard, purpose: Purpose) -> PluggedBoard:
    """Restart a silent board that has our files, and read them. It may only have been asleep."""
    port = board.port
    session.release(port)
    try:
        repl = session.usb.wait_for_repl(port, None)
    except NotRunning:
        return board
    # After another restart, it would fall asleep again.
    woken = _ask_micropython(session, port, repl, replace(purpose, waits_at_repl=True))
    return _ask_bootloader(session, woken) if _needs_bootloader(woken, purpose) else woken


def _ask_micropython(session: Session, port: Port, repl: Repl, purpose: Purpose) -> PluggedBoard:
    """Return what MicroPython tells. Without MicroPython, the board has no `identity`."""
    with contextlib.ExitStack() as stack:
        stack.enter_context(repl)
        try:
            board = read_board(repl, port, purpose.writes_firmware)
        except NotRunning as error:
            if error.output:
                port.is_unknown = False  # An ESP32 has reported that its flash is blank.
            return PluggedBoard(port)
        except provision.NotIdentified as error:
            raise BoardError(
                f"{error}. If that persists, it may run other firmware, such as CircuitPython:"
                f" copy its files, and {how_to_erase(port)}"
            ) from None

        if board.config and not session.path.exists():
            provision.restart(repl)  # An adoption needs the node to be up.
        elif purpose.waits_at_repl:
            stack.pop_all()
            session.keep_repl(port, repl)
        return board


def _ask_bootloader(session: Session, board: PluggedBoard) -> PluggedBoard:
    """Add what the bootloader tells. The board waits there, which may save a button press."""
    port = board.port
    with contextlib.ExitStack() as on_failure:
        bootloader = on_failure.enter_context(session.bootloader(port))
        port.check_board(bootloader.mac())
        contents = bootloader.contents()
        headers = bootloader.journal_headers() if contents == Contents.RAFTNOW else []
        board = replace(
            board,
            mac=port.mac,
            kind=bootloader.kind,
            contents=contents,
            has_newer_journal=any(map(is_newer_format, headers)),
            lacks_second_core=bootloader.lacks_second_core(),
        )
        on_failure.pop_all()
    session.keep_bootloader(port, bootloader)
    return board


def read_board(repl: Repl, port: Port, reads_own_files: bool = True) -> PluggedBoard:
    """Return the facts about the board at `repl`.

    Raises:
        NotRunning: MicroPython does not answer.
        BoardError: Reading fails, or another board is at `port` now.
    """
    identity = provision.identify(repl)
    port.check_board(identity.mac)
    board = PluggedBoard(port, identity.mac, kind=identity.kind, identity=identity)
    if identity.is_damaged:
        return replace(board, contents=Contents.DAMAGED)
    if values := provision.config_of(repl):
        pushed = provision.pushed_settings(repl)
        revision = max((each.get("revision", 0) for each in pushed.values()), default=0)
        config = BoardConfig(values, pushed.get(identity.pushed_settings, {}), revision)
        has_deleted_secret = config.role == COLLECTOR and wiping.finds_node_config(repl)
        board = replace(board, config=config, has_deleted_secret=has_deleted_secret)

    paths = repl.files()
    if reads_own_files and not identity.is_ours:
        board = replace(board, files={path: repl.read(path) for path in paths})
    # The pushed app matters only if it may use frozen libraries.
    modules = provision.pushed_modules(repl, identity.pushed_app) if identity.frozen else {}
    headers = wiping.journal_headers(repl) if identity.is_ours else []
    return replace(
        board,
        contents=Contents.RAFTNOW if identity.is_ours else Contents.OTHER,
        has_newer_journal=any(map(is_newer_format, headers)),
        app=provision.app_on(repl),
        has_start_files=all(
            path in paths and repl.holds(path, data)
            for path, data in installation.start_files().items()
        ),
        data_files={} if board.files else installation.data_files(paths),
        own_scripts=provision.own_scripts(repl, paths),
        pushed_app=packing.digests(modules),
    )
