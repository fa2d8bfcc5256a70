"""Chip detection and flash access through a board's bootloader, using esptool.

Writes are verified with digests computed on the chip. The partition table is written last, so a
board that has the raftnow table was initialized completely, and its data can be kept.
"""

import contextlib
import hashlib
import logging
import os
import time
from collections.abc import Callable, Iterator
from operator import methodcaller
from typing import Any, NoReturn, Self

import esptool
from esptool import loader
from esptool.logger import log
from esptool.util import flash_size_bytes

from raftnow.client.tracebacks import safe_summary, safe_traceback
from raftnow.client.usb.port_record import Port
from raftnow.client.usb.ports import PORT_ERRORS, PortGone, opened, serial_of
from raftnow.firmware.flash.ring_storage import ERASED_HEADER_BYTES
from raftnow.tools.flasher import BUTTON_S, BoardError
from raftnow.tools.flasher.advice import how_to_unprotect, option
from raftnow.tools.flasher.hardware.serial import NotRunning
from raftnow.tools.flasher.interfaces import Contents
from raftnow.tools.image import images, partitions
from raftnow.tools.image.partitions import TABLE_ADDRESS

_log = logging.getLogger(__name__)

# Disable esptool's hex dump, which it computes for every packet even when tracing is off.
loader.HexFormatter.__str__ = lambda self: ""

# The two ways to reach the bootloader, as (esptool's connect mode, number of tries). Listening is
# for a chip that is there already, as after native USB has reconnected or BOOT was pressed.
_RESET = "default-reset", 4
_LISTEN = "no-reset", 1
_TIMEOUT_S = 3
# esptool's packet reader is a generator, so it raises StopIteration once the port has failed.
_CONNECTION_ERRORS = (*PORT_ERRORS, StopIteration)
_FAST_BAUD = 460800
_CHUNK = 0x10000
_SECTOR = 4096
# Some adapters lose a byte now and then at any baud rate, so a long read would never succeed.
_READ_BYTES = 4 * _SECTOR
_READ_RETRIES = 2
_LITTLEFS_MAGIC_OFFSET = 8  # littlefs SPEC.md, "LFS_TYPE_SUPERBLOCK"
# Replaces the partition table until the rest of the image is written. It keeps a half-written board
# from booting. After an interruption, the next run finds the mark, and does not ask the user again
# before it overwrites the flash.
_IN_PROGRESS_MARK = b"raftnow writes this board, run it again "
# Only this many bytes are erased at the start of each data partition. That is enough for
# MicroPython and raftnow to treat the partition as blank.
_BLANKED_BYTES = 0x40000
_PRESS_BOOT = (
    "does not enter its bootloader: hold the board's BOOT button, press RESET, and release BOOT,"
    f" within {BUTTON_S} s"
)
_CHECK_CABLE = (
    "use another cable and USB socket, disconnect everything from the board's pins, and run this"
    " again"
)
_NO_STUB = (
    f"{_CHECK_CABLE}. If this is a Mac, a board with a CH9102 needs WCH's driver: install it from"
    " github.com/WCHSoftGroup/ch34xser_macos"
)
_CHECK_FLASH = (
    "disconnect everything from the board's pins, check its power supply, and run this again"
)
_NO_FLASH_ID = 0xFFFFFF  # Nothing drives the data line.
# esptool's errors for a flash chip that has not stored the data.
_NOT_STORED = ("MD5 of file does not match", "Write failed")
_USE_SUPPORTED = f"use one with {', '.join(images.KINDS)}"
# With these words, esptool rejects an image that does not suit the chip's revision. We never pass
# `force`, so that this check runs before anything is written.
_FORCE_HINT = ". Use --force"


class SerialBootloader:
    """A connection to a chip's bootloader. Leaving the `with` block resets the chip.

    Args:
        port: The board's port.
        say: Tells the user which buttons to press, if the chip needs that.

    Attributes:
        kind: The chip model.
        flash_bytes: The size of the flash.

    Raises:
        BoardError: No chip responds, or the chip is unsupported or locked.
    """

    def __init__(self, port: Port, say: Callable[[str], object] = lambda text: None) -> None:
        self._port = port
        self._say = say
        self._opened = contextlib.ExitStack()
        self._is_fast = False
        self._has_read_noise = False
        log.set_verbosity("silent")
        with contextlib.ExitStack() as on_failure, self._translate_errors():
            on_failure.callback(self.close)
            self._connect()
            user_wants_slow_baud = os.environ.get("ESPTOOL_BAUD") == "115200"
            if not user_wants_slow_baud:
                self._speed_up()
            size = self._call_with_retry(esptool.detect_flash_size)
            flash_id = self._call_with_retry(methodcaller("flash_id"))
            _log.info("%s has the flash chip %06x, of %s", self.port, flash_id, size)
            self.flash_bytes = flash_size_bytes(size) or 0
            if flash_id == _NO_FLASH_ID:
                remedy = (
                    "If that fails, its chip may have been sold without flash: replace the board"
                )
                self._reject("no flash chip that answers", f"{_CHECK_FLASH}. {remedy}")
            if not size:
                self._reject("a flash chip that does not answer, or an unknown one", _CHECK_FLASH)
            if self.flash_bytes < partitions.MIN_FLASH_BYTES:
                self._reject(f"{size} of flash, and 4MB are needed")
            # All went well, so keep the port open.
            on_failure.pop_all()

    @property
    def port(self) -> str:
        """The current name of the board's port."""
        return self._port.name

    def _enter_bootloader(self) -> esptool.ESPLoader:
        """Reset the chip into its bootloader, or wait until the user has done so."""
        for attempt in _RESET, _LISTEN, _RESET, _LISTEN:
            if esp := self._try_bootloader(*attempt):
                return esp

        if self._port.is_unknown:
            # Each attempt resets the device, and nothing shows that it is a board.
            buttons = (
                "If the board needs its BOOT button to enter the bootloader, run this again with"
                f" {option('--port', self.port)}"
            )
            if self._has_read_noise:
                raise NotRunning(
                    f"no ESP32 answers, and the port returns only noise: {_CHECK_CABLE}. {buttons}"
                )
            raise NotRunning(f"no ESP32 answers. {buttons}. Otherwise {_CHECK_CABLE}")
        _log.info("%s: waiting for the BOOT button", self.port)
        self._say(_PRESS_BOOT)
        end_s = time.monotonic() + BUTTON_S
        while time.monotonic() < end_s:
            # Another reset could undo the user's press.
            if esp := self._try_bootloader(*_LISTEN):
                return esp
        raise NotRunning(
            f"no ESP32 answers at {self.port}: is it the right port? If so, hold the board's BOOT"
            f" button, press RESET, and run this again. If that fails, {_CHECK_CABLE}"
        )

    def _try_bootloader(self, mode: str, tries: int) -> esptool.ESPLoader | None:
        """Reopen the port, and return esptool's connection to the bootloader.

        `mode` is esptool's connect mode, and `tries` is how often esptool tries to connect.
        Return None if no bootloader answers, or if the port vanishes.
        """
        self.close()
        serial_port: Any = serial_of(
            self._opened.enter_context(opened(self._port, _TIMEOUT_S, _TIMEOUT_S))
        )
        serial_port.open = _refuse_to_reopen
        try:
            # Remove the timeout that mpremote has set.
            serial_port.inter_byte_timeout = None
            return esptool.detect_chip(serial_port, connect_mode=mode, connect_attempts=tries)
        except esptool.FatalError as error:
            _log.info("%s: no bootloader by %s: %s", self.port, mode, safe_summary(error))
            # If a chip answers but esptool does not recognize it, retrying is pointless.
            if "Failed to autodetect" in str(error):
                raise
            self._has_read_noise |= "serial noise" in str(error)
            if "Wrong boot mode" in str(error):
                self._port.is_unknown = False  # esptool has seen the boot message of an ESP32.
        except (*_CONNECTION_ERRORS, TypeError) as error:
            # pyserial raises TypeError if another device vanishes while esptool lists the ports.
            _log.info("%s fails while connecting: %s", self.port, safe_traceback(error))
        return None

    def _connect(self) -> None:
        """Start esptool's flasher on the chip, at 115200 baud."""
        self._esp = self._enter_bootloader()
        _log.info("%s: the bootloader of an %s answers", self.port, self._esp.CHIP_NAME)
        if self._esp.CHIP_NAME not in images.KINDS:
            self._reject(f"an {self._esp.CHIP_NAME}, which raftnow does not support")
        if feature := _security_feature(self._esp):
            what = f"{feature} enabled permanently, and our image could stop it from ever booting"
            self._reject(what, advice="nothing was written. Use another board")
        self.kind = images.KINDS[self._esp.CHIP_NAME]
        _log.info("%s has the chip revision %d", self.port, self._esp.get_chip_revision())
        self._port.check_board(self.mac())
        self._esp = esptool.run_stub(self._esp)
        esptool.attach_flash(self._esp)

    def _speed_up(self) -> None:
        """Switch to _FAST_BAUD. If that fails, reconnect at 115200 baud."""
        try:
            self._esp.change_baud(_FAST_BAUD)
            self._is_fast = True
        except (esptool.FatalError, *_CONNECTION_ERRORS) as error:
            self._slow_down(error)

    def _slow_down(self, error: BaseException) -> None:
        """Reconnect at 115200 baud, after `error`.

        The chip is already set to the fast baud rate, and only a reset switches it back.
        """
        _log.info("%s: trying again at 115200 baud, after %s", self.port, safe_traceback(error))
        self._is_fast = False
        self._connect()

    def _call_with_retry[Result](
        self, action: Callable[[esptool.ESPLoader], Result], retries: int = 0
    ) -> Result:
        """Run an idempotent `action`, and retry at 115200 baud if it fails at high speed.

        Some adapters accept a baud rate and then lose all data, or only long packets. `retries`
        is the number of further attempts at 115200 baud.
        """
        with self._translate_errors():
            for _ in range(retries + 1 if self._is_fast else retries):
                try:
                    return action(self._esp)
                except esptool.FatalError as error:
                    self._slow_down(error)
            return action(self._esp)

    def _reject(self, what: str, advice: str = _USE_SUPPORTED) -> NoReturn:
        _log.info("%s is rejected, because it has %s", self.port, what)
        self.__exit__()  # The board's own firmware starts again.
        raise BoardError(f"the board at {self.port} has {what}: {advice}")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        # Ignore errors, because the port may vanish in the middle of the reset. The caller finds
        # out anyway whether the chip starts.
        with self._opened, contextlib.suppress(esptool.FatalError, *_CONNECTION_ERRORS):
            self._reset()

    def _reset(self) -> None:
        """Leave the bootloader.

        A reset over native USB does not read the BOOT pin again, so the chip could stay in the
        bootloader. Such a chip is reset by its watchdog instead (esptool's manual, "Leaving
        Download Mode in USB-Serial/JTAG Mode"). esptool has no watchdog reset for an ESP32-C6.
        """
        esp: Any = self._esp  # esptool defines the RTC_CNTL constants only for some chips.
        uses_native_usb = esp.uses_usb_jtag_serial() or esp.uses_usb_otg()
        if not uses_native_usb:
            esptool.reset_chip(esp, "hard-reset")
            return

        if hasattr(esp, "RTC_CNTL_FORCE_DOWNLOAD_BOOT_MASK"):
            # MicroPython sets this bit to enter the bootloader. Clear it here, because esptool
            # clears it only in a "hard-reset".
            esp.write_reg(esp.RTC_CNTL_OPTION1_REG, 0, esp.RTC_CNTL_FORCE_DOWNLOAD_BOOT_MASK)
        esptool.reset_chip(esp, "watchdog-reset")

    def close(self) -> None:
        """Close the port. The chip stays in its bootloader."""
        self._opened.close()

    def mac(self) -> str:
        """Return the Wi-Fi MAC address in hex."""
        octets = self._call_with_retry(lambda esp: esp.read_mac("BASE_MAC"))
        return bytes(octets).hex() if octets else ""

    def psram(self) -> str:
        """Return esptool's description of embedded PSRAM, or "". External PSRAM is not detected."""
        return self._feature("Embedded PSRAM")

    def lacks_second_core(self) -> bool:
        """Return whether the chip has one core, although the usual image for its kind needs two."""
        return self.kind.name == "ESP32" and bool(self._feature("Single Core"))

    def _feature(self, prefix: str) -> str:
        # Each chip's class has this method, but their base class does not declare it.
        features = self._call_with_retry(methodcaller("get_chip_features"))
        return next((text for text in features if text.startswith(prefix)), "")

    def read(self, address: int, size: int) -> bytes:
        """Read `size` bytes of flash at `address`."""
        data = b""
        for offset in range(0, size, _READ_BYTES):
            read = methodcaller(
                "read_flash", address + offset, min(_READ_BYTES, size - offset), None
            )
            data += self._call_with_retry(read, _READ_RETRIES)
        # A retry may have restarted the chip, and its firmware may have written meanwhile.
        if size > _READ_BYTES and not self.holds(address, data):
            raise BoardError("its flash has changed while it was read: run this again")
        return data

    def journal_headers(self) -> list[bytes]:
        """Return the first header of each sector of the journal."""
        sectors = range(partitions.JOURNAL.address, partitions.JOURNAL.end, _SECTOR)
        return [self.read(address, ERASED_HEADER_BYTES) for address in sectors]

    def holds(self, address: int, data: bytes) -> bool:
        """Return whether the flash contains `data` at `address`."""
        digest = self._call_with_retry(lambda esp: esp.flash_md5sum(address, len(data)))
        return digest == hashlib.md5(data).hexdigest()

    def contents(self) -> Contents:
        """Return what the flash holds."""
        if table := self._table():
            file_system = partitions.with_file_system(table)[-1]
            return Contents.RAFTNOW if self._can_mount(file_system.address) else Contents.DAMAGED
        return Contents.NOTHING if self._is_free() else Contents.OTHER

    def _table(self) -> tuple[partitions.PartitionEntry, ...]:
        """Return the board's partition table if it is one of ours, or else ()."""
        ours = partitions.TABLES
        return next((each for each in ours if self.holds(TABLE_ADDRESS, partitions.pack(each))), ())

    def _is_free(self) -> bool:
        """Return True if the flash is blank, or has the _IN_PROGRESS_MARK of an interrupted run."""
        # The flash counts as blank if the first bytes of both the bootloader and the partition
        # table are erased.
        starts = (self.kind.offset, TABLE_ADDRESS)
        is_blank = all(self.read(at, 64) == b"\xff" * 64 for at in starts)
        return is_blank or self.read(TABLE_ADDRESS, len(_IN_PROGRESS_MARK)) == _IN_PROGRESS_MARK

    def _can_mount(self, start: int) -> bool:
        """Return whether MicroPython can mount the file system at the address `start`.

        Mounting works if one of the first two sectors has a littlefs superblock. It also works if
        the area is blank, because MicroPython then formats it.
        """
        if self.holds(start, b"\xff" * _SECTOR):
            return True
        return any(
            self.holds(sector + _LITTLEFS_MAGIC_OFFSET, b"littlefs")
            for sector in (start, start + _SECTOR)
        )

    def erase(self) -> None:
        """Erase the whole flash."""
        _log.info("%s: erasing the flash", self.port)
        self._call_with_retry(esptool.erase_flash)

    def write(
        self, image: images.Image, keep_data: bool, progress: Callable[[int, int], object]
    ) -> None:
        """Write an image to flash.

        Args:
            image: The image.
            keep_data: If false, also wipe the data partitions and write the partition table.
            progress: Called with (steps done, total steps) after each step.
        """
        # esptool checks all parts of a step before it writes any. The bootloader's header names the
        # chip revisions that the image supports, so the bootloader belongs in the first step.
        first_step = [image.bootloader]
        parts = [image.application]
        table = self._table() if keep_data else partitions.table_for(self.flash_bytes)
        if partitions.SECOND_SLOT in table:
            # With a blank `otadata`, the first slot starts. The second may hold a frozen app with
            # its passwords. It is erased first, as a board that runs `image` is not written again.
            erased = partitions.OTADATA, partitions.SECOND_SLOT
            blanks = [(partition.address, b"\xff" * partition.size) for partition in erased]
            parts = [*(blank for blank in blanks if not self.holds(*blank)), *parts]
        if not keep_data:
            blanks = [
                (partition.address, b"\xff" * min(partition.size, _BLANKED_BYTES))
                for partition in partitions.with_file_system(table)
                if partition.type == partitions.TYPE_DATA
            ]
            # The table comes last. Until then, a mark in its place shows that the write is
            # unfinished.
            # The padding lets the mark compress. Otherwise esptool stops compressing for this step.
            first_step.insert(0, (TABLE_ADDRESS, _IN_PROGRESS_MARK.ljust(_SECTOR, b"\xff")))
            parts = [*blanks, *parts, (TABLE_ADDRESS, partitions.pack(table))]

        steps = [first_step] + [
            [(address + at, data[at : at + _CHUNK])]
            for address, data in parts
            for at in range(0, len(data), _CHUNK)
        ]
        _log.info("%s: writing MicroPython %s", self.port, image.version)
        for done, step in enumerate(steps, 1):
            self._write(*step)
            progress(done, len(steps))
        _log.info("%s: the image is written and verified", self.port)

    def _write(self, *parts: tuple[int, bytes]) -> None:
        """Write `parts`, each (address, data), in that order."""
        # esptool puts `flash_size` in the bootloader's header. It does not affect other writes.
        options = {"flash_size": "detect", "compress": True, "skip_flashed": True}
        self._call_with_retry(lambda esp: esptool.write_flash(esp, list(parts), **options))

    @contextlib.contextmanager
    def _translate_errors(self) -> Iterator[None]:
        """Convert esptool and OS errors to BoardError."""
        try:
            yield
        except esptool.FatalError as error:
            first_line = str(error).strip().splitlines()[0]
            first_line, is_unsuitable, _ = first_line.partition(_FORCE_HINT)
            advice = _NO_STUB if "write to target RAM" in first_line else _CHECK_CABLE
            if first_line.startswith(_NOT_STORED):
                advice = (
                    f"{_CHECK_FLASH}. If that fails, its flash may be write-protected:"
                    f" {how_to_unprotect(self._port)}"
                )
            if is_unsuitable:
                advice = (
                    f"nothing was written. Use another board, or pass {option('--image', 'FILE')}"
                )
            problem = first_line.rstrip(". ")
            raise BoardError(f"the board at {self.port}: {problem}; {advice}") from None
        except _CONNECTION_ERRORS:
            raise PortGone(self.port) from None


def _security_feature(esp: Any) -> str:
    """Return the name of an eFuse setting with which the chip boots only its owner's images, or "".

    esptool refuses to erase such a chip, but refuses only some writes to it. Our image is neither
    signed nor encrypted, so every write would do harm.
    """
    if esp.secure_download_mode:  # In this mode, the eFuses cannot be read.
        return "secure download mode"
    if esp.get_secure_boot_enabled():
        return "secure boot"
    return "flash encryption" if esp.get_flash_encryption_enabled() else ""


def _refuse_to_reopen() -> NoReturn:
    """Raise OSError, so that esptool cannot reopen a port that has vanished.

    By now, the name of that port may belong to another board.
    """
    raise OSError("the port has vanished")
