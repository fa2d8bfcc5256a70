"""The repair of MicroPython's garbage collector, which can free a live object.

`gc_sweep_free_blocks` in py/gc.c notes the last block of a heap area that is in use, beginning with
0. If that is still 0 at the end, it gives the area back to ESP-IDF. So it also gives back an area
in which only block 0 is in use, as it is right after a small object has made the heap grow.

The repair begins with -1, and keeps the area unless the number is negative. The first area is
empty only in a soft reset, which then sets its number anew.
"""

import re
from typing import NamedTuple

from raftnow.tools.image.application import Application


class _Repair(NamedTuple):
    """The faulty code of one build, and new instructions, in hex, for two groups of `pattern`."""

    pattern: bytes
    start: str  # sets the number to -1
    test: str  # branches unless it is negative


# The loop over the blocks of an area ends with `sw a6, 28(a0)`.
_RISC_V = (
    rb"\x81\x46(?P<start>\x01\x48)\xcd\xa0"  # li a6, 0; jump into the loop
    rb".{222}\x85\x06\x5c\x4d\xe3\xfc\xd7\xfc\x23\x2e\x05\x01"
)
_REPAIRS = (
    # The ESP32, S2 and S3. `bgez` is a byte longer than `bnez.n`, so `s32i` becomes `s32i.n`.
    _Repair(
        rb"\x1b\x99\x97\xb8\xa8\xe9\x7a"  # the end of the loop; s32i.n a14, a10, 28
        rb"(?P<test>\xcc\xfe\x8c\xd7\x88\x0a\x82\x67\x00)"  # bnez.n a14; beqz.n a7; l32i.n; s32i
        rb"\x81..\xe0\x08\x00\x86\x00\x00\x00\x7d\x0a\xa8\x07\x8c\x8a"  # free; the next area
        rb"(?P<start>\x0c\x0e\x9d\x0e)",  # movi.n a14, 0; mov.n a9, a14
        start="7cfe 0c09",
        test="d6fe00 8cc7 880a 8907",
    ),
    # The ESP32 with PSRAM
    _Repair(
        rb"\x0c\x09(?P<start>\x0c\x0f)\x0c\x3d\x0c\x2c\x46\x34\x00"  # movi.n a15, 0; jump
        rb".{208}\x1b\x99\x88\x7a\x97\xb8\xd7\xf9\x7a"  # the end of the loop; s32i.n a15, a10, 28
        rb"(?P<test>\x56\xff\x06)",  # bnez a15
        start="7cff",
        test="d6ff06",
    ),
    # The C3 and the C6, and then the C5, whose `bnez a6` skips a shorter call
    _Repair(_RISC_V + rb"(?P<test>\x63\x1a\x08\x00)", start="7d58", test="635a0800"),
    _Repair(_RISC_V + rb"(?P<test>\x63\x18\x08\x00)", start="7d58", test="63580800"),
)


def find(image: Application) -> list[tuple[int, bytes]]:
    """Return (address, new instructions) of the repair, unless there is none or more than one."""
    found = [
        [
            (address + match.start("start"), bytes.fromhex(repair.start)),
            (address + match.start("test"), bytes.fromhex(repair.test)),
        ]
        for address, data in image.segments.items()
        for repair in _REPAIRS
        for match in re.finditer(repair.pattern, data, re.DOTALL)
    ]
    return found[0] if len(found) == 1 else []
