"""The requests of a firmware update. Each is the payload of a POLL for admin.FIRMWARE.

This format is frozen, because a host must be able to update a node of any earlier release. Every
request may be repeated. docs/reference/wire-protocol.md describes them.
"""

from raftnow.raft.wire.message import const

SECTOR = const(4096)
HASH_BYTES = const(6)  # A sector's hash is the beginning of its SHA-256.
APP_PIECE_BYTES = const(160)
TRIAL_MS = const(120_000)  # Unless it is confirmed, new firmware runs for this long.

# The last sector of a slot. No image that comes by radio reaches it, so a trial may write to it.
SPARE_SECTOR = const(559)

# A request is an operation and a number, and perhaps data. An empty payload asks for the REPORT.
REQUEST = const("<BI")
REQUEST_BYTES = const(5)
READ_APP = const(1)  # The number is an offset in the flashed app's file.
HASH_RUNNING = const(2)  # The number is the first sector, and the data is their count.
HASH_IDLE = const(3)
# Ends a trial. The number is a sector of the running slot, and the data is its hash.
CONFIRM = const(4)
# The other operations concern the idle slot. A trial refuses them, except on the SPARE_SECTOR.
ERASE = const(5)  # The number is a sector.
COPY = const(6)  # The number is an erased sector, and the data is the running slot's sector, u16.
WRITE = const(7)  # The number is an offset.
# Restarts from the idle slot. The number is a sector of it. The data is the node's epoch, u32, and
# that sector's hash.
START = const(8)

# An answer begins with one of these.
DONE = const(b"\0")
REFUSED = const(b"\1")  # The reason follows, as text.
NO_HEAP = const(b"its app leaves too little heap")
TRYING = const("it is trying new firmware")
OTHER_IMAGE = const("it has another image")

# The versions of the start files, the config and the stored formats; the number of slots; the
# running slot; the state; the flash's size in MB; the chip's id in an image header; the firmware's
# digest. The name of the hardware for which MicroPython was built follows.
REPORT = const("<BBBBBBBH8s")
# The states.
SETTLED = const(0)
ON_TRIAL = const(1)
ROLLED_BACK = const(2)  # The last update has failed its trial, or has kept crashing afterwards.
