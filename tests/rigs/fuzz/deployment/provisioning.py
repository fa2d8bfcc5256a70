"""A pool of boards that may serve any cluster, and what must hold whatever the operator does.

    lost write       A committed write is lost only after a yes to a question that said so.
    foreign key      No key of one cluster appears in another.
    destroyed board  A destroyed board is blank.
    unannounced      What a command did not announce is as before.
                     A command that says "nothing was changed" has changed no board and no file.
    saved store      After each command, finished or not, every committed write is on a board or in
                     the folder `saved`. Before a rebuild erases a board, they are in its backup.
    rebuild          A rebuild keeps every acknowledged write that a plugged board has, and each key
                     that has yet to expire, with its timer. It saves the files of these boards. It
                     keeps the boards' sections, the settings, the channel and the time
                     of day. It gives the new secret to the boards on USB alone, and leaves none of
                     their files. It runs no app or gateway on a store that is not restored, and
                     leaves no old majority running unless it is told to.
    fencing token    A rebuilt cluster's tokens are higher than all those of the clusters before it,
                     and all its nodes add the same base.
    advice           The advice of a command that fails leads to its aim: see advice.py.
                     Each command line that is printed names the file of the command that prints it.

The checks tell clusters apart by their secrets, because the commands go by their ids.
"""

import json
from collections import defaultdict
from collections.abc import Collection
from pathlib import Path
from random import Random
from typing import Any

from raftnow.client.config.cluster_config import ClusterConfig, fingerprint
from raftnow.client.usb import ports
from raftnow.collector.bridge import Collector
from raftnow.firmware.apps import app_files, settings_files
from raftnow.firmware.auth import cluster_hash
from raftnow.firmware.flash import nvs
from raftnow.firmware.node.metadata import APP
from raftnow.firmware.services.expiry import with_ttl
from raftnow.firmware.store.encoding import LOCK
from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.wire.message import COMMITTED, LEADER, REMOVED
from raftnow.tools.admin import upload
from raftnow.tools.app import packing
from raftnow.tools.flasher import installation
from raftnow.tools.flasher.saved import decode_journal
from raftnow.tools.sim.collector_radio import CollectorRadio
from raftnow.tools.sim.observer import Proposal
from tests.rigs.fuzz.deployment.deployment import Board, Deployment, DeploymentNode
from tests.rigs.fuzz.deployment.host import Host
from tests.rigs.fuzz.deployment.usb import journal_partition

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
_LOCK_TTL_MS = 2000
_AWAKE_MS = 2000
_ASLEEP_MS = 20_000
_WRITTEN = "of "  # The keys of the checks begin with this, and then name their cluster.
EXPIRES = " ttl"  # The keys that end with this have a TTL, which outlasts the run.
_TTL_S = 14 * 24 * 3600


def config_of(board: Board) -> dict:
    """Return the flashed config of `board`, or {}."""
    return json.loads(board.files.contents.get(settings_files.FLASHED, b"{}"))


def cluster_of(board: Board) -> str:
    """Return the fingerprint of the cluster for which `board` is flashed, or ""."""
    return installation.fingerprint_on(config_of(board))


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
    """Return what tells `board` from a blank one."""
    files = list(board.files.contents)
    integers = [name for name, value in vars(board.identity.numbers)["_numbers"].items() if value]
    flags = {"joined": board.identity.joined, JOURNAL: _journal_of(board)}
    return files + integers + [name for name, is_set in flags.items() if is_set]


def _journal_of(board: Board) -> bytes:
    return bytes(board.node.storage.image) if board.node else b""


def _keys_on(board: Board) -> set[str]:
    """Return the keys in the journal of `board`, even if a snapshot's records split them."""
    return set(decode_journal(journal_partition(board)).values)


class BoardPool(Deployment):
    """A cluster of `voters` nodes with some FEATURES, and a blank board. All are in one room.

    A board keeps its place in the world for good, so `node.id` need not be its node id.

    Attributes:
        lets_sleep: Whether the board on a battery sleeps most of the time, unless it may vote.
    """

    restart_reasons = "settings", "requested by a client"
    lets_sleep = False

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
        self._ever_committed: set[str] = set()
        self._writes = 0
        # {cluster: the one from which it was rebuilt}
        self._predecessors: dict[str, str] = {}
        self._highest_tokens: dict[str, int] = defaultdict(int)
        self._token_bases: dict[str, int] = {}

    def _new_file(self, voters: int) -> ClusterConfig:
        file = super()._new_file(voters)
        file.collector_address = ""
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

    def is_sleeper(self, board: Board) -> bool:
        return self.lets_sleep and board.is_on_battery and not config_of(board).get("vote", True)

    def booted(self, node: DeploymentNode) -> None:
        super().booted(node)
        driver = node.running

        def fall_asleep() -> None:
            if node.alive and node.running is driver:
                node.sleep(_ASLEEP_MS)

        if self.is_sleeper(node.board):
            self.world.after(1000 * _AWAKE_MS, fall_asleep)

    def has_majority(self, cluster: str) -> bool:
        """Return True if a majority of the voters of `cluster` runs, and has kept its journals."""
        rafts = [node.raft for node in self.running(cluster)]
        if not rafts:
            return False
        members = max(rafts, key=lambda raft: raft.configuration_index).configuration
        voters = {raft.identity for raft in rafts if raft.identity in raft.configuration.voters}
        return len(voters.intersection(members.voters)) >= members.majority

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
        awake = [node for node in self.running(cluster) if not self.is_sleeper(node.board)]
        return [node for node in awake if node.time_of_day.unix_ms()]

    def _write_new_key(self, leader: DeploymentNode) -> tuple[str, Proposal]:
        self._writes += 1
        key = f"{_WRITTEN}{cluster_of(leader.board)} {self._writes:03}"
        command = set_command(key, 1)
        if self._writes % 3 == 0:
            key += EXPIRES
            command = with_ttl(set_command(key, 1), _TTL_S, self._writes.to_bytes(8))
        return key, self.world.propose(leader.id, command)

    def cut_power_in_a_write(self, board: Board) -> None:
        """Switch off `board` once it has a new entry, which it may not know to be committed."""
        node, leader = board.node, self.leader_of(cluster_of(board))
        if node is None or leader is None or leader is node:
            return
        key, proposal = self._write_new_key(leader)
        self.world.run_until_true(lambda: key.encode() in _journal_of(board), _COMMIT_MS)
        node.stop()
        self.world.run(_COMMIT_MS)
        if proposal.code == COMMITTED:
            self._committed[cluster_of(board)].add(key)
            self._ever_committed.add(key)

    def acknowledged_on(self, boards: Collection[Board], cluster: str) -> set[str]:
        """Return the keys that `cluster` has committed, and that any of `boards` has."""
        journals = [_keys_on(board) for board in boards if cluster_of(board) == cluster]
        return self._committed[cluster] & set().union(*journals)

    def token_of(self, node: DeploymentNode) -> int:
        """Enter a lock on `node`, and return its fencing token, or 0 if that does not succeed."""
        leases = node.leases
        claim = leases.claim(LOCK + b"pump", _LOCK_TTL_MS)
        self.world.run_until_true(lambda: not node.alive or leases.enter(claim), _COMMIT_MS)
        leases.release(claim)
        return claim.token

    def _check_tokens(self) -> None:
        """Take a lock on each leader, and check "fencing token"."""
        for node in self.world.alive():
            cluster = cluster_of(node.board)
            base = config_of(node.board).get("token_base", 0)
            if self._token_bases.setdefault(cluster, base) != base:
                facts = f"board {node.board.mac} has the base {base}, unlike the rest of {cluster}"
                raise self.world.violation("fencing token", facts)
            if not (node.alive and node.raft.role == LEADER and (token := self.token_of(node))):
                continue
            self._highest_tokens[cluster] = max(self._highest_tokens[cluster], token)
            while cluster := self._predecessors.get(cluster, ""):
                if token <= (highest := self._highest_tokens[cluster]):
                    facts = f"board {node.board.mac} gets {token}, after {highest} in {cluster}"
                    raise self.world.violation("fencing token", facts)

    def write_and_check(self) -> None:
        """Write a new key through each leader. Check "lost write", "foreign key" and the tokens."""
        world = self.world
        self._check_tokens()
        writes = []
        for node in world.alive():
            if node.raft.role == LEADER:
                writes.append((node, *self._write_new_key(node)))
        world.run(_COMMIT_MS)

        for node, key, proposal in writes:
            if proposal.code == COMMITTED and node.alive:
                committed = self._committed[cluster_of(node.board)]
                if lost := committed - keys_of(node):
                    facts = f"the leader on board {node.board.mac} lacks {sorted(lost)}"
                    raise world.violation("lost write", facts)
                committed.add(key)
                self._ever_committed.add(key)
        for node in world.alive():
            cluster = cluster_of(node.board)
            written = keys_of(node) - self._inherited[cluster]
            if foreign := [key for key in written if not key.startswith(_WRITTEN + cluster)]:
                facts = f"board {node.board.mac} of {cluster} has {sorted(foreign)}"
                raise world.violation("foreign key", facts)

    def check_saved(self, saved: Path) -> None:
        """Check "saved store": each committed key is on a board, or in a backup under `saved`."""
        copies = [path.read_bytes() for path in saved.glob("**/*.json")]
        copies += map(_journal_of, self.boards)
        lost = {key for key in self._ever_committed if all(key.encode() not in c for c in copies)}
        for board in self.boards if lost else ():
            lost -= _keys_on(board)
        if lost:
            raise self.world.violation("saved store", f"no copy is left of {sorted(lost)}")

    def inherit(self, cluster: str, old: str, keys: set[str], is_restored: bool) -> None:
        """Allow `cluster`, made from `old`, its backup's `keys`. If `is_restored`, demand them."""
        self._predecessors[cluster] = old
        self._inherited[cluster] = keys
        if is_restored:
            self._committed[cluster] |= keys

    def give_up_keys_on(self, board: Board) -> None:
        """The operator erases `board` by hand, so its keys need not be saved."""
        self._ever_committed -= _keys_on(board)

    def excuse_lost_copies(self) -> None:
        """The operator has agreed to lose copies. So forget the writes of which no copy is left."""
        for cluster, keys in self._committed.items():
            journals = [_journal_of(each) for each in self.boards if cluster_of(each) == cluster]
            keys -= {key for key in keys if all(key.encode() not in each for each in journals)}


class _CableRadio(CollectorRadio):
    """The radio of a node on USB: it is on the channel of its cluster, and hears no other."""

    def __init__(self, pool: BoardPool) -> None:
        super().__init__(pool.world)
        self._pool = pool
        self._nodes: list[DeploymentNode] = []

    def follow(self, cluster: ClusterConfig) -> None:
        name = cluster_in(cluster)
        boards = [board for board in self._pool.boards if cluster_of(board) == name]
        self._nodes = [board.node for board in boards if board.node]
        self._channel = cluster.channel

    @property
    def channel(self) -> int:
        if nodes := [node for node in self._nodes if node.alive]:
            self._channel = max(nodes, key=lambda node: node.raft.commit_index).channels.home
        return self._channel

    def transmitted(self, node_id: int, frame: bytes) -> None:
        if node_id and self._pool.world.nodes[node_id].radio.channel == self.channel:
            super().transmitted(node_id, frame)


class ProvisioningHost(Host):
    """A host that reaches each cluster as through a node's cable. The spare boards are blank.

    Attributes:
        changed: {MAC address: the aspects of that board that commands have changed}.
    """

    _radio: _CableRadio

    def __init__(self, pool: BoardPool) -> None:
        self._pool = pool
        super().__init__(pool)
        self.changed: dict[str, set[str]] = defaultdict(set)
        self._when_stopped: dict[str, dict[str, object]] = {}
        self.usb.on_stop = self._note_aspects
        self.usb.on_restart = self._note_changes
        self.usb.applications = {board.mac: None for board in pool.boards if not config_of(board)}

    def _note_aspects(self, board: Board) -> None:
        self._when_stopped[board.mac] = aspects_of(board)

    def _note_changes(self, board: Board) -> None:
        before, after = self._when_stopped[board.mac], aspects_of(board)
        self.changed[board.mac] |= {name for name in after if after[name] != before[name]}

    def _new_radio(self) -> CollectorRadio:
        return _CableRadio(self._pool)

    def _new_collector(self, udp: object, cluster: ClusterConfig) -> Collector:
        self._radio.follow(cluster)
        named = cluster_hash(cluster.name)
        return Collector(self._radio, udp, cluster.discovery_key, named, self._random.randbytes)

    def _replacements(self) -> list[tuple[object, dict[str, Any]]]:
        load = packing.load

        def load_source(path: Any, is_source: bool = True) -> packing.PackedApp:
            """Simulated nodes run source code."""
            return load(path, True)

        return [
            *super()._replacements(),
            (ports, {"_system_ports": list}),
            (packing, {"load": load_source}),
            (upload, {"load": load_source}),
        ]
