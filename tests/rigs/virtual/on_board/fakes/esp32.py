"""Fake `esp32` module: partitions of the flash image, and integers in NVS.

As in ESP-IDF, a value is durable as soon as it is set, even before commit().
"""

import errno
import json

import _chip
import nor
import ota

HEAP_DATA = 4
_NVS_BYTES = 500
# In NVS, the name of a namespace or a key has at most this many characters.
_NAME_MAX = 15
_ANY_SUBTYPE = 0xFF

# The operations of a block device (extmod/vfs.h).
_INIT = 1
_DEINIT = 2
_SYNC = 3
_BLOCK_COUNT = 4
_BLOCK_SIZE = 5
_BLOCK_ERASE = 6

_ERRORS = {
    "INVALID_ARG": -258,
    "INVALID_SIZE": -260,
    "OTA_VALIDATE_FAILED": -5379,
    "NVS_NOT_FOUND": -4354,
    "NVS_NOT_ENOUGH_SPACE": -4357,
    "NVS_KEY_TOO_LONG": -4361,
}


def _error(name: str) -> OSError:
    return OSError(_ERRORS[name], "ESP_ERR_" + name)


def idf_heap_info(capabilities: int) -> list:
    """Return [(total, free, largest free block, minimum free)] for the heap that Wi-Fi uses."""
    left = max(0, _chip.memory_left() - _chip.in_frames)
    return [(113840, left, left, left)]


def _bluetooth_memory() -> tuple:
    """Return `release` and `is_released`, for the frozen module of that name."""
    if not _chip.settings.get("bluetooth_memory"):
        raise ImportError
    return lambda: _chip.settings.update(is_released=True), _chip.is_released


def _ota() -> ota.Ota:
    return ota.Ota(_chip.flash, _chip.partitions)


class Partition:
    """A partition of the flash image, as a block device."""

    TYPE_APP = 0
    TYPE_DATA = 1
    BOOT = 0
    RUNNING = 1

    def __init__(self, which: int | str, block_size: int = 4096) -> None:
        if block_size != nor.SECTOR:
            raise ValueError("a virtual board has blocks of 4096 bytes only")
        if which == Partition.RUNNING:
            which = _chip.settings.get("running", "factory")
        elif which == Partition.BOOT:
            which = "ota_%d" % _ota().selected() if "running" in _chip.settings else "factory"
        for entry in _chip.partitions:
            _, _, address, size, label = entry
            if label == which:
                self._entry = entry
                break
        else:
            raise OSError(errno.ENOENT)
        self._address = address
        self._size = size

    @staticmethod
    def find(
        type: int = TYPE_APP,
        subtype: int = _ANY_SUBTYPE,
        label: str | None = None,
        block_size: int = 4096,
    ) -> list:
        return [
            Partition(its_label, block_size)
            for its_type, its_subtype, _, _, its_label in _chip.partitions
            if its_type == type
            and subtype in (_ANY_SUBTYPE, its_subtype)
            and label in (None, its_label)
        ]

    def __repr__(self) -> str:
        return "<Partition type=%d, subtype=%d, address=%d, size=%d, label=%s, encrypted=0>" % (
            self._entry
        )

    def info(self) -> tuple:
        is_encrypted = False
        return self._entry + (is_encrypted,)

    def get_next_update(self) -> "Partition":
        return Partition({"ota_0": "ota_1", "ota_1": "ota_0"}.get(self._entry[-1], ""))

    def set_boot(self) -> None:
        slot = int(self._entry[-1][-1])
        if not _ota().image_size(slot):
            raise _error("OTA_VALIDATE_FAILED")
        _ota().set_boot(slot)

    @staticmethod
    def mark_app_valid_cancel_rollback() -> None:
        _ota().mark_valid()

    def _flash_address(self, block: int, offset: int, size: int) -> int:
        """Check a range against the partition's bounds, and return its flash address."""
        at = block * nor.SECTOR + offset
        if at < 0:
            raise _error("INVALID_ARG")
        if at + size > self._size or at >= self._size:
            raise _error("INVALID_SIZE")
        return self._address + at

    def readblocks(self, block: int, buffer: bytearray, offset: int = 0) -> None:
        if not len(buffer):
            raise _error("INVALID_ARG")
        _chip.flash.read(self._flash_address(block, offset, len(buffer)), buffer)

    def writeblocks(self, block: int, buffer: bytearray, offset: int | None = None) -> None:
        """Write `buffer`. Without an offset, erase the range first, in whole sectors."""
        if offset is None:
            at = self._flash_address(block, 0, len(buffer))
            if len(buffer) % nor.SECTOR:
                raise _error("INVALID_SIZE")
            for sector in range(at, at + len(buffer), nor.SECTOR):
                _chip.flash.erase(sector)
        else:
            at = self._flash_address(block, offset, len(buffer))
        _chip.flash.program(at, buffer)

    def ioctl(self, op: int, arg: int = 0) -> int | None:
        if op == _BLOCK_COUNT:
            return self._size // nor.SECTOR
        if op == _BLOCK_SIZE:
            return nor.SECTOR
        if op == _BLOCK_ERASE:
            _chip.flash.erase(self._flash_address(arg, 0, nor.SECTOR))
            return 0
        if op in (_INIT, _DEINIT, _SYNC):
            return 0


class _Storage:
    """All NVS values, stored as the JSON {"namespace/key": integer} in the `nvs` partition."""

    def __init__(self) -> None:
        data = bytearray(_NVS_BYTES)
        _, _, self._address, _, _, _ = Partition("nvs").info()
        _chip.flash.read(self._address, data)
        is_erased = data[0] == 0xFF
        self.numbers = {} if is_erased else json.loads(data)

    def set(self, name: str, value: int) -> None:
        # NVS writes a new value before it erases the old one, so updates fail when it is full.
        if len(json.dumps(self.numbers) + json.dumps({name: value})) > _NVS_BYTES:
            raise _error("NVS_NOT_ENOUGH_SPACE")
        self.numbers[name] = value
        self._save()

    def erase(self, name: str) -> None:
        del self.numbers[name]
        self._save()

    def _save(self) -> None:
        text = json.dumps(self.numbers)
        _chip.flash.replace(self._address, text + " " * (_NVS_BYTES - len(text)))


class NVS:
    """A namespace of the non-volatile storage. All namespaces share one _Storage."""

    _storage = None

    def __init__(self, namespace: str) -> None:
        if NVS._storage is None:
            NVS._storage = _Storage()
        self._namespace = namespace[:_NAME_MAX]

    def __repr__(self) -> str:
        return "<NVS namespace>"

    def _full_name(self, key: str) -> str:
        # Reading and erasing silently truncate long keys (measured).
        return self._namespace + "/" + key[:_NAME_MAX]

    def set_i32(self, key: str, value: int) -> None:
        if not isinstance(value, int):
            raise TypeError("can't convert %s to int" % type(value).__name__)
        if not -(2**31) < value < 2**31:
            raise OverflowError("overflow converting long int to machine word")
        name = self._full_name(key)
        if self._storage.numbers.get(name) == value:
            return
        if len(key) > _NAME_MAX:
            raise _error("NVS_KEY_TOO_LONG")
        self._storage.set(name, value)

    def get_i32(self, key: str) -> int:
        if self._full_name(key) not in self._storage.numbers:
            raise _error("NVS_NOT_FOUND")
        return self._storage.numbers[self._full_name(key)]

    def erase_key(self, key: str) -> None:
        # Raises NVS_NOT_FOUND if there is no such key.
        self.get_i32(key)
        self._storage.erase(self._full_name(key))

    def commit(self) -> None:
        """Do nothing: each value is written when it is set."""
