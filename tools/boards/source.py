"""Static checks and compilation of a user's app, before it is sent to the nodes."""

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

# The size limit of a compiled app, in bytes. Loading takes twice that much heap, and 20 KB was too
# much.
SIZE_MAX = 18 * 1024
_COROUTINES = {name for name, what in vars(Cluster).items() if iscoroutinefunction(what)}
# A coroutine that is a direct child of one of these AST nodes can never be awaited.
_NEVER_AWAITED = (ast.Expr, ast.If, ast.While, ast.Compare, ast.BinOp, ast.UnaryOp)
_FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)


def checked(path: Path) -> bytes:
    """Read and check the module in `path`, and return its source.

    Raises:
        BoardError: The file is unreadable or has an error. The message names the line.
    """
    try:
        source = path.read_bytes()
    except OSError as error:
        raise BoardError("cannot read %s: %s" % (path, error.strerror)) from None
    _check_awaits(path, _parsed(path, source))
    return source


def compiled(path: Path, name: str) -> bytes:
    """Check the module in `path`, and compile it to .mpy. Tracebacks show it as `name`.

    Raises:
        BoardError: The file is unreadable or has an error. The message names the line.
    """
    source = checked(path)
    try:
        # Keep assertions, as the board's own compiler would.
        return build.compiled(name, source, "-O0")
    except ValueError as error:  # MicroPython does not support all of Python
        line = re.search(r"line (\d+)", str(error))
        raise _source_error(path, line and line[1], str(error).splitlines()[-1]) from None


def check_size(name: str, size: int, most: int, instead: str) -> None:
    """Raise BoardError, with the advice `instead`, if `size` exceeds `most` bytes."""
    if size > most:
        text = "%s: it has %.1f KB when compiled, and boards accept %d KB: %s"
        raise BoardError(text % (name, size / 1024, most // 1024, instead))


def check_app_size(name: str, size: int) -> None:
    """Raise BoardError if a compiled app of `size` bytes exceeds SIZE_MAX."""
    check_size(name, size, SIZE_MAX, "shorten its strings and tables, or remove some code")


def _parsed(path, source):
    """Parse with CPython, whose error messages are clearer than MicroPython's."""
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            tree = ast.parse(source)
            compile(tree, path.name, "exec", dont_inherit=True)
            return tree
    except SyntaxError as error:
        raise _source_error(
            path, error.lineno, "%s: %s" % (type(error).__name__, error.msg)
        ) from None
    except ValueError as error:  # a zero byte
        raise _source_error(path, None, str(error)) from None


def _source_error(path, line, what):
    return BoardError("%s%s: %s" % (path, ", line %s" % line if line else "", what))


def _check_awaits(path, tree):
    """Raise BoardError if the app does not await a Cluster coroutine, which would never run."""
    for function in ast.walk(tree):
        if isinstance(function, _FUNCTIONS):
            names = _parameters(function)
            name = names[0] if function.name == "main" and names else "cluster"
            if name in names and not _is_assigned(name, function):
                for call, is_async in _unawaited_calls(function, name, True):
                    method = ast.unparse(call.func)
                    text = "`%s(...)`" % method
                    if is_async:
                        text += " needs `await`"
                    else:
                        text += " does nothing here: use `asyncio.create_task(%s(...))`"
                        text %= method
                    raise _source_error(path, call.lineno, text)


def _unawaited_calls(node: ast.AST, name: str, is_async: bool) -> Iterator[tuple[ast.Call, bool]]:
    """Yield (call, whether `await` is allowed there) for each unawaited coroutine of `name`."""
    if isinstance(node, _FUNCTIONS):
        is_async = isinstance(node, ast.AsyncFunctionDef)
    for child in ast.iter_child_nodes(node):
        if isinstance(child, _FUNCTIONS) and name in _parameters(child):
            continue  # a parameter shadows the name
        if isinstance(node, _NEVER_AWAITED) and _is_coroutine(child, name):
            yield child, is_async
        yield from _unawaited_calls(child, name, is_async)


def _is_coroutine(node: ast.AST, name: str) -> TypeGuard[ast.Call]:
    match node:
        case ast.Call(func=ast.Attribute(value=ast.Name(id=owner), attr=method)):
            return owner == name and method in _COROUTINES
    return False


def _parameters(function):
    return [argument.arg for argument in function.args.args]


def _is_assigned(name, function):
    """Return whether `function` rebinds `name`."""
    return any(
        isinstance(node, ast.Name) and node.id == name and isinstance(node.ctx, ast.Store)
        for node in ast.walk(function)
    )
