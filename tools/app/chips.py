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


class Budgets(NamedTuple):
    """What an app may hold on a plain ESP32.

    Attributes:
        node: On a node that does not use a router.
        wifi: With the setting `app_wifi`.
        gateway: On a node that may be the MQTT gateway.
        large_kb: The worst case of `node` in a cluster of 15 nodes instead of five.
    """

    node: Heap
    wifi: Heap
    gateway: Heap
    large_kb: int


# A node takes Bluetooth's memory unless its app needs it (firmware.board.bluetooth_memory).
WITHOUT_BLUETOOTH = Budgets(Heap(51, 36), Heap(50, 36), Heap(44, 36), large_kb=32)
WITH_BLUETOOTH = Budgets(Heap(21, 6), Heap(13, 3), Heap(7, 1), large_kb=2)
# The worst case normally has eight tasks that write at once. With Bluetooth, a node that uses a
# router has too little heap for eight, so its budgets are for fewer tasks.
WIFI_TASKS = 4
GATEWAY_TASKS = 1

ESP32 = "ESP32"
# Follows the name of a chip whose image uses external RAM.
WITH_PSRAM = " with PSRAM"


class Model(NamedTuple):
    """The memory and the timers of a chip model.

    Attributes:
        heap_kb: MicroPython's heap on a node that does not use a router, and keeps Bluetooth.
        has_tls: Whether the memory outside the heap suffices for Wi-Fi and the 33 KB of TLS.
        timers: The number of hardware timers. The node takes the last one.
        bluetooth_kb: What that heap gains if the app needs no Bluetooth.
    """

    heap_kb: int
    has_tls: bool = False
    timers: int = 4
    bluetooth_kb: int = 0

    def app_kb(
        self, may_be_gateway: bool = False, app_wifi: bool = False, keeps_bluetooth: bool = False
    ) -> Heap:
        """Return how much heap an app may use. That is 0 if even the firmware does not fit."""
        budgets = WITHOUT_BLUETOOTH if self.bluetooth_kb and not keeps_bluetooth else WITH_BLUETOOTH
        if may_be_gateway:
            on_esp32 = budgets.gateway
        elif app_wifi:
            on_esp32 = budgets.wifi
        else:
            on_esp32 = budgets.node

        # Assume that the firmware needs the same heap on every model. So if a model has 10 KB more
        # heap than an ESP32, its app gets 10 KB more. For a smaller model, `extra_kb` is negative.
        extra_kb = self.heap_kb - MODELS[ESP32].heap_kb
        return Heap(max(0, on_esp32.ordinary + extra_kb), max(0, on_esp32.worst + extra_kb))


MODELS = {
    ESP32: Model(121, bluetooth_kb=32),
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
