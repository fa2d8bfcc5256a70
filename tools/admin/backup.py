"""Backup of the store to a JSON file, and restore from it.

    {"cluster": name, "taken": UTC, "applied_index": log index, "values": {key: value}}

A value is a JSON number, boolean or string, or {"bytes": hexadecimal digits}. A number with a
decimal point or an exponent is a float. A backup may be edited by hand.
A key that expires has {"value": value, "expires": UTC}. A file with such a key states `version` 2,
and a file that states none has version 1.

A backup contains no locks and no ephemeral keys. A restore leaves those alone, and also the store's
expiring keys, unless the backup has a permanent key of that name. An expiring key of the backup is
restored only if its time is not over, and if the store lacks it.
"""

import contextlib
import json
import math
import os
import time
from collections.abc import Callable, Collection, Iterator
from datetime import UTC, datetime
from typing import NamedTuple

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.config.format_version import version_refusal
from raftnow.client.connection.link import Link, LinkError
from raftnow.client.errors import UserError
from raftnow.client.files import create, read_text
from raftnow.client.operations.members import is_diverged
from raftnow.client.protocol.requests import (
    DONE,
    STATE_INDETERMINATE,
    STATE_REJECTED,
    Command,
    ReadRequest,
)
from raftnow.client.text.store_text import (
    change_text,
    ephemeral_owners,
    key_text,
    store_of,
    to_json,
    value_text,
)
from raftnow.firmware.interfaces import Value
from raftnow.firmware.services.expiry import UNITS_PER_S, ttl_of, with_ttl
from raftnow.firmware.store.encoding import encode_value
from raftnow.firmware.store.kvstore import (
    KeyValueStore,
    cas_command,
    delete_command,
    set_command,
    update_command,
)
from raftnow.firmware.store.results import MISMATCH, NOT_OWNER
from raftnow.raft.wire.framing import COMMAND_MAX
from raftnow.raft.wire.message import COMMITTED, STALE
from raftnow.tools.admin.backup_record import Backup, Expiring, Values

VERSION = 2
READ_S = 10
# A read gets this many attempts, because the node that serves it may fail.
READS = 3
WRITE_S = 10
CALL_S = 3  # A stale backup waits this long for the nodes that have not answered yet.
WRITES = 5  # Each write of a restore gets this many attempts.
RETRY_S = 0.5  # the pause between two of them
NO_INDEX = 0  # the `applied_index` of values that come from no known log entry
_TTL_MAX_S = 30 * 24 * 3600  # A wrong clock must not make a TTL too long for the store.


class Change(NamedTuple):
    """One change of a restore. The value None deletes the key."""

    description: str
    key: str
    value: Value | Expiring | None

    def command(self) -> bytes | None:
        """Return the command as of now, or None if the key's time is over."""
        if self.value is None:
            return delete_command(self.key)
        if not isinstance(self.value, Expiring):
            return set_command(self.key, self.value)
        left_s = min(self.value.end_s - time.time(), _TTL_MAX_S)
        if left_s < 1:
            return None
        # An app may create the key meanwhile. Only the longest keys leave no room to check that.
        with contextlib.suppress(ValueError):
            return with_ttl(cas_command(self.key, None, self.value.value), left_s, os.urandom(8))
        return with_ttl(set_command(self.key, self.value.value), left_s, os.urandom(8))

    def yields_to(self, code: int) -> bool:
        """Return whether a rejection with `code` only means that a live key is in the way."""
        return isinstance(self.value, Expiring) and code in (MISMATCH, NOT_OWNER)


async def take(link: Link, cluster: ClusterConfig, stale: bool = False) -> Backup:
    """Return a backup of `cluster` that includes every write acknowledged before the call.

    A `stale` backup needs no leader, but may lack such writes. It has the newest reachable copy.

    Raises:
        LinkError: The cluster is unreachable or has no leader.
        UserError: The store could not be read.
    """
    if stale:
        return newest((await take_from_each(link, cluster)).values())
    return _backup_of(cluster, await _read_current_copy(link))


async def take_from_each(link: Link, cluster: ClusterConfig) -> dict[int, Backup]:
    """Return {node id: a stale backup} for the nodes that send an intact copy of the store."""
    await link.wait_node(READ_S)
    await link.until(lambda: link.listed_nodes <= link.client.nodes.keys(), CALL_S)
    copies = {node: await take_from(link, cluster, node) for node in sorted(link.client.nodes)}
    return {node: copy for node, copy in copies.items() if copy}


async def take_from(link: Link, cluster: ClusterConfig, node: int) -> Backup | None:
    """Return a stale backup of the copy on `node`, or None if it has sent no intact one."""
    if await is_diverged(link, node) is not False:
        return None
    reading = await link.read(node, READ_S, STALE)
    # A node that waits to be admitted has applied nothing.
    has_copy = reading.values is not None and reading.applied_index
    return _backup_of(cluster, reading) if has_copy else None


def newest(copies: Collection[Backup]) -> Backup:
    """Return the copy that has applied the most. Raises UserError if there is none."""
    if not copies:
        raise UserError("no reachable node has an intact copy of the store: switch on more nodes")
    return max(copies, key=lambda copy: copy.applied_index)


def _backup_of(cluster: ClusterConfig, reading: ReadRequest[object]) -> Backup:
    return new(cluster.name, reading.applied_index, values_of(_store_in(reading)))


def new(cluster_name: str, index: int, values: Values) -> Backup:
    """Return a backup of `values`, which are the store after the log entry `index`."""
    return Backup(cluster_name, _utc_text(time.time()), index, values)


def _utc_text(unix_s: float) -> str:
    return f"{datetime.fromtimestamp(unix_s, UTC):%Y-%m-%dT%H:%M:%SZ}"


def encode(backup: Backup) -> bytes:
    """Return the contents of the file for `backup`, in the oldest version that can hold it."""
    fields = backup._asdict()
    if any(isinstance(value, Expiring) for value in backup.values.values()):
        fields = {"version": VERSION} | fields
    return (json.dumps(fields, indent=1, ensure_ascii=False, default=_to_json) + "\n").encode()


def _to_json(value: bytes | Expiring) -> object:
    if isinstance(value, Expiring):
        return {"value": value.value, "expires": _utc_text(math.ceil(value.end_s))}
    return to_json(value)


def save(backup: Backup, path: str | os.PathLike[str]) -> None:
    """Write `backup` to a new file. Raise UserError if `path` exists or cannot be written."""
    data = encode(backup)
    try:
        create(path, data)
    except FileExistsError:
        raise UserError(f"the file {path} already exists: choose another name") from None
    except OSError as error:
        raise UserError(f"cannot write {path}: {error.strerror}") from None


def load(path: str | os.PathLike[str]) -> Backup:
    """Read a backup file. One that was written by hand may have only its values.

    Raises:
        UserError: It is unreadable or invalid, or has a newer version.
    """
    try:
        fields = json.loads(read_text(path), object_pairs_hook=_without_repeats)
        if not isinstance(fields, dict):
            raise TypeError("it is not a JSON object")
        if refusal := version_refusal("backup", fields, VERSION):
            raise UserError(f"{path} {refusal}")
        if not isinstance(fields.get("values"), dict):
            raise TypeError('it has no object "values"')
        index = fields.get("applied_index", NO_INDEX)
        if type(index) is not int:
            raise TypeError('"applied_index" is not an integer')
        values = {key: _checked_value(key, value) for key, value in fields["values"].items()}
    except OSError as error:
        raise UserError(f"cannot read {path}: {error.strerror}") from None
    except json.JSONDecodeError as error:
        raise UserError(f"{path} is not a backup, or is damaged: it is not JSON: {error}") from None
    except RecursionError:
        raise UserError(f"{path} is not a backup, or is damaged: it is nested too deeply") from None
    except (TypeError, ValueError) as error:
        raise UserError(f"{path} is not a backup, or is damaged: {error}") from None
    return Backup(str(fields.get("cluster") or ""), str(fields.get("taken") or ""), index, values)


def _without_repeats(pairs: list[tuple[str, object]]) -> dict[str, object]:
    """Return a JSON object as a dict. Raises ValueError if it has a name twice."""
    fields: dict[str, object] = {}
    for name, value in pairs:
        if name in fields:
            raise ValueError(f"{key_text(name)} occurs twice: remove one")
        fields[name] = value
    return fields


def _checked_value(key: str, written: object) -> Value | Expiring:
    """Convert what a file has for `key`. Raises ValueError, which names the key."""
    try:
        if isinstance(written, dict) and written.keys() == {"value", "expires"}:
            value = _from_json(written["value"])
            set_command(key, value)
            end = datetime.fromisoformat(written["expires"])
            if end.tzinfo is None:
                raise ValueError('"expires" has no time zone: end it with Z, for UTC')
            return Expiring(value, end.timestamp())
        value = _from_json(written)
        set_command(key, value)  # It raises if the key or the value cannot be stored.
    except (TypeError, ValueError) as error:
        raise ValueError(f"{key_text(key)}: {error}") from None
    return value


def _from_json(value: object) -> Value:
    """Convert a value of a backup file to a store value. Bytes are saved as {"bytes": hex}."""
    if value is None:
        raise ValueError("null is not a value: remove the key instead")
    if isinstance(value, dict) and value.keys() == {"bytes"}:
        return bytes.fromhex(value["bytes"])
    if not isinstance(value, Value):
        raise TypeError("a list or an object is not a value: store it as a string")
    return value


async def read(link: Link) -> Values:
    """Read the current store, and return its `values_of`.

    Raises:
        LinkError: The cluster is unreachable or has no leader.
        UserError: All READS attempts failed.
    """
    return values_of(await read_store(link))


async def read_store(link: Link) -> KeyValueStore:
    """Return the whole current store. Raises as `read` does."""
    return _store_in(await _read_current_copy(link))


def _store_in(reading: ReadRequest[object]) -> KeyValueStore:
    return store_of(reading.mirror.snapshot())


async def _read_current_copy(link: Link) -> ReadRequest[object]:
    """Read the store linearizably. Raise UserError after READS failed attempts."""
    why = ""
    for attempt in range(READS):
        if not await link.until(link.node_for_reads, READ_S):
            raise LinkError(link.diagnostics.no_leader_text(READ_S))
        node = link.node_for_reads(attempt) or await link.wait_leader(READ_S)
        reading = await link.read(node, READ_S)
        if reading.values is not None:
            return reading
        why = reading.reason
    raise UserError(f"the store could not be read: {why}")


def values_of(store: KeyValueStore) -> Values:
    """Return the contents of `store` without its ephemeral keys.

    A timer is shortened every five minutes, so a key may be given that much longer than it has.
    """
    ephemeral = ephemeral_owners(store)
    values: Values = {key: value for key, value in store.items() if key not in ephemeral}
    for timer_key, timer in map(store.timer, range(len(store.deadlines))):
        key = timer_key[1:].decode()  # A reserved byte precedes the key.
        if (value := store.get(key)) is not None:
            values[key] = Expiring(value, time.time() + ttl_of(timer) / UNITS_PER_S)
    return values


async def plan(link: Link, cluster: ClusterConfig, wanted: Values) -> list[Change]:
    """Try a restore of `wanted` on a copy of the store, and return its changes.

    Raises:
        LinkError: The cluster is unreachable or has no leader.
        UserError: The store could not be read, or the cluster would reject a change.
    """
    current = await read_store(link)
    ephemeral_keys = wanted.keys() & ephemeral_owners(current).keys()
    if permanent_keys := [key for key in ephemeral_keys if not isinstance(wanted[key], Expiring)]:
        key = min(permanent_keys)
        raise UserError(
            f"{key_text(key)} is ephemeral in this cluster, so only its app can set it."
            " Nothing was changed: remove it from the backup"
        )

    # All nodes have the same limits on the store, so the config of node 1 will do.
    copy = cluster.firmware_config(1).new_state_machine()
    try:
        copy.restore([current.snapshot()])
    except ValueError:
        raise UserError(
            f"the store is larger than bytes_max in {cluster.path} allows: use the cluster's own"
            " value"
        ) from None
    return try_restore(copy, {key: wanted[key] for key in wanted if key not in ephemeral_keys})


def try_restore(store: KeyValueStore, wanted: Values) -> list[Change]:
    """Restore `wanted` to `store`, and return the changes. Raises UserError if it is too big."""
    todo = changes(values_of(store), wanted)
    results = [store.apply(command) for change in todo if (command := change.command())]
    rejected = len(results) - results.count(COMMITTED)
    if rejected:
        raise UserError(
            f"the backup does not fit: there is no space for {rejected} of its {len(wanted)}"
            f" values. The store holds {store.bytes_max} bytes in at most {store.keys_max} keys,"
            " including locks, ephemeral and expiring keys. Nothing was changed: use fewer keys, or"
            " rebuild the cluster with a larger --bytes-max"
        )
    return todo


def changes(current: Values, wanted: Values) -> list[Change]:
    """Return the changes that turn the store `current` into `wanted`.

    Those that free space come first, to make room for those that need more.
    """
    deletions = [
        Change(change_text(key, value, None), key, None)
        for key, value in current.items()
        if key not in wanted and not isinstance(value, Expiring)
    ]

    writes: list[tuple[int, Change]] = []  # Each is (growth of the store in bytes, change).
    for key, value in wanted.items():
        before = current.get(key)
        if isinstance(value, Expiring):
            text = f"{change_text(key, None, value.value)}, until {_utc_text(value.end_s)}"
            change = Change(text, key, value)
            if before is None and (command := change.command()):
                writes.append((len(command), change))
            continue
        if isinstance(before, Expiring):
            before = before.value
            text = f"{key_text(key)}: {value_text(before)}, which expires → {value_text(value)}"
        # Compare the encodings, because Python treats 1, 1.0 and True as equal.
        elif encode_value(before) == encode_value(value):
            continue
        else:
            text = change_text(key, before, value)
        size_before = 0 if before is None else len(set_command(key, before))
        writes.append((len(set_command(key, value)) - size_before, Change(text, key, value)))
    writes.sort(key=lambda write: (write[0], write[1].description))
    return deletions + [change for _, change in writes]


async def restore(link: Link, wanted: Values, on_progress: Callable[[], object]) -> None:
    """Write what differs between the store and `wanted`. Raises as `read` and `apply` do."""
    await apply(link, changes(await read(link), wanted), on_progress)


async def apply(link: Link, todo: list[Change], on_progress: Callable[[], object]) -> None:
    """Commit each change once, in order. What an app writes afterwards is kept.

    Args:
        link: The link to the cluster.
        todo: The result of `plan`.
        on_progress: Called without arguments for each change that is committed.

    Raises:
        LinkError: The cluster is unreachable or has no leader.
        UserError: A change could not be committed.
    """
    for batch in _batches(todo):
        change, *others = batch
        command = update_command(_values_in(batch)) if others else change.command()
        write = await _write(link, change, command) if command else None
        if write and write.state != DONE and not change.yields_to(write.code):
            more = f" and {len(others)} more" if others else ""
            raise UserError(f"the restore has stopped at {change.description}{more} ({write.text})")
        for _ in batch:
            on_progress()


def _values_in(batch: list[Change]) -> dict[str, Value | None]:
    return {key: value for _, key, value in batch if not isinstance(value, Expiring)}


def _batches(todo: list[Change]) -> Iterator[list[Change]]:
    """Yield consecutive changes that fit into one command. A key that expires needs its own."""
    batch: list[Change] = []
    room = 0
    for change in todo:
        size = COMMAND_MAX if isinstance(change.value, Expiring) else len(change.command() or b"")
        if batch and size > room:
            yield batch
            batch = []
        room = (room if batch else COMMAND_MAX) - size
        batch.append(change)
    if batch:
        yield batch


async def _write(link: Link, change: Change, command: bytes) -> Command:
    """Try up to WRITES times to commit the `command` of `change`, which is applied at most once."""
    write = await link.propose(None, command, WRITE_S)  # The link chooses the node.
    for _ in range(WRITES - 1):
        if write.state == DONE or change.yields_to(write.code):
            break
        await link.sleep(RETRY_S)
        if write.state == STATE_REJECTED:
            write = await link.propose(None, command, WRITE_S)
        elif write.state == STATE_INDETERMINATE:
            # Unlike a new write, a retry has no effect if the first attempt was committed.
            link.client.retry(write, None, link.now_ms())
            await link.wait_result(write, WRITE_S)
    return write
