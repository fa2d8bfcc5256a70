"""Static checks and compilation of a user's app, before it is sent to the nodes."""

import ast
import codecs
import re
import warnings
from collections import defaultdict
from collections.abc import Iterator
from functools import cache
from inspect import iscoroutinefunction
from pathlib import Path

from raftnow import Cluster
from raftnow.client import files
from raftnow.client.errors import UserError
from raftnow.tools import build
from raftnow.tools.app import coroutines

# The size limit of a module, and of all other files together. No board has room for as much.
BYTES_MAX = 1_000_000
# How deep a syntax tree may be. The checks recurse, with three calls for each level.
DEPTH_MAX = 250
_TOO_DEEP = f"it has more than {DEPTH_MAX} `elif`, operators or brackets in a row: split them up"
_Function = ast.FunctionDef | ast.AsyncFunctionDef
_NAMES = [name for name in dir(Cluster) if not name.startswith("_")]
_COROUTINES = {name for name in _NAMES if iscoroutinefunction(getattr(Cluster, name))}
# Users often guess these names. Each hint says what to write instead.
_HINTS = {
    "me": "use `cluster.node.id`",
    "members": "use `cluster.nodes`",
    "is_leader": "use `async with cluster.lock(name)` to do something on one node at a time",
    "put": "use `await cluster.set(key, value)`",
    "propose": "use `await cluster.update({key: value})`",
    "on_change": "use `async for key, value in cluster.watch()`",
}
_COMPILE_NATIVE_CODE = (
    "native code depends on the chip: compile this file with `mpy-cross -march=xtensawin` (ESP32,"
    " S2, S3) or `-march=rv32imc` (C3, C5, C6), and keep both files"
)


class NativeCodeError(UserError):
    """A module has native code, and it is not known for which processor."""


def read(path: Path) -> bytes:
    """Return the contents of a file. Raises UserError if it is unreadable."""
    try:
        data = files.read_bytes(path, BYTES_MAX)
    except (OSError, ValueError) as error:
        raise UserError(f"cannot read {path}: {files.cause(error)}") from None
    # Some editors on Windows write a byte order mark, which MicroPython takes for part of a name.
    return data.removeprefix(codecs.BOM_UTF8) if path.suffix == ".py" else data


def check_api_use(path: Path, is_entry_point: bool) -> None:
    """Raise UserError if the module at `path` misuses the API. It points to the first mistake.

    `is_entry_point` is True for the module whose `main` the node calls.
    """
    tree = parse_file(path)
    parents = {child: node for node in ast.walk(tree) for child in ast.iter_child_nodes(node)}
    top_level = {node.name: node for node in tree.body if isinstance(node, ast.AsyncFunctionDef)}
    main = top_level.get("main") if is_entry_point else None
    owners = _parameter_owners(tree, parents, main)
    unrelated = _called_without(tree, _cluster_expressions(tree, parents, set(owners)))
    variables = {
        node for node, owner in owners.items() if owner is main or owner.name not in unrelated
    }
    clusters = _cluster_expressions(tree, parents, variables)

    for node, mistake in _mistakes(tree, parents, clusters):
        used = node.value if isinstance(node, ast.Attribute) else node
        if used in clusters and owners.get(used, tree) is not main:
            mistake += ". If the parameter `cluster` is not raftnow's, rename it"
        raise error_at(path, node.lineno, mistake)


def compile_file(path: Path, name: str, processor: str = "") -> bytes:
    """Compile the module in `path` to .mpy. Tracebacks show it as `name`.

    Native code needs a `processor`, such as "xtensawin".

    Raises:
        UserError: The file is unreadable or has an error. The message includes the line.
        NativeCodeError: The module has native code, and no `processor` is given.
    """
    options = [f"-march={processor}"] if processor else []
    try:
        return build.compiled(name, read(path), *options)
    except ValueError as error:  # MicroPython does not support all of Python.
        line_match = re.search(r"line (\d+)", str(error))
        line = int(line_match[1]) if line_match else None
        what = str(error).splitlines()[-1]
        if "invalid arch" in what:
            raise NativeCodeError(str(error_at(path, line, _COMPILE_NATIVE_CODE))) from None
        raise error_at(path, line, what) from None


def parse_file(path: Path) -> ast.Module:
    """Return the syntax tree of the file at `path`. Raises UserError.

    CPython parses the file, because its errors are clearer than MicroPython's. Do not compile the
    tree with CPython, which rejects some uses of `await` and `yield` that MicroPython allows.
    """
    source = read(path)
    try:
        tree = parse(files.decode(source).encode())
    except SyntaxError as error:
        raise error_at(path, error.lineno, f"{type(error).__name__}: {error.msg}") from None
    except ValueError as error:  # The file is not UTF-8, or contains a zero byte.
        raise error_at(path, None, str(error)) from None
    except RecursionError, MemoryError:  # The parser's stack has overflowed.
        raise error_at(path, None, _TOO_DEEP) from None

    level: list[ast.AST] = [tree]
    for _ in range(DEPTH_MAX):
        level = [child for node in level for child in ast.iter_child_nodes(node)]
    if level:
        raise error_at(path, getattr(level[0], "lineno", None), _TOO_DEEP)

    for node in ast.walk(tree):
        if isinstance(node, ast.TemplateStr):  # A later mpy-cross compiles them.
            raise error_at(path, node.lineno, "boards have no template strings: use an f-string")
    return tree


def parse(source: bytes, file: str = "<unknown>") -> ast.Module:
    """Do what `ast.parse` does, but accept `array("H", 0 for _ in range(9))`, as MicroPython does.

    It prints no warnings, because CPython has some for code that works on a board, such as "\\d".

    Raises:
        SyntaxError, ValueError: As for `ast.parse`.
    """
    lines = source.splitlines(keepends=True)
    while True:
        try:
            with warnings.catch_warnings(action="ignore", category=SyntaxWarning):
                return ast.parse(b"".join(lines), file)
        except SyntaxError as error:
            if not _parenthesize_generator(lines, error):
                raise


def _parenthesize_generator(lines: list[bytes], error: SyntaxError) -> bool:
    """If `error` is about a generator expression, add its parentheses and return True."""
    if error.msg != "Generator expression must be parenthesized":
        return False
    edits = (error.end_lineno, error.end_offset, b")"), (error.lineno, error.offset, b"(")
    # Lines and offsets count from 1.
    places = [((line or 1) - 1, (offset or 1) - 1, text) for line, offset, text in edits]
    # Some versions of Python count an offset in bytes, and others in characters.
    if not all(lines[row][:column].isascii() for row, column, _ in places):
        return False
    for row, column, text in places:
        lines[row] = lines[row][:column] + text + lines[row][column:]
    return True


def evaluated_decorators(function: _Function) -> list[ast.expr]:
    """Return the decorators of `function`, without those for the compiler, like `native`."""
    decorators = function.decorator_list
    return [each for each in decorators if not ast.unparse(each).startswith("micropython.")]


def error_at(path: Path, line: int | None, what: str) -> UserError:
    """Return the error `what`, with its file and, if known, its line."""
    where = f"{path}, line {line}" if line else path
    return UserError(f"{where}: {what}")


def _mistakes(
    tree: ast.Module, parents: coroutines.Parents, clusters: set[ast.AST]
) -> Iterator[tuple[ast.expr, str]]:
    """Yield (where, what to do) for each use of the API that cannot work."""
    attributes = [node for node in ast.walk(tree) if isinstance(node, ast.Attribute)]
    assigned = {node.attr for node in attributes if isinstance(node.ctx, ast.Store)}
    # The app may add its own attributes to `cluster`, so any attribute that it assigns is accepted.
    known = assigned | set(dir(Cluster))
    yield from _misplaced_awaits(tree, parents)

    api_coroutines = set()
    for node in attributes:
        if node.value not in clusters or node.attr.startswith("_"):
            continue

        parent = parents[node]
        if node.attr not in known:
            hint = _HINTS.get(node.attr, "use one of " + ", ".join(_NAMES))
            yield node, f"there is no `{ast.unparse(node)}`: {hint}"
        elif node.attr in _COROUTINES:
            api_coroutines.add(node)
        elif isinstance(parent, ast.Call) and parent.func is node:
            if mistake := _call_mistake(parent, node.attr, parents):
                yield node, mistake
    yield from coroutines.mistakes(tree, parents, api_coroutines)


def _call_mistake(call: ast.Call, method: str, parents: coroutines.Parents) -> str | None:
    """Return what is wrong with a `call` of the cluster's `method`, or None."""
    name = ast.unparse(call.func)
    use = parents[call]
    if method == "watch":
        # It is a mistake to discard the watch, to await it, or to iterate with a plain `for`.
        if isinstance(use, ast.Expr | ast.Await | ast.For):
            return f"`{name}(...)` needs `async for key, value in`"
    elif method == "lock":
        if isinstance(use, ast.withitem):
            # Go up to the statement, to tell `with` from `async with`.
            use = parents[use]
        # It is a mistake to discard the lock, to await it, or to use a plain `with` or `acquire`.
        match use:
            case ast.Expr() | ast.Await() | ast.With() | ast.Attribute(attr="acquire"):
                return f"`{name}(...)` needs `async with`"
    return None


def _enclosing_functions(node: ast.AST, parents: coroutines.Parents) -> list[_Function]:
    """Return the functions that contain `node`, the innermost one first."""
    functions = []
    while node in parents:
        node = parents[node]
        if isinstance(node, _Function):
            functions.append(node)
    return functions


def _misplaced_awaits(
    tree: ast.Module, parents: coroutines.Parents
) -> Iterator[tuple[ast.expr, str]]:
    """Yield each `await` that would turn a plain function into a generator by accident."""
    awaits = [node for node in ast.walk(tree) if isinstance(node, ast.Await)]
    yields = cache(_yields)
    for node in awaits:
        functions = _enclosing_functions(node, parents)
        function = functions[0] if functions else None
        if not isinstance(function, ast.FunctionDef):
            continue  # The `await` is in an `async def`, or outside any function.

        is_meant_as_generator = yields(function) or function.name in ("__await__", "__iter__")
        if not is_meant_as_generator:
            effect = f"on a board, a call of `{function.name}` would do nothing"
            yield node, f"`await` needs `async def`: {effect}"


def _yields(function: _Function) -> bool:
    return any(isinstance(node, ast.Yield | ast.YieldFrom) for node in ast.walk(function))


def _cluster_expressions(
    tree: ast.Module, parents: coroutines.Parents, variables: set[ast.AST]
) -> set[ast.AST]:
    """Return `variables`, and each attribute of `self` to which nothing else is assigned."""
    attributes = defaultdict(list)
    for node in ast.walk(tree):
        match node:
            case ast.Attribute(value=ast.Name(id="self"), attr=name):
                attributes[name].append(node)

    clusters = set(variables)
    for uses in attributes.values():
        assignments = [parents[use] for use in uses if isinstance(use.ctx, ast.Store)]
        values = {getattr(assignment, "value", None) for assignment in assignments}
        if values and values <= variables:
            clusters.update(uses)
    return clusters


def _parameter_owners(
    tree: ast.Module, parents: coroutines.Parents, main: ast.AST | None
) -> dict[ast.AST, _Function]:
    """Return {variable: its function} for the variables that may refer to the app's Cluster.

    Two variables count: the first parameter of the app's `main`, and a parameter called `cluster`
    in any other function. A variable that is reassigned does not count.
    """
    owners: dict[ast.AST, _Function] = {}
    is_assigned = cache(_is_assigned)
    for node in [node for node in ast.walk(tree) if isinstance(node, ast.Name)]:
        # Look the name up as Python does, from the innermost function outwards.
        for function in _enclosing_functions(node, parents):
            parameters = [argument.arg for argument in function.args.args]
            if node.id in parameters:
                cluster_parameter = parameters[0] if function is main else "cluster"
                if node.id == cluster_parameter and not is_assigned(node.id, function):
                    owners[node] = function
                break
    return owners


def _called_without(tree: ast.Module, clusters: set[ast.AST]) -> set[str]:
    """Return the names of the functions that `tree` calls, but never with one of `clusters`."""
    calls = defaultdict(set)
    for node in ast.walk(tree):
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Name):
            calls[node.func.id].update(ast.walk(node))
    return {name for name, nodes in calls.items() if nodes.isdisjoint(clusters)}


def _is_assigned(name: str, function: _Function) -> bool:
    """Return whether `function` rebinds `name`."""
    return any(
        isinstance(node, ast.Name) and node.id == name and isinstance(node.ctx, ast.Store)
        for node in ast.walk(function)
    )
