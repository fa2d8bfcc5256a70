"""What identifies this firmware, and what it shares with the files and the data on a board.

An update by radio replaces only the firmware, and may return to the old one. So the host refuses it
unless both have the same three versions (docs/reference/formats.md).
"""

from raftnow.raft.wire.message import const

# tools.build fills in its `firmware_digest`. In a build of the owner's, this stays empty.
DIGEST = const(b"")

# The version of boot.py with main.py. boot.py states it too.
START_FILES = const(1)
# Raise this if the firmware needs another config file than the last one did.
CONFIG = const(1)
# Raise this if the firmware stores anything that the last one refuses or misreads.
STORED_FORMATS = const(1)
