"""A board's bootloader, through esptool: which chip it is, its flash, and writing it.

What is written is checked by digests that the chip makes. The partition table comes last: a board
that has ours has all that belongs before it, and keeps it.
"""

import contextlib
import hashlib
import os
from collections.abc import Callable
from typing import TypeVar

import esptool
from esptool import loader
from esptool.logger import log
from esptool.util import flash_size_bytes

from raftnow.tools.boards import BoardError, images, partitions
from raftnow.tools.boards.partitions import TABLE_ADDRESS
from raftnow.tools.boards.serial import NotRunning, gone, why_not

# esptool prepares a text about each packet, also when nobody reads it.
loader.HexFormatter.__str__ = lambda self: ""

_ATTEMPTS = 5  # to get into the bootloader
_FAST_BAUD = 460800
_CHUNK = 0x10000
_SECTOR = 4096
_LITTLEFS_MAGIC_OFFSET = 8  # littlefs SPEC.md, "LFS_TYPE_SUPERBLOCK"
# In the table's place while we write all else: such a flash starts nothing, and we may go on.
_MARK = b"raftnow writes this board, run it again "
_BLANK = 0x40000  # of each partition that must look new: more than MicroPython and we look at
_NO_ANSWER = (
    "no ESP32 answers at %s: is it the right port? If so, hold the board's BOOT button, press"
    " RESET, and run this again"
)
_NO_ANSWER_WHEN_SLOW = (
    "the adapter at %s only works at 115200 baud, and cannot reset the board: hold its BOOT button,"
    " press RESET, and run this again (in a terminal: with ESPTOOL_BAUD=115200)"
)

_Result = TypeVar("_Result")
_slow_ports: set[str] = set()  # where the high speed has failed; it is not tried there again


class Chip:
    """The chip at a tools.boards.ports.Port, waiting in its bootloader: `kind`, `flash_bytes`. What
    its flash holds starts at the end of the `with` block.

    Raises BoardError if there is none, or one that cannot be a board of ours.
    """

    def __init__(self, port):
        self.port = port.name
        self._address = port.loader
        # A stand-in has no lines for reset and boot, nor a processor for esptool's own program.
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
        """Reset the chip into its bootloader, at 115200 baud. `advice`: if it does not answer."""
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
            self._reject("an %s, which raftnow does not run on" % self._esp.CHIP_NAME)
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
        """Start again at 115200 baud. The chip has changed its speed, so it needs a reset."""
        _slow_ports.add(self.port)
        self._is_fast = False
        self.close()
        self._connect(_NO_ANSWER_WHEN_SLOW)

    def _call(self, action: Callable[[esptool.ESPLoader], _Result]) -> _Result:
        """Run an idempotent `action`; if it fails at high speed, once more at 115200 baud. Some
        adapters accept a speed, and then lose all data, or only long packets."""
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

    def _reject(self, what):
        self.close()
        text = "the board at %s has %s: take one with %s"
        raise BoardError(text % (self.port, what, ", ".join(images.KINDS)))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        with self._translate_errors():
            esptool.reset_chip(self._esp, "hard-reset")
        self.close()

    def close(self):
        """Let go of the port; the chip stays in its bootloader."""
        with contextlib.suppress(OSError):
            self._esp._port.close()

    def read(self, address, size):
        """Bytes of its flash."""
        return self._call(lambda esp: esp.read_flash(address, size, None))

    def holds(self, address, data):
        """True if that is what the flash has there."""
        digest = self._call(lambda esp: esp.flash_md5sum(address, len(data)))
        return digest == hashlib.md5(data).hexdigest()

    def is_free(self):
        """True if nobody has used the board's flash, or it was agreed that it be erased."""
        starts = (self.kind.offset, TABLE_ADDRESS)
        is_blank = all(self.read(at, 64) == b"\xff" * 64 for at in starts)
        return is_blank or self.read(TABLE_ADDRESS, len(_MARK)) == _MARK

    def can_mount(self) -> bool:
        """True if our table's file system is blank, so that MicroPython formats it, or has a
        littlefs superblock in one of its first two sectors."""
        start = partitions.JOURNAL.end
        return self.holds(start, b"\xff" * _SECTOR) or any(
            self.holds(sector + _LITTLEFS_MAGIC_OFFSET, b"littlefs")
            for sector in (start, start + _SECTOR)
        )

    def has_journal(self) -> bool:
        """True if the partition table has a journal of raftnow, at any address."""
        table = partitions.unpack(self.read(TABLE_ADDRESS, partitions.TABLE_BYTES))
        return any(partition.label == partitions.JOURNAL.label for partition in table)

    def write(self, image, keep_data, progress):
        """Write an images.Image; without `keep_data`, what else the flash holds is forgotten.
        `progress(done, of)` is told of steps."""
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

    def _write(self, address, data):
        # Only the bootloader's header holds the size of the flash. We have checked what esptool
        # would.
        options = {"flash_size": "detect", "force": True, "compress": True}
        self._call(
            lambda esp: esptool.write_flash(esp, [(address, data)], skip_flashed=True, **options)
        )

    @contextlib.contextmanager
    def _translate_errors(self):
        """Turn what goes wrong into a BoardError."""
        try:
            yield
        except esptool.FatalError as error:
            first = str(error).strip().splitlines()[0]
            raise BoardError("the board at %s: %s; run this again" % (self.port, first)) from None
        except OSError as error:
            raise BoardError(
                why_not(self.port, error) if self._connected is None else gone(self.port)
            ) from None
