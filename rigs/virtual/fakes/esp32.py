"""Fake `esp32` module: partitions of the flash image, and integers in NVS.

As in ESP-IDF, a value is durable as soon as it is set, even before commit().
"""

import errno
import json

import _chip
import nor

HEAP_DATA = 4
_NVS_BYTES = 500

_ERRORS = {
    -258: "ESP_ERR_INVALID_ARG",
    -260: "ESP_ERR_INVALID_SIZE",
    -4354: "ESP_ERR_NVS_NOT_FOUND",
    -4357: "ESP_ERR_NVS_NOT_ENOUGH_SPACE",
    -4361: "ESP_ERR_NVS_KEY_TOO_LONG",
}


def _error(number):
    return OSError(number, _ERRORS[number])


def idf_heap_info(capabilities):
    """Return [(total, free, largest free block, minimum free)] for the heap that Wi-Fi uses."""
    left = max(0, _chip.memory_left() - _chip.in_frames)
    return [(113840, left, left, left)]


class Partition:
    TYPE_APP = 0
    TYPE_DATA = 1
    BOOT = 0
    RUNNING = 1

    def __init__(self, which, block_size=4096):
        if block_size != nor.SECTOR:
            raise ValueError("a virtual board has blocks of 4096 bytes only")
        if which == Partition.RUNNING:
            which = "factory"
        for entry in _chip.partitions:
            if entry[4] == which:
                self._entry = entry
                break
        else:
            raise OSError(errno.ENOENT)
        self._address = self._entry[2]
        self._size = self._entry[3]

    @staticmethod
    def find(type=TYPE_APP, subtype=0xFF, label=None, block_size=4096):
        return [
            Partition(entry[4], block_size)
            for entry in _chip.partitions
            if entry[0] == type
            and (subtype == 0xFF or entry[1] == subtype)
            and (label is None or entry[4] == label)
        ]

    def __repr__(self):
        return "<Partition type=%d, subtype=%d, address=%d, size=%d, label=%s, encrypted=0>" % (
            self._entry
        )

    def info(self):
        return self._entry + (False,)

    def _at(self, block, offset, size):
        """Check a range against the partition's bounds, and return its flash address."""
        at = block * nor.SECTOR + offset
        if at < 0:
            raise _error(-258)
        if at + size > self._size or at >= self._size:
            raise _error(-260)
        return self._address + at

    def readblocks(self, block, buffer, offset=0):
        if not len(buffer):
            raise _error(-258)
        _chip.flash.read(self._at(block, offset, len(buffer)), buffer)

    def writeblocks(self, block, buffer, offset=None):
        """Write `buffer`. Without an offset, erase the range first, in whole sectors."""
        if offset is None:
            at = self._at(block, 0, len(buffer))
            if len(buffer) % nor.SECTOR:
                raise _error(-260)
            for sector in range(at, at + len(buffer), nor.SECTOR):
                _chip.flash.erase(sector)
        else:
            at = self._at(block, offset, len(buffer))
        _chip.flash.program(at, buffer)

    def ioctl(self, op, arg=0):
        if op == 4:
            return self._size // nor.SECTOR
        if op == 5:
            return nor.SECTOR
        if op == 6:
            _chip.flash.erase(self._at(arg, 0, nor.SECTOR))
            return 0
        if op in (1, 2, 3):
            return 0


class _Storage:
    """All NVS values, stored as the JSON {"namespace/key": integer} in the `nvs` partition."""

    def __init__(self):
        data = bytearray(_NVS_BYTES)
        self._address = Partition("nvs").info()[2]
        _chip.flash.read(self._address, data)
        self.numbers = {} if data[0] == 0xFF else json.loads(data)

    def set(self, name, value):
        # NVS writes a new value before it erases the old one, so updates fail when it is full.
        if len(json.dumps(self.numbers) + json.dumps({name: value})) > _NVS_BYTES:
            raise _error(-4357)
        self.numbers[name] = value
        self._save()

    def erase(self, name):
        del self.numbers[name]
        self._save()

    def _save(self):
        text = json.dumps(self.numbers)
        _chip.flash.replace(self._address, text + " " * (_NVS_BYTES - len(text)))


class NVS:
    _storage = None

    def __init__(self, namespace):
        NVS._storage = NVS._storage or _Storage()
        self._namespace = namespace[:15]

    def __repr__(self):
        return "<NVS namespace>"

    def _name(self, key):
        # Reading and erasing silently truncate long keys (measured).
        return self._namespace + "/" + key[:15]

    def set_i32(self, key, value):
        if not isinstance(value, int):
            raise TypeError("can't convert %s to int" % type(value).__name__)
        if not -(2**31) < value < 2**31:
            raise OverflowError("overflow converting long int to machine word")
        name = self._name(key)
        if self._storage.numbers.get(name) == value:
            return
        if len(key) > 15:
            raise _error(-4361)
        self._storage.set(name, value)

    def get_i32(self, key):
        if self._name(key) not in self._storage.numbers:
            raise _error(-4354)
        return self._storage.numbers[self._name(key)]

    def erase_key(self, key):
        self.get_i32(key)
        self._storage.erase(self._name(key))

    def commit(self):
        """Do nothing: each value is written when it is set."""
