"""Rolling firmware update of a running cluster, one board at a time, without downtime.

The leader is updated last, after a leadership transfer to an updated node, so leadership changes
only once. If it is unknown which node is at which port, the first updated node becomes the leader.
"""

from collections.abc import Callable, Iterable
from typing import Protocol

from raftnow.host_ui.client import admin
from raftnow.host_ui.client.cluster_config import ClusterConfig
from raftnow.host_ui.client.link import Link, LinkError
from raftnow.host_ui.client.usb.ports import Port
from raftnow.raft.message import VOTER
from raftnow.tools.boards import BoardError

LEADER_S = 20
READ_S = 10
BACK_S = 60  # a board must restart and catch up within this time
REACHABLE_MS = 3000  # a healthy node sends more often than this


class Target(Protocol):
    """A board to update. `node` is its node id, 0 for a collector, or None if not known yet."""

    node: int | None

    def install(self) -> int:
        """Install the firmware, restart the board, and return `node`."""
        ...


class UsbTarget:
    """The Target at `port`. `update` is that method of a flash.Flasher."""

    def __init__(self, port: Port, cluster: ClusterConfig, update: Callable[[Port], int]) -> None:
        self.node = {board.chip: board.id for board in cluster.boards}.get(
            port.mac or port.chip or ""
        )
        self._port = port
        self._update = update

    def install(self) -> int:
        self.node = self._update(self._port)
        return self.node


def rolling(link: Link, boards: Iterable[Target], on_progress: Callable[[str], object]) -> None:
    """Update the boards of a running cluster, one at a time.

    Args:
        link: The link to the cluster.
        boards: The boards that are connected.
        on_progress: Called with a message at each step.

    Raises:
        BoardError: A voter is unreachable, or a board did not come back. The remaining boards are
            unchanged, and the update can be run again.
    """
    voters = [node for node, role in link.members().items() if role == VOTER]
    waiting = list(boards)
    done = []
    while waiting:
        _check(link, voters)
        leader = link.wait_leader(LEADER_S)
        board = next((board for board in waiting if board.node != leader), waiting[0])
        able = [node for node in done if node in voters]
        if board.node == leader:
            able += [node for node in voters if node != leader]
        if board.node in (leader, None) and leader not in done and able:
            _relieve(link, leader, able, on_progress)
        boots = {node: seen.boot for node, seen in link.client.nodes.items()}
        committed = link.read(link.wait_leader(LEADER_S), READ_S).applied_index
        node = board.install()
        waiting.remove(board)
        if not node:
            on_progress("the collector restarts")
            link.wait_leader(BACK_S)
            continue
        on_progress(f"{link.client.label(node)} restarts")
        _wait_for(link, node, boots.get(node), committed)
        on_progress(f"{link.client.label(node)} is back, and has caught up")
        done.append(node)


def _relieve(
    link: Link, leader: int, successors: list[int], on_progress: Callable[[str], object]
) -> None:
    """Transfer leadership to the first of `successors` that can lead. In a row, none may."""
    for node in dict.fromkeys(successors):
        on_progress("transferring leadership to node %d from node %d" % (node, leader))
        try:
            return admin.transfer(link, node, LEADER_S)
        except LinkError as error:
            on_progress(str(error))
    on_progress("no other node takes over, so writes pause while the leader restarts")


def _check(link: Link, voters: list[int]) -> None:
    """Raise BoardError unless all voters are reachable, since each restart takes one down."""

    def silent() -> list[int]:
        now_ms = link.now_ms()
        nodes = link.client.nodes
        return [
            n for n in voters if n not in nodes or now_ms - nodes[n].last_seen_ms > REACHABLE_MS
        ]

    if not link.run(lambda: not silent(), READ_S):
        text = "%s is silent, and the others must restart: switch it on, or remove it first"
        raise BoardError(text % link.client.label(silent()[0]))


def _wait_for(link: Link, node: int, before: tuple[int, int] | None, committed: int) -> None:
    """Wait until `node` reports a later boot than `before`, and has applied index `committed`."""

    def is_back() -> bool:
        seen = link.client.nodes.get(node)
        if seen is None or seen.store is None or seen.store[0] < committed:
            return False
        return before is None or seen.boot > before

    if not link.run(is_back, BACK_S):
        raise BoardError(
            "%s did not come back within %d s, so the remaining boards were not updated:"
            " see 'raftnow logs --port PORT', then run this again"
            % (link.client.label(node), BACK_S)
        )
