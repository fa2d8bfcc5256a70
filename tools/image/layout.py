"""The order of the frozen names and functions in flash, which saves misses of the flash cache.

A chip reads its flash in lines of 32 bytes, and its cache holds far less than a node uses. To look
up a name, MicroPython reads two bytes of the module's table of names, and two of the pool's table
of hashes. So the names that a node uses all the time are put side by side in both tables, and so is
the bytecode of the *busy functions* that use them.

`make costs` lists those functions in busy_functions.txt. The order has no effect on what the code
does, so an outdated list costs only time.
"""

import pathlib
from collections.abc import Collection, Iterator, Mapping
from typing import NamedTuple

from raftnow.tools.app.mpy import Code, Module
from raftnow.tools.image.bytecode import ONE_BYTE_INDEXES, Function

BUSY_FUNCTIONS = pathlib.Path(__file__).with_name("busy_functions.txt")

# {path of a module: names of its functions, such as "Driver.step"}
type BusyFunctions = Mapping[str, Collection[str]]


class BusyParts(NamedTuple):
    """The bytecode of the busy functions, and the names that their instructions use."""

    bytecode: list[bytes]
    names: set[str]


def busy_functions() -> BusyFunctions:
    """Read BUSY_FUNCTIONS. Each of its lines has the path of a module, and then the names."""
    lines = map(str.split, BUSY_FUNCTIONS.read_text("utf-8").splitlines())
    return {path: names for path, *names in lines}


def arrange(modules: list[Module], busy: BusyFunctions, interned: list[str]) -> BusyParts:
    """In each of the `modules`, move the names that its `busy` functions use to the front.

    `interned` has MicroPython's own strings, which a module gives by number.

    Returns:
        What should lie side by side in the image.
    """
    parts = BusyParts([], set())
    for module in modules:
        if module.path not in busy:
            continue
        used = [
            reference.number
            for name, bytecode in functions(module, interned)
            if name in busy[module.path]
            for reference in Function(bytecode).in_instructions
        ]
        parts.names.update(_text(module, number, interned) for number in used)
        _move_to_front(module, used)
        # The move has changed the bytecode.
        for name, bytecode in functions(module, interned):
            if name in busy[module.path]:
                parts.bytecode.append(bytecode)
    return parts


def functions(module: Module, interned: list[str]) -> Iterator[tuple[str, bytes]]:
    """Yield the qualified name and the bytecode of each function and class in `module`."""

    def nested_in(outer: Code, prefix: str) -> Iterator[tuple[str, bytes]]:
        for code in outer.functions:
            own_name = Function(code.bytecode).in_prelude[0]
            name = prefix + _text(module, own_name.number, interned)
            yield name, code.bytecode
            yield from nested_in(code, name + ".")

    return nested_in(module.code, "")


def _text(module: Module, number: int, interned: list[str]) -> str:
    entry = module.strings[number]
    return interned[entry] if isinstance(entry, int) else entry


def _move_to_front(module: Module, numbers: list[int]) -> None:
    """Reorder the module's table of names, so that it begins with the entries at `numbers`."""
    # MicroPython takes the first entry for the name of the file.
    order = list(dict.fromkeys([0, *numbers, *range(len(module.strings))]))
    # An index must keep its length. So the one-byte and two-byte indexes each have their own front.
    order.sort(key=lambda number: number >= ONE_BYTE_INDEXES)
    module.strings = [module.strings[number] for number in order]
    module.code = _renumbered(module.code, {old: new for new, old in enumerate(order)})


def _renumbered(code: Code, numbers: dict[int, int]) -> Code:
    nested = [_renumbered(function, numbers) for function in code.functions]
    return Code(Function(code.bytecode).renumbered(numbers), nested)
