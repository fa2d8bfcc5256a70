"""How a board relates to the cluster file.

The file may be an old copy, and a board may have served elsewhere since the file listed it. So the
board's own config decides whose board it is.
"""

import enum

from raftnow.client.config.chip_id import chip_id_of
from raftnow.client.config.cluster_config import ClusterConfig, fingerprint
from raftnow.raft.wire.message import REMOVED
from raftnow.tools.flasher.planner.facts import ClusterObservation, PluggedBoard


class Relation(enum.Enum):
    """What a board is to a cluster file."""

    BLANK = enum.auto()  # It has no config, or none that can be read yet.
    MEMBER = enum.auto()
    NEWER = enum.auto()  # It belongs to this cluster, but has a `contradiction`.
    REMOVED = enum.auto()  # It is NEWER by the file, but `was_removed` knows better.
    LEFT_OVER = enum.auto()  # It has missed the rebuild that made this file.
    FOREIGN = enum.auto()  # Its cluster has another name and another id.
    # Its cluster has this name and another id, so it may have been rebuilt from this one.
    SUCCESSOR = enum.auto()

    @property
    def is_ours(self) -> bool:
        """Whether the board's config has the cluster's id."""
        return self in (Relation.MEMBER, Relation.NEWER, Relation.REMOVED)


def relation_of(board: PluggedBoard, cluster: ClusterConfig) -> Relation:
    """Return how `board` relates to the file of `cluster`."""
    if board.config is None:
        return Relation.BLANK
    if board.config.belongs_to(cluster):
        return Relation.NEWER if contradiction(board, cluster) else Relation.MEMBER
    if board.config.cluster_name != cluster.name:
        return Relation.FOREIGN
    # A rebuild lists every board as not ready, until that board has got its new config.
    entry = cluster.entry_of(board.mac)
    return Relation.LEFT_OVER if entry and not entry.is_ready else Relation.SUCCESSOR


def was_removed(board: PluggedBoard, observed: ClusterObservation) -> bool:
    """Return whether `board` has been a node of the cluster, but the leader's list lacks it."""
    if not (board.config and board.has_joined and observed.leaders_list):
        return False
    chip_ids = 0, chip_id_of(bytes.fromhex(board.mac))  # 0 if unknown
    ids = [m.id for m in observed.leaders_list if m.role != REMOVED and m.chip_id in chip_ids]
    return board.config.node_id not in ids


def contradiction(board: PluggedBoard, cluster: ClusterConfig) -> str:
    """Return a phrase that says how a board of `cluster` contradicts its file, or ""."""
    config = board.config
    assert config is not None
    entry = cluster.entry_of(board.mac)
    if entry is None:
        what = f"node {config.node_id}" if config.node_id else "a collector"
        return f"is not in it, but is {what} of this cluster"
    if config.node_id != entry.id:
        return f"is not {entry.label}"
    if config.fingerprint != fingerprint(cluster.discovery_key):
        return "has another secret"
    if config.cluster_name != cluster.name:
        return f"knows this cluster by the name {config.cluster_name}"
    if config.revision > cluster.revision:
        return "has newer settings"
    if config.token_base > cluster.token_base:
        return f"has token_base = {config.token_base}, which belongs under [state]"
    return ""
