"""The fields of the cluster metadata: settings on which all nodes agree through the log.

The core replicates them as a tuple of u32, `raft.sessions.metadata`, and does not know what they
mean. These are their positions in it. In every field, 0 means none.
"""

from raftnow.raft.message import const

CHANNEL = const(0)  # the radio channel (firmware.radio.channels)
APP = const(1)  # number of the app that all nodes run (firmware.apps.current)
PREVIOUS_APP = const(2)  # number of the app to return to if that one fails
PATCH = const(3)  # number of the patch to the firmware
GATEWAY = const(4)  # the active MQTT gateway: node id | number of its appointment << 8


def with_field(metadata: tuple[int, ...], field: int, value: int) -> tuple[int, ...]:
    """Copy the metadata with one field changed.

    Args:
        metadata: The present metadata.
        field: Position of the field.
        value: Its new value (u32).

    Returns:
        The argument for `Raft.propose_metadata`.
    """
    return metadata[:field] + (value,) + metadata[field + 1 :]
