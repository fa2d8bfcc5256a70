"""Measure the MQTT gateway's heap usage on the official image: on every node, and on the active
gateway.
"""

import gc
import json

from stub_broker import stub_gateway, stub_settings
from stub_hardware import put_modules

from raftnow.firmware import config  # noqa: F401  # every node loads it
from raftnow.firmware.node.neighbours import Neighbours
from raftnow.firmware.node.replica import Replica
from raftnow.firmware.store.kvstore import KeyValueStore, set_command
from raftnow.raft.core import Raft
from raftnow.raft.membership import Configuration
from raftnow.raft.message import VOTER
from raftnow.raft.settings import Settings

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

put_modules(b"", None, None, None)
_NODES = 5
_KEYS = 20
_TURNS = 2000


def used():
    gc.collect()
    return gc.mem_alloc()


now_ms = 0
store = KeyValueStore()
members = Configuration([(node_id, 1, VOTER, node_id) for node_id in range(1, _NODES + 1)])
NO_SPOOL: "Any" = None  # no snapshot is sent
raft = Raft(1, 1, members, store, NO_SPOOL, Settings(), lambda n: 0)
replica = Replica(raft, store, lambda: now_ms)
neighbours = Neighbours()
for n in range(_KEYS):
    store.apply(set_command("key %d" % n, n))
before = used()
from raftnow.firmware.board import wifi  # noqa: E402
from raftnow.firmware.services.gateway import gateway  # noqa: E402

settings = stub_settings()
part = gateway.Gateway(replica, None, neighbours, settings, wifi.Router(None, "", ""))
each = used() - before
part = None
connection, *parts = stub_gateway(replica, settings)
for _ in range(_TURNS):
    now_ms += 10
    connection.poll(now_ms)
assert connection.is_online
print(json.dumps({"gateway_bytes": each, "active_gateway_bytes": used() - before}))
