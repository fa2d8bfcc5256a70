"""The modules with which a plain ESP32 can take the 40 KB that its image reserves for Bluetooth.

The official image contains ESP-IDF's `esp_bt_controller_mem_release`, because NimBLE's start calls
it, but MicroPython offers it only from release 1.30. No instruction is patched: a constant of a
frozen module becomes a built-in function that points to it. firmware.board.bluetooth_memory decides
when to call it. An image in which the function is not recognised gets none of these modules.
"""

import re
from typing import NamedTuple

from raftnow.tools import build
from raftnow.tools.app.mpy import BuiltInFunction, Module
from raftnow.tools.image.application import Application

# The name to which the built-in module `bluetooth` is changed. Under its own name, `import
# ubluetooth` would find it before the guard.
BUILT_IN = "_bluetooth"

_PLACEHOLDER = b"esp_bt_controller_mem_release"
# The C function gets the raw object, and the integer 1 is stored as 3: ESP_BT_MODE_BTDM. Its result
# must be dropped, because ESP_OK is 0, which is no object.
_MEMORY = """\
from machine import mem32

def release():
    function = {placeholder!r}
    function(1)

def is_released():
    return not mem32[{modes_at}]
"""
# MicroPython ignores that the controller fails to start without its memory, and then panics.
_GUARD = """\
from machine import mem32

if not mem32[{modes_at}]:
    raise ImportError(
        "Bluetooth's memory has gone to the heap: write 'import bluetooth' in the app's own code"
    )
del mem32
from {built_in} import *
"""

_RELEASE = re.compile(
    rb"\x36\x81\x00\x81..\x7d\x02\x88\x08\x22\xa1\x03\xfc\x88"  # Fail if the controller is in use.
    rb"\x26\x37\x09"  # In ESP_BT_MODE_BTDM, first release the controller's static variables.
    rb"\xad\x07(?P<call>...)",  # call8 esp_bt_controller_rom_mem_release
    re.DOTALL,
)
_ROM_RELEASE = re.compile(
    rb"\x36\x81\x00\x81..\x58\x08\x82\xa1\x03\x56..\x41(?P<table>..)\x88\x04", re.DOTALL
)
# The first entry of ESP-IDF's `btdm_dram_available_region`: the modes that still need the region,
# its start and its end. The release sets the modes to 0.
_FIRST_REGION = (3, 0x3FFAE6E0, 0x3FFAFF10)


class Call(NamedTuple):
    """The addresses of the function, and of the word that is 0 once it has been called."""

    function_at: int
    modes_at: int


def find(image: Application) -> Call | None:
    """Return where the function is, unless there is none or more than one."""
    found = []
    for start, data in image.segments.items():
        for match in _RELEASE.finditer(data):
            # A call counts in words, from the word after itself.
            words = int.from_bytes(match["call"], "little", signed=True) >> 6
            callee = _ROM_RELEASE.match(data, (match.start("call") & ~3) + 4 + 4 * words)
            if callee is None:
                continue
            # `l32r` counts backwards in words, from its own address rounded up.
            words = int.from_bytes(callee["table"], "little") - 0x10000
            literal_at = start + ((callee.start("table") + 2) & ~3) + 4 * words
            (table_at,) = image.read(literal_at, "<I")
            if image.read(table_at, "<3I") == _FIRST_REGION:
                found.append(Call(start + match.start(), table_at))
    return found[0] if len(found) == 1 else None


def modules(call: Call) -> list[Module]:
    """Return `_bluetooth_memory`, and the guards that stand in front of the built-in module."""
    memory, *guards = [
        Module(path, build.compiled(path, source.encode()))
        for path, source in sources(call).items()
    ]
    memory.constants[memory.constants.index(_PLACEHOLDER)] = BuiltInFunction(call.function_at)
    return [memory, *guards]


def sources(call: Call) -> dict[str, str]:
    """Return {path: source} of those modules."""
    memory = _MEMORY.format(placeholder=_PLACEHOLDER, modes_at=call.modes_at)
    guard = _GUARD.format(modes_at=call.modes_at, built_in=BUILT_IN)
    return {"_bluetooth_memory.py": memory, "bluetooth.py": guard, "ubluetooth.py": guard}
