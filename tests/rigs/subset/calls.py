"""Make the calls of calls.txt on the official image and on the fakes, and compare their errors.

Each argument of a valid call is replaced in turn by each of _VALUES, and one more variant has an
unknown keyword. A line like `call -> outcome` is not varied, unless it has no arguments.

The emulator has no drivers, so a stop or an OSError is no verdict. MicroPython's source then
decides: a mark around an argument, as in `INT(5)`, says how the C code converts it.
"""

import ast
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from raftnow.tools.board_sim.app_modules import Modules
from raftnow.tools.board_sim.circuit import Circuit
from raftnow.tools.board_sim.fake_chip import FakeChip, Surroundings
from tests.rigs.chip.interpreter import ProgramError
from tests.rigs.subset.subset_table import Emulator

MODULES = ("machine", "time", "neopixel", "esp32")
OK = "ok"
_TYPE = "TypeError"
_VALUE = "ValueError"
_OVERFLOW = "OverflowError"
_SKIP = "skip"

# The negative number is not -1, which often stands for a default.
_VALUES = (1.5, None, "x", -7, 70_000, 1 << 40)
# {mark: the outcome for each of _VALUES}. With None, only the image can tell.
_MARKS = {
    "": (None,) * 6,
    "ANY": (OK,) * 6,
    "INT": (_TYPE, _TYPE, _TYPE, OK, OK, _OVERFLOW),
    "INT_OR_NONE": (_TYPE, OK, _TYPE, OK, OK, _OVERFLOW),
    "POSITIVE": (_TYPE, _TYPE, _TYPE, _VALUE, OK, _OVERFLOW),
    "RANGE": (_TYPE, _TYPE, _TYPE, _VALUE, _VALUE, _OVERFLOW),
    "DUTY": (_TYPE, _TYPE, _TYPE, OK, _VALUE, _OVERFLOW),
    # An integer whose range is up to ESP-IDF, or to a device.
    "SETTING": (_TYPE, _TYPE, _TYPE, _SKIP, _SKIP, _OVERFLOW),
    # A size or a duration. An extreme one takes all memory, or too long.
    "LENGTH": (_TYPE, _TYPE, _TYPE, _SKIP, _SKIP, _SKIP),
    "SECONDS": (OK, _TYPE, _TYPE, _SKIP, _SKIP, _SKIP),
    "FLOAT_OR_NONE": (OK, OK, _TYPE, OK, OK, OK),
    "PIN": (_VALUE, _VALUE, _VALUE, _VALUE, _VALUE, _OVERFLOW),
    "PIN_OR_NONE": (_VALUE, OK, _VALUE, _VALUE, _VALUE, _OVERFLOW),
    "ARRAY": (_TYPE,) * 6,
    "ARRAY_OR_NONE": (_TYPE, OK, _TYPE, _TYPE, _TYPE, _TYPE),
    "BUFFER": (_TYPE, _TYPE, OK, _TYPE, _TYPE, _TYPE),
    "WRITABLE": (_TYPE,) * 6,
    "STRING_OR_NONE": (_TYPE, OK, OK, _TYPE, _TYPE, _TYPE),
    "PARTITION": (_TYPE, _TYPE, "OSError", _VALUE, _VALUE, _OVERFLOW),
    # A board takes nonsense here, which the fake may reject.
    "STRICT": (None,) * 6,
}

_SETUP = """\
import esp32, machine, neopixel, time
from esp32 import Partition
from machine import ADC, I2C, PWM, RTC, SPI, UART, WDT, Pin, Signal, SoftI2C, SoftSPI, Timer
from neopixel import NeoPixel
pin = Pin(2)
buffer = bytearray(1)
i2c = SoftI2C(4, 5, timeout=10)
spi = SoftSPI(sck=4, mosi=5, miso=2)
"""
_ON_IMAGE = """\
try:
    {source}
    print("ok")
except BaseException as error:
    print(type(error).__name__)
"""


@dataclass(frozen=True)
class Call:
    """A line of Python that uses the fakes.

    Attributes:
        source: The line, without marks.
        section: The heading above it in calls.txt.
        expected: OK or the name of an error, if MicroPython's source tells.
        may_be_rejected: Whether the fake may raise although a board does not.
    """

    source: str
    section: str
    expected: str | None
    may_be_rejected: bool = False

    @property
    def chip(self) -> str:
        return "ESP32" if self.section.endswith("on an ESP32") else "ESP32-C3"


def load() -> list[Call]:
    """Return the calls of the table, and all their variants."""
    calls = []
    for call, marked in _lines():
        calls.append(call)
        if marked:
            calls += _variants(call, marked)
    return calls


def valid_calls() -> list[Call]:
    """Return the calls that are varied, and those that are well-formed but always fail."""
    return [call for call, marked in _lines() if marked or call.expected == "OSError"]


def _lines() -> Iterator[tuple[Call, str | None]]:
    """Yield each call of the table, and its text with the marks if it is to be varied."""
    section = ""
    for line in Path(__file__).with_suffix(".txt").read_text().splitlines():
        if line.startswith("["):
            section = line.strip("[]")
        elif line and not line.startswith("#"):
            text, _, outcome = line.partition(" -> ")
            call = Call(_without_marks(text), section, outcome or OK)
            # A call without arguments may be valid and still raise, as `soft_reset` does.
            is_varied = not outcome or text.endswith("()")
            yield call, text if is_varied else None


def _variants(call: Call, marked: str) -> Iterator[Call]:
    statement = ast.parse(marked).body[0]
    for argument in _arguments(statement):
        mark = _mark_of(argument)
        for value, expected in zip(_VALUES, _MARKS[mark], strict=True):
            if expected != _SKIP:
                text = marked[: argument.col_offset] + repr(value)
                text += marked[argument.end_col_offset :]
                yield Call(_without_marks(text), call.section, expected, mark == "STRICT")

    match ast.parse(call.source).body[0]:
        case ast.Expr(ast.Call() as last):
            last.keywords.append(ast.keyword("unknown", ast.Constant(1)))
            yield replace(call, source=ast.unparse(last), expected=_TYPE)


def _arguments(node: ast.AST) -> Iterator[ast.expr]:
    """Yield the arguments of a statement's last call or subscript, and the items in them."""
    match node:
        case ast.Expr(ast.Call(_, positional, keywords)):
            children = positional + [keyword.value for keyword in keywords]
        case ast.Expr(ast.Subscript(_, index)):
            children = [index]
        case ast.Assign([ast.Subscript(_, index)], value):
            children = [index, value]
        case ast.Tuple(items) | ast.List(items) | ast.Call(_, [ast.List(items)]):
            children = items
        case _:
            children = []
    for child in children:
        yield child
        yield from _arguments(child)


def _mark_of(node: ast.expr) -> str:
    match node:
        case ast.Call(ast.Name(name)) if name in _MARKS:
            return name
    return ""


class _MarkRemover(ast.NodeTransformer):
    def visit_Call(self, node: ast.Call) -> ast.AST:
        self.generic_visit(node)
        return node.args[0] if _mark_of(node) else node


def _without_marks(text: str) -> str:
    return ast.unparse(_MarkRemover().visit(ast.parse(text)))


def on_image(call: Call, emulator: Emulator) -> str | None:
    """Return OK or the name of the error on the official image, or None if it has no verdict."""
    if not call.section.startswith("image"):
        return None
    try:
        outcome = emulator.run(_SETUP + _ON_IMAGE.format(source=call.source)).split()[-1]
    except ProgramError:
        return None
    return None if outcome == "OSError" else outcome


def on_fakes(call: Call) -> str:
    """Return OK or the name of the error on a new simulated chip."""
    names = names_on_fakes(call.chip)
    try:
        exec(call.source, names)
    except (Exception, SystemExit) as error:
        # MicroPython has no subclasses of OSError.
        return "OSError" if isinstance(error, OSError) else type(error).__name__
    return OK


class _Chip(FakeChip):
    def end(self, reason: str, *, asleep_ms: int = 0) -> None:
        """Ignore a reset, which would end a virtual board."""


def names_on_fakes(chip: str) -> dict[str, Any]:
    """Return the names that a call can use, on a new simulated `chip`."""
    circuit = Circuit()
    circuit.model = chip
    node = Surroundings(sources={"setup": _SETUP.encode()})
    return vars(Modules(_Chip(bytes(6), circuit, node), print).load("setup"))


def differences() -> dict[str, str]:
    """Return {call: what is wrong} for each call that the fakes do not treat as a board does."""
    emulator = Emulator()
    found = {}
    for call in load():
        board = on_image(call, emulator) or call.expected
        fake = on_fakes(call)
        if board is None:
            found[call.source] = "the image has no verdict: mark the argument"
        elif call.expected not in (None, board):
            found[call.source] = f"{board} on the image, but {call.expected} in the table"
        elif fake != board and not (board == OK and call.may_be_rejected):
            found[call.source] = f"{board} on a board, but {fake} on the fakes"
    return found
