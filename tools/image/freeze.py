"""Freezing of Python modules into a prebuilt official MicroPython image.

A frozen module runs from flash: its code, names and constants need no heap. Normally, MicroPython's
build compiles the tables of these modules into the firmware. Here, the same tables are appended to
the read-only data of a finished application, so no C toolchain is needed. An application with an
unexpected layout is rejected.
"""

import re
import struct
from array import array
from collections.abc import Collection, Iterator
from typing import TypeVar

from raftnow.tools.app.mpy import Constant, Module
from raftnow.tools.image import ImageError
from raftnow.tools.image.application import Application

_PAGE = 0x10000  # bytes; flash is memory-mapped in pages
_STEP = 0x4000  # bytes; read-only data grows in these steps, so small changes move nothing else

# A qstr (interned string) pool: previous pool, number of strings in earlier pools, capacity,
# length, hashes, sizes. The string pointers follow.
_POOL = struct.Struct("<6I")
_SORTED = 1 << 31  # a flag in the number of strings in earlier pools
_POOL_CAPACITY = 10  # the capacity field of each pool in the official image

_Found = TypeVar("_Found")


def freeze(application: bytes, modules: dict[str, bytes]) -> bytes:
    """Return a copy of an official application with `modules` frozen in.

    Args:
        application: The application part of an official image.
        modules: {path such as "raftnow/raft/core.py": .mpy data}. If MicroPython has a frozen
            module of the same name, that one gets the prefix "official_".

    Raises:
        ImageError: The application's layout is not recognised.
        ValueError: A module cannot be frozen.
    """
    for path in modules.keys() & {"boot.py", "main.py"}:
        raise ValueError(f"{path} must stay a file, so that users can change it")
    image = Application(application)
    found = Interpreter(image)
    parsed = [Module(path, data) for path, data in modules.items()]
    tables = Tables(image.end, found.strings, found.types)

    # String lookup starts at the last pool, which has a fixed address. We move that pool and put an
    # empty one in its place, which links to the new strings. Its capacity is 0, so MicroPython
    # never adds strings to it.
    length = image.read(found.pool, _POOL.format)[3]
    moved = tables.add(*image.read(found.pool, "%ds" % (_POOL.size + 4 * length)))
    texts = set().union(*[module.texts for module in parsed])
    pool = tables.add_strings(texts.union(*map(_import_strings, [*modules, *found.modules])), moved)
    image.write(found.pool, _words(pool, len(tables.strings), 0, 0))

    # Redirect the code to the new module lists.
    frozen = {("official_" * (name in modules) + name): at for name, at in found.modules.items()}
    frozen |= {module.path: tables.add_module(module) for module in parsed}
    names = "".join(name + "\0" for name in [*frozen, ""]).encode()
    _redirect(image, found.addresses, tables.add(_words(*frozen.values())))
    _redirect(image, found.names, tables.add(names))

    # ESP-IDF treats the pages after the read-only data as free address space. Shrink that region.
    taken = -(-len(tables.data) // _PAGE) * _PAGE
    start, end, size = image.read(found.region, "<3I")
    image.write(found.region, _words(start + taken, end, size - taken))
    image.add(tables.data + b"\xff" * (-len(tables.data) % _STEP))
    return image.pack()


def _import_strings(path: str) -> Iterator[str]:
    """Yield the strings that MicroPython would put on the heap when it imports this module."""
    parts = path.removesuffix(".py").removesuffix("/__init__").split("/")
    yield parts[-1]
    yield ".".join(parts)
    if path.endswith("/__init__.py"):
        yield "/".join([".frozen", *parts])  # its `__path__`


class Interpreter:
    """The locations of MicroPython's tables in an Application.

    Each table must be found exactly once, or the constructor raises ImageError.

    Attributes:
        strings: All interned strings, in qstr order.
        pool: The address of the last qstr pool.
        types: {name: address} of built-in types.
        modules: {name: address} of frozen modules.
        addresses: The address of the list of frozen modules.
        names: The address of the list of their names.
        region: The address of the flash entry in ESP-IDF's table of memory regions.
    """

    def __init__(self, application: Application) -> None:
        self._application = application
        self._read = application.read
        self.pool, self.strings = self._find_strings()
        self.types = {}
        for name in ("type", "str", "bytes", "int", "float", "tuple"):
            self.types[name] = self._find_type(name)
        self.addresses, self.names, self.modules = self._find_modules()
        self.region = self._find_region()

    def _find_strings(self) -> tuple[int, list[str]]:
        pool = 0
        strings = []
        for _ in range(3):  # MicroPython has three qstr pools
            header = _words(pool, len(strings) | (_SORTED if strings else 0), _POOL_CAPACITY)
            pools = [(at, self._read_pool(at)) for at in self._application.find(header)]
            pool, found = _only([pool for pool in pools if pool[1]], "strings")
            strings += found
        return pool, strings

    def _read_pool(self, address: int) -> list[str]:
        """Return the strings of the pool at `address`, or [] if there is no valid pool."""
        try:
            *_, length, hashes, sizes = self._read(address, _POOL.format)
            pointers = self._read(address + _POOL.size, "<%dI" % length)
            sizes = self._read(sizes, "%dB" % length)
            hashes = self._read(hashes, "<%dH" % length)
            texts = [
                self._read(*at)[0] for at in zip(pointers, map("%ds".__mod__, sizes), strict=True)
            ]
        except ImageError:
            return []
        # The first string is empty, and has no hash.
        fits = all(value in (0, _hash(text)) for value, text in zip(hashes, texts, strict=True))
        return [text.decode() for text in texts] if fits else []

    def _find_type(self, name: str) -> int:
        """Return the address of the built-in type `name`.

        The builtins table stores a type's name followed by its address. A type object starts with
        the address of `type`, flags, and the qstr of its name.
        """
        application = self._application
        number = self.strings.index(name)
        found = set()
        for at in application.find(_words(_string(number))):
            (address,) = self._read(at + 4, "<I")
            if application.start <= address < application.end:
                if self._read(address, "<I2xH") == (self.types.get("type", address), number):
                    found.add(address)
        return _only(found, "types")

    def _find_modules(self) -> tuple[int, int, dict[str, int]]:
        """Return (address of the module list, address of the name list, {name: address}).

        The name list directly follows the module list. A module starts with a pointer to its qstr
        table, whose first entry is its name.
        """
        found = []
        for match in re.finditer(rb"(?:[\w/]+\.py\0)+\0", self._application.constants):
            # The names are 4-byte aligned: any earlier bytes belong to the last address.
            start = match.start() + 3 & ~3
            names = match[0][start - match.start() : -2].decode().split("\0")
            names_at = self._application.start + start
            addresses_at = names_at - 4 * len(names)
            try:
                addresses = self._read(addresses_at, "<%dI" % len(names))
                numbers = [self._read(self._read(at, "<I")[0], "<H")[0] for at in addresses]
                called = [self.strings[number] for number in numbers]
            except (ImageError, IndexError):
                continue
            if called == names:
                found.append((addresses_at, names_at, dict(zip(names, addresses, strict=True))))
        return _only(found, "frozen modules")

    def _find_region(self) -> int:
        """Return the address of the flash region's descriptor.

        Its fields are start, end, size, buses, memory types and capabilities. Its addresses have 25
        bits.
        """
        start = self._application.start
        end = self._application.end
        found = []
        for at in range(start, end - 24, 4):
            first, behind, size, _, memories, _ = self._read(at, "<6I")
            if first <= start & 0x1FFFFFF < behind == first + size and (first | size) % _PAGE == 0:
                if memories in (1, 3):  # flash, or flash and others
                    found.append(at)
        return _only(found, "regions of memory")


def _redirect(image: Application, old: int, new: int) -> None:
    """Patch all code that loads the address `old` to load `new` instead."""
    changes = [(at, _words(new)) for at in image.find(_words(old))]  # Xtensa
    for register in range(1, 32):  # RISC-V
        (high, low), loads = _loads(old, register), _loads(new, register)
        for at in image.find(high, 2):
            for then in (at + 4, at + 6, at + 8):  # another instruction may lie in between
                if image.read(then, "4s")[0] == low:
                    changes += zip((at, then), loads, strict=True)
    if not changes:
        raise ImageError("the code in this image uses its lists of modules in an unknown way")
    for at, data in changes:
        image.write(at, data)


def _loads(address: int, register: int) -> tuple[bytes, bytes]:
    """Encode the RISC-V `lui` (upper 20 bits) and `addi` (signed rest) that load `address`."""
    high = address + 0x800 & 0xFFFFF000
    low = address & 0xFFF
    return _words(high | register << 7 | 0x37), _words(low << 20 | register * 0x8080 | 0x13)


class Tables:
    """A builder for the tables of frozen modules.

    Args:
        address: The address at which `data` will be mapped.
        strings: The existing interned strings, in qstr order.
        types: {name: address} of built-in types.

    Attributes:
        data: The tables built so far.
        strings: All interned strings, including the added ones.
    """

    def __init__(self, address: int, strings: list[str], types: dict[str, int]) -> None:
        self._address = address
        self._types = types
        self._addresses = {}
        self._numbers = {}
        self.strings = strings
        self.data = bytearray()

    def add(self, data: bytes, step: int = 4) -> int:
        """Append `data`, aligned to `step` bytes, unless already present. Return its address."""
        if (data, step) not in self._addresses:
            self.data += bytes(-len(self.data) % step) + data
            self._addresses[data, step] = self._address + len(self.data) - len(data)
        return self._addresses[data, step]

    def add_strings(self, texts: set[str], previous: int) -> int:
        """Add a qstr pool with those `texts` that are not interned yet. Return its address."""
        before = len(self.strings)
        self.strings = self.strings + sorted(texts.difference(self.strings))
        self._numbers = {text: number for number, text in enumerate(self.strings)}
        new = [text.encode() for text in self.strings[before:]]
        hashes = self.add(struct.pack("<%dH" % len(new), *map(_hash, new)))
        sizes = self.add(bytes(map(len, new)))
        pointers = [self.add(text + b"\0", 1) for text in new]
        is_sorted = _SORTED if new else 0  # searching an empty sorted pool would never terminate
        header = previous, before | is_sorted, len(new), len(new), hashes, sizes
        return self.add(_words(*header, *pointers))

    def add_module(self, module: Module) -> int:
        """Add a module, and return its address."""
        numbers = [s if isinstance(s, int) else self._numbers[s] for s in module.strings]
        strings = self.add(struct.pack("<%dH" % len(numbers), *numbers))
        constants = self.add(_words(*map(self._constant, module.constants)))
        return self.add(_words(strings, constants, self._code(*module.code)))

    def _code(self, bytecode: bytes, functions: list) -> int:
        """Add a function, and return its address. One without children is just its bytecode."""
        address = self.add(bytecode, 1)
        if not functions:
            return address
        pointers = self.add(_words(*[self._code(*function) for function in functions]))
        is_generator = bytecode[0] >= 0x80 and bytecode[1] & 0x40 > 0
        return self.add(struct.pack("<2x2B2I", 2, is_generator, address, pointers))

    def _constant(self, value: Constant) -> int:
        """Encode a constant as an object word: an immediate value or a pointer."""
        if value is None or isinstance(value, bool):
            return {None: 6, False: 14, True: 30}[value]
        if isinstance(value, int) and -(1 << 30) <= value < 1 << 30:
            return (value << 1 | 1) & 0xFFFFFFFF
        if isinstance(value, str) and value in self._numbers:
            return _string(self._numbers[value])
        return self.add(_words(self._types[type(value).__name__]) + self._content(value))

    def _content(self, value: int | float | str | bytes | tuple) -> bytes:
        """Encode the fields of an object that follow its type pointer."""
        if isinstance(value, tuple):
            return _words(len(value), *map(self._constant, value))
        if isinstance(value, float):
            # As on the chip, a literal that is too large for 32 bits is infinite.
            return struct.pack("<f", array("f", [value])[0])
        if isinstance(value, int):
            digits = (value.bit_length() + 15) // 16
            address = self.add(abs(value).to_bytes(2 * digits, "little"))
            return _words(digits << 2 | 2 | (value < 0), digits, address)
        data = value.encode() if isinstance(value, str) else value
        return _words(_hash(data), len(data), self.add(data + b"\0", 1))


def _only(found: Collection[_Found], what: str) -> _Found:
    if len(found) != 1:
        raise ImageError(f"we do not know this version of MicroPython, as its {what} differ")
    return next(iter(found))


def _words(*numbers: int) -> bytes:
    return struct.pack("<%dI" % len(numbers), *numbers)


def _string(number: int) -> int:
    """Encode qstr `number` as an object word."""
    return number << 3 | 2


def _hash(text: bytes) -> int:
    value = 5381
    for byte in text:
        value = (value * 33 ^ byte) & 0xFFFF
    return value or 1
