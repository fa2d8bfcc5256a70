"""The airtime of an ESP-NOW frame at each data rate."""

import math
from functools import cache
from typing import NamedTuple

from raftnow.firmware.config.values import FAR, FARTHEST, FAST

MBITS = {FAST: 6, FAR: 1, FARTHEST: 0.25}  # Mbit/s, by the rate in a node's config


class Rate(NamedTuple):
    """An IEEE 802.11 data rate. `dbm` is the receiver sensitivity, from the ESP32-C3 data sheet."""

    preamble_us: int  # including the PLCP header
    symbol_us: int
    extra_bits: int  # the service and tail bits
    extension_us: int
    dbm: float


# The keys are Mbit/s. These are the rates that ESP-NOW has names for, and MCS0.
# Espressif does not publish the format of the long range mode (0.25 and 0.5). Its rates and its
# gain of 4 dB are from the ESP-IDF Wi-Fi guide. We assume that its preamble is slower by the same
# factor as its bits.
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
    bits = timing.extra_bits + 8 * (_FRAME_BYTES + _ELEMENT_BYTES * elements + length)
    bits_per_symbol = rate * timing.symbol_us
    symbols = math.ceil(bits / bits_per_symbol)
    return timing.preamble_us + timing.symbol_us * symbols + timing.extension_us
