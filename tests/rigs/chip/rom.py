"""Replacements, by address, for the ESP32-C3 ROM functions that MicroPython uses."""

import ctypes
import math
import operator
from functools import partial

# The function that returns the processor's speed in MHz.
SPEED = 0x40000584
# Functions that only act on hardware, so they can return at once.
IGNORED = (
    0x40000050,  # ets_delay_us
    0x400005C8,  # gpio_pad_select_gpio
)

# Functions of the C library, as machine code, because they are called very often.
_MOVE = (
    "63eda500aa872a966385c70203c705002380e70085058507c5bf"  # the forward copy
    "b307c500b2956389a700fd15fd1703c705002380e700c5bf8280"  # the backward copy
)
_COMPARE = "2a96630bc5000347050083c70500050585056315f70075f7014582803305f7408280"
LIBRARY = {
    0x40000354: "aa872a966386c7002380b7008507ddbf8280",  # memset
    0x40000358: _MOVE,  # memcpy
    0x4000035C: _MOVE,  # memmove
    0x40000360: "2a96630dc5000347050083c7050005058505e308f7fe3305f740828001458280",  # memcmp
    0x40000364: "aa8703c705002380e7008505850775fb8280",  # strcpy
    0x4000036C: "7d56" + _COMPARE,  # strcmp
    0x40000370: _COMPARE,  # strncmp
    0x40000374: "aa8703c7070085076dff3385a7407d158280",  # strlen
    0x400003E0: "93f5f50f034705006305b70005057dfb01458280",  # strchr
}

# The file system uses these functions to split paths. strspn (True) counts how many of a string's
# leading bytes are in a given set. strcspn (False) counts how many are outside the set.
PATHS = {0x40000410: True, 0x400003E4: False}  # strspn, strcspn


def _divide(dividend: int, divisor: int) -> int:
    """Divide as C does, which rounds towards zero."""
    quotient = abs(dividend) // abs(divisor)
    have_same_sign = (dividend < 0) == (divisor < 0)
    return quotient if have_same_sign else -quotient


def _compare(unordered: int, left: float, right: float) -> int:
    """Return the sign of `left - right` as -1, 0 or 1. If either is NaN, return `unordered`."""
    if math.isnan(left) or math.isnan(right):
        return unordered
    if left == right:
        return 0
    return 1 if left > right else -1


def _swap_bytes(value: int) -> int:
    return int.from_bytes(value.to_bytes(4, "little"), "big")


def _leading_zeros(value: int) -> int:
    return 32 - value.bit_length()


def _trailing_zeros(value: int) -> int:
    # `value & -value` keeps only the lowest bit that is set.
    return (value & -value).bit_length() - 1


# GCC calls these helpers for arithmetic that the CPU lacks. Each item is {address: (signature,
# function)}, with the signature "arguments>result" in struct format characters. Some of the ROM's
# floating-point helpers are missing here. A script fails if it needs a missing one.
ARITHMETIC = {
    0x40000770: ("ff>f", operator.add),  # __addsf3
    0x4000077C: ("QI>Q", operator.lshift),  # __ashldi3
    0x40000788: ("I>I", _swap_bytes),  # __bswapsi2
    0x4000079C: ("I>I", _leading_zeros),  # __clzsi2
    0x400007A8: ("I>I", _trailing_zeros),  # __ctzsi2
    0x400007B4: ("qq>q", _divide),  # __divdi3
    0x400007BC: ("ff>f", operator.truediv),  # __divsf3
    0x400007C8: ("ff>I", operator.ne),  # __eqsf2
    0x400007CC: ("f>d", float),  # __extendsfdf2
    0x400007E4: ("f>I", int),  # __fixsfsi
    0x400007F0: ("f>I", int),  # __fixunssfsi
    0x40000800: ("i>f", float),  # __floatsisf
    0x40000810: ("I>f", float),  # __floatunsisf
    0x4000081C: ("ff>I", partial(_compare, -1)),  # __gesf2
    0x40000824: ("ff>I", partial(_compare, -1)),  # __gtsf2
    0x4000082C: ("ff>I", partial(_compare, 1)),  # __lesf2
    0x40000830: ("QI>Q", operator.rshift),  # __lshrdi3
    0x40000838: ("ff>I", partial(_compare, 1)),  # __ltsf2
    0x40000854: ("ff>f", operator.mul),  # __mulsf3
    0x4000087C: ("ff>I", operator.ne),  # __nesf2
    0x40000888: ("I>I", int.bit_count),  # __popcountsi2
    0x40000898: ("ff>f", operator.sub),  # __subsf3
    0x400008A4: ("d>f", float),  # __truncdfsf2
    0x400008AC: ("QQ>Q", operator.floordiv),  # __udivdi3
    0x400008BC: ("QQ>Q", operator.mod),  # __umoddi3
    0x400008C8: ("ff>I", lambda one, other: math.isnan(one) or math.isnan(other)),  # __unordsf2
}

# Maps the format character of a result to its C type.
TYPES = {
    "I": ctypes.c_uint32,
    "q": ctypes.c_int64,
    "Q": ctypes.c_uint64,
    "f": ctypes.c_float,
    "d": ctypes.c_double,
}
