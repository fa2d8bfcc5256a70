"""Gives a running cluster a new key, by USB, one board after another. The cluster keeps working.

1. Each board gets the new key beside the old one. All boards still use the old one.
2. The collector comes last, and uses the new key. Boards that hear it delete the old key, and so do
   the boards that hear them (firmware.membership.rekey).
3. The old key is deleted from the cluster file. Programs that run read the new one from there.

The file says which board has which key, so this can be stopped and called again.
"""

from raftnow.firmware.config import ROLES
from raftnow.host_ui.client.cluster import Cluster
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


def change_key(path, boards, say, lost=()):
    """Give a new key to `boards` (see tools.boards.update.rolling). When all boards in the cluster
    file `path` have it, they stop using the old one. `say(text)` is called at each step.

    `lost`: ids of boards that are gone for good; they are removed from the file. Raises BoardError,
    which says what is missing, and LinkError.
    """
    cluster = Cluster.load(path)
    _give_up(cluster, lost)
    cluster.begin_key_change()
    cluster.save(path)
    missing = {board.id for board in cluster.without_newest_key(NODE)}
    if missing:
        # `node` is None if we do not know yet which board is at this port.
        with Link.to(cluster) as link:
            rolling(link, [board for board in boards if board.node in (None, *missing)], say)
        cluster = Cluster.load(path)
        left = ", ".join(str(board.id) for board in cluster.without_newest_key(NODE))
        if left:
            text = (
                "these boards do not have the new key yet: %s. Until then, all boards use the old"
                " one. Plug them in, and run this again. If one is gone for good, add --lost NUMBER"
            )
            raise BoardError(text % left)
    if cluster.without_newest_key(COLLECTOR):
        for board in boards:
            if not board.node:
                board.install()
        cluster = Cluster.load(path)
    late = cluster.without_newest_key(COLLECTOR)
    if len(late) == len([board for board in cluster.boards if board.role == COLLECTOR]):
        raise BoardError(
            "all boards have the new key, but still use the old one: plug in the collector, and run"
            " this again"
        )
    if late:
        say("another collector still has the old key: 'raftnow flash' gives it the new one")
    cluster = cluster.with_next_key()
    cluster.save(path)
    _wait_for_all(cluster, say)


def _give_up(cluster, lost):
    """Remove the boards `lost` from the file. If one of them has the new key already, a thief could
    read it: then another new key is made."""
    gone = [board for board in cluster.boards if board.id and board.id in lost]
    if not gone:
        return
    with Link.to(cluster) as link:
        voters = [node for node, role in link.members().items() if role == VOTER]
    left = set(voters) - set(lost)
    if len(left) <= len(voters) // 2:
        text = "with %d of %d voters, there could be no leader: first remove the lost boards with"
        raise BoardError(text % (len(left), len(voters)) + " 'raftnow cluster remove'")
    newest = cluster.newest_key_number
    cluster.boards = [board for board in cluster.boards if board not in gone]
    if cluster.next_key and newest in [board.key_number for board in gone]:
        cluster.next_key = b""
        for board in cluster.boards:
            if board.key_number == newest:
                board.key_number = cluster.key_number


def _wait_for_all(cluster, say):
    """Wait until each board uses the new key."""
    nodes = {board.id for board in cluster.boards if board.role == NODE}
    try:
        with Link.to(cluster) as link:
            link.run(lambda: nodes <= link.client.nodes.keys(), BACK_S)
            silent = nodes - link.client.nodes.keys()
    except LinkError:
        text = "all boards have the new key. %s; then run 'raftnow status'"
        say(text % _REACHED_AGAIN[cluster.link])
        return
    if silent:
        text = "nodes %s do not answer yet: they change to the new key when they hear the others"
        say(text % ", ".join(map(str, sorted(silent))))
    else:
        say("all boards use the new key now, and refuse the old one")
