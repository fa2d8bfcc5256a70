"""The transmit FIFO of an emulated C3's USB-Serial-JTAG (the chip's Technical Reference Manual)."""

from raftnow.tools.image.application import Application
from tests.rigs.chip import functions
from tests.rigs.chip.interpreter import OfficialInterpreter

_FIFO = 0x60043000  # USB_SERIAL_JTAG_EP1_REG
_FIFO_STATE = 0x60043004  # USB_SERIAL_JTAG_EP1_CONF_REG
_SEND = 1
_IS_FREE = 2
_PACKET_BYTES = 64
_TICK_US = 10_000


class UsbSerialJtag:
    """Once a packet is sent, the FIFO takes no more bytes until a host has fetched it.

    `chip` runs `application`.
    """

    def __init__(self, chip: OfficialInterpreter, application: bytes) -> None:
        self.is_host_reading = False
        self._size = 0
        self._is_sent = False
        # The interpreter skips the console's drivers, so put the one for USB back.
        chip.put(functions.WRITE, *Application(application).read(functions.WRITE, "4s"))
        chip.replace(functions.UART_WRITE, ">I", lambda: 0)
        chip.replace(functions.TICK_COUNT, ">I", lambda: chip.now_us() // _TICK_US)
        chip.watch_register(_FIFO, self._on_byte)
        chip.watch_register(_FIFO_STATE, self._on_command)
        chip.serve_register(_FIFO_STATE, self._state)

    def _on_byte(self, _: int) -> None:
        self._size += 1
        self._is_sent |= self._size == _PACKET_BYTES

    def _on_command(self, value: int) -> None:
        self._is_sent |= bool(value & _SEND and self._size)

    def _state(self) -> int:
        if self.is_host_reading and self._is_sent:
            self._size = 0
            self._is_sent = False
        return 0 if self._is_sent else _IS_FREE
