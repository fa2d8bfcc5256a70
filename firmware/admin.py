"""The codes in admin requests (ADMIN_REQUEST), polls (POLL) and their results.

The core's codec encodes these frames, and does not know what the codes mean. `firmware.requests`
handles them, and `firmware.admin_names` describes them.
"""

from raftnow.raft.message import const

# What a POLL asks for.
STORE = const(0)  # the state machine's snapshot
MEMBERS = const(1)
COUNTS = const(2)  # firmware.health.counts
NEIGHBOURS = const(3)  # firmware.radio.neighbours
WEAR = const(4)  # firmware.health.counts
APP_STATUS = const(5)  # firmware.apps.current
GATEWAY_STATUS = const(6)  # firmware.gateway.gateway
APP_CHUNKS = const(7)  # the APP_CHUNK of app `request` that begins at `offset`
FIRMWARE = const(8)  # which sources it was made from (firmware.apps.patches)

# What an ADMIN_REQUEST asks the leader to do.
ADMIN_TRANSFER = const(1)
ADMIN_REMOVE = const(2)
ADMIN_PROMOTE = const(3)
ADMIN_DEMOTE = const(4)
ADMIN_MOVE = const(5)
ADMIN_RUN = const(6)
ADMIN_FAILS = const(7)
ADMIN_PATCH = const(8)
ADMIN_GATEWAY_REPORT = const(9)
ADMIN_RESTART = const(10)  # this one goes to any node

# Why an ADMIN_REQUEST or a FAULT was rejected. These share one range with the results in
# raft.message.
NOT_A_VOTER = const(26)
BAD_ADMIN_REQUEST = const(27)
BAD_CHANGE = const(29)
NOT_NOW = const(30)
NO_FAULTS = const(31)
