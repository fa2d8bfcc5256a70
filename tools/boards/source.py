"""Finds mistakes in a user's app, before boards get it."""

import ast
import re
import warnings
from collections.abc import Iterator
from inspect import iscoroutinefunction
from pathlib import Path
from typing import TypeGuard

from raftnow.firmware.cluster import Cluster
from raftnow.tools import build
from raftnow.tools.boards import BoardError

# Bytes of a compiled app. On a chip, it needs twice as much memory: one of 20 KB was too big.
SIZE_MAX = 18 * 1024
_COROUTINES = {name for name, what in vars(Cluster).items() if iscoroutinefunction(what)}
# In these places, nothing awaits a coroutine later.
_NEVER_AWAITED = (ast.Expr, ast.If, ast.While, ast.Compare, ast.BinOp, ast.UnaryOp)
_FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)


def checked(path: Path) -> bytes:
    """Read the module in the file `path`, and check it. BoardError names the line of a mistake."""
    try:
        source = path.read_bytes()
    except OSError as error:
        raise BoardError("cannot read %s: %s" % (path, error.strerror)) from None
    _check_awaits(path, _parsed(path, source))
    return source


def compiled(path: Path, name: str) -> bytes:
    """Check the same module, and compile it to .mpy. Tracebacks show it as `name`. Raises
    BoardError."""
    source = checked(path)
    try:
        # With assertions, as if the board compiled it itself.
        return build.compiled(name, source, "-O0")
    except ValueError as error:  # MicroPython does not support all of Python
        line = re.search(r"line (\d+)", str(error))
        raise _mistake(path, line and line[1], str(error).splitlines()[-1]) from None


def check_size(name: str, size: int, most: int, instead: str) -> None:
    """Raise BoardError if `size` is more than `most` bytes. `instead`: what the user can do."""
    if size > most:
        text = "%s: it has %.1f KB when compiled, and boards accept %d KB: %s"
        raise BoardError(text % (name, size / 1024, most // 1024, instead))


def check_app_size(name: str, size: int) -> None:
    """The same for a user's app."""
    check_size(name, size, SIZE_MAX, "shorten its texts and tables, or leave something out")


def _parsed(path, source):
    """Parse it with Python, as its errors are clearer than those of MicroPython."""
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            tree = ast.parse(source)
            compile(tree, path.name, "exec", dont_inherit=True)
            return tree
    except SyntaxError as error:
        raise _mistake(path, error.lineno, "%s: %s" % (type(error).__name__, error.msg)) from None
    except ValueError as error:  # a zero byte
        raise _mistake(path, None, str(error)) from None


def _mistake(path, line, what):
    return BoardError("%s%s: %s" % (path, ", line %s" % line if line else "", what))


def _check_awaits(path, tree):
    """Raise BoardError if the app forgets to await a change of the cluster, as it would never
    be made."""
    for function in ast.walk(tree):
        if isinstance(function, _FUNCTIONS):
            names = _parameters(function)
            name = names[0] if function.name == "main" and names else "cluster"
            if name in names and not _is_assigned(name, function):
                for call, is_async in _forgotten(function, name, True):
                    method = ast.unparse(call.func)
                    text = "`%s(...)`" % method
                    if is_async:
                        text += " needs `await`"
                    else:
                        text += " does nothing here: use `asyncio.create_task(%s(...))`"
                        text %= method
                    raise _mistake(path, call.lineno, text)


def _forgotten(node: ast.AST, name: str, is_async: bool) -> Iterator[tuple[ast.Call, bool]]:
    """Calls in `node` of coroutines of the object `name` that are not awaited, each with True if
    `await` is possible there."""
    if isinstance(node, _FUNCTIONS):
        is_async = isinstance(node, ast.AsyncFunctionDef)
    for child in ast.iter_child_nodes(node):
        if isinstance(child, _FUNCTIONS) and name in _parameters(child):
            continue  # there, the name is another object
        if isinstance(node, _NEVER_AWAITED) and _is_coroutine(child, name):
            yield child, is_async
        yield from _forgotten(child, name, is_async)


def _is_coroutine(node: ast.AST, name: str) -> TypeGuard[ast.Call]:
    match node:
        case ast.Call(func=ast.Attribute(value=ast.Name(id=owner), attr=method)):
            return owner == name and method in _COROUTINES
    return False


def _parameters(function):
    return [argument.arg for argument in function.args.args]


def _is_assigned(name, function):
    """True if the function gives `name` another value."""
    return any(
        isinstance(node, ast.Name) and node.id == name and isinstance(node.ctx, ast.Store)
        for node in ast.walk(function)
    )
