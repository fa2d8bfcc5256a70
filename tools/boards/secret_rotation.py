"""Gives a running cluster a new secret, by USB, one board after another. The cluster keeps working.

1. Each board gets the new secret beside the old one. All boards still use the old one.
2. The collector comes last, and uses the new secret. Boards that hear it delete the old secret,
   and so do the boards that hear them (firmware.membership.secret_rotation).
3. The old secret is deleted from the cluster file. Programs that run read the new one from there.

The file says which board has which secret, so this can be stopped and called again.
"""

from raftnow.firmware.config import ROLES
from raftnow.host_ui.client.cluster_config import ClusterConfig
from raftnow.host_ui.client.link import Link, LinkError
from raftnow.raft.message import VOTER
from raftnow.tools.boards import BoardError
from raftnow.tools.boards.update import BACK_S, rolling

NODE, COLLECTOR = ROLES
_REACHED_AGAIN = {
    "access point": "Join the collector's network again: it has a new password",
    "station": "The collector is not heard yet",
    "serial": "Start 'raftnow bridge' again",
}


def run_rotation(path, boards, on_progress, lost=()):
    """Give a new secret to `boards` (see tools.boards.update.rolling). When all boards in the
    cluster file `path` have it, they stop using the old one. `on_progress(text)` is called at each
    step.

    `lost`: ids of boards that are gone for good; they are removed from the file. Raises BoardError,
    which says what is missing, and LinkError.
    """
    cluster = ClusterConfig.load(path)
    _give_up(cluster, lost)
    cluster.begin_secret_rotation()
    cluster.save(path)
    missing = {board.id for board in cluster.without_newest_secret(NODE)}
    if missing:
        # `node` is None if we do not know yet which board is at this port.
        with Link.to(cluster) as link:
            rolling(
                link, [board for board in boards if board.node in (None, *missing)], on_progress
            )
        cluster = ClusterConfig.load(path)
        left = ", ".join(str(board.id) for board in cluster.without_newest_secret(NODE))
        if left:
            text = (
                "these boards do not have the new secret yet: %s. Until then, all boards"
                " use the old"
                " one. Plug them in, and run this again. If one is gone for good, add --lost NUMBER"
            )
            raise BoardError(text % left)
    if cluster.without_newest_secret(COLLECTOR):
        for board in boards:
            if not board.node:
                board.install()
        cluster = ClusterConfig.load(path)
    late = cluster.without_newest_secret(COLLECTOR)
    if len(late) == len([board for board in cluster.boards if board.role == COLLECTOR]):
        raise BoardError(
            "all boards have the new secret, but still use the old one: plug in the"
            " collector, and run"
            " this again"
        )
    if late:
        on_progress(
            "another collector still has the old secret: 'raftnow flash' gives it the new one"
        )
    cluster = cluster.with_next_secret()
    cluster.save(path)
    _wait_for_all(cluster, on_progress)


def _give_up(cluster, lost):
    """Remove the boards `lost` from the file. If one of them has the new secret already, a thief
    could read it: then another new secret is made."""
    gone = [board for board in cluster.boards if board.id and board.id in lost]
    if not gone:
        return
    with Link.to(cluster) as link:
        voters = [node for node, role in link.members().items() if role == VOTER]
    left = set(voters) - set(lost)
    if len(left) <= len(voters) // 2:
        text = "with %d of %d voters, there could be no leader: first remove the lost boards with"
        raise BoardError(text % (len(left), len(voters)) + " 'raftnow cluster remove'")
    newest = cluster.newest_secret_number
    cluster.boards = [board for board in cluster.boards if board not in gone]
    if cluster.next_secret and newest in [board.secret_number for board in gone]:
        cluster.next_secret = b""
        for board in cluster.boards:
            if board.secret_number == newest:
                board.secret_number = cluster.secret_number


def _wait_for_all(cluster, on_progress):
    """Wait until each board uses the new secret."""
    nodes = {board.id for board in cluster.boards if board.role == NODE}
    try:
        with Link.to(cluster) as link:
            link.run(lambda: nodes <= link.client.nodes.keys(), BACK_S)
            silent = nodes - link.client.nodes.keys()
    except LinkError:
        text = "all boards have the new secret. %s; then run 'raftnow status'"
        on_progress(text % _REACHED_AGAIN[cluster.link])
        return
    if silent:
        text = "nodes %s do not answer yet: they change to the new secret when they hear the others"
        on_progress(text % ", ".join(map(str, sorted(silent))))
    else:
        on_progress("all boards use the new secret now, and reject the old one")
