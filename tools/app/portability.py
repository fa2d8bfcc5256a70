"""Finds the names that an app uses and MicroPython lacks, without running it.

A use in the app's own code is an error. It is a warning if it depends on the type of a value, or if
the app may never get there, and nothing if the code tests for its platform.
"""

import ast
import builtins
import re
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from enum import IntEnum
from pathlib import Path

from raftnow import Cluster
from raftnow.tools.app import source, subset

_TESTS_PLATFORM = re.compile(
    r"(?i)TYPE_CHECKING|__name__|(has|get)attr|platform|implementation|version|uname|python"
    r"|esp8266|esp32\b(?!\.)|pyboard|rp2"  # flags that were set from `sys.platform`, as in mqtt_as
)
_PROBES = {"AttributeError", "ImportError", "NameError", "TypeError"}  # caught to try a feature
_CATCH_ALL = {"BaseException", "Exception"}
_FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef, ast.Lambda)
_NEVER_EVALUATED = ("annotation", "returns")  # fields of AST nodes
_FILE_METHODS = ("readlines",)  # files have them, although the table's streams do not
_NO_THREADS = "a thread would outlive the app, as it cannot be stopped: use asyncio.create_task"
_LITERALS = {ast.JoinedStr: "str", ast.List: "list", ast.Dict: "dict", ast.Set: "set"}


class Reach(IntEnum):
    """How sure it is that a board runs a piece of code, and fails if that raises."""

    GUARDED = 0
    POSSIBLE = 1
    CERTAIN = 2


def check(
    files: Mapping[Path, tuple[Reach, Reach]],
    other_names: Collection[str],
    unused: Collection[tuple[Path, int]],
) -> list[str]:
    """Check the source files of an app, and return the warnings, with their files and lines.

    Args:
        files: {file: (the Reach of its top level, that of its functions)}.
        other_names: The names that compiled modules, or copies of the image's, may define.
        unused: (file, line) of the code that nothing calls.

    Raises:
        UserError: A board would certainly fail. The message names the file and line.
    """
    trees = {file: source.parsed(file) for file in files}
    assigned = set(other_names)
    defined = set(dir(Cluster))
    for node in (node for tree in trees.values() for node in ast.walk(tree)):
        match node:
            case ast.Attribute(attr=name, ctx=ast.Store()):
                assigned.add(name)
            case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name):
                defined.add(name)
            case ast.ClassDef(name=name) | ast.Name(id=name, ctx=ast.Store()):
                defined.add(name)
    warnings: dict[tuple[Path, str], str] = {}  # only the first of equal ones in a file
    for file, (top_level, functions) in files.items():
        scope = _Scope(trees[file], assigned, defined)
        for node, reach in _walk(trees[file], top_level, functions):
            for text, sureness in scope.problems(node):
                line = getattr(node, "lineno", None)
                error = source.error_at(file, line, text)
                if min(reach, sureness) == Reach.CERTAIN and (file, line) not in unused:
                    raise error
                warnings.setdefault((file, text), str(error))
    return list(warnings.values())


def _walk(node: ast.AST, reach: Reach, functions: Reach) -> Iterator[tuple[ast.AST, Reach]]:
    """Yield `node` and what it contains, each with its Reach, except for what is GUARDED."""
    if reach == Reach.GUARDED:
        return
    yield node, reach
    for field, value in ast.iter_fields(node):
        inner = min(reach, _limit(node, field, functions))
        for child in value if isinstance(value, list) else [value]:
            if isinstance(child, ast.AST):
                yield from _walk(child, inner, functions)
            if isinstance(child, ast.If | ast.Try) and _may_leave(child):
                inner = min(inner, _limit(child, "body", functions))


def _limit(node: ast.AST, field: str, functions: Reach) -> Reach:
    """Return the most Reach that the code in a field of `node` can have."""
    if field in _NEVER_EVALUATED or field == "decorator_list":  # the compiler knows some of those
        return Reach.GUARDED
    if isinstance(node, _FUNCTIONS) and field == "body":
        return functions
    if isinstance(node, ast.BoolOp) or (isinstance(node, ast.If | ast.IfExp) and field != "test"):
        test = node if isinstance(node, ast.BoolOp) else node.test
        # An app has its branches and functions in order to run them. A library may have others.
        return Reach.GUARDED if _TESTS_PLATFORM.search(ast.unparse(test)) else functions
    if isinstance(node, ast.Try) and field != "finalbody":
        caught = _caught(node)
        if caught & _PROBES:
            return Reach.GUARDED
        if caught & _CATCH_ALL:
            return Reach.POSSIBLE
    return Reach.CERTAIN


def _caught(node: ast.Try) -> set[str]:
    kinds = " ".join(ast.unparse(one.type) if one.type else "Exception" for one in node.handlers)
    return set(re.findall(r"\w+", kinds))


def _may_leave(statement: ast.stmt) -> bool:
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
        self._meanings: dict[str, set[str | None]] = defaultdict(set)
        self._exempt = set(assigned)
        self._defined = defined
        for node in ast.walk(tree):
            for name, meaning in _bindings(node):
                self._meanings[name].add(meaning)
            if isinstance(node, ast.Constant) and isinstance(node.value, str):
                self._exempt.add(node.value)  # as in `hasattr(time, "monotonic")`

    def problems(self, node: ast.AST) -> Iterator[tuple[str, Reach]]:
        """Yield (what is wrong with `node`, how sure that is if it runs)."""
        uses = [self._use(node)]
        if isinstance(node, ast.ImportFrom) and (module := _imported_from(node)):
            uses = [(module, alias.name) for alias in node.names if alias.name != "*"]
        for owner, name in filter(None, uses):
            if subset.lacks(owner, name) and name not in self._exempt:
                yield subset.why_missing(owner, name), Reach.CERTAIN
        match node:
            case ast.Name(id="start_new_thread") | ast.Attribute(attr="start_new_thread"):
                yield _NO_THREADS, Reach.CERTAIN
            case ast.Name() if uses == [("_thread", "start_new_thread")]:
                yield _NO_THREADS, Reach.CERTAIN
            case ast.Try():
                yield from self._useless_guards(node)
            case ast.Call():
                yield from self._call_problems(node)

    def _call_problems(self, node: ast.Call) -> Iterator[tuple[str, Reach]]:
        keywords = [keyword.arg for keyword in node.keywords if keyword.arg]
        is_counted = not any(isinstance(argument, ast.Starred) for argument in node.args)
        if use := self._use(node.func):
            if why := subset.why_rejected(*use, len(node.args) if is_counted else None, keywords):
                yield why, Reach.CERTAIN
            match use, node.args:
                case ("struct", _), [ast.Constant(value=str(layout)), *_]:
                    if why := subset.why_bad_struct_format(layout):
                        yield why, Reach.CERTAIN
        elif isinstance(node.func, ast.Attribute):
            if why := self._suspicion(node.func.attr, keywords):
                yield why, Reach.POSSIBLE

    def _useless_guards(self, node: ast.Try) -> Iterator[tuple[str, Reach]]:
        """Yield a problem for each import that `except ImportError` is meant to catch, in vain."""
        if _caught(node) & {"ImportError", "AttributeError", *_CATCH_ALL} != {"ImportError"}:
            return
        for statement in node.body:
            if isinstance(statement, ast.ImportFrom) and (module := _imported_from(statement)):
                for name in sorted(
                    {alias.name for alias in statement.names} - self._exempt - {"*"}
                ):
                    if subset.raises_attribute_error(module, name):
                        text = (
                            "`from %s import %s` raises AttributeError on a board: catch that too"
                        )
                        yield text % (module, name), Reach.POSSIBLE

    def _suspicion(self, method: str, keywords: list[str]) -> str | None:
        """Return what is probably wrong with a call of `method` on a value of unknown type."""
        if method in self._defined or method in self._exempt or method in _FILE_METHODS:
            return None
        if owners := subset.methods_of_boards().get(method):
            reasons = {one: subset.why_rejected(one, method, None, keywords) for one in owners}
        else:
            owners = subset.methods_of_hosts_only().get(method, ())
            reasons = {one: subset.why_missing(one, method) for one in owners}
        built_in = [owner for owner in subset.HOST_TYPES.values() if owner in reasons]
        if not (built_in and all(reasons.values())):
            return None
        return f"`.{method}()` will probably fail: {reasons[built_in[0]]}"

    def _use(self, node: ast.AST) -> tuple[str, str] | None:
        """Return (module or class, name) if it is known what `node` looks up on a board."""
        match node:
            case ast.Name(id=name, ctx=ast.Load()) if name not in self._meanings:
                is_built_in = hasattr(builtins, name) and "*" not in self._meanings
                return (subset.BUILTINS, name) if is_built_in else None
            case ast.Name(id=name, ctx=ast.Load()) if len(self._meanings[name]) == 1:
                (meaning,) = self._meanings[name]
                owner, _, name = (meaning or "").rpartition(".")
                # A missing name is reported where it is imported.
                return (owner, name) if meaning and not subset.lacks(owner, name) else None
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
            return "str" if self._use(node.func) == (subset.BUILTINS, "str") else None
        use = self._use(node)
        return use and subset.path_of(*use).lstrip(".")


def _bindings(node: ast.AST) -> Iterator[tuple[str, str | None]]:
    """Yield (a name that `node` binds, the path of what a board has under that name or None)."""
    match node:
        case ast.Import(names=aliases):
            for alias in aliases:
                name = alias.name if alias.asname else alias.name.partition(".")[0]
                yield alias.asname or name, subset.module_named(name)
        case ast.ImportFrom(names=aliases):
            module = _imported_from(node)
            for alias in aliases:
                yield alias.asname or alias.name, module and subset.path_of(module, alias.name)
        case ast.Name(id=name, ctx=ast.Store()) | ast.arg(arg=name):
            yield name, None
        case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.ClassDef() | ast.ExceptHandler():
            yield node.name or "", None


def _imported_from(node: ast.ImportFrom) -> str | None:
    return None if node.level else subset.module_named(node.module or "")
