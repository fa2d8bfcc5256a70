"""`raftnow.connect()`: finds a cluster, and connects a script on the host to its store."""

import contextlib
import os
from collections.abc import AsyncIterator
from pathlib import Path

from raftnow.client.config.cluster_config import PATH, ClusterConfig, check_owner
from raftnow.client.connection.connection import Connection
from raftnow.client.connection.link import TICK_S, Link
from raftnow.client.connection.loop_runner import LoopRunner
from raftnow.client.errors import UserError
from raftnow.client.operations.naming import resolve_node
from raftnow.client.running_demo import CLUSTER_FILE, is_running
from raftnow.client.text.advice import command_line
from raftnow.firmware.api.errors import Unavailable


def nearest_cluster_file() -> Path:
    """Return cluster.toml in the current folder or its nearest ancestor. It may not exist.

    Raises:
        ClusterError: The file belongs to another user, who may have planted it, as in /tmp. It is
            not skipped: if sudo has created it, that would bootstrap a second cluster.
    """
    here = Path.cwd()
    for folder in (here, *here.parents):
        if (folder / PATH).exists():
            check_owner(folder / PATH, "name the file that you mean, with --cluster or in connect")
            return folder / PATH
    return PATH


def _chosen_file(cluster_file: str | os.PathLike[str] | None, demo: bool) -> Path:
    """Return the cluster file to use. The arguments and errors are documented in `connect`."""
    if demo:
        if cluster_file:
            raise ValueError("pass either a cluster file or demo=True, not both")
        if not is_running(CLUSTER_FILE):
            raise Unavailable("no demo is running: start 'raftnow demo' first")
        return CLUSTER_FILE
    if not cluster_file and not nearest_cluster_file().exists():
        raise Unavailable(
            f"there is no {PATH} in this folder or above: run {command_line('flash')}, name the"
            " file, or use connect(demo=True) for the demo"
        )
    return Path(cluster_file or nearest_cluster_file())


@contextlib.asynccontextmanager
async def connect(
    cluster_file: str | os.PathLike[str] | None = None,
    *,
    demo: bool = False,
    timeout: float = 10,
    node: int | str | None = None,
) -> AsyncIterator[Connection]:
    """Connect to the store of a cluster. This function is not available on a board.

        async with raftnow.connect() as cluster:
            await cluster.set("lamp", True)

    Args:
        cluster_file: The path of the cluster file. By default, cluster.toml is looked for in the
            current folder and then in the folders above it, even while a demo is running.
        demo: Connect to the running demo instead.
        timeout: How many seconds to wait for the cluster, when connecting and in each later call.
        node: The id or name of the only node to use. By default, calls go to the leader, and to
            another node if the leader fails.

    Raises:
        Unavailable: There is no cluster file, or no node answers. The message says what to check.
        ValueError: No node has that name, or both `cluster_file` and `demo` are given.
    """
    with contextlib.ExitStack() as stack:
        try:
            cluster = ClusterConfig.load(_chosen_file(cluster_file, demo))
            link = stack.enter_context(Link.to(cluster))
            # Connect first, because resolving a name fails if no node responds.
            await Connection(link, timeout).open()
            runner = LoopRunner(link)
            node_id = None if node is None else await runner.run(resolve_node(link, node), TICK_S)
        except UserError as error:
            raise Unavailable(str(error)) from None
        yield stack.enter_context(contextlib.closing(Connection(link, timeout, node_id)))
