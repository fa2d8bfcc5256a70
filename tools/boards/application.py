"""The application in an image of MicroPython, by the addresses that the chip uses."""

import struct
from collections.abc import Iterator

from esptool.bin_image import ELFSection, LoadFirmwareImage

from raftnow.tools.boards import ImageError
from raftnow.tools.boards.images import KINDS

_DAMAGED = "the application in this image is damaged"


class Application:
    """An application from an official image. Its constants are at the addresses `start` to `end`.
    This and all methods raise ImageError."""

    def __init__(self, data: bytes):
        number = int.from_bytes(data[12:14], "little")
        chip = next((kind.name for kind in KINDS.values() if kind.number == number), "")
        try:
            self._image = LoadFirmwareImage(chip, data)
        except (RuntimeError, KeyError, struct.error):
            raise ImageError(_DAMAGED) from None
        segments = [
            ELFSection(b"", segment.addr, bytearray(segment.data), 0)
            for segment in self._image.segments
        ]
        self._constants = segments[0]
        # esptool writes the segment with this name first.
        self._constants.name = ".flash.appdesc"
        self._image.segments = sorted(segments, key=lambda segment: segment.addr)
        # The segments for RAM were split, to fill gaps between the pages of the others.
        self._image.merge_adjacent_segments()
        if self.pack() != data:
            raise ImageError(_DAMAGED)
        self.start = self._constants.addr
        self.end = self.start + len(self._constants.data)

    def pack(self) -> bytes:
        """The application in the format of the chip's bootloader."""
        data = self._image.save(None)
        assert isinstance(data, bytes)  # esptool returns them if it gets no file name
        return data

    @property
    def segments(self) -> dict[int, bytes]:
        """{address: bytes} of the chip's memory."""
        return {segment.addr: bytes(segment.data) for segment in self._image.segments}

    @property
    def constants(self) -> bytearray:
        return self._constants.data

    def add(self, data: bytes | bytearray) -> None:
        """Add constants after the others."""
        self._constants.data += data

    def read(self, address: int, form: str) -> tuple:
        """Read values at an address; `form` is a format of the module struct."""
        data, at = self._locate(address, struct.calcsize(form))
        return struct.unpack_from(form, data, at)

    def write(self, address: int, data: bytes) -> None:
        held, at = self._locate(address, len(data))
        held[at : at + len(data)] = data

    def find(self, data: bytes, step: int = 4) -> Iterator[int]:
        """The addresses of `data` that are multiples of `step`."""
        for segment in self._image.segments:
            at = segment.data.find(data)
            while at >= 0:
                if (segment.addr + at) % step == 0:
                    yield segment.addr + at
                at = segment.data.find(data, at + 1)

    def _locate(self, address, size):
        for segment in self._image.segments:
            if 0 <= address - segment.addr <= len(segment.data) - size:
                return segment.data, address - segment.addr
        raise ImageError("a table in this image points to 0x%08x, where there is no data" % address)
