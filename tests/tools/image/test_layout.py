"""The order of the frozen names and functions changes nothing that a chip executes.

The decoder here shares no code with tools.image.bytecode. It reads the finished image, as
MicroPython does (py/bc0.h, py/bc.h, py/qstr.h and py/emitglue.h).
"""

import functools

import pytest

from raftnow.tools import build
from raftnow.tools.app.mpy import Module
from raftnow.tools.image import bluetooth, images, layout
from raftnow.tools.image.application import Application
from raftnow.tools.image.freeze import Interpreter, freeze
from tests.support.harness.marks import slow_except

pytestmark = [pytest.mark.needs("images"), pytest.mark.costly]

# {opcode: its operands}. An opcode that MicroPython does not have raises KeyError.
OPERANDS = (
    dict.fromkeys(range(0x10, 0x1D), ("name",))
    | dict.fromkeys([0x20, 0x21], ("number", "byte"))
    | dict.fromkeys(range(0x22, 0x38), ("number",))
    | {0x40: ("jump", "byte")}
    | dict.fromkeys(range(0x42, 0x4C), ("jump",))
    | dict.fromkeys([*range(0x50, 0x60), *range(0x62, 0x6A), *range(0x70, 0xFA)], ())
)

firmware = functools.cache(build.modules)


def decode(bytecode, names):
    """Return all parts of a function, with the text of each name in place of its index."""
    rest = list(reversed(bytecode))

    def chain():
        data = [rest.pop()]
        return data + chain() if data[0] & 0x80 else data

    def number():
        return functools.reduce(lambda value, byte: value << 7 | byte & 0x7F, chain(), 0)

    def jump():
        low = rest.pop()
        return (low, rest.pop()) if low & 0x80 else low

    def field(data, layouts, letter):
        """Gather the bits that the `layouts` of the bytes mark with `letter`."""
        bits = ""
        for byte, marks in zip(data, layouts, strict=False):
            pairs = zip(f"{byte:08b}", marks, strict=True)
            bits = "".join(bit for bit, mark in pairs if mark == letter) + bits
        return int(bits or "0", 2)

    read = {"name": lambda: names[number()], "number": number, "jump": jump, "byte": rest.pop}
    signature = chain()
    sizes = chain()
    arguments = sum(field(signature, ["xSSSSEAA", *["xFSSKAED"] * 4], each) for each in "AK")
    code_bytes = len(rest) - sum(field(sizes, ["xIIIIIIC"] * 4, each) for each in "IC")
    parts = [signature, sizes, *[read["name"]() for _ in range(1 + arguments)]]
    while len(rest) > code_bytes:
        parts.append(rest.pop())  # line numbers and cells
    while rest:
        opcode = rest.pop()
        parts.append((opcode, *[read[operand]() for operand in OPERANDS[opcode]]))
    return parts


class Frozen:
    """`modules` in the official image of `chip`, with the `busy` functions side by side."""

    def __init__(self, chip, modules, busy=None):
        _, official = images.get(images.KINDS[chip]).application
        interpreter = Interpreter(Application(official))
        self.image = Application(freeze(official, modules, busy))
        self.strings = self._strings(interpreter.pool)
        self.addresses = {}  # {(path, name): the address of that function's bytecode}

        # The list of addresses ends with our modules and those for Bluetooth. The names follow.
        release = bluetooth.find(Application(official))
        count = len(modules) + (len(bluetooth.modules(release)) if release else 0)
        paths = [f"official_{path}" if path in modules else path for path in interpreter.modules]
        (names_at,) = self.image.find("\0".join([*paths, *modules, ""]).encode())
        addresses = self.image.read(names_at - 4 * count, f"<{len(modules)}I")
        self.modules = {
            path: self._module(at, Module(path, data))
            for at, (path, data) in zip(addresses, modules.items(), strict=True)
        }

    def _strings(self, pool):
        if not pool:
            return []
        previous, count_before, _, length, _, sizes_at = self.image.read(pool, "<6I")
        strings = self._strings(previous)
        assert len(strings) == count_before & 0x7FFFFFFF
        for number in range(length):
            (at,) = self.image.read(pool + 24 + 4 * number, "<I")
            (size,) = self.image.read(sizes_at + number, "B")
            strings += self.image.read(at, f"{size}s")
        return strings

    def _module(self, address, module):
        """Decode the module at `address`. The image has no lengths, so `module` gives them."""
        names_at, constants_at, code_at = self.image.read(address, "<3I")
        numbers = self.image.read(names_at, f"<{len(module.strings)}H")
        names = [self.strings[number] for number in numbers]
        words = self.image.read(constants_at, f"<{len(module.constants)}I")
        interned = [self.strings[word >> 3] if word & 7 == 2 else None for word in words]
        return names[0], interned, self._function(code_at, module.code, names, module.path)

    def _function(self, address, code, names, path):
        nested = []
        if code.functions:
            address, list_at = self.image.read(address + 4, "<2I")
            pointers = self.image.read(list_at, f"<{len(code.functions)}I")
            for at, function in zip(pointers, code.functions, strict=True):
                nested.append(self._function(at, function, names, path))
        parts = decode(*self.image.read(address, f"{len(code.bytecode)}s"), names)
        self.addresses[path, parts[2].decode()] = address
        return parts, nested


@pytest.mark.parametrize("chip", slow_except(["ESP32"], images.KINDS))
def test_firmware_has_the_same_instructions_and_names_as_without_the_order(chip):
    arranged = Frozen(chip, firmware())
    plain = Frozen(chip, firmware(), busy={})

    assert arranged.modules == plain.modules
    assert arranged.strings != plain.strings
    assert sorted(arranged.strings) == sorted(plain.strings)


def test_indexes_of_both_lengths_survive_and_an_outdated_list_does_no_harm():
    lines = [f"def f{n}(a{n}, *, k{n}):\n return a{n}.x{n} if k{n} else y{n}" for n in range(80)]
    modules = {"many.py": build.compiled("many.py", "\n".join(lines).encode())}
    busy = {"many.py": ["f3", "f70", "renamed"], "deleted.py": ["f"]}

    arranged = Frozen("ESP32", modules, busy)

    assert arranged.modules == Frozen("ESP32", modules, busy={}).modules
    assert 0 < arranged.addresses["many.py", "f70"] - arranged.addresses["many.py", "f3"] < 32


def test_nearly_all_busy_functions_still_exist():
    _, official = images.get(images.KINDS["ESP32"]).application
    interned = Interpreter(Application(official)).strings
    existing = {
        (path, name)
        for path, data in firmware().items()
        for name, _ in layout.functions(Module(path, data), interned)
    }
    listed = {(path, name) for path, names in layout.busy_functions().items() for name in names}

    assert len(listed & existing) > 0.9 * len(listed), "run 'make costs'"
