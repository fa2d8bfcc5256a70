"""What an entry with cluster metadata changes, such as the app. Each entry has all the fields."""

from struct import unpack
from typing import NamedTuple

from raftnow.client.status.app_status import short_version
from raftnow.firmware.node import metadata
from raftnow.firmware.node.metadata import ON_TRIAL

type Fields = tuple[int, ...]
_FIELD_SIZE = 4
_FIELD_COUNT = metadata.TURN + 1
_PUSHED = (
    (metadata.APP, metadata.PREVIOUS_APP, "app", "is"),
    (metadata.SETTINGS, metadata.PREVIOUS_SETTINGS, "settings", "are"),
)


class Change(NamedTuple):
    """A `label` for the log, and the words of an `event`, or "" if only an expert needs one."""

    label: str
    event: str = ""


def read_fields(data: bytes) -> Fields | None:
    """Return the fields of a METADATA entry, or None if `data` is malformed."""
    return unpack(f"<{_FIELD_COUNT}I", data) if len(data) == _FIELD_SIZE * _FIELD_COUNT else None


def change_of(before: Fields | None, after: Fields) -> Change:
    """Describe the entry `after`. `before` is None if this host has missed the previous one."""
    for field, previous, noun, verb in _PUSHED:
        is_on_trial = after[previous] >= ON_TRIAL
        version = f"(version {short_version(after[field])})"
        # A trial begins with a push, so that is known even without the previous entry.
        is_new = is_on_trial if before is None else before[field] != after[field]
        if is_new and is_on_trial:
            return Change(f"{noun} pushed", f"the {noun} {verb} pushed {version}")
        if is_new:
            return Change(f"{noun} rolled back", f"the {noun} {verb} rolled back {version}")
        if before is not None and before[previous] >= ON_TRIAL and not is_on_trial:
            return Change(f"{noun} kept", f"the {noun} {verb} kept: the trial is over {version}")
    if before is not None and before[metadata.CHANNEL] != after[metadata.CHANNEL]:
        return Change(f"channel {after[metadata.CHANNEL]}")
    if before is not None and before[metadata.GATEWAY] != after[metadata.GATEWAY]:
        return Change("gateway")
    return Change("cluster settings")
