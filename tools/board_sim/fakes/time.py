"""Fake `time` of the ESP32: ticks wrap at 2**30, and the clock starts at 2000-01-01.

The board's settings can add an offset to the ticks, so that a test starts just before the
wraparound. asyncio is imported before this module and uses the host's clock: it sleeps correctly,
but its behaviour at the wraparound is not tested.
"""

import _chip
import utime as _host
from _mp_args import check_ints, get_array, get_float, get_int
from micropython import const

_MASK = const((1 << 30) - 1)
_HALF = const(1 << 29)
_EPOCH_2000 = const(946684800)

_start_us = _host.ticks_us()
_offset_us = _chip.settings.get("uptime_us", 0)


def _configure(offset_ms: int) -> None:
    """Set the value that `ticks_ms` has at an uptime of zero."""
    global _offset_us
    _offset_us = offset_ms * 1000


def _uptime_us() -> int:
    return _host.ticks_us() - _start_us


def _host_to_ms(host_us: int) -> int:
    """Convert the host's monotonic time to this board's unwrapped ticks, in ms."""
    return (host_us - _start_us + _offset_us) // 1000


def ticks_ms() -> int:
    return ((_uptime_us() + _offset_us) // 1000) & _MASK


def ticks_us() -> int:
    return (_uptime_us() + _offset_us) & _MASK


def ticks_add(ticks: int, delta: int) -> int:
    if not -_HALF < delta < _HALF:
        raise OverflowError("ticks interval overflow")
    return (ticks + delta) & _MASK


def ticks_diff(end: int, start: int) -> int:
    """Return `end - start` with its sign, even if the ticks have wrapped around in between."""
    # A masked value is never negative. Adding _HALF before the mask, and subtracting it afterwards,
    # gives a result from -_HALF to _HALF - 1.
    return ((end - start + _HALF) & _MASK) - _HALF


def sleep(seconds: float) -> None:
    sleep_ms(int(get_float(seconds) * 1000))


def sleep_ms(ms: int) -> None:
    _sleep_us(get_int(ms) * 1000)


def sleep_us(us: int) -> None:
    _sleep_us(get_int(us))


def _sleep_us(us: int) -> None:
    end = _host.ticks_us() + us
    # The host's sleep ends early when a callback is scheduled. MicroPython runs the callback, and
    # this loop then sleeps for the remaining time.
    while us > 0:
        _host.sleep_us(min(us, _HALF))
        us = end - _host.ticks_us()


def time() -> int:
    return _rtc_us() // 1000000


def time_ns() -> int:
    return _rtc_us() * 1000


def _rtc_us() -> int:
    # An RTC that has not been set counts from the boot.
    offset_us = _chip.rtc_time.get("offset_us", -_start_us)
    return _host.ticks_us() + offset_us


def gmtime(seconds: int | None = None) -> tuple[int, ...]:
    if seconds is None:
        seconds = time()
    if not isinstance(seconds, int):  # Unlike other integers, a time may exceed 31 bits.
        seconds = get_int(seconds)
    # A board counts from the year 2000, and its result has only 8 fields.
    return _host.gmtime(seconds + _EPOCH_2000)[:8]


localtime = gmtime


def mktime(fields: tuple[int, ...]) -> int:
    if len(get_array(fields)) not in (8, 9):
        raise TypeError("mktime needs a tuple of length 8 or 9")
    year, month, day, hour, minute, second = fields[:6]
    check_ints(year, month, day, hour, minute, second)
    # Each field may be out of range (shared/timeutils). CPython allows that for all but the month.
    years, months = divmod(month - 1, 12)
    fields = year + years, months + 1, day, hour, minute, second, 0, 0
    # The host's `mktime` uses the time zone, which must be UTC.
    return _host.mktime(fields) - _EPOCH_2000
