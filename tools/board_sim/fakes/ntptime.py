"""Fake `ntptime`, whose server answers if the node has Wi-Fi and the Internet works."""

import _chip

host = "pool.ntp.org"
timeout = 1

_EPOCH_2000 = 946684800


def time() -> int:
    """Ask the simulated time server, and return the seconds since the year 2000."""
    # Only simulates the request, which may fail. The time comes from the world's clock.
    _chip.networking.ask_time_server(host, timeout)
    unix_us = _chip.ticks_us() + _chip.unix_offset_us()
    return unix_us // 1_000_000 - _EPOCH_2000


def settime() -> None:
    _chip.rtc_time["offset_us"] = 1_000_000 * time() - _chip.ticks_us()
