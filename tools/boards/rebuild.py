"""The `raftnow cluster rebuild` command: makes a new cluster from a backup of the old one.

The new cluster has another id and secret, so the old members are strangers to it, as after etcd's
`snapshot restore`. After its checks and its question, the command takes five steps:

1. Save a backup, and the old cluster file.
2. Write the new cluster file, whose `restore_from` names the backup.
3. Erase the nodes on USB, and flash them without app or gateway.
4. Restore the store, and delete `restore_from`.
5. Flash the nodes with the app and the gateway, and then the collector.

If the file has `restore_from`, an earlier run was interrupted, and this one begins at step 2.
"""

import contextlib
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from raftnow.firmware.config import ConfigError
from raftnow.firmware.store.kvstore import KeyValueStore
from raftnow.host_ui.client.config.cluster_config import COLLECTOR, NODE, ClusterConfig
from raftnow.host_ui.client.connection.link import Link, LinkError
from raftnow.host_ui.client.errors import UserError
from raftnow.host_ui.client.text.printing import node_label, shell_words
from raftnow.host_ui.client.usb.ports import Port
from raftnow.raft.wire.message import VOTER
from raftnow.tools.app.budget import Footprint, Target
from raftnow.tools.boards import BoardError, Reporter, flash, writer
from raftnow.tools.cluster import backup
from raftnow.tools.cluster.settings import labels

_ELECTION_S = 5  # A majority of the voters elects a leader within this time.
_BACKUP = "store.json"


class _Board(NamedTuple):
    """A board on USB, with the config that it has now, and the role that it will have."""

    port: Port
    config: dict
    role: str
    may_vote: bool


class _OldCluster(NamedTuple):
    """What the host has heard of the old cluster. `running` are the nodes known to run."""

    backup: dict
    has_leader: bool = False
    voters: frozenset[int] = frozenset()
    running: frozenset[int] = frozenset()


def rebuild(
    path: Path,
    ports: Sequence[Port],
    reporter: Reporter,
    app: Path | None = None,
    bytes_max: int | None = None,
    ignores_others: bool = False,
) -> list[str]:
    """Make a new cluster of the boards at `ports`, with the store of the old one.

    Args:
        path: The cluster file, which is replaced.
        ports: The boards on USB. All are erased.
        reporter: Shows the progress, and asks the user.
        app: The file or folder of the new cluster's app.
        bytes_max: The capacity of the new store. With None, it stays as it is.
        ignores_others: Go on although a majority of the old voters runs, and is not plugged in.

    Returns:
        The lines that tell the user the result.

    Raises:
        UserError: A check or a step has failed. The message says how to go on.
    """
    flasher = flash.Flasher(path, reporter, app=app)  # This checks the app.
    # Listen first, because identifying a board restarts it. Without a leader, a node that restarts
    # may not apply its last entries again.
    heard = _listen(ClusterConfig.load(path), path)
    boards = _identify(ports, flasher, path)
    old = ClusterConfig.load(path)  # An adopted cluster's file may have learned addresses.
    new = old.successor()
    if bytes_max is not None:
        new.settings["bytes_max"] = bytes_max
    _check_new_cluster(new, boards, app)
    if not ignores_others:
        _check_others(old, heard, boards)
    contents = heard.backup
    backup.try_restore(KeyValueStore(new.bytes_max), contents["values"])
    reporter.confirm(" ".join(_question(old, heard, boards, app)))

    if heard.has_leader:
        # The apps have gone on writing while the user read the question.
        with contextlib.suppress(LinkError), Link.to(old) as link:
            contents = backup.take(link, old)
        backup.try_restore(KeyValueStore(new.bytes_max), contents["values"])
    new.restore_from = old.restore_from or _save(path, contents)
    reporter.info(str(path), f"the store is saved in {path.parent / new.restore_from}")
    new.save(path)

    nodes = [board.port for board in boards if board.role == NODE]
    with _on_failure(f"run {_command('cluster rebuild', app)} again, which restores the backup"):
        _flash(flash.Flasher(path, reporter, erased=[port.mac for port in nodes]), nodes)
        with Link.to(ClusterConfig.load(path)) as link:
            backup.restore(link, contents["values"], on_progress=lambda: None)
    replace(ClusterConfig.load(path), restore_from="").save(path)

    with _on_failure(f"the store is restored, so finish with {_command('flash --all', app)}"):
        _flash(flasher, nodes)
        for port in [board.port for board in boards if board.role == COLLECTOR]:
            _flash(flash.Flasher(path, reporter, role=COLLECTOR, erased=[port.mac]), [port])
    return list(_report(old, ClusterConfig.load(path), len(contents["values"]), app))


def _listen(cluster: ClusterConfig, path: Path) -> _OldCluster:
    """Read the old cluster's store and voters. After an interruption, read the backup instead."""
    if cluster.restore_from:
        try:
            return _OldCluster({"values": backup.load(path.parent / cluster.restore_from)})
        except UserError as error:
            raise BoardError(
                f"{error}. Put the backup back, or correct restore_from in {path}"
            ) from None
    try:
        with Link.to(cluster) as link:
            link.wait_connected()
            has_leader = link.run(link.leader, _ELECTION_S)
            contents = backup.take(link, cluster, stale=not has_leader)
            voters = frozenset(node for node, role in link.known_members().items() if role == VOTER)
            distant = link.heard_by_leader(voters - link.client.nodes.keys())
            running = frozenset([*link.client.nodes, *distant])
    except UserError as error:
        raise BoardError(f"nothing was changed, because the store is not saved: {error}") from None
    return _OldCluster(contents, has_leader, voters, running)


def _identify(ports: Sequence[Port], flasher: flash.Flasher, path: Path) -> list[_Board]:
    """Return the boards at `ports`. A board that has two ports appears once."""
    configs = flash.parallel_map(flasher.config_at, ports)
    cluster = ClusterConfig.load(path)
    boards = {}
    for port, config in zip(ports, configs, strict=True):
        entry = cluster.entry_of(port.mac)
        role = entry.role if entry else config.get("role")
        role = COLLECTOR if role == COLLECTOR else NODE
        may_vote = role == NODE and (entry is None or entry.vote)
        boards[port.mac] = _Board(port, config, role, may_vote)
    return list(boards.values())


def _check_new_cluster(new: ClusterConfig, boards: list[_Board], app: Path | None) -> None:
    """Raise BoardError unless `boards` can start the cluster `new`, and its nodes can run `app`."""
    if not any(board.may_vote for board in boards):
        raise BoardError("nothing was changed: plug in a node that may vote")
    try:
        new.validate()
    except ConfigError as error:
        raise BoardError(f"nothing was changed: {error}") from None
    if app:
        footprint = Footprint(app)
        plugged = {board.port.mac for board in boards if board.role == NODE}
        for node in [entry.id for entry in new.boards if entry.chip in plugged]:
            if problem := footprint.problem_on(Target.of(new, node)):
                raise BoardError(f"nothing was changed: {problem}")


def _check_others(old: ClusterConfig, heard: _OldCluster, boards: list[_Board]) -> None:
    """Raise BoardError if the old cluster would go on without `boards`."""
    others = (heard.running & heard.voters) - _old_ids(old, boards)
    if len(others) > len(heard.voters) // 2:
        raise BoardError(
            "nothing was changed, because a majority is running, and would go on as a second"
            f" cluster: {labels(old, others)}. Plug those boards in, or switch them off. If you"
            " cannot, add --ignore-others"
        )


def _old_ids(old: ClusterConfig, boards: list[_Board]) -> set[int]:
    """Return the ids of the old cluster's nodes among `boards`."""
    configs = [board.config for board in boards if old.owns(board.config)]
    return {config["id"] for config in configs if config.get("id")}


def _question(
    old: ClusterConfig, heard: _OldCluster, boards: list[_Board], app: Path | None
) -> Iterator[str]:
    """Yield the sentences of the question that the user must confirm."""
    yield f"This erases {', '.join(_describe(board, old) for board in boards)}."
    count = len(heard.backup["values"])
    if old.restore_from:
        yield f"A rebuild was interrupted, so the {count} keys come from {old.restore_from}."
    else:
        yield f"The new cluster gets {count} keys from the old one."
        if not heard.has_leader:
            yield "The old one has no leader, so its last acknowledged writes may be missing."
            if silent := _old_ids(old, boards) - heard.running:
                yield f"These did not answer, and may have a newer copy: {labels(old, silent)}."
    yield "You lose all later writes, the locks, ephemeral and expiring keys, and the apps' files."
    yield "Fencing tokens begin again at a low number."
    if app is None:
        yield "No app will run, because there is no --app."

    plugged = {board.port.mac for board in boards}
    absent = [entry.label for entry in old.boards if entry.chip not in plugged]
    absent += [node_label(node, None) for node in sorted(heard.voters - old.node_ids)]
    if absent:
        yield f"These are not plugged in, and must stay off until flashed: {', '.join(absent)}."
    yield f"Rebuild cluster {old.name}?"


def _describe(board: _Board, old: ClusterConfig) -> str:
    entry = old.entry_of(board.port.mac)
    text = f"{entry.label if entry else 'the board'} at {board.port.name}"
    name = board.config.get("cluster")
    # After an interruption, the file no longer has the id of the old cluster.
    is_ours = name == old.name if old.restore_from else old.owns(board.config)
    return text if is_ours or not name else f"{text} (which belongs to another cluster, {name})"


def _save(path: Path, contents: dict) -> str:
    """Save the backup `contents` and the cluster file. Return the backup's path for the file."""
    files = {_BACKUP: backup.encode(contents), path.name: path.read_bytes()}
    folder = writer.archive(path, "rebuild", files)
    return (folder / _BACKUP).relative_to(path.absolute().parent).as_posix()


def _flash(flasher: flash.Flasher, ports: Sequence[Port]) -> None:
    if not flasher.run(ports):
        raise BoardError(f"not flashed: {', '.join(sorted(flasher.failed_ports))}")


@contextlib.contextmanager
def _on_failure(advice: str) -> Iterator[None]:
    """Add `advice` to the error, or the Ctrl-C, that ends the `with` block."""
    try:
        yield
    except (UserError, KeyboardInterrupt) as error:
        why = str(error) or "interrupted"
        raise BoardError(f"{why}. The rebuild is unfinished: {advice}") from None


def _command(words: str, app: Path | None) -> str:
    return f"'raftnow {words} --app {shell_words(str(app))}'" if app else f"'raftnow {words}'"


def _report(old: ClusterConfig, new: ClusterConfig, keys: int, app: Path | None) -> Iterator[str]:
    yield f"Rebuilt cluster {new.name}, with {keys} keys. Replace your other copies of {new.path}."
    if absent := [entry.label for entry in new.boards if not entry.is_ready]:
        yield f"Add these with {_command('flash', app)}: {', '.join(absent)}."
        yield "For a node that is gone for good, run 'raftnow cluster remove'."
    is_collector_flashed = any(entry.role == COLLECTOR and entry.is_ready for entry in new.boards)
    if is_collector_flashed and new.password != old.password:
        yield f"The collector's network {new.ssid!r} has a new password: {new.password}"
