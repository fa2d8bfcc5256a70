"""The fields of the cluster metadata: settings that are replicated through the log.

The core stores them as an opaque tuple of u32, `raft.sessions.metadata`. The constants here are
indexes into that tuple. In every field, 0 means none.
"""

from raftnow.raft.message import const

CHANNEL = const(0)  # the radio channel (firmware.radio.channels)
APP = const(1)  # number of the app that all nodes run (firmware.apps.current)
PREVIOUS_APP = const(2)  # number of the app to roll back to if that one fails
GATEWAY = const(3)  # the active MQTT gateway: node id | appointment number << 8


def with_field(metadata: tuple[int, ...], field: int, value: int) -> tuple[int, ...]:
    """Copy the metadata with one field changed.

    Args:
        metadata: The present metadata.
        field: Position of the field.
        value: Its new value, below 2**30.

    Returns:
        The argument for `Raft.propose_metadata`.
    """
    return metadata[:field] + (value,) + metadata[field + 1 :]
