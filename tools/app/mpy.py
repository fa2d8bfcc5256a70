"""A parser for the .mpy files that can be frozen (py/persistentcode.c)."""

import io

_INTERNED = 25  # bytes; shorter string constants are interned, as in MicroPython's own build

Constant = None | bool | int | float | str | bytes | tuple["Constant", ...]
Code = tuple[bytes, list["Code"]]  # bytecode, and the code of each nested function


def read_number(file: io.BytesIO) -> int:
    """Read an unsigned integer of variable length. Raises ValueError at the end of the file."""
    value = 0
    while True:
        (byte,) = file.read(1)
        value = value << 7 | byte & 0x7F
        if byte < 0x80:
            return value


class Module:
    """A parsed .mpy file. The constructor raises ValueError if it cannot be frozen.

    Attributes:
        path: The path under which the module is imported.
        strings: Its qstr table. Each entry is a string, or the number of a static qstr.
        constants: Its constant objects.
        code: The code of its top level.
        texts: All strings that must be interned.
    """

    def __init__(self, path: str, data: bytes) -> None:
        self.path = path
        self._file = io.BytesIO(data)
        magic, version, features, _ = self._file.read(4)
        if (magic, version) != (ord("M"), 6):
            raise ValueError(f"{path} is not bytecode for MicroPython 1.27")
        if features >> 2:  # the architecture of its native code
            raise ValueError(f"{path} has machine code, which cannot be frozen")
        self.texts = {path}  # an import interns it, for `__file__`
        strings = read_number(self._file)
        constants = read_number(self._file)
        self.strings = [self._string() for _ in range(strings)]
        self.constants = [self._constant() for _ in range(constants)]
        self.code = self._code()

    def _string(self) -> int | str:
        size = read_number(self._file)
        if size & 1:
            return size >> 1
        text = self._file.read((size >> 1) + 1)[:-1].decode()
        self.texts.add(text)
        return text

    def _constant(self) -> Constant:
        (kind,) = self._file.read(1)
        if kind in (1, 2, 3):
            return (None, False, True)[kind - 1]
        if kind not in (5, 6, 7, 8, 10):
            raise ValueError(f"{self.path} has `...` or a complex number, which cannot be frozen")
        size = read_number(self._file)
        if kind == 10:
            return tuple([self._constant() for _ in range(size)])
        data = self._file.read(size)
        if kind in (5, 6):
            self._file.read(1)  # the terminating zero
        if kind == 5 and size < _INTERNED:
            self.texts.add(data.decode())
        return {5: bytes.decode, 6: bytes, 7: int, 8: float}[kind](data)

    def _code(self) -> Code:
        head = read_number(self._file)
        bytecode = self._file.read(head >> 3)
        return bytecode, [self._code() for _ in range(read_number(self._file) if head & 4 else 0)]
