"""Finds the undefined names of a module, with Pyflakes."""

import ast
from collections.abc import Iterator
from pathlib import Path

from pyflakes.checker import Checker
from pyflakes.messages import UndefinedLocal, UndefinedName

from raftnow.tools.app import source, subset

# MicroPython's compiler knows these without an import. All but the first are casts in Viper code.
_COMPILER_NAMES = ("const", "ptr", "ptr8", "ptr16", "ptr32", "uint")
_TEXTS = {
    UndefinedName: "`{0}` is not defined: correct the name, or define or import it",
    UndefinedLocal: "`{0}` is read before this function assigns it: add `global {0}` or"
    " `nonlocal {0}`, or rename the variable",
}


def names(file: Path) -> Iterator[tuple[int, str]]:
    """Yield (line, message) for each name in `file` that would raise NameError on a board.

    Nothing is found after `from module import *`, or where the code catches NameError.
    """
    tree = source.parse_file(file)
    known = {*subset.names_in(subset.BUILTINS), *_COMPILER_NAMES}
    for node in ast.walk(tree):
        match node:
            # MicroPython evaluates neither type hints nor its own decorators.
            case ast.arg() | ast.AnnAssign():
                node.annotation = ast.Constant(None)
            case ast.FunctionDef() | ast.AsyncFunctionDef():
                node.returns = None
                node.decorator_list = [
                    decorator
                    for decorator in node.decorator_list
                    if not ast.unparse(decorator).startswith("micropython.")
                ]
            # It substitutes a constant in the whole file, even one that a class defines.
            case ast.Assign(targets=[ast.Name(id=name)], value=ast.Call(func=ast.Name(id="const"))):
                known.add(name)

    for message in Checker(tree, str(file), known).messages:
        if text := _TEXTS.get(type(message)):
            # Each of these messages quotes the name first.
            name = (message.message % message.message_args).split("'")[1]
            yield message.lineno, text.format(name)
