"""The heap that an app may hold on each chip model. Tools, messages and docs all use this table.

`make ram` checks the limits for the plain ESP32, on a board that has been on for years. On another
chip, an app's limit differs by as much as the chip's heap differs from an ESP32's. The sizes of
these other heaps are estimates from the memory map of each official image.
"""

from typing import NamedTuple


class Heap(NamedTuple):
    """The heap that an app may hold, in KB.

    Attributes:
        ordinary: The limit in a cluster of three nodes with few keys, while one task writes.
        worst: The limit in a busy cluster of five nodes with a full store, while eight tasks write.
    """

    ordinary: int
    worst: int

    def __str__(self) -> str:
        return f"{self.ordinary} KB ({self.worst} KB in the worst case)"


# All of the following budgets are for a plain ESP32.
APP_KB = Heap(21, 6)
# The budget with the setting `app_wifi`.
WIFI_APP_KB = Heap(13, 3)
# The budget on a node that may be the MQTT gateway.
GATEWAY_APP_KB = Heap(7, 1)
# The worst case normally has eight tasks that write at once. A node that uses a router has too
# little heap for eight, so these two budgets are for fewer tasks.
WIFI_TASKS = 4
GATEWAY_TASKS = 1
# The worst-case budget in a cluster of 15 nodes instead of five.
LARGE_APP_KB = 2

ESP32 = "ESP32"
# Follows the name of a chip whose image uses external RAM.
WITH_PSRAM = " with PSRAM"


class Model(NamedTuple):
    """The memory and the timers of a chip model.

    Attributes:
        heap_kb: MicroPython's heap on a node that does not use a router.
        has_tls: Whether the memory outside the heap suffices for Wi-Fi and the 33 KB of TLS.
        timers: The number of hardware timers. The node takes the last one.
    """

    heap_kb: int
    has_tls: bool = False
    timers: int = 4

    def app_kb(self, may_be_gateway: bool = False, app_wifi: bool = False) -> Heap:
        """Return how much heap an app may use. That is 0 if even the firmware does not fit."""
        if may_be_gateway:
            on_esp32 = GATEWAY_APP_KB
        elif app_wifi:
            on_esp32 = WIFI_APP_KB
        else:
            on_esp32 = APP_KB

        # Assume that the firmware needs the same heap on every model. So if a model has 10 KB more
        # heap than an ESP32, its app gets 10 KB more. For a smaller model, `extra_kb` is negative.
        extra_kb = self.heap_kb - MODELS[ESP32].heap_kb
        return Heap(max(0, on_esp32.ordinary + extra_kb), max(0, on_esp32.worst + extra_kb))


MODELS = {
    ESP32: Model(121),
    "ESP32-S2": Model(72),
    "ESP32-S3": Model(173, has_tls=True),
    "ESP32-C3": Model(137, timers=2),
    "ESP32-C5": Model(152, timers=2),
    "ESP32-C6": Model(222, has_tls=True, timers=2),
}
# PSRAM offers megabytes, but garbage collection in such a large heap would disturb elections. So
# any chip with PSRAM is given the heap of an S3 plus 133 KB. On an emulated S3, PSRAM gave an app
# at least that much extra heap.
PSRAM = Model(MODELS["ESP32-S3"].heap_kb + 133, has_tls=True)


def model(name: str) -> Model:
    """Return the Model of a name like "ESP32-S3 with PSRAM". An unknown chip counts as an ESP32."""
    return PSRAM if name.endswith(WITH_PSRAM) else MODELS.get(name, MODELS[ESP32])
