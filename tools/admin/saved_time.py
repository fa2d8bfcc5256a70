"""Carrying the time of day over a command that may restart all nodes, which keep it only in RAM.

A node saves no time, because it cannot tell how long it was off.
"""

import contextlib
from collections.abc import Callable, Collection, Iterator
from os import PathLike
from pathlib import Path

from raftnow.client.config.cluster_config import NODE, ClusterConfig
from raftnow.client.config.time_of_day import NodeTime
from raftnow.client.connection.link import Link, LinkError
from raftnow.client.connection.tasks import complete
from raftnow.client.errors import UserError
from raftnow.client.operations import admin
from raftnow.client.operations.members import known_members
from raftnow.client.text.advice import command_line, in_brief
from raftnow.raft.wire.message import REMOVED
from raftnow.tools.admin import node_time

NOT_KEPT = "the time of day may be lost"
_BOOT_S = 15  # A node that has to search all channels finds its cluster within this time.


class SavedTime:
    """The time of day that the cluster behind `link` has now. It runs on with this host's clock.

    Raises:
        LinkError: No node answers.
    """

    def __init__(self, link: Link) -> None:
        unix_s = _ask_nodes(link)
        # None if the cluster does not know the time.
        self.offset_s = None if unix_s is None else unix_s - link.now_ms() / 1000

    def restore(self, link: Link) -> None:
        """Give the cluster its time back, if no node has one any more. Raises LinkError."""
        if self.offset_s is None:
            return
        try:
            complete(link.wait_node(_BOOT_S))
            # A battery node may be asleep again before it has passed its time on.
            if _ask_nodes(link, ignored=link.config.non_voters if link.config else ()) is None:
                complete(admin.set_time(link, _BOOT_S, self.offset_s + link.now_ms() / 1000))
        except LinkError as error:
            raise LinkError(f"{not_kept()} ({in_brief(str(error))})") from None


@contextlib.contextmanager
def keeping_the_time(path: str | PathLike[str], say: Callable[[str], object]) -> Iterator[None]:
    """Leave the cluster with its time of day however the `with` block ends, or else `say` so.

    The cluster file at `path` need not exist, and the block may change it.
    """
    saved = None
    cluster = ClusterConfig.load(path) if Path(path).exists() else None
    if cluster and may_run(cluster):
        try:
            with Link.to(cluster) as link:
                saved = take(link, cluster, say)
        except LinkError:
            say(no_answer())
    try:
        yield
    finally:
        if saved:
            give_back(saved, path, say)


def take(link: Link, cluster: ClusterConfig, say: Callable[[str], object]) -> SavedTime | None:
    """Return the cluster's time of day, or None. If it may have one that is lost, `say` so."""
    try:
        saved = SavedTime(link)
    except LinkError:
        say(no_answer())
        return None
    if saved.offset_s is not None:
        return saved
    # An unreachable node may run with another secret, and be the only one that knows the time.
    if cluster.node_ids - link.client.nodes.keys() - set(cluster.non_voters):
        say(f"not every node answers, so {not_kept()}")
    return None


def give_back(saved: SavedTime, path: str | PathLike[str], say: Callable[[str], object]) -> None:
    """Restore the time of day of the cluster whose file is at `path`, or `say` that it is lost."""
    try:
        with Link.to(ClusterConfig.load(path)) as link:
            saved.restore(link)
    except UserError:
        say(not_kept())


def may_run(cluster: ClusterConfig) -> bool:
    """Return False if the file shows that no node has been flashed yet."""
    return bool(cluster.initial_nodes) or any(b.role == NODE and b.is_ready for b in cluster.boards)


def _ask_nodes(link: Link, ignored: Collection[int] = ()) -> float | None:
    """Return the Unix time of any node, or None if none knows it. Raises LinkError."""
    complete(link.wait_connected())
    # One answer is not enough: a node that has just booted lacks the time for a few seconds.
    asked = link.listed_nodes | link.client.nodes.keys()
    answer = complete(node_time.ask(link, sorted(asked.difference(ignored))))
    if answer is None:
        raise LinkError("no node answers")
    if not isinstance(answer, NodeTime):
        # The cluster file may be an old copy, which lacks the only node that knows the time.
        members = {node for node, role in complete(known_members(link)).items() if role != REMOVED}
        with contextlib.suppress(LinkError):
            answer = complete(node_time.ask(link, sorted(members.difference(asked, ignored))))
    return answer.unix_s if isinstance(answer, NodeTime) else None


def not_kept() -> str:
    """Return the warning NOT_KEPT, with its remedy."""
    return f"{NOT_KEPT}: if you had set it, run {command_line('time set')} afterwards"


def no_answer() -> str:
    return f"no node answers, so {not_kept()}"
