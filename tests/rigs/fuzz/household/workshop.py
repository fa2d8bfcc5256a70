"""A workshop: boards that may serve any cluster, and what must hold whatever the owner does.

    lost write       A committed write is lost only after a yes to a question that said so.
    foreign key      No key of one cluster appears in another.
    destroyed board  A destroyed board equals a new one, in all that raftnow keeps.
    unannounced      What a command did not announce is as before.

The checks tell clusters apart by their names, because the commands go by their ids.
"""

import json
from collections import defaultdict
from typing import Any, Self

from raftnow.collector.bridge import Collector
from raftnow.firmware.apps import app_files, settings_files
from raftnow.firmware.flash import nvs
from raftnow.firmware.node.metadata import APP
from raftnow.firmware.store.kvstore import set_command
from raftnow.host_ui.client.config.cluster_config import ClusterConfig
from raftnow.host_ui.client.usb import cable, ports
from raftnow.raft.wire.message import COMMITTED, LEADER, REMOVED
from raftnow.tools import build
from raftnow.tools.app import packing
from raftnow.tools.cli import apps
from tests.rigs.fuzz.household.host import Host, Usb
from tests.rigs.fuzz.household.house import Board, House, HouseNode

SAVED = "meter.csv"  # A file that an app has saved.
# The aspects of a board that a command can change by USB.
FLASHED_APP = "flashed app"
PUSHED_APP = "pushed app"
SETTINGS = "settings"
FILES = "files"
JOURNAL = "journal"
IDENTITY = "cluster, node id or generation"
EVERYTHING = frozenset({FLASHED_APP, PUSHED_APP, SETTINGS, FILES, JOURNAL, IDENTITY})
_SPARE_BOARDS = 1
_COMMIT_MS = 300
_WRITTEN = "of "  # The keys of the checks begin with this, and the name of their cluster.


def config_of(board: Board) -> dict:
    """Return the flashed config of `board`, or {}."""
    return json.loads(board.files.contents.get(settings_files.FLASHED, b"{}"))


def cluster_of(board: Board) -> str:
    """Return the name of the cluster for which `board` is flashed, or ""."""
    return config_of(board).get("cluster", "")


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
        IDENTITY: [
            config.get("cluster"),
            config.get("id"),
            # Before it joins, a board has nothing that another generation could cost it.
            config.get("generation") if board.identity.joined else None,
        ],
    }


def leftovers_on(board: Board) -> list[str]:
    """Return what tells `board` from a new one that has only the firmware."""
    files = [name for name in board.files.contents if "/" + name not in build.start_files()]
    integers = [name for name, value in vars(board.identity.numbers)["_numbers"].items() if value]
    flags = {"joined": board.identity.joined, JOURNAL: _journal_of(board)}
    return files + integers + [name for name, is_set in flags.items() if is_set]


def _journal_of(board: Board) -> bytes:
    return bytes(board.node.storage.image) if board.node else b""


class Workshop(House):
    """A cluster of `voters` nodes without a collector, and a blank board. All are in one room.

    A board keeps its place in the world for good, so `node.id` need not be its node id.
    """

    restart_reasons = "settings", "requested by a client"

    def __init__(self, seed: int, voters: int, **options: Any) -> None:
        super().__init__(seed, voters, [], is_checked=False, **options)
        self.world.own_app = {}
        self.boards += [self.new_board() for _ in range(_SPARE_BOARDS)]
        # {name of a cluster: the keys that it has committed, and must still have}
        self._committed: dict[str, set[str]] = defaultdict(set)
        self._writes = 0

    def _new_file(self, voters: int) -> ClusterConfig:
        file = super()._new_file(voters)
        file.host = ""
        file.boards = [entry for entry in file.boards if entry.id]
        return file

    def new_node(self, settings: dict) -> HouseNode:
        return self.world.add_node(len(self.world.nodes) + 1, voters=[])

    def erase_journal(self, board: Board) -> None:
        if board.node:
            board.node.wipe()

    def running(self, cluster: str) -> list[HouseNode]:
        """Return the running nodes of the cluster with this name."""
        return [node for node in self.world.alive() if node.config.cluster == cluster]

    def leader_of(self, cluster: str) -> HouseNode | None:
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

    def knowing_the_time(self, cluster: str) -> list[HouseNode]:
        return [node for node in self.running(cluster) if node.time_of_day.unix_ms()]

    def write_and_check(self) -> None:
        """Write a new key through each leader. Check "lost write" and "foreign key"."""
        world = self.world
        writes = []
        for node in world.alive():
            if node.raft.role == LEADER:
                self._writes += 1
                key = f"{_WRITTEN}{node.config.cluster} {self._writes:03}"
                writes.append((node, key, world.propose(node.id, set_command(key, 1))))
        world.run(_COMMIT_MS)

        for node, key, proposal in writes:
            if proposal.code == COMMITTED and node.alive:
                committed = self._committed[node.config.cluster]
                if lost := committed - _keys_of(node):
                    facts = f"the leader on board {node.board.mac} lacks {sorted(lost)}"
                    raise world.violation("lost write", facts)
                committed.add(key)
        for node in world.alive():
            own = f"{_WRITTEN}{node.config.cluster} "
            if foreign := [key for key in _keys_of(node) if not key.startswith(own)]:
                facts = f"board {node.board.mac} of {node.config.cluster} has {sorted(foreign)}"
                raise world.violation("foreign key", facts)

    def excuse_lost_copies(self) -> None:
        """The owner has agreed to lose copies. So forget the writes of which no copy is left."""
        for cluster, keys in self._committed.items():
            journals = [_journal_of(each) for each in self.boards if cluster_of(each) == cluster]
            keys -= {key for key in keys if all(key.encode() not in each for each in journals)}


def _keys_of(node: HouseNode) -> set[str]:
    return {key for key, _ in node.running.state_machine.items() if key.startswith(_WRITTEN)}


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


class WorkshopHost(Host):
    """A host that reaches each cluster as through a node's cable.

    Attributes:
        changed: {MAC address: the aspects of that board that commands have changed}.
    """

    def __init__(self, workshop: Workshop) -> None:
        self.changed: dict[str, set[str]] = defaultdict(set)
        super().__init__(workshop)

    def usb(self, mac: str) -> Any:
        board = next(board for board in self._house.boards_ever if board.mac == mac)
        usb = WatchedUsb(self._house, board, self._check_cable)
        usb.changed = self.changed[mac]
        return usb

    def _new_collector(self, udp: object, cluster: ClusterConfig) -> Collector:
        return Collector(self._radio, udp, cluster.discovery_key, (), self._random.randbytes)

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
