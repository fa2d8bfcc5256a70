"""The planner's rules for the cluster file: roles, node ids, initial nodes and configs.

The functions change only the ClusterConfig that they are given.
"""

from collections.abc import Collection, Sequence
from dataclasses import replace

from raftnow.client.config.board_config import CollectorConfig, NodeConfig
from raftnow.client.config.cluster_config import NODE, BoardEntry, ClusterConfig, check_size
from raftnow.firmware.config import ConfigError
from raftnow.raft.wire.message import FIRST_CLIENT_ID
from raftnow.tools.flasher import Refusal
from raftnow.tools.flasher.advice import option
from raftnow.tools.flasher.planner.facts import Options, PluggedBoard, Survey


def own_id(board: PluggedBoard, cluster: ClusterConfig) -> int | None:
    """Return the id that `board` has in `cluster`: 0 for a collector, None for a non-member."""
    if board.config and board.config.belongs_to(cluster):
        return board.config.node_id
    return None


def register(
    cluster: ClusterConfig, boards: Sequence[PluggedBoard], survey: Survey, options: Options
) -> None:
    """Record `boards` and `options` in `cluster`, which is the surveyed cluster or its successor.

    Raises:
        Refusal: A board would reject its config.
    """
    if options.bytes_max is not None:
        cluster.settings["bytes_max"] = options.bytes_max
    nodes_before = cluster.node_ids
    _add_entries(cluster, boards, survey, options.role)

    models = {board.mac: board.model for board in boards}
    plugged = [entry for entry in cluster.boards if entry.mac in models]
    for entry in plugged:
        entry.model = models[entry.mac]

    nodes = [entry for entry in plugged if entry.role == NODE]
    if options.name and len(nodes) > 1:
        raise Refusal(
            "a name is for one node: plug in only its board, or choose it with"
            f" {option('--port', 'PORT')}"
        )
    for entry in nodes:
        if options.name is not None:
            entry.name = options.name
        if options.vote is not None:
            entry.vote = options.vote
        if options.vote:
            entry.may_be_offline = False
        if options.may_be_offline:
            entry.vote = False
            entry.may_be_offline = True

    try:
        if cluster.node_ids - nodes_before:
            check_size(len(cluster.node_ids))
        cluster.validate()
    except ConfigError as error:
        raise Refusal(f"{survey.path}: {error}") from None


def _add_entries(
    cluster: ClusterConfig, boards: Sequence[PluggedBoard], survey: Survey, wanted_role: str | None
) -> None:
    """Give each new board an entry. A board that changes its role gets a new one too."""
    listed_ids = {entry.id for entry in cluster.boards}
    # A node that the file lacks keeps its id if that is free. A new id would leave a dead member.
    kept_ids: dict[str, int] = {}
    for board in boards:
        node = own_id(board, survey.cluster)
        if node and not cluster.entry_of(board.mac) and node not in listed_ids:
            kept_ids[board.mac] = node
            listed_ids.add(node)

    # The file may be an old copy, so the ids of the running cluster are taken too.
    used_ids = listed_ids | set(cluster.initial_nodes) | survey.observed.members
    free_ids = (number for number in range(1, FIRST_CLIENT_ID) if number not in used_ids)
    for board in boards:
        old = cluster.entry_of(board.mac)
        role = wanted_role or _present_role(board, survey.cluster)
        if old and old.role == role:
            continue
        entry = BoardEntry(board.mac, role, 0)  # A collector has no node id.
        if role == NODE:
            entry.id = kept_ids.get(board.mac) or next(free_ids)
        if old:
            cluster.boards.remove(old)
            entry = replace(entry, image=old.image, **old.settings)
        cluster.boards.append(entry)


def _present_role(board: PluggedBoard, cluster: ClusterConfig) -> str:
    if entry := cluster.entry_of(board.mac):
        return entry.role
    return board.config.role if board.config and board.config.belongs_to(cluster) else NODE


def bootstrap(cluster: ClusterConfig, booted: Collection[str]) -> None:
    """If `cluster` has no initial nodes, choose those among `booted` (addresses) that may vote.

    Only a board that has booted becomes an initial node, because the others would wait for it
    forever.
    """
    voters = [entry for entry in cluster.boards if entry.role == NODE and entry.vote]
    initial_nodes = [entry.id for entry in voters if entry.mac in booted]
    if initial_nodes and not cluster.initial_nodes:
        cluster.begin(initial_nodes)


def enroll(
    cluster: ClusterConfig, board: PluggedBoard, has_joined: bool
) -> NodeConfig | CollectorConfig:
    """Note in `cluster` whether the registered `board` was erased, and return its new config.

    `has_joined` says whether the board has been a member since its journal was last erased.
    """
    entry = cluster.entry_of(board.mac)
    assert entry is not None
    if entry.role != NODE:
        return cluster.collector_config(entry.mac)

    config = cluster.node_config(entry.id)
    old = board.config if own_id(board, cluster) == entry.id else None
    if old is None:
        entry.was_erased |= entry.is_ready
    elif config["voters"] and not old.is_initial_node:
        # The board was erased, and flashed again with another copy of the file.
        entry.was_erased = True

    if entry.was_erased:
        # An erased node has forgotten its votes and its log. Without a list of initial voters, it
        # cannot bootstrap the cluster again, and has to rejoin.
        config["voters"] = []
    if old and has_joined and old.voters is not None:
        config["voters"] = old.voters
    return config
