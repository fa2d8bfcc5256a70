"""An ESP32 as the hardware of a node."""

import gc
import os
import time

import esp32
from machine import Pin, freq

from raftnow.firmware.board import supervisor
from raftnow.firmware.board.espnow import EspNowRadio, random_below
from raftnow.firmware.board.files import Files
from raftnow.firmware.board.housekeeping import IdleGc
from raftnow.firmware.board.identity import ChipIdentity
from raftnow.firmware.board.loop import measure_heap
from raftnow.firmware.config import ConfigError
from raftnow.firmware.storage.ring_storage import RingStorage

TYPE_CHECKING = False
if TYPE_CHECKING:
    from raftnow.firmware.board.led import Led
    from raftnow.firmware.config import Config
    from raftnow.firmware.interfaces import Router


class Board:
    """The firmware.interfaces.Hardware of this board. Creating it switches the radio on.

    Attributes:
        garbage: The policy for garbage collection.
    """

    def __init__(self, config: "Config") -> None:
        self._gateway = config.gateway
        self.identity = ChipIdentity()
        channel = self.identity.channel() or config.channel
        self.radio = EspNowRadio(channel, txpower=config.txpower, rate=config.rate)
        self.files = Files()
        self.garbage = IdleGc(gc.collect, measure_heap)  # before the journal leaves its garbage
        self.clock_ms = supervisor.clock.now_ms
        self.random_below = random_below
        self.random_bytes = os.urandom
        self.free_heap = self.garbage.free
        self.sleep_ms = time.sleep_ms
        self.restart = supervisor.restart

    def open_storage(self) -> RingStorage:
        return RingStorage(esp32.Partition.find(esp32.Partition.TYPE_DATA, label="raft")[0])

    def new_router(self) -> "Router | None":
        if self._gateway is None:
            return None
        from raftnow.firmware.board.wifi import Router

        return Router(self.radio, self._gateway.wifi, self._gateway.wifi_password)


def set_cpu_mhz(mhz: int) -> None:
    """Run the CPU at `mhz`. A slower chip keeps its default, which is its maximum."""
    try:
        freq(mhz * 1_000_000)
    except ValueError:
        pass


def new_led(pin: int, is_low: bool) -> "Led | None":
    """Switch off the status LED at GPIO `pin` and return it, or None if `pin` is -1.

    `is_low` means active low. Raises ConfigError if the GPIO does not exist.
    """
    if pin < 0:
        return None
    from raftnow.firmware.board.led import Led

    try:
        return Led(Pin(pin, Pin.OUT, value=is_low).value, is_low)
    except ValueError as error:
        raise ConfigError("led is %d: %s" % (pin, error))
