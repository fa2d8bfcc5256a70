"""A pool of boards that may serve any cluster, and what must hold whatever the operator does.

    lost write       A committed write is lost only after a yes to a question that said so.
    foreign key      No key of one cluster appears in another.
    destroyed board  A destroyed board equals a new one, in all that raftnow keeps.
    unannounced      What a command did not announce is as before.
    saved store      Before a rebuild erases a board, the store is in its backup.
    rebuild          A rebuild keeps the boards' sections, the settings and the time of day. It
                     gives the new secret to the boards on USB alone, and leaves none of their
                     files. It runs no app or gateway on a store that is not restored, and leaves no
                     old majority running unless it is told to.

The checks tell clusters apart by their secrets, because the commands go by their ids.
"""

import json
from collections import defaultdict
from collections.abc import Callable, Collection
from random import Random
from typing import Any, Self

from raftnow.collector.bridge import Collector
from raftnow.firmware.apps import app_files, settings_files
from raftnow.firmware.flash import nvs
from raftnow.firmware.node.metadata import APP
from raftnow.firmware.store.kvstore import set_command
from raftnow.host_ui.client.config.cluster_config import ClusterConfig, fingerprint
from raftnow.host_ui.client.usb import cable, ports
from raftnow.raft.wire.message import COMMITTED, LEADER, REMOVED
from raftnow.tools import build
from raftnow.tools.app import packing
from raftnow.tools.boards import provision
from raftnow.tools.cli import apps
from tests.rigs.fuzz.deployment.deployment import Board, Deployment, DeploymentNode
from tests.rigs.fuzz.deployment.host import Host, Usb

SAVED = "meter.csv"  # A file that an app has saved.
# The aspects of a board that a command can change by USB.
FLASHED_APP = "flashed app"
PUSHED_APP = "pushed app"
SETTINGS = "settings"
FILES = "files"
JOURNAL = "journal"
IDENTITY = "cluster or node id"
EVERYTHING = frozenset({FLASHED_APP, PUSHED_APP, SETTINGS, FILES, JOURNAL, IDENTITY})
# Maps the name of each feature to the share of the runs that have it.
FEATURES = {"collector": 0.35, "gateway": 0.25, "battery": 0.35}
_SPARE_BOARDS = 1
_COMMIT_MS = 300
_WRITTEN = "of "  # The keys of the checks begin with this, and then name their cluster.


def config_of(board: Board) -> dict:
    """Return the flashed config of `board`, or {}."""
    return json.loads(board.files.contents.get(settings_files.FLASHED, b"{}"))


def cluster_of(board: Board) -> str:
    """Return the fingerprint of the cluster for which `board` is flashed, or ""."""
    return provision.fingerprint_on(config_of(board))


def cluster_in(file: ClusterConfig) -> str:
    """Return the fingerprint of the cluster of `file`."""
    return fingerprint(file.discovery_key)


def keys_of(node: DeploymentNode) -> set[str]:
    """Return the keys that the checks have written, in the store of `node`."""
    return {key for key, _ in node.running.state_machine.items() if key.startswith(_WRITTEN)}


def aspects_of(board: Board) -> dict[str, object]:
    """Return the state of `board`, by aspect."""
    config = config_of(board)
    numbers = board.identity.numbers
    pushed = numbers.get(nvs.SETTINGS)
    if settings_files.SETTINGS_FILE % pushed in board.files.contents:
        config = settings_files.merged(config, board.files, pushed)
    return {
        FLASHED_APP: board.files.contents.get(app_files.FLASHED),
        PUSHED_APP: numbers.get(nvs.APP),
        SETTINGS: settings_files.comparable(config),
        FILES: SAVED in board.files.contents,
        JOURNAL: _journal_of(board),
        IDENTITY: [cluster_of(board), config.get("id")],
    }


def leftovers_on(board: Board) -> list[str]:
    """Return what tells `board` from a new one that has only the firmware."""
    files = [name for name in board.files.contents if "/" + name not in build.start_files()]
    integers = [name for name, value in vars(board.identity.numbers)["_numbers"].items() if value]
    flags = {"joined": board.identity.joined, JOURNAL: _journal_of(board)}
    return files + integers + [name for name, is_set in flags.items() if is_set]


def _journal_of(board: Board) -> bytes:
    return bytes(board.node.storage.image) if board.node else b""


class BoardPool(Deployment):
    """A cluster of `voters` nodes with some FEATURES, and a blank board. All are in one room.

    A board keeps its place in the world for good, so `node.id` need not be its node id.
    """

    restart_reasons = "settings", "requested by a client"

    def __init__(
        self, seed: int, voters: int, features: Collection[str] = (), **options: Any
    ) -> None:
        super().__init__(seed, voters, list(features), is_checked=False, **options)
        self.world.own_app = {}
        self.boards += [self.new_board() for _ in range(_SPARE_BOARDS)]
        if "collector" in features:
            self.boards.append(self.collector)
        # {cluster: the keys that it has committed, and must still have}
        self._committed: dict[str, set[str]] = defaultdict(set)
        # {cluster: the keys of the backup from which it was rebuilt}
        self._inherited: dict[str, set[str]] = defaultdict(set)
        self._writes = 0

    def _new_file(self, voters: int) -> ClusterConfig:
        file = super()._new_file(voters)
        file.host = ""
        if "collector" not in self.features:
            file.boards = [entry for entry in file.boards if entry.id]
        return file

    def _set_up_router(self, random: Random) -> None:
        """Put a flawless router on the first channel, where the host hears all clusters."""
        self.wifi.broker.channel = self.first_file.channel

    def new_node(self, settings: dict) -> DeploymentNode:
        return self.world.add_node(len(self.world.nodes) + 1, voters=[])

    def erase_journal(self, board: Board) -> None:
        if board.node:
            board.node.wipe()

    def running(self, cluster: str) -> list[DeploymentNode]:
        """Return the running nodes of `cluster`."""
        return [node for node in self.world.alive() if cluster_of(node.board) == cluster]

    def leader_of(self, cluster: str) -> DeploymentNode | None:
        leaders = [node for node in self.running(cluster) if node.raft.role == LEADER]
        return max(leaders, key=lambda node: node.raft.term, default=None)

    def agreed_state(self, cluster: str) -> tuple[set[int], int] | None:
        """Return (the members, the pushed app) according to the leader, or None without one."""
        leader = self.leader_of(cluster)
        if leader is None or not leader.running.replica.is_current():
            return None
        members = leader.raft.configuration.members
        ids = {member for member, _, role, _ in members if role != REMOVED}
        return ids, leader.running.replica.metadata()[APP]

    def knowing_the_time(self, cluster: str) -> list[DeploymentNode]:
        return [node for node in self.running(cluster) if node.time_of_day.unix_ms()]

    def write_and_check(self) -> None:
        """Write a new key through each leader. Check "lost write" and "foreign key"."""
        world = self.world
        writes = []
        for node in world.alive():
            if node.raft.role == LEADER:
                self._writes += 1
                key = f"{_WRITTEN}{cluster_of(node.board)} {self._writes:03}"
                writes.append((node, key, world.propose(node.id, set_command(key, 1))))
        world.run(_COMMIT_MS)

        for node, key, proposal in writes:
            if proposal.code == COMMITTED and node.alive:
                committed = self._committed[cluster_of(node.board)]
                if lost := committed - keys_of(node):
                    facts = f"the leader on board {node.board.mac} lacks {sorted(lost)}"
                    raise world.violation("lost write", facts)
                committed.add(key)
        for node in world.alive():
            cluster = cluster_of(node.board)
            written = keys_of(node) - self._inherited[cluster]
            if foreign := [key for key in written if not key.startswith(_WRITTEN + cluster)]:
                facts = f"board {node.board.mac} of {cluster} has {sorted(foreign)}"
                raise world.violation("foreign key", facts)

    def inherit(self, cluster: str, keys: set[str], is_restored: bool) -> None:
        """Allow the rebuilt `cluster` the `keys` of its backup. If `is_restored`, demand them."""
        self._inherited[cluster] = keys
        if is_restored:
            self._committed[cluster] |= keys

    def excuse_lost_copies(self) -> None:
        """The operator has agreed to lose copies. So forget the writes of which no copy is left."""
        for cluster, keys in self._committed.items():
            journals = [_journal_of(each) for each in self.boards if cluster_of(each) == cluster]
            keys -= {key for key in keys if all(key.encode() not in each for each in journals)}


class WatchedUsb(Usb):
    """A Usb that notes in `changed` which aspects of its board change while it is stopped."""

    changed: set[str]

    def __enter__(self) -> Self:
        super().__enter__()
        self._before = aspects_of(self._board)
        return self

    def restart(self) -> None:
        after = aspects_of(self._board)
        self.changed |= {name for name in after if after[name] != self._before[name]}
        super().restart()


class ProvisioningHost(Host):
    """A host that reaches each cluster as through a node's cable.

    Attributes:
        changed: {MAC address: the aspects of that board that commands have changed}.
        before_erase: Is called before a command erases a board through its bootloader.
    """

    def __init__(self, pool: BoardPool) -> None:
        self.changed: dict[str, set[str]] = defaultdict(set)
        self.before_erase: Callable[[], object] = lambda: None
        super().__init__(pool)

    def usb(self, mac: str) -> Any:
        usb = WatchedUsb(self._deployment, self._board_at(mac), self._check_cable)
        usb.changed = self.changed[mac]
        return usb

    def erase(self, board: Board) -> None:
        self.before_erase()
        self.changed[board.mac] |= EVERYTHING
        super().erase(board)

    def _new_collector(self, udp: object, cluster: ClusterConfig) -> Collector:
        return Collector(self._radio, udp, cluster.discovery_key, None, self._random.randbytes)

    def _replacements(self) -> list[tuple[object, dict[str, Any]]]:
        load = packing.load

        def load_source(path: Any, is_source: bool = True) -> packing.PackedApp:
            """Simulated nodes run source code."""
            return load(path, True)

        return [
            *super()._replacements(),
            (ports, {"_system_ports": list}),
            (cable, {"find_nodes": lambda *_: {}}),
            (packing, {"load": load_source}),
            (apps, {"load": load_source}),
        ]
