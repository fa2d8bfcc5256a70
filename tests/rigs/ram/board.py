"""An emulated board with the memory of a plain ESP32, which runs one node among simulated peers."""

import functools
import pathlib
from collections.abc import Callable

from raftnow.tools.sim.node import SimulatedNode
from tests.rigs.chip.interpreter import STUB_HARDWARE, OfficialInterpreter, with_firmware
from tests.rigs.chip.measured import OLD_MS, MeasuredChip

# Observed on a completely emulated ESP32 with the official image.
FIRST_AREA_BYTES = 56_000  # the first area of MicroPython's heap
# ESP-IDF has this much memory left once Wi-Fi has started.
IDF_BYTES = 98_304
# Releasing Bluetooth's memory adds one large region, and this much in small ones.
_BLUETOOTH_BLOCK_BYTES = 24_576
_BLUETOOTH_REST_BYTES = 16_600

# Must match power_on.py.
_FAKES_BYTES = 10_240
# The garbage collector's tables need 3 bits for every 128 bits of heap.
_TABLES = 131 / 128
# Must match linked_hardware.py.
_IDF_FREE_AT = 0x20000010
_HAS_RADIO_AT = 0x20000014
_IDF_LARGEST_AT = 0x20000020
_BLUETOOTH_MEMORY = pathlib.Path(__file__).with_name("_bluetooth_memory.py")
_GROW = """\
from stub_hardware import put_modules
put_modules(b"", None, None, None)
import esp32
esp32.idf_heap_info = lambda kind: [(0, %d, %d, 0)]
from raftnow.firmware.board import hardware, supervisor
supervisor.has_bluetooth_memory = %r
hardware.grow_heap(%r)
"""


def _idf_free_bytes(keeps_bluetooth: bool) -> int:
    """Return what ESP-IDF has free before the heap grows."""
    return IDF_BYTES + (0 if keeps_bluetooth else _BLUETOOTH_BLOCK_BYTES + _BLUETOOTH_REST_BYTES)


@functools.cache
def second_area_bytes(uses_router: bool, keeps_bluetooth: bool = True) -> int:
    """Return the size of the area that the firmware adds to an ESP32's heap."""
    sources = {STUB_HARDWARE.name: STUB_HARDWARE.read_bytes()}
    values = _idf_free_bytes(keeps_bluetooth), IDF_BYTES, not keeps_bluetooth, uses_router
    sources["grow.py"] = (_GROW % values).encode()
    taken: list[int] = []
    with OfficialInterpreter(with_firmware(sources), FIRST_AREA_BYTES) as chip:
        chip.offer_memory(lambda: IDF_BYTES - sum(taken), taken.append)
        chip.run("grow")
    (size,) = taken
    return size


class EmulatedBoard(MeasuredChip):
    """An old board, which needs more heap than a young one. It takes the place of `node`.

    Args:
        uses_router: Whether the node's settings allow it to use a router.
        frozen: {path: .mpy data} of an app's frozen modules.
        keeps_bluetooth: Whether Bluetooth keeps its memory. The firmware then finds no choice, as
            on the other chips.
        node, on_time, on_send: As for MeasuredChip.

    Attributes:
        heap_bytes: The size of the two areas that its heap is meant to have.
        overflows: How often the heap has taken a further area, which leaves Wi-Fi nothing.
        collections: (free bytes, bytes of the largest free block) after each garbage collection.
    """

    scripts = (
        *MeasuredChip.scripts,
        pathlib.Path(__file__).parent / "on_board" / "linked_hardware.py",
        pathlib.Path(__file__).parent / "on_board" / "power_on.py",
    )

    def __init__(
        self,
        node: SimulatedNode,
        uses_router: bool,
        frozen: dict[str, bytes],
        on_time: Callable[[int], object],
        on_send: Callable[[bytes], object],
        keeps_bluetooth: bool = True,
    ) -> None:
        self._frozen = frozen
        self._keeps_bluetooth = keeps_bluetooth
        if not keeps_bluetooth:
            self.scripts = (_BLUETOOTH_MEMORY, *self.scripts)
        # The fake hardware modules take heap. Enlarge the heap's first area by that amount, so that
        # the firmware has as much left as on a board.
        first_bytes = FIRST_AREA_BYTES + round(_FAKES_BYTES * _TABLES)
        super().__init__(node, first_bytes, on_time, on_send, OLD_MS)
        self._second_bytes = second_area_bytes(uses_router, keeps_bluetooth)
        self._lent_bytes = 0
        self.overflows = 0
        self.heap_bytes = FIRST_AREA_BYTES + self._second_bytes
        self.collections: list[tuple[int, int]] = []
        # Tell the chip how much memory ESP-IDF has free. The heap has borrowed none yet.
        self._on_lent(0)
        self.offer_memory(self._largest_block, self._on_lent)
        self.watch_heap(lambda *sizes: self.collections.append(sizes))

    def _application(self) -> bytes:
        if not self._frozen:
            return super()._application()
        return with_firmware(self.sources(), self._frozen)

    def _largest_block(self) -> int:
        """Return the largest block that ESP-IDF can give to MicroPython's heap now."""
        has_second_area = self._lent_bytes != 0
        if has_second_area:
            return self._largest_idf_block()
        # Before the radio has started, the firmware cannot yet choose the second area's size.
        if not self._read_flag(_HAS_RADIO_AT):
            return 0
        # Limit the second area to its size on a real board. Otherwise MicroPython would make it at
        # least as large as the first area, which `__init__` has enlarged.
        return self._second_bytes

    def _largest_idf_block(self) -> int:
        if self._keeps_bluetooth or not self._lent_bytes:
            return IDF_BYTES - self._lent_bytes
        return _BLUETOOTH_BLOCK_BYTES + self._second_bytes - self._lent_bytes

    def _on_lent(self, size: int) -> None:
        """Note that the heap has taken `size` bytes from ESP-IDF, or returned them if negative."""
        self._lent_bytes += size
        # It is an overflow if the heap has to grow beyond its second area.
        if size > 0 and self._lent_bytes > self._second_bytes:
            self.overflows += 1
        free_bytes = _idf_free_bytes(self._keeps_bluetooth) - self._lent_bytes
        self.put(_IDF_FREE_AT, free_bytes.to_bytes(4, "little"))
        self.put(_IDF_LARGEST_AT, self._largest_idf_block().to_bytes(4, "little"))
