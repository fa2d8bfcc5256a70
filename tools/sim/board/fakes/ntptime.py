"""Fake `ntptime`, whose server always answers. As on a board, a request blocks the node."""

import _chip

host = "pool.ntp.org"
timeout = 1

_ROUND_TRIPS_US = 50_000  # to the name server and to the time server
_EPOCH_2000 = 946684800


def time() -> int:
    _chip.sleep_us(_ROUND_TRIPS_US)
    return (_chip.ticks_us() + _chip.unix_offset_us()) // 1_000_000 - _EPOCH_2000


def settime() -> None:
    _chip.rtc_time["offset_us"] = 1_000_000 * time() - _chip.ticks_us()
