"""The repair of `machine.Timer` in MicroPython 1.27 and 1.28 (micropython/micropython#19162).

ESP-IDF counts the users of each timer group in one byte, and resets the group for its first user.
MicroPython adds a user at each start of a timer, and never removes one. So the count wraps after
about 255 starts. The reset then stops a watchdog, the group's timers, and on an ESP32 the clock.

The function `machine_timer_enable` reads the count, keeps a copy in a register, resets the group if
the count is 0, and stores the copy plus one. The repair clears the register instead of making the
copy. So the first user still resets the group, and the count then stays at 1. No other code in an
official image releases a timer group, so the count does not return to 0.

No other constant is safe: where the count is 0, the S2's code uses the copy as its source of zero.
"""

import re

from raftnow.tools.image.application import Application

# MicroPython's banner in the releases that have the bug. Release 1.29 has other timer code.
_AFFECTED = re.compile(rb"v1\.2[78]\.[^ \0]* on \d{4}-")

_XTENSA = re.compile(
    rb"\x80\x88\x90(?:\x71..)?.\x88\xa0\xa8\x08"  # Look up the timer group.
    rb"(?:\x81..\xe0\x08\x00|...)"  # Call periph_rcc_acquire_enter, which returns the count in a10.
    rb"(?:.\x42)?(?P<copy>[\x4d\x5d\xbd]\x0a)(?:.\x42)?"  # mov.n a4, a5 or a11, a10
    rb"\x56",  # bnez: skip the reset
    re.DOTALL,
)
_RISC_V = re.compile(
    rb"\x0e\x07\xba\x97\x88\x43.{4,8}"  # Look up the timer group.
    rb"\x97...\xe7\x80.."  # Call periph_rcc_acquire_enter, which returns the count in a0.
    rb".\x48(?P<copy>\xaa\x85)(?:\x93\x84\x04\x00)?"  # mv a1, a0
    rb".[\xe5\xed]",  # bnez a0: skip the reset
    re.DOTALL,
)
_MOVI_N = 0x0C  # Xtensa's `movi.n register, 0`. The second byte is the register's number.
_LI_A1_0 = b"\x81\x45"  # RISC-V's `li a1, 0`


def is_needed(image: Application) -> bool:
    """Return whether `image` is of a release that has the bug."""
    return _AFFECTED.search(image.constants) is not None


def find(image: Application) -> list[tuple[int, bytes]]:
    """Return (address, new instruction) for each occurrence of the faulty code."""
    repairs = []
    for start, data in image.segments.items():
        for match in _XTENSA.finditer(data):
            register = match["copy"][0] >> 4
            repairs.append((start + match.start("copy"), bytes([_MOVI_N, register])))
        for match in _RISC_V.finditer(data):
            repairs.append((start + match.start("copy"), _LI_A1_0))
    return repairs
