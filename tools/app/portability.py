"""Finds the names that an app uses and MicroPython lacks, without running it.

Using such a name in the app's own code is normally an error. It is only a warning if it depends on
the type of a value, or if the app may never reach it. Code that tests for its platform is not
reported.
"""

import ast
import builtins
import re
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from enum import IntEnum
from pathlib import Path

from raftnow import Cluster
from raftnow.firmware.apps.lock_guard import NO_TIMER
from raftnow.tools.app import source, subset

# Matches a condition that tests on which platform the code runs.
TESTS_PLATFORM = re.compile("platform|implementation")
# Also matches a condition that may do so. It exempts a missing feature, but not a misspelt name.
MAY_TEST_PLATFORM = re.compile(
    rf"(?i){TESTS_PLATFORM.pattern}"
    r"|TYPE_CHECKING|__name__|(has|get)attr|(?<![a-z])version|uname|python"
    # Libraries such as mqtt_as set flags with these names from `sys.platform`.
    r"|esp8266|esp32\b(?!\.)|pyboard|rp2"
)
# Code that catches one of these exceptions is testing whether a feature exists.
_PROBES = {"AttributeError", "ImportError", "NameError", "TypeError"}
_CATCH_ALL = {"BaseException", "Exception"}
_FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef, ast.Lambda)
# MicroPython never evaluates these fields of AST nodes.
_NEVER_EVALUATED = ("annotation", "returns")
# A board's files have these methods, although the streams in subset.txt lack them.
_FILE_METHODS = ("readlines",)
_NO_THREADS = (
    "a thread would outlive the app, as it cannot be stopped: use asyncio.create_task. A task that"
    " waits without `await` stops all others, so its sleeps must become `await asyncio.sleep`, and"
    " its sockets `asyncio.start_server` or `asyncio.open_connection`"
)
_LITERALS = {ast.JoinedStr: "str", ast.List: "list", ast.Dict: "dict", ast.Set: "set"}


class Reach(IntEnum):
    """How certain it is that an error in a piece of code makes the app fail on a board."""

    GUARDED = 0  # The code is never run, or it is prepared for the error.
    POSSIBLE = 1
    CERTAIN = 2


def check(
    files: Mapping[Path, tuple[Reach, Reach]],
    other_names: Collection[str],
    unused: Collection[tuple[Path, int]],
) -> list[str]:
    """Check the source files of an app, and return the warnings, with their files and lines.

    Args:
        files: {file: (the Reach of its top level, the Reach of its functions)}.
        other_names: The names that may be defined by compiled modules, or by the app's own
            versions of the image's libraries.
        unused: (file, line) of the code that nothing calls.

    Raises:
        UserError: A board would certainly fail. The message includes the file and line.
    """
    trees = {file: source.parse_file(file) for file in files}
    assigned, defined = _own_names(trees.values())
    assigned.update(other_names)
    defined.update(dir(Cluster))

    # Each warning is given once per file, for its first occurrence.
    warnings: dict[tuple[Path, str], str] = {}
    for file, (top_level, function_reach) in files.items():
        scope = _Scope(trees[file], assigned, defined)
        for node, reach in _walk(trees[file], top_level, function_reach):
            for text, certainty in scope.problems(node):
                line = getattr(node, "lineno", None)
                error = source.error_at(file, line, text)
                # `reach` says whether the code runs, and `certainty` whether it then fails.
                is_certain = reach == Reach.CERTAIN and certainty == Reach.CERTAIN
                if is_certain and (file, line) not in unused:
                    raise error
                warnings.setdefault((file, text), str(error))
    return list(warnings.values())


def _own_names(trees: Collection[ast.Module]) -> tuple[set[str], set[str]]:
    """Collect the names that the app itself creates.

    Returns:
        assigned: The attributes that it sets, such as "x" for `point.x = 1`.
        defined: The names of its functions, classes and variables.
    """
    assigned = set()
    defined = set()
    for tree in trees:
        for node in ast.walk(tree):
            match node:
                case ast.Attribute(attr=name, ctx=ast.Store()):
                    assigned.add(name)
                case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name):
                    defined.add(name)
                case ast.ClassDef(name=name) | ast.Name(id=name, ctx=ast.Store()):
                    defined.add(name)
    return assigned, defined


def _walk(node: ast.AST, reach: Reach, function_reach: Reach) -> Iterator[tuple[ast.AST, Reach]]:
    """Yield `node` and its descendants, each with its Reach. GUARDED code is skipped.

    `reach` is the Reach of `node`, and `function_reach` is the highest Reach of a function's body.
    """
    if reach == Reach.GUARDED:
        return
    yield node, reach
    for field, value in ast.iter_fields(node):
        child_reach = min(reach, _max_reach(node, field, function_reach))
        children = value if isinstance(value, list) else [value]
        for child in children:
            if isinstance(child, ast.AST):
                yield from _walk(child, child_reach, function_reach)
            # After `if condition: return`, the rest of the block is in effect an `else` branch.
            # So limit its Reach as if it were inside the `if`. The same goes for a `try` that
            # contains a jump such as `return`.
            if isinstance(child, ast.If | ast.Try) and _may_leave(child):
                child_reach = min(child_reach, _max_reach(child, "body", function_reach))


def _max_reach(node: ast.AST, field: str, function_reach: Reach) -> Reach:
    """Return the highest Reach that the code in a field of `node` can have."""
    # Decorators are not checked, because MicroPython's compiler handles some of them itself.
    if field in _NEVER_EVALUATED or field == "decorator_list":
        return Reach.GUARDED
    if isinstance(node, _FUNCTIONS) and field == "body":
        return function_reach
    # The operands of `and` and `or` run conditionally, like the branches of an `if`.
    if isinstance(node, ast.BoolOp) or (isinstance(node, ast.If | ast.IfExp) and field != "test"):
        test = node if isinstance(node, ast.BoolOp) else node.test
        # A branch is GUARDED if its condition tests the platform. Other branches get the same Reach
        # as a function's body: at most CERTAIN in an app's own code, and POSSIBLE in a library.
        return Reach.GUARDED if MAY_TEST_PLATFORM.search(ast.unparse(test)) else function_reach
    if isinstance(node, ast.Try) and field != "finalbody":
        caught = _caught_exceptions(node)
        # Catching an error such as ImportError shows that the app expects a name to be missing.
        if caught & _PROBES:
            return Reach.GUARDED
        if caught & _CATCH_ALL:
            return Reach.POSSIBLE
    return Reach.CERTAIN


def _caught_exceptions(node: ast.Try) -> set[str]:
    """Return the names of the exceptions that `node` catches."""
    names = set()
    for handler in node.handlers:
        kinds = ast.unparse(handler.type) if handler.type else "Exception"
        names.update(re.findall(r"\w+", kinds))
    return names


def _may_leave(statement: ast.stmt) -> bool:
    """Return whether `statement` contains a `return`, `raise`, `continue` or `break`."""
    leaving = ast.Return | ast.Raise | ast.Continue | ast.Break
    return any(isinstance(node, leaving) for node in ast.walk(statement))


class _Scope:
    """What the names in the module `tree` stand for. A name with two meanings is not checked.

    Args:
        tree: The module.
        assigned: The attributes that any module of the app sets, perhaps on a module of the board.
        defined: The names of the app's functions, classes and variables.
    """

    def __init__(self, tree: ast.Module, assigned: set[str], defined: set[str]) -> None:
        # {name: its meanings} for every name that the module binds. See `_bindings`.
        self._meanings: dict[str, set[str | None]] = defaultdict(set)
        # The names that are not reported as missing.
        self._exempt = set(assigned)
        self._defined = defined
        self._names = {node.id for node in ast.walk(tree) if isinstance(node, ast.Name)}
        for node in ast.walk(tree):
            for name, meaning in _bindings(node):
                self._meanings[name].add(meaning)
            if isinstance(node, ast.Constant) and isinstance(node.value, str):
                # Exempt each name that appears in a string, because the app may test whether the
                # name exists, as in `hasattr(time, "monotonic")`.
                self._exempt.add(node.value)

    def problems(self, node: ast.AST) -> Iterator[tuple[str, Reach]]:
        """Yield (message, certainty) for each reason why `node` may fail on a board."""
        # A reference is a pair such as ("time", "sleep"). Check that each one exists on a board.
        references = [self._resolve(node)]
        if isinstance(node, ast.ImportFrom) and (module := _imported_from(node)):
            references = [(module, alias.name) for alias in node.names if alias.name != "*"]
        for owner, name in filter(None, references):
            if subset.lacks(owner, name) and name not in self._exempt:
                yield subset.why_missing(owner, name), Reach.CERTAIN

        match node:
            case ast.Name(id="start_new_thread") | ast.Attribute(attr="start_new_thread"):
                yield _NO_THREADS, Reach.CERTAIN
            # Finds `start_new_thread` if it was imported under another name.
            case ast.Name() if references == [("_thread", "start_new_thread")]:
                yield _NO_THREADS, Reach.CERTAIN
            case ast.Try():
                yield from self._useless_guards(node)
            case ast.Call():
                yield from self._call_problems(node)
                yield from _codec_problems(node)
            case ast.ImportFrom(module=str(name), names=[ast.alias(name="*")], level=0):
                yield from self._star_problems(name)

    def _star_problems(self, module: str) -> Iterator[tuple[str, Reach]]:
        """Yield a problem if `from module import *` may not give the names that the file uses."""
        if not subset.is_lazy(module):
            return
        unbound = self._names - self._meanings.keys() - {"const"}  # The compiler knows `const`.
        needed = unbound & subset.names_in(subset.module_named(module) or "").keys()
        if needed:
            advice = f"write `from {module} import {', '.join(sorted(needed))}`"
            yield f"on a board, `from {module} import *` leaves names out: {advice}", Reach.POSSIBLE

    def _call_problems(self, node: ast.Call) -> Iterator[tuple[str, Reach]]:
        """Yield the problems of a call, such as arguments that MicroPython rejects."""
        keywords = [keyword.arg for keyword in node.keywords if keyword.arg]
        has_star = any(isinstance(argument, ast.Starred) for argument in node.args)
        positional_count = None if has_star else len(node.args)
        if reference := self._resolve(node.func):
            if why := subset.why_rejected(*reference, positional_count, keywords):
                yield why, Reach.CERTAIN
            match reference, node.args:
                # No chip lets an app have this timer. `budget` checks the chips with fewer timers.
                case ("machine", "Timer"), [ast.Constant(value=3), *_]:
                    yield NO_TIMER % 3, Reach.CERTAIN
                # The first argument of a `struct` function is its format.
                case ("struct", _), [ast.Constant(value=str(layout)), *_]:
                    if why := subset.why_bad_struct_format(layout):
                        yield why, Reach.CERTAIN
        elif isinstance(node.func, ast.Attribute):
            # The type of the object is unknown, so only the method's name can be checked.
            if why := self._probable_problem(node.func.attr, keywords):
                yield why, Reach.POSSIBLE

    def _useless_guards(self, node: ast.Try) -> Iterator[tuple[str, Reach]]:
        """Yield a problem for each failing import that `except ImportError` would not catch.

        With some of a board's modules, `from module import missing_name` raises AttributeError.
        """
        caught = _caught_exceptions(node)
        if "ImportError" not in caught or caught & {"AttributeError", *_CATCH_ALL}:
            return

        for statement in node.body:
            if isinstance(statement, ast.ImportFrom) and (module := _imported_from(statement)):
                names = {alias.name for alias in statement.names} - self._exempt - {"*"}
                for name in sorted(names):
                    if subset.raises_attribute_error(module, name):
                        line = f"from {module} import {name}"
                        problem = f"`{line}` raises AttributeError on a board: catch that too"
                        yield problem, Reach.POSSIBLE

    def _probable_problem(self, method: str, keywords: list[str]) -> str | None:
        """Return what is probably wrong with a call of `method` on a value of unknown type."""
        # Accept a method that may belong to one of the app's own objects, or to a file.
        if method in self._defined or method in self._exempt or method in _FILE_METHODS:
            return None
        # For each type with this method, find out why the call would fail. None means no problem.
        if owners := subset.methods_of_boards().get(method):
            reasons = {kind: subset.why_rejected(kind, method, None, keywords) for kind in owners}
        else:
            # No type on a board has the method, so take the types that have it in CPython.
            owners = subset.methods_of_hosts_only().get(method, ())
            reasons = {kind: subset.why_missing(kind, method) for kind in owners}

        # Warn only if the call fails on every type that has the method, and at least one of these
        # types is built in, like `str` or `list`.
        built_in = [owner for owner in subset.HOST_TYPES.values() if owner in reasons]
        if not (built_in and all(reasons.values())):
            return None
        return f"`.{method}()` will probably fail: {reasons[built_in[0]]}"

    def _resolve(self, node: ast.AST) -> tuple[str, str] | None:
        """Return the (module or class, name) that `node` refers to, or None if it is unknown.

        For example, `time.sleep` gives ("time", "sleep"), and `print` gives ("builtins", "print").
        """
        match node:
            case ast.Name(id=name, ctx=ast.Load()) if name not in self._meanings:
                # The file never binds this name. It may be built in, or come from an `import *`.
                has_star_import = "*" in self._meanings
                is_built_in = hasattr(builtins, name) and not has_star_import
                return (subset.BUILTINS, name) if is_built_in else None
            case ast.Name(id=name, ctx=ast.Load()) if len(self._meanings[name]) == 1:
                # The file gives this name only one meaning.
                (meaning,) = self._meanings[name]
                if not meaning:
                    return None  # The name does not come from a board's module.
                owner, _, name = meaning.rpartition(".")
                # A missing name is reported at its import, so do not report it again here.
                return None if subset.lacks(owner, name) else (owner, name)
            case ast.Attribute(value=value, attr=name, ctx=ast.Load()):
                owner = self._owner(value)
                return (owner, name) if owner else None
        return None

    def _owner(self, node: ast.expr) -> str | None:
        """Return the module or class in which the attributes of `node` are looked up, if known."""
        if isinstance(node, ast.Constant):
            return subset.HOST_TYPES.get(type(node.value))
        if type(node) in _LITERALS:
            return _LITERALS[type(node)]
        if isinstance(node, ast.Call):
            # The type of a call's result is known only for `str(...)`.
            return "str" if self._resolve(node.func) == (subset.BUILTINS, "str") else None
        reference = self._resolve(node)
        # The owner of a top-level module is "", so its path begins with a dot. Strip the dot.
        return subset.path_of(*reference).lstrip(".") if reference else None


def _codec_problems(call: ast.Call) -> Iterator[tuple[str, Reach]]:
    """Yield a problem if `call` converts between text and bytes in a way that boards do not."""
    match call.func:
        case ast.Attribute(attr="encode" | "decode"):
            arguments = call.args[:2]
        case ast.Name(id="str" | "bytes" | "bytearray"):
            arguments = call.args[1:3]
        case _:
            return
    values = [each.value if isinstance(each, ast.Constant) else None for each in arguments]
    if why := subset.why_codec_differs(*values):
        yield why, Reach.POSSIBLE


def _bindings(node: ast.AST) -> Iterator[tuple[str, str | None]]:
    """Yield (name, meaning) for each name that `node` binds.

    The meaning is a path like "time.sleep" if the name comes from a board's module, or else None.
    """
    match node:
        case ast.Import(names=aliases):
            for alias in aliases:
                # `import a.b` binds the package `a`, whereas `import a.b as c` binds `a.b`.
                name = alias.name if alias.asname else alias.name.partition(".")[0]
                yield alias.asname or name, subset.module_named(name)
        case ast.ImportFrom(names=aliases):
            module = _imported_from(node)
            for alias in aliases:
                meaning = subset.path_of(module, alias.name) if module else None
                yield alias.asname or alias.name, meaning
        case ast.Name(id=name, ctx=ast.Store()) | ast.arg(arg=name):
            yield name, None
        case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.ClassDef() | ast.ExceptHandler():
            yield node.name or "", None


def _imported_from(node: ast.ImportFrom) -> str | None:
    """Return the module from which `node` imports, or None unless boards provide that module."""
    is_relative = bool(node.level)
    return None if is_relative else subset.module_named(node.module or "")
