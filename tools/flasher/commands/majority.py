"""What keeps a cluster available while an update restarts its nodes, by USB or by radio."""

from collections.abc import Callable, Collection

from raftnow.client.connection.link import Link, LinkError
from raftnow.client.connection.tasks import complete
from raftnow.client.operations import admin
from raftnow.client.operations.members import heard_by_leader
from raftnow.client.protocol import queries
from raftnow.tools.admin.firmware_trial import RETURN_S
from raftnow.tools.flasher import BoardError

LEADER_S = 20
READ_S = 10
_REPORT_S = 2
REACHABLE_MS = 3000  # A healthy node sends frames more often than this.


def make_way(
    link: Link,
    node: int | None,
    voters: list[int],
    updated: Collection[int],
    on_progress: Callable[[str], object],
    check: Callable[[], object] = lambda: None,
) -> None:
    """Let the cluster do without `node`, which is None if its id is unknown.

    `check` is called first, and after each failed transfer of the leadership. It may raise.

    Raises:
        BoardError: A voter is unreachable.
    """
    check()
    distant = require_all_voters(link, voters)
    await_trials(link, [each for each in voters if each not in (node, *distant)], on_progress)
    leader = complete(link.wait_leader(LEADER_S))
    # An updated voter is the best successor, because it need not restart again.
    updated_voters = [each for each in updated if each in voters]
    if node == leader:
        successors = updated_voters + [each for each in voters if each != leader]
    elif node is None:
        # It may be the leader. Only the updated nodes are certain to be on other boards.
        successors = updated_voters
    else:
        successors = []
    # This host must be able to reach the new leader.
    successors = [each for each in successors if each not in distant]
    # A leader that has been updated already does not restart again, so it may stay.
    if successors and leader not in updated:
        _transfer_leadership(link, leader, successors, on_progress, check)


def await_trials(link: Link, nodes: Collection[int], on_progress: Callable[[str], object]) -> None:
    """Wait for those of `nodes` that an earlier run has left on trial, and that will restart.

    Raises:
        BoardError: A trial does not end.
    """
    for node in nodes:
        report = complete(link.query(node, queries.FIRMWARE, _REPORT_S))
        if not (report and report.is_on_trial):
            continue
        label = link.client.label(node)
        on_progress(f"waiting up to 2 minutes for {label}, which is trying new firmware")
        end_s = link.monotonic_s() + RETURN_S
        while not report or report.is_on_trial:
            if link.monotonic_s() > end_s:
                raise BoardError(f"the trial of {label} has not ended: switch it off and on")
            complete(link.sleep(_REPORT_S))
            report = complete(link.query(node, queries.FIRMWARE, _REPORT_S))


def _transfer_leadership(
    link: Link,
    leader: int,
    successors: list[int],
    on_progress: Callable[[str], object],
    check: Callable[[], object],
) -> None:
    """Transfer leadership to the first of `successors` that can lead.

    Every transfer may fail. If the nodes stand in a long row, for example, the leader may be the
    only one within radio range of a majority.
    """
    # `dict.fromkeys` removes duplicates and keeps the order.
    for node in dict.fromkeys(successors):
        on_progress(f"transferring leadership to node {node} from node {leader}")
        try:
            return complete(admin.transfer(link, node, LEADER_S))
        except LinkError as error:
            on_progress(str(error))
        check()
    on_progress("no other node takes over, so writes pause while the leader restarts")


def require_all_voters(link: Link, voters: list[int]) -> list[int]:
    """Raise BoardError unless all voters run. Return those that are out of this host's range.

    The update restarts one voter at a time. If another is already down, the cluster could lose its
    majority.
    """

    def unheard_voters() -> list[int]:
        return [node for node in voters if not is_in_range(link, node)]

    end_s = link.monotonic_s() + READ_S
    while not complete(link.until(lambda: not unheard_voters(), REACHABLE_MS / 1000)):
        unheard = unheard_voters()
        distant = complete(heard_by_leader(link, unheard))
        unreachable = [node for node in unheard if node not in distant]
        if not unreachable:
            return distant
        if link.monotonic_s() >= end_s:
            raise BoardError(
                f"{link.client.label(unreachable[0])} is unreachable, and the others must restart:"
                " switch it on, or remove it first. If an update has left it half written, plug it"
                " into the USB socket in which it was flashed, and run this again"
            )
    return []


def is_in_range(link: Link, node: int) -> bool:
    seen = link.client.nodes.get(node)
    return seen is not None and link.now_ms() - seen.last_seen_ms <= REACHABLE_MS
