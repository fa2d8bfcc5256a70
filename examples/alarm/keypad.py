"""A 4 x 4 keypad. It waits for an interrupt with all rows low, and then scans them."""

import asyncio

from machine import Pin

ROWS = (13, 14, 16, 17)
COLUMNS = (25, 26, 27, 32)
KEYS = ("123A", "456B", "789C", "*0#D")
DEBOUNCE_MS = 20


class Keypad:
    def __init__(self):
        self._rows = [Pin(number, Pin.OPEN_DRAIN, value=0) for number in ROWS]
        self._columns = [Pin(number, Pin.IN, Pin.PULL_UP) for number in COLUMNS]
        self._touched = asyncio.ThreadSafeFlag()
        for column in self._columns:
            column.irq(lambda pin: self._touched.set(), Pin.IRQ_FALLING)

    async def key(self) -> str:
        """Wait until a key is pressed, and return it."""
        while True:
            await self._touched.wait()
            await asyncio.sleep_ms(DEBOUNCE_MS)
            key = self._scan()
            self._touched.clear()  # the scan has caused edges too
            if key:
                return key

    def _scan(self) -> str:
        found = ""
        for row, keys in zip(self._rows, KEYS):  # noqa: B905  MicroPython has no `strict`
            for other in self._rows:
                other.value(other is not row)
            for column, key in zip(self._columns, keys):  # noqa: B905
                if not column.value():
                    found = key
        for row in self._rows:
            row.off()
        return found
