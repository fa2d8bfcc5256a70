"""Chip detection and flash access through a board's bootloader, using esptool.

Writes are verified with digests computed on the chip. The partition table is written last, so a
board that has the raftnow table was initialized completely, and its data can be kept.
"""

import contextlib
import hashlib
import os
from collections.abc import Callable, Iterator
from operator import methodcaller
from typing import NoReturn, Self, TypeVar

import esptool
from esptool import loader
from esptool.logger import log
from esptool.util import flash_size_bytes

from raftnow.host_ui.client.usb.ports import Port, open_error_text
from raftnow.tools.boards import BoardError
from raftnow.tools.boards.serial import NotRunning, gone
from raftnow.tools.image import images, partitions
from raftnow.tools.image.partitions import TABLE_ADDRESS

# esptool hex-dumps every packet, even when tracing is off.
loader.HexFormatter.__str__ = lambda self: ""

_ATTEMPTS = 5  # to enter the bootloader
_FAST_BAUD = 460800
_CHUNK = 0x10000
_SECTOR = 4096
_LITTLEFS_MAGIC_OFFSET = 8  # littlefs SPEC.md, "LFS_TYPE_SUPERBLOCK"
# Occupies the partition table's sector while everything else is written. The board cannot boot in
# that state, and an interrupted run can resume without asking again.
_MARK = b"raftnow writes this board, run it again "
_BLANK = 0x40000  # bytes erased per data partition: more than MicroPython or raftnow inspect
_NO_ANSWER = (
    "no ESP32 answers at %s: is it the right port? If so, hold the board's BOOT button, press"
    " RESET, and run this again"
)
_NO_ANSWER_WHEN_SLOW = (
    "the adapter at %s only works at 115200 baud, and cannot reset the board: hold its BOOT button,"
    " press RESET, and run this again (in a terminal: with ESPTOOL_BAUD=115200)"
)
_NO_STUB = (
    "on a Mac, a board with a CH9102 needs WCH's driver: install it from"
    " github.com/WCHSoftGroup/ch34xser_macos. Otherwise use another cable. Then run this again"
)

_Result = TypeVar("_Result")
_slow_ports: set[str] = set()  # ports where the high baud rate failed; it is not retried


class Chip:
    """A connection to a chip's bootloader. Leaving the `with` block resets the chip.

    Attributes:
        kind: The chip model.
        flash_bytes: The size of the flash.

    Raises:
        BoardError: No chip responds, or the chip is unsupported.
    """

    def __init__(self, port: Port) -> None:
        self.port = port.name
        self._address = port.loader
        # A fake chip has no reset and boot lines, and cannot run esptool's flasher stub.
        self._is_real = "://" not in port.loader
        self._is_fast = False
        self._connected: esptool.ESPLoader | None = None
        log.set_verbosity("silent")
        with self._translate_errors():
            self._connect()
            is_slow = self.port in _slow_ports or os.environ.get("ESPTOOL_BAUD") == "115200"
            if self._is_real and not is_slow:
                self._speed_up()
        size = self._call(esptool.detect_flash_size)
        self.flash_bytes = flash_size_bytes(size) or 0
        if self.flash_bytes < partitions.MIN_FLASH_BYTES:
            self._reject("%s of flash, and 4MB are needed" % size)

    def _connect(self, advice: str = _NO_ANSWER) -> None:
        """Reset the chip into its bootloader at 115200 baud. `advice` is the error on failure."""
        mode = "default-reset" if self._is_real else "no-reset"
        try:
            self._connected = esptool.detect_chip(
                self._address, connect_mode=mode, connect_attempts=_ATTEMPTS
            )
        except esptool.FatalError as error:
            if "onnect" in str(error):
                raise NotRunning(advice % self.port) from None
            raise
        if self._esp.CHIP_NAME not in images.KINDS:
            self._reject("an %s, which raftnow does not support" % self._esp.CHIP_NAME)
        self.kind = images.KINDS[self._esp.CHIP_NAME]
        if self._is_real:
            self._connected = esptool.run_stub(self._esp)
        esptool.attach_flash(self._esp)

    def _speed_up(self) -> None:
        try:
            self._esp.change_baud(_FAST_BAUD)
            self._is_fast = True
        except (esptool.FatalError, OSError):
            self._slow_down()

    def _slow_down(self) -> None:
        """Reconnect at 115200 baud. The chip has switched its baud rate, so it needs a reset."""
        _slow_ports.add(self.port)
        self._is_fast = False
        self.close()
        self._connect(_NO_ANSWER_WHEN_SLOW)

    def _call(self, action: Callable[[esptool.ESPLoader], _Result]) -> _Result:
        """Run an idempotent `action`, and retry at 115200 baud if it fails at high speed.

        Some adapters accept a baud rate and then lose all data, or only long packets.
        """
        with self._translate_errors():
            try:
                return action(self._esp)
            except esptool.FatalError:
                if not self._is_fast:
                    raise
            self._slow_down()
            return action(self._esp)

    @property
    def _esp(self) -> esptool.ESPLoader:
        assert self._connected is not None
        return self._connected

    def _reject(self, what: str) -> NoReturn:
        self.close()
        text = "the board at %s has %s: use one with %s"
        raise BoardError(text % (self.port, what, ", ".join(images.KINDS)))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        with self._translate_errors():
            esptool.reset_chip(self._esp, "hard-reset")
        self.close()

    def close(self) -> None:
        """Close the port. The chip stays in its bootloader."""
        with contextlib.suppress(OSError):
            self._esp._port.close()

    def mac(self) -> str:
        """Return the Wi-Fi MAC address in hex."""
        return bytes(self._call(lambda esp: esp.read_mac("BASE_MAC")) or ()).hex()

    def psram(self) -> str:
        """Return esptool's words for the PSRAM in the chip, or "". It cannot see one beside it."""
        # Each chip's class has this method, but their base class does not declare it.
        features = self._call(methodcaller("get_chip_features"))
        return next((text for text in features if text.startswith("Embedded PSRAM")), "")

    def read(self, address: int, size: int) -> bytes:
        """Read `size` bytes of flash at `address`."""
        return self._call(lambda esp: esp.read_flash(address, size, None))

    def holds(self, address: int, data: bytes) -> bool:
        """Return whether the flash contains `data` at `address`."""
        digest = self._call(lambda esp: esp.flash_md5sum(address, len(data)))
        return digest == hashlib.md5(data).hexdigest()

    def is_free(self) -> bool:
        """Return whether the flash is blank, or a confirmed erase was interrupted."""
        starts = (self.kind.offset, TABLE_ADDRESS)
        is_blank = all(self.read(at, 64) == b"\xff" * 64 for at in starts)
        return is_blank or self.read(TABLE_ADDRESS, len(_MARK)) == _MARK

    def can_mount(self) -> bool:
        """Return whether MicroPython can mount the file system under the raftnow partition table.

        It can if the area is blank, and so gets formatted, or if one of the first two sectors has a
        littlefs superblock.
        """
        start = partitions.JOURNAL.end
        return self.holds(start, b"\xff" * _SECTOR) or any(
            self.holds(sector + _LITTLEFS_MAGIC_OFFSET, b"littlefs")
            for sector in (start, start + _SECTOR)
        )

    def write(
        self, image: images.Image, keep_data: bool, progress: Callable[[int, int], object]
    ) -> None:
        """Write an image to flash.

        Args:
            image: The image.
            keep_data: If false, also wipe the data partitions and write the partition table.
            progress: Called with (chunks written, total chunks) after each chunk.
        """
        parts = [image.bootloader, image.application]
        if not keep_data:
            blanks = [
                (partition.address, b"\xff" * min(partition.size, _BLANK))
                for partition in partitions.with_file_system(partitions.RAFTNOW)
                if partition.type == partitions.TYPE_DATA
            ]
            parts = [(TABLE_ADDRESS, _MARK), *blanks, *parts, image.table]
        chunks = [
            (address + at, data[at : at + _CHUNK])
            for address, data in parts
            for at in range(0, len(data), _CHUNK)
        ]
        for done, (address, data) in enumerate(chunks, 1):
            self._write(address, data)
            progress(done, len(chunks))

    def _write(self, address: int, data: bytes) -> None:
        # Only the bootloader's header stores the flash size. `force` skips esptool's compatibility
        # checks, which we have already made.
        options = {"flash_size": "detect", "force": True, "compress": True}
        self._call(
            lambda esp: esptool.write_flash(esp, [(address, data)], skip_flashed=True, **options)
        )

    @contextlib.contextmanager
    def _translate_errors(self) -> Iterator[None]:
        """Convert esptool and OS errors to BoardError."""
        try:
            yield
        except esptool.FatalError as error:
            first = str(error).strip().splitlines()[0]
            advice = _NO_STUB if "write to target RAM" in first else "run this again"
            raise BoardError("the board at %s: %s; %s" % (self.port, first, advice)) from None
        except OSError as error:
            raise BoardError(
                open_error_text(self.port, error) if self._connected is None else gone(self.port)
            ) from None
