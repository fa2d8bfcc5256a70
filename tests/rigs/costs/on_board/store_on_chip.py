"""Use full stores on the official image. store_times.py measures the time between two marks."""

from time import sleep_ms as mark

from raftnow.firmware.store import pages
from raftnow.firmware.store.kvstore import (
    KeyValueStore,
    add_command,
    delete_command,
    set_command,
    update_command,
)
from raftnow.raft.core import Raft
from raftnow.raft.settings import Settings
from raftnow.raft.state import snapshot_data
from raftnow.raft.state.sessions import SESSIONS_MAX, client_name, commands_entry
from raftnow.raft.wire.configuration import Configuration
from raftnow.raft.wire.framing import SNAPSHOT_DATA_MAX
from raftnow.raft.wire.message import COMMITTED, OPEN_SESSION, SESSION_COMMAND, VOTER

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

# The core needs no spool, because it sends no snapshot here.
NO_SPOOL: "Any" = None
# In the store, `_LARGE` is four bytes longer than the value 0.
_LARGE = 1 << 20


def timed(name: str, function: "Any", *arguments: object) -> "Any":
    """Call `function`, and print `name` as a label. The host times the call."""
    mark(0)  # Start the timing.
    result = function(*arguments)
    mark(1)  # End it.
    print(name)
    return result


def write(name: str, store: KeyValueStore, command: bytes) -> None:
    assert timed(name, store.apply, command) == COMMITTED


def full_node(key_of: "Any") -> Raft:
    """Return a core whose store and session table are full."""
    members = Configuration([(node_id, 1, VOTER, node_id) for node_id in range(1, 6)])
    raft = Raft(1, 1, members, KeyValueStore(), NO_SPOOL, Settings(), lambda n: 0)

    # Fill the session table, with one result in each session. 0xE0 is the lowest id of a client.
    for number in range(1, SESSIONS_MAX + 1):
        raft.sessions.apply(number, OPEN_SESSION, client_name(0xE0, number, 1))
        command = delete_command("none")
        raft.sessions.apply(number, SESSION_COMMAND, commands_entry(number, 1, 0, command))

    # Add keys until the store refuses one.
    number = 0
    while raft.state_machine.apply(set_command(key_of(number), _LARGE)) == COMMITTED:
        number += 1
    return raft


def measure(key_of: "Any") -> None:
    """Time each operation on a full store, whose keys are `key_of(0)`, `key_of(1)` and so on.

    The first keys are the slowest to change, because all the records after them have to move.
    """
    raft = full_node(key_of)
    store = raft.state_machine
    first = key_of(0)
    timed("get", store.get, first)
    timed("next_key", store.next_key, first)
    timed("items", store.items)
    timed("records", store.records, *pages.ALL_KEYS, SNAPSHOT_DATA_MAX)
    write("set", store, set_command(first, _LARGE + 1))
    write("add", store, add_command(first, 1))
    write("set", store, set_command(first, 0))
    write("delete", store, delete_command(first))
    write("set", store, set_command(first, _LARGE))
    write("update", store, update_command({key_of(number): 0 for number in range(5)}))
    packed = timed("pack", raft.pack_snapshot)
    data = [packed.read(0, packed.size)]
    timed("restore", snapshot_data.unpack, raft.sessions, 1, 1, snapshot_data.Snapshot(1, 1, data))


measure(lambda number: "sensor %03d" % number)
# Very short keys maximize the number of keys in a full store.
measure(lambda number: "%03d" % number)
