"""Rolling firmware update of a running cluster, one board at a time, without downtime.

The leader is updated last, after a leadership transfer to an updated node, so leadership changes
only once. A board that does not tell its node id may be the leader. So before such a board
restarts, leadership moves to a node that has been updated already, if there is one.

Each board takes the five steps in its turn, because to survey a board is to restart it.
"""

from collections.abc import Callable, Collection, Iterable, Sequence
from functools import partial
from typing import Protocol

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.connection.link import Link
from raftnow.client.connection.tasks import complete
from raftnow.client.operations.members import all_members, heard_by_leader
from raftnow.client.protocol.mirror import Boot
from raftnow.client.text.advice import command_line
from raftnow.client.usb.port_record import Port
from raftnow.raft.wire.message import VOTER
from raftnow.tools.app import chips
from raftnow.tools.flasher import BoardError
from raftnow.tools.flasher.commands.majority import (
    LEADER_S,
    READ_S,
    is_in_range,
    make_way,
    require_all_voters,
)
from raftnow.tools.flasher.planner import plan
from raftnow.tools.flasher.planner.facts import ClusterObservation, Options, Survey
from raftnow.tools.flasher.session import Session
from raftnow.tools.flasher.steps import survey
from raftnow.tools.flasher.steps.sequence import Steps
from raftnow.tools.image import images

BACK_S = 60  # A board must restart and catch up within this time.


class Target(Protocol):
    """A board to update. `node` is its node id, 0 for a collector, or None if not known yet."""

    node: int | None

    def install(self) -> int:
        """Install the firmware, restart the board, and return its node id (0 for a collector)."""
        ...


class UsbTarget:
    """The Target at `port`."""

    def __init__(self, session: Session, steps: Steps, port: Port, node: int | None) -> None:
        self.node = node
        self._session = session
        self._steps = steps
        self._port = port

    def install(self) -> int:
        session, steps = self._session, self._steps
        boards = survey.examine(session, [self._port], survey.Purpose(waits_at_repl=True))
        facts = survey.with_boards(session, Survey(session.path, session.load(())), boards)
        (row,) = plan.update(facts, Options()).rows
        planner = plan.flash if plan.must_be_erased(row) else plan.update
        updating = steps.plan(planner, facts)
        steps.confirm(updating, facts)
        outcome = steps.install(planner, facts, updating)
        if outcome.failed:
            # An erased board has no config, which `update` needs.
            flash = f"run {command_line('flash --role collector --port', self._port.name)}"
            remedy = flash if planner is plan.flash else "run this again"
            raise BoardError(f"the board at {self._port.name} is not updated: {remedy}")
        (board,) = outcome.finished
        self.node = board.config.node_id if board.config else 0  # Only a collector is erased.
        return self.node


def update(session: Session, ports: Sequence[Port], options: Options) -> None:
    """Give the boards at `ports` the current firmware, one at a time.

    Raises:
        UserError: A board is rejected, or the update cannot continue. The remaining boards are
            unchanged.
    """
    steps = Steps(session, options)
    cluster = session.load(())
    observed = survey.listen(session, cluster)
    nodes = identify_nodes(session, ports, cluster)

    # A download must not fail halfway through the update. A board that has not told its id may be
    # any board of the file, but one that is absent must not block the update with its own image.
    for entry in cluster.boards:
        kind = images.KINDS.get(entry.model.removesuffix(chips.WITH_PSRAM))
        may_be_plugged = None in nodes.values() and not entry.image and not options.image
        if kind and (entry.id in nodes.values() or may_be_plugged):
            steps.preparer.image(kind, {}, entry, cluster)

    targets = [UsbTarget(session, steps, port, node) for port, node in nodes.items()]
    # An interrupted update leaves a board that cannot boot. The others cannot restart without it.
    for port, target in zip(nodes, targets, strict=True):
        if _is_down(session, port, target.node, cluster, observed):
            target.install()
    with Link.to(session.load(())) as link:
        update_one_by_one(
            link, targets, partial(session.reporter.info, cluster.name), cluster.non_voters
        )


def _is_down(
    session: Session,
    port: Port,
    node: int | None,
    cluster: ClusterConfig,
    observed: ClusterObservation,
) -> bool:
    """Return whether the board at `port`, which is `node`, answers neither by radio nor by USB."""
    if node is not None:
        candidates = {node}
    elif port.identity:
        recorded = {entry.id for entry in cluster.boards if entry.usb == port.identity}
        candidates = recorded or cluster.node_ids
    else:
        return False
    unreachable = candidates - observed.running - set(cluster.non_voters)
    if observed.running:
        unreachable.discard(0)  # There is a link, so the collector can wait for its turn.
    if not unreachable or session.usb.find_nodes([port], cluster):
        return False
    if candidates & observed.running:
        session.reporter.confirm(
            f"The board at {port.name} does not answer. If it is one of the running nodes, the"
            " cluster may stop while it restarts. Update it first?"
        )
    return True


def identify_nodes(
    session: Session, ports: Iterable[Port], cluster: ClusterConfig
) -> dict[Port, int | None]:
    """Return {port: its board's node id, 0 for a collector, or None if that cannot be found}."""
    node_by_mac = {board.mac: board.id for board in cluster.boards}
    # On native USB, the serial number is the MAC address. An adapter's serial number won't match.
    nodes = {port: node_by_mac.get(port.mac or port.serial_number) for port in ports}
    unidentified = [port for port, node in nodes.items() if node is None]
    return nodes | session.usb.find_nodes(unidentified, cluster)


def update_one_by_one(
    link: Link,
    boards: Iterable[Target],
    on_progress: Callable[[str], object],
    non_voters: Collection[int] = (),
) -> None:
    """Update the boards of a running cluster, one at a time.

    Args:
        link: The link to the cluster.
        boards: The boards that are connected.
        on_progress: Called with a message at each step.
        non_voters: The nodes that may sleep, and so need not come back.

    Raises:
        BoardError: A voter is unreachable, or a board did not come back. The remaining boards are
            unchanged, and the update can be run again.
    """
    voters = [node for node, role in complete(all_members(link)).items() if role == VOTER]
    waiting = list(boards)
    updated = []
    while waiting:
        require_all_voters(link, voters)
        leader = complete(link.wait_leader(LEADER_S))
        # Choose the leader's board only if no other board is left.
        board = next((board for board in waiting if board.node != leader), waiting[0])
        make_way(link, board.node, voters, updated, on_progress)

        # Record each node's current boot, and the leader's applied index. They show later whether
        # the updated node has restarted and caught up.
        boots_before = {node: seen.boot for node, seen in link.client.nodes.items()}
        reading = complete(link.read(complete(link.wait_leader(LEADER_S)), READ_S))
        committed = None if reading.values is None else reading.applied_index
        node = board.install()
        waiting.remove(board)

        is_collector = not node
        if is_collector:
            on_progress("the collector restarts")
            complete(link.wait_leader(BACK_S))
            continue
        on_progress(f"{link.client.label(node)} restarts")
        outcome = _wait_until_back(
            link, node, boots_before.get(node), committed, may_sleep=node in non_voters
        )
        on_progress(f"{link.client.label(node)} {outcome}")
        updated.append(node)


def _wait_until_back(
    link: Link, node: int, old_boot: Boot | None, committed: int | None, may_sleep: bool
) -> str:
    """Wait until `node` reports a later boot than `old_boot`, and has applied index `committed`.

    `committed` is None if the leader has not told it.
    Of a node that is out of this host's range, it must suffice that the leader can reach it again.
    Return a phrase that says which has happened.
    """

    def is_back() -> bool:
        seen = link.client.nodes.get(node)
        if seen is None or seen.known is None:
            return False
        applied_index, _ = seen.known
        has_restarted = old_boot is None or seen.boot > old_boot
        return has_restarted and applied_index >= (committed or 0)

    end_s = link.monotonic_s() + BACK_S
    while link.monotonic_s() < end_s:
        if complete(link.until(is_back, READ_S)):
            if committed is None:
                return "is back, but whether it has caught up was not checked"
            return "is back, and has caught up"
        if may_sleep:
            return "has started, but was not seen catching up: it may be asleep again"
        if complete(heard_by_leader(link, [node])) and not is_in_range(link, node):
            return "is back, but out of this host's range"
    raise BoardError(
        f"{link.client.label(node)} did not come back within {BACK_S} s, so the remaining boards"
        f" were not updated: see {command_line('logs --port PORT')}, then run this again"
    )
