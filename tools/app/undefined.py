"""Finds the undefined names of a module, with Pyflakes."""

import ast
import re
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


def names(file: Path) -> Iterator[tuple[int, str, bool]]:
    """Yield (line, message, whether it is certain) for each name that may raise NameError.

    Nothing is found after `from module import *`, or where the code catches NameError.
    """
    tree = source.parse_file(file)
    messages = Checker(tree, str(file), builtins=_adapt(tree)).messages
    for message in sorted(messages, key=lambda message: message.lineno):
        if text := _TEXTS.get(type(message)):
            # Each of these messages quotes the name first.
            name = (message.message % message.message_args).split("'")[1]
            is_excused = any(_excuses(node, name, message.lineno) for node in ast.walk(tree))
            yield message.lineno, text.format(name), not is_excused


def _adapt(tree: ast.Module) -> set[str]:
    """Remove from `tree` what would mislead Pyflakes. Return the names that need no definition."""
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
            # Apps free heap with `del`. Pyflakes assumes that all functions run after it.
            case ast.Delete():
                node.targets = [each for each in node.targets if not isinstance(each, ast.Name)]
            case ast.Attribute(value=ast.Name(id="builtins"), attr=name):
                known.add(name)
        match node:
            # MicroPython substitutes a constant in the whole file, even one that a class defines.
            case ast.Assign([target], ast.Call(func)) | ast.AnnAssign(target, _, ast.Call(func)):
                if ast.unparse(func) == "const":
                    known.add(ast.unparse(target))
    return known


def _excuses(node: ast.AST, name: str, line: int) -> bool:
    """Return True if `line` is in a test of the platform, or in a loop that assigns `name`."""
    if not isinstance(node, ast.If | ast.While | ast.For | ast.AsyncFor):
        return False
    if not node.lineno <= line <= (node.end_lineno or 0):
        return False
    if isinstance(node, ast.If):
        return bool(re.search("platform|implementation", ast.unparse(node.test)))
    later = (each for each in ast.walk(node) if isinstance(each, ast.Name) and each.lineno > line)
    return any(each.id == name and isinstance(each.ctx, ast.Store) for each in later)
