"""The fields of the cluster metadata: settings that are replicated through the log.

The core stores them as an opaque tuple of u32, `raft.sessions.metadata`. The constants here are
indexes into that tuple. In every field, 0 means none.
"""

from raftnow.raft.message import const

CHANNEL = const(0)  # the radio channel (firmware.services.channels)
APP = const(1)  # number of the app that all nodes run (firmware.services.apps)
PREVIOUS_APP = const(2)  # number of the app to roll back to if that one fails
GATEWAY = const(3)  # the active MQTT gateway: node id | appointment number << 8
EXTENSION = const(4)  # a counter that is odd while TTLs are extended (firmware.services.leases)
