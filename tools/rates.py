"""The airtime of an ESP-NOW frame at each data rate."""

import math
from functools import cache
from typing import NamedTuple

from raftnow.firmware.config.values import FAR, FARTHEST, FAST

# A node's config chooses one of these rates. The values are in Mbit/s.
MBITS = {FAST: 6, FAR: 1, FARTHEST: 0.25}


class Rate(NamedTuple):
    """An IEEE 802.11 data rate. `dbm` is the receiver sensitivity, from the ESP32-C3 data sheet."""

    preamble_us: int  # including the PLCP header
    symbol_us: int
    extra_bits: int  # the service and tail bits
    extension_us: int
    dbm: float


# {Mbit/s: Rate}, for the rates that have a name in ESP-NOW, and for MCS0. The rates 0.25 and 0.5
# are the long range mode. These two rates and their gain of 4 dB are from the ESP-IDF Wi-Fi guide.
# Espressif does not publish the mode's frame format, so we assume that the preamble is slowed down
# as much as the data.
RATES = {
    0.25: Rate(768, 1, 0, 0, -102.4),
    0.5: Rate(384, 1, 0, 0, -102.4),
    # DSSS and CCK
    1: Rate(192, 1, 0, 0, -98.4),
    2: Rate(192, 1, 0, 0, -96.0),
    5.5: Rate(192, 1, 0, 0, -93.0),
    11: Rate(192, 1, 0, 0, -88.6),
    # OFDM
    6: Rate(20, 4, 22, 6, -93.8),
    6.5: Rate(36, 4, 22, 6, -93.8),  # MCS0 of 802.11n
    12: Rate(20, 4, 22, 6, -91.0),
    24: Rate(20, 4, 22, 6, -85.8),
    54: Rate(20, 4, 22, 6, -76.6),
}

# ESP-NOW overhead in bytes (ESP-IDF, ESP-NOW guide): MAC header 24, category 1, OUI 3, random value
# 4, FCS 4; plus a 7-byte vendor element header per 250 bytes (v1 has one element).
_FRAME_BYTES = 36
_ELEMENT_BYTES = 7
_ELEMENT_MAX = 250


@cache
def airtime_us(length: int, rate: float = 1) -> int:
    """Return the airtime of a frame with `length` payload bytes at `rate`, a key of RATES."""
    timing = RATES[rate]
    # ESP-NOW splits the payload into elements, each of which has a header.
    elements = max(1, math.ceil(length / _ELEMENT_MAX))
    overhead_bytes = _FRAME_BYTES + _ELEMENT_BYTES * elements
    bits = timing.extra_bits + 8 * (overhead_bytes + length)
    bits_per_symbol = rate * timing.symbol_us  # `rate` is in Mbit/s, which is bits per us.
    symbols = math.ceil(bits / bits_per_symbol)
    return timing.preamble_us + timing.symbol_us * symbols + timing.extension_us
