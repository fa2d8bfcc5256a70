"""The provisioning checks "saved store" and "rebuild", around one `raftnow cluster rebuild`."""

from collections.abc import Callable
from pathlib import Path

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.text.store_text import expiring_keys
from raftnow.firmware.apps import app_files
from raftnow.tools.admin import backup
from tests.rigs.fuzz.deployment.deployment import Board
from tests.rigs.fuzz.deployment.provisioning import (
    EXPIRES,
    SAVED,
    BoardPool,
    cluster_in,
    cluster_of,
    config_of,
    keys_of,
)


class WatchedRebuild:
    """The state of `pool` just before a rebuild with `file`, and with the boards `plugged` in.

    `source` is the backup that the command is given, if any.
    """

    def __init__(
        self,
        pool: BoardPool,
        file: Path,
        plugged: list[Board],
        allows_split_brain: bool,
        source: Path | None,
        has_firmware: Callable[[Board], object],
    ) -> None:
        self._pool = pool
        self._file = file
        self._plugged = plugged
        self._old = ClusterConfig.load(file)
        self._old_backups = self._backups()
        name = cluster_in(self._old)
        nodes = pool.running(name)
        newest = max(nodes, key=lambda node: node.raft.applied_index, default=None)
        self._keys = keys_of(newest) if newest else set()
        self._keys |= pool.acknowledged_on(plugged, name)
        if source:
            self._keys = set(backup.load(source).values)
        # The shell gives each of these the file SAVED. Others cannot be read, which the plan says.
        self._with_files = [board for board in plugged if has_firmware(board)]
        self._old_files = self._saved_files()
        self._is_resumed = bool(self._old.restore_from and not source)
        self._knew_the_time = bool(pool.knowing_the_time(name))

        leader = pool.leader_of(name)
        self._channel = leader.channels.home if leader and not self._old.restore_from else 0
        names = [name]
        if self._old.restore_from:
            earlier = (file.parent / self._old.restore_from).with_name("cluster.toml")
            names.append(cluster_in(ClusterConfig.load(earlier)))
        going_on = [] if allows_split_brain else list(filter(self._would_go_on, names))
        self._must_refuse = bool(going_on)
        witnesses = [node.board for each in going_on for node in pool.running(each)]
        self._can_listen = any(each in plugged and not pool.is_sleeper(each) for each in witnesses)

    def _would_go_on(self, cluster: str) -> bool:
        """Return True if a majority of `cluster` runs, and is not plugged in."""
        leader = self._pool.leader_of(cluster)
        if leader is None:
            return False
        nodes = self._pool.running(cluster)
        others = {node.raft.identity for node in nodes if node.board not in self._plugged}
        members = leader.raft.configuration
        is_stable = leader.raft.commit_index >= leader.raft.configuration_index
        return is_stable and len(others.intersection(members.voters)) >= members.majority

    def _backups(self) -> dict[Path, bytes]:
        paths = self._file.parent.glob("saved/rebuild/*/*.json")
        return {path: path.read_bytes() for path in paths}

    def _saved_files(self) -> set[Path]:
        return set(self._file.parent.glob(f"saved/*/*/{SAVED}"))

    def _require(self, holds: object, facts: str, name: str = "rebuild") -> None:
        if not holds:
            raise self._pool.world.violation(name, facts)

    def check_backup(self) -> set[str]:
        """Check "saved store", and return the keys in the backup."""
        saved_macs = {path.parent.parent.name for path in self._saved_files() - self._old_files}
        for board in self._with_files:
            self._require(board.mac in saved_macs, f"the file of board {board.mac} is not saved")

        backups = self._backups()
        is_kept = backups.items() >= self._old_backups.items()
        self._require(is_kept, "an earlier backup is changed", "saved store")
        new_paths = backups.keys() - self._old_backups.keys()
        required = self._keys
        if self._is_resumed:
            required = set(backup.load(self._file.parent / self._old.restore_from).values)
            if not new_paths:
                return required

        self._require(len(new_paths) == 1, "there is no new backup", "saved store")
        keys = set(backup.load(new_paths.pop()).values)
        if self._is_resumed:  # A new backup must come from the cluster before the first attempt.
            is_half_built = any(cluster_in(self._old) in key for key in keys)
            self._require(not is_half_built, "a half-built cluster is backed up", "saved store")
        lost = sorted(required - keys)
        self._require(not lost, f"the backup lacks {lost}", "saved store")
        return keys

    def check_result(
        self, is_finished: bool, warns_of_the_time: bool, warns_of_others: bool
    ) -> None:
        """Check what the command has left behind, whether or not it `is_finished`."""
        old = self._old
        new = ClusterConfig.load(self._file)
        if new.secret == old.secret:
            self._require(not is_finished, "the secret stays")
            return
        name = cluster_in(new)
        keys = self.check_backup()
        self._pool.inherit(name, cluster_in(old), keys, is_restored=not new.restore_from)
        is_unheard = warns_of_others and not self._can_listen
        self._require(is_unheard or not self._must_refuse, "an old majority goes on running")
        self._require(new.cluster_id != old.cluster_id, "the cluster id stays")
        kept = _kept_part(old, old)
        self._require(_kept_part(new, old) == kept, f"{kept} become {_kept_part(new, old)}")
        # A router takes the cluster to its own channel, which may happen at any moment.
        keeps_channel = self._channel in (0, new.channel) or old.gateway
        self._require(keeps_channel or is_unheard, "the channel changes")

        members = [board for board in self._pool.boards if cluster_of(board) == name]
        for board in members:
            self._require(board in self._plugged, f"board {board.mac} has the secret")
            self._require(SAVED not in board.files.contents, f"board {board.mac} keeps a file")
            is_active = "gateway" in config_of(board) or app_files.FLASHED in board.files.contents
            self._require(
                not (is_active and new.restore_from), f"board {board.mac} uses half a store"
            )
        for node in self._pool.running(name):
            expiring = {key for key in keys_of(node) if key.endswith(EXPIRES)}
            permanent = expiring - expiring_keys(node.running.state_machine).keys()
            self._require(not permanent, f"{sorted(permanent)} no longer expire")
        if is_finished:
            self._require(len(members) == len(self._plugged), "a board lacks the secret")
            has_time = self._pool.knowing_the_time(name) or warns_of_the_time
            self._require(has_time or not self._knew_the_time, "the time of day is lost")


def _kept_part(file: ClusterConfig, old: ClusterConfig) -> object:
    """Return what a rebuild of `old` must keep, as it is in `file`."""
    # An adopted cluster's file may learn a board's address, which moves its section. So go by ids.
    ids = {entry.id for entry in old.boards}
    sections = {
        (e.role, e.id, e.name, e.vote, e.may_be_offline) for e in file.boards if e.id in ids
    }
    return file.name, file.gateway, file.settings | {"bytes_max": 0}, sections
