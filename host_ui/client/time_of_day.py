"""The host's part in the time of day: time zones, and the time that a node reports."""

import os
import time
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from functools import cache
from struct import calcsize, pack, unpack_from
from typing import NamedTuple
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from raftnow.firmware.config import ConfigError
from raftnow.firmware.services.time_of_day import (
    AGE,
    AGE_AT,
    END_S,
    FIRST_S,
    PERIOD,
    QUARTER_S,
    SETTING,
    SNTP,
)
from raftnow.raft.message import FIRST_CLIENT_ID

_QUARTERS = (END_S - FIRST_S) // QUARTER_S
_DAY = 96  # quarters. No zone changes its offset twice in one day
_PERIOD_MAX = 0xFFFF
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)  # on a 32-bit host, `fromtimestamp` ends in 2038


class NodeTime(NamedTuple):
    """The time of day of a node.

    Attributes:
        unix_s: The Unix time at which it answered.
        age_s: How long before that the time was set.
        source: "SNTP", "host" or "app".
        node: The id of the node whose app has set it, otherwise None.
    """

    unix_s: float
    age_s: float
    source: str
    node: int | None


def read_time(data: bytes) -> NodeTime | None:
    """Decode the status part TIME. Return None if the node does not know the time.

    Raises:
        ValueError: `data` is malformed.
    """
    if not data:
        return None
    if len(data) != AGE_AT + calcsize(AGE):
        raise ValueError("malformed time of day: %d bytes" % len(data))
    _, source, seconds = unpack_from(SETTING, data)
    age_ms, _ = unpack_from(AGE, data, AGE_AT)
    unix_s = FIRST_S + seconds + age_ms / 1000
    if not FIRST_S <= unix_s < END_S:
        return None
    if source == SNTP or source >= FIRST_CLIENT_ID:
        return NodeTime(unix_s, age_ms / 1000, "SNTP" if source == SNTP else "host", None)
    return NodeTime(unix_s, age_ms / 1000, "app", source)


def zone_named(name: str) -> ZoneInfo | None:
    """Return the IANA time zone `name`, or None, which `datetime` takes for the host's, for "".

    Raises:
        ConfigError: There is no such zone.
    """
    try:
        return ZoneInfo(name) if name else None
    except (ZoneInfoNotFoundError, ValueError, OSError):
        text = 'timezone %r is unknown: use an IANA name, like "Europe/Berlin" or "UTC"'
        raise ConfigError(text % name) from None


def host_zone_name() -> str:
    """Return the IANA name of the host's time zone, or "" if it has none, as on Windows."""
    name = os.environ.get("TZ") or os.path.realpath("/etc/localtime")
    name = name.removeprefix(":").rpartition("zoneinfo/")[2]
    try:
        zone_named(name)
    except ConfigError:
        return ""
    return name


@cache
def encode_zone(name: str) -> bytes:
    """Return the rules of a time zone as a node needs them (firmware.services.time_of_day).

    Raises:
        ConfigError: There is no such zone.
    """
    zone = zone_named(name)

    def offset_at(quarter: int) -> int:
        unix_s = FIRST_S + QUARTER_S * quarter
        if zone is None:
            return time.localtime(unix_s).tm_gmtoff // QUARTER_S
        offset = (_EPOCH + timedelta(seconds=unix_s)).astimezone(zone).utcoffset()
        assert offset is not None
        return int(offset.total_seconds()) // QUARTER_S

    encoded = b""
    began = 0
    for change in _changes(offset_at):
        while began < change:
            length = min(change - began, _PERIOD_MAX)
            encoded += pack(PERIOD, length, offset_at(began))
            began += length
    return encoded + pack(PERIOD, 0, offset_at(began))  # the last period never ends


def _changes(offset_at: Callable[[int], int]) -> list[int]:
    """Return the quarters of an hour since FIRST_S at which the offset from UTC changes."""
    days = range(0, _QUARTERS + 1, _DAY)
    offsets = [offset_at(day) for day in days]
    return [
        next(quarter for quarter in range(day, day + _DAY + 1) if offset_at(quarter) != offset)
        for day, offset, following in zip(days, offsets, offsets[1:], strict=False)
        if offset != following
    ]
