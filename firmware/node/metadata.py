"""The fields of the cluster metadata: settings that are replicated through the log.

The core stores them as an opaque tuple of u32, `raft.sessions.metadata`. The constants here are
indexes into that tuple. In every field, 0 means none.
"""

from raftnow.raft.message import const

CHANNEL = const(0)  # the radio channel (firmware.services.channels)
APP = const(1)  # identifies the app that all nodes run (firmware.apps.trial_and_rollback)
PREVIOUS_APP = const(2)  # identifies the previous app; may carry the flag ON_TRIAL
GATEWAY = const(3)  # the active MQTT gateway: node id | appointment number << 8
SETTINGS = const(4)  # identifies the pushed settings of all nodes (firmware.apps.settings)
PREVIOUS_SETTINGS = const(5)  # identifies the previous settings; may carry the flag ON_TRIAL
TURN = const(6)  # the node that may restart to change its settings: node id | serial number << 8

# This flag is set while a push is on trial. Nodes can roll the push back only during that time.
ON_TRIAL = const(1 << 29)

# GATEWAY and TURN have a node id in their low byte. TURN has a serial number above that id.
ID_MASK = const(0xFF)
SERIAL_SHIFT = const(8)
SERIAL_MASK = const(0xFFFF)
