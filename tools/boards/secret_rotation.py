"""Rotation of the cluster secret by USB, one board at a time, without downtime.

1. Each node stores the new secret next to the old one, and keeps using the old one.
2. The collector is updated last, and uses the new secret. A node that receives a frame under the
   new secret switches to it and deletes the old one (firmware.node.secret_rotation).
3. The old secret is deleted from the cluster file. Running clients reload the new one from there.

The file records which board has which secret, so an interrupted rotation can be run again.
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
    "station": "The collector is not reachable yet",
    "serial": "Start 'raftnow bridge' again",
}


def run_rotation(path, boards, on_progress, lost=()):
    """Install a new secret on `boards`, and retire the old one once every board has it.

    Args:
        path: The cluster file.
        boards: The connected boards, as for tools.boards.update.rolling.
        on_progress: Called with a message at each step.
        lost: The ids of permanently lost nodes, which are removed from the cluster file.

    Raises:
        BoardError: The rotation is incomplete. The message says which boards are missing.
        LinkError: The cluster is unreachable.
    """
    cluster = ClusterConfig.load(path)
    _remove_lost(cluster, lost)
    cluster.begin_secret_rotation()
    cluster.save(path)
    missing = {board.id for board in cluster.without_newest_secret(NODE)}
    if missing:
        # `board.node` is None until the board at that port has been identified.
        with Link.to(cluster) as link:
            rolling(
                link, [board for board in boards if board.node in (None, *missing)], on_progress
            )
        cluster = ClusterConfig.load(path)
        left = ", ".join(str(board.id) for board in cluster.without_newest_secret(NODE))
        if left:
            text = (
                "these boards do not have the new secret yet: %s. Until they do, all boards use"
                " the old one. Plug them in, and run this again. If one is permanently lost, add"
                " --lost NODE"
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
            "all boards have the new secret, but still use the old one: plug in the collector,"
            " and run this again"
        )
    if late:
        on_progress(
            "another collector still has the old secret: 'raftnow flash' gives it the new one"
        )
    cluster = cluster.with_next_secret()
    cluster.save(path)
    _wait_for_all(cluster, on_progress)


def _remove_lost(cluster, lost):
    """Remove the `lost` nodes from `cluster`.

    If one of them already has the new secret, that secret is compromised, and is discarded so that
    another is generated.
    """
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
        text = "nodes %s do not answer yet: they switch to the new secret once they are reachable"
        on_progress(text % ", ".join(map(str, sorted(silent))))
    else:
        on_progress("all boards use the new secret now, and reject the old one")
