"""A parser for the .mpy files that can be frozen (py/persistentcode.c)."""

import io
from dataclasses import dataclass
from typing import NamedTuple

# String constants with fewer bytes than this are interned, as in MicroPython's own build.
_INTERNED = 25

# Each constant begins with one of these tags.
_SINGLETONS = {1: None, 2: False, 3: True}
_STR = 5
_BYTES = 6
_INT = 7
_FLOAT = 8
_TUPLE = 10

# A function's code begins with an integer that holds its length and a flag for nested functions.
_HAS_FUNCTIONS = 0x04
_LENGTH_SHIFT = 3


@dataclass(frozen=True)
class BuiltInFunction:
    """A C function of one argument. No file has such a constant, but a frozen module can."""

    address: int


type Constant = None | bool | int | float | str | bytes | BuiltInFunction | tuple[Constant, ...]


class Code(NamedTuple):
    """The bytecode of a module or a function, and the Code of each function that it defines."""

    bytecode: bytes
    functions: list[Code]


def read_number(file: io.BytesIO) -> int:
    """Read an unsigned integer of variable length. Raises ValueError if the file ends too soon."""
    value = 0
    while True:
        (byte,) = file.read(1)
        # Each byte has seven bits of the value. Its top bit says that another byte follows.
        value = (value << 7) | (byte & 0x7F)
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
        architecture = features >> 2
        if architecture:
            raise ValueError(f"{path} has machine code, which cannot be frozen")

        # When MicroPython imports the module, it interns the path as the value of `__file__`.
        self.texts = {path}
        string_count = read_number(self._file)
        constant_count = read_number(self._file)
        self.strings = [self._read_string() for _ in range(string_count)]
        self.constants = [self._read_constant() for _ in range(constant_count)]
        self.code = self._read_code()

    def _read_string(self) -> int | str:
        """Read an entry of the table of qstrs, which are MicroPython's interned strings.

        Return a number for a static qstr, which is built into MicroPython. Otherwise return the
        text.
        """
        # The lowest bit says whether `number` identifies a static qstr, or is the text's length.
        number, is_static = divmod(read_number(self._file), 2)
        if is_static:
            return number
        text = self._file.read(number + 1)[:-1].decode()  # A zero byte follows the text.
        self.texts.add(text)
        return text

    def _read_constant(self) -> Constant:
        (kind,) = self._file.read(1)
        if kind in _SINGLETONS:
            return _SINGLETONS[kind]
        if kind not in (_STR, _BYTES, _INT, _FLOAT, _TUPLE):
            raise ValueError(f"{self.path} has `...` or a complex number, which cannot be frozen")

        size = read_number(self._file)
        if kind == _TUPLE:
            return tuple([self._read_constant() for _ in range(size)])
        data = self._file.read(size)
        # An .mpy file stores integers and floats as decimal text.
        if kind == _INT:
            return int(data)
        if kind == _FLOAT:
            return float(data)

        # The constant is _BYTES or _STR. Skip the zero byte that ends both.
        self._file.read(1)
        if kind == _BYTES:
            return data
        text = data.decode()
        is_interned = size < _INTERNED
        if is_interned:
            self.texts.add(text)
        return text

    def _read_code(self) -> Code:
        """Read the bytecode of a module or function, and then the functions nested in it."""
        head = read_number(self._file)
        bytecode = self._file.read(head >> _LENGTH_SHIFT)
        function_count = read_number(self._file) if head & _HAS_FUNCTIONS else 0
        return Code(bytecode, [self._read_code() for _ in range(function_count)])
