"""Rotation of the cluster secret after a theft: `raftnow cluster rotate-secret --stolen`.

A thief can push an app that reads the new secret from a node that has both secrets. So the cluster
file changes to the new secret at once. Each board loses its files, and gets only the new secret
(tools.boards.flash). Raft sees a partition between the nodes with the old secret and the nodes with
the new secret. Only the last step needs a leader.

A board is locked out by deleting it from the file, so that it never gets the new secret. Boards
are told apart by their MAC addresses, because a replacement may have a stolen node's id and name.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from os import PathLike

from raftnow.firmware.node.admin import ADMIN_CONFIGURE, ADMIN_RUN
from raftnow.host_ui.client import admin
from raftnow.host_ui.client.cluster_config import COLLECTOR, NODE, BoardEntry, ClusterConfig
from raftnow.host_ui.client.link import Link, LinkError
from raftnow.host_ui.client.usb.ports import Port
from raftnow.tools.boards import BoardError, Reporter
from raftnow.tools.boards.flash import Flasher
from raftnow.tools.boards.secret_rotation import how_to_reach
from raftnow.tools.boards.update import LEADER_S
from raftnow.tools.cluster.removal import remove_member


def lock_out(
    path: str | PathLike,
    ports: Sequence[Port],
    reporter: Reporter,
    is_stolen: Callable[[BoardEntry], bool],
) -> None:
    """Lock stolen boards out, by giving all other boards a new secret over USB.

    A later call continues an unfinished rotation. Nothing changes until the user has confirmed.

    Args:
        path: The cluster file.
        ports: The boards that are plugged in.
        reporter: Shows the progress, and asks before any files are deleted.
        is_stolen: Called for each board that is not plugged in. True locks that board out.

    Raises:
        BoardError: The user has declined, or the rotation is incomplete. The message says why.
    """
    cluster = ClusterConfig.load(path)
    flasher = Flasher(path, reporter)
    plugged = {}
    for port in ports:
        try:
            plugged[flasher.mac_at(port)] = port
        except BoardError as error:
            reporter.info(port.name, str(error))  # The device might not be a board at all.
    stolen = [board for board in cluster.boards if board.chip not in plugged and is_stolen(board)]
    cluster = _exclude_stolen(cluster, stolen)
    if not any(board.role == NODE for board in cluster.boards):
        raise BoardError("no node would be left, so nothing was changed: plug in your nodes")

    # Get the user's consent before changing the cluster file or any board.
    if pending := _boards_with_old_secret(cluster):
        flasher.confirm_deletion(pending)
    cluster.save(path)
    for board in pending:
        if board.chip in plugged:
            flasher.update(plugged[board.chip])

    cluster = ClusterConfig.load(path)
    # The rotation is complete only when no board in the file has the old secret.
    if left := ", ".join(board.label for board in _boards_with_old_secret(cluster)):
        raise BoardError(
            f"these boards do not have the new secret yet: {left}. Plug them in, and run"
            " 'raftnow cluster rotate-secret'. To lock one of them out, add --stolen"
        )

    _undo_what_a_thief_has_committed(cluster)
    replace(cluster, is_compromised=False).save(path)
    text = "all boards use the new secret now. Flash or push your app, and check the store"
    reporter.info(cluster.name, text)


def _boards_with_old_secret(cluster: ClusterConfig) -> list[BoardEntry]:
    return cluster.without_newest_secret(NODE) + cluster.without_newest_secret(COLLECTOR)


def _exclude_stolen(cluster: ClusterConfig, stolen: list[BoardEntry]) -> ClusterConfig:
    """Return `cluster` without the `stolen` boards, and with a secret that none of them has."""
    cluster = replace(cluster, boards=[board for board in cluster.boards if board not in stolen])
    is_leaked = any(board.secret_number == cluster.secret_number for board in stolen)
    if cluster.is_compromised and not is_leaked:
        # An earlier run has made a new secret, and no stolen board has received it.
        return cluster

    # If a rotation is unfinished, a thief may know its `next_secret` too. So first complete that
    # rotation in the file.
    if cluster.next_secret:
        cluster = cluster.with_next_secret()

    # Make a fresh secret, and switch to it at once.
    cluster.begin_secret_rotation()
    cluster = cluster.with_next_secret()
    # A thief may have raised the settings' revision to its limit, so restart it at 0. This is safe
    # because the lock-out discards the pushed settings of every board.
    return replace(cluster, is_compromised=True, revision=0)


def _undo_what_a_thief_has_committed(cluster: ClusterConfig) -> None:
    """Switch the cluster back to the flashed app and settings.

    Also remove each member that the cluster file does not list.
    """
    try:
        with Link.to(cluster) as link:
            for operation in (ADMIN_RUN, ADMIN_CONFIGURE):
                # The number 0 selects the flashed app or settings in place of any pushed version.
                admin.request(link, operation, 0, LEADER_S)
            for node_id in link.current_members().keys() - cluster.node_ids:
                remove_member(link, node_id)
    except LinkError as error:
        raise BoardError(
            f"all boards have the new secret, but: {error}. {how_to_reach(cluster)}. If half of"
            " the voters or more are gone, run 'raftnow cluster recover'. Then finish with"
            " 'raftnow cluster rotate-secret'"
        ) from None
