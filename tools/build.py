"""The firmware's source files, and their compilation to bytecode with `mpy-cross`."""

import ast
import contextlib
import functools
import hashlib
import pathlib
import re
import subprocess
import tempfile
from collections.abc import Iterable, Iterator
from types import SimpleNamespace

import raftnow
from raftnow.client.paths import ROOT

FOLDERS = ("raft", "firmware", "collector")  # folders with code for boards
HOST_FOLDERS = ("client", "host_ui", "tools")  # the other folders that are subpackages of raftnow
# Boards do not get these files. Only type checkers need the interfaces, and only programs that use
# the Raft core as a library need RawNode.
HOST_ONLY = ("interfaces.py", "raw_node.py")
# This file only exports RawNode. Boards lack RawNode, so they get an empty file instead.
_LIBRARY = "/raftnow/raft/__init__.py"
_NO_DIGEST = b'DIGEST = const(b"")'  # in firmware/versions.py, which gets the `firmware_digest`

# The optimization level of mpy-cross. Any higher level removes assertions, which are the core's
# safety checks: a node that finds an invariant broken must restart, not carry on.
_LEVEL = "-O0"
# Constants of these types are inlined.
_LITERALS = (int, str, bytes, tuple)
# The definition of such a constant may call these functions.
_PURE_BUILTINS = {"bytes": bytes, "len": len}
# The statement that replaces the docstring of a module or class, to save heap. It deletes the names
# that MicroPython has defined by then: `__name__` and `__file__` in a module, or `__module__` and
# `__qualname__` in a class. Only packages need these names; tracebacks and `type(x).__name__` work
# without them.
_FORGET_NAMES = "locals().clear()"
# For a built-in module like `struct`, MicroPython first searches the app's folders. That blocks the
# node, and could find a file of the app. For `ustruct`, it does not search.
_BUILT_IN = rb"(array|binascii|errno|hashlib|io|json|struct)"
# The constants that a script at a flashed board's REPL may import, as the self-test's does.
EXPORTED = frozenset({"BROADCAST", "FAST", "GARBAGE_MAX", "LABEL", "LEADER", "QUEUE_MAX", "SECTOR"})
# Some constants must stay accessible by name after inlining. A module with at least _TABLE_MIN of
# them uses the `__getattr__` in _TABLE. Below that number, plain global variables need less heap.
_TABLE_MIN = 4
_TABLE = """
def __getattr__(name):
    for known, value in %r:
        if known == name:
            return value
    raise AttributeError(name)
"""

# The names that a module's constants are evaluated with, and their values.
type _Constants = dict[str, object]
type _Edit = tuple[ast.stmt | ast.expr, str]  # a part of a module, and the text that replaces it


def start_files(root: pathlib.Path | str = ROOT) -> dict[str, pathlib.Path]:
    """Return {path on the board: source file} of the two boot files, which are not compiled."""
    return {
        "/boot.py": pathlib.Path(root, "boot.py"),
        "/main.py": pathlib.Path(root, "firmware", "main.py"),
    }


def firmware_files(root: pathlib.Path | str = ROOT) -> dict[str, pathlib.Path]:
    """Return {path on the board: source file} of all board code."""
    root = pathlib.Path(root)
    files = start_files(root) | {"/raftnow/__init__.py": pathlib.Path(raftnow.__file__)}
    for folder in FOLDERS:
        for source in sorted((root / folder).rglob("*.py")):
            if source.name not in HOST_ONLY:
                files["/raftnow/" + source.relative_to(root).as_posix()] = source
    return files


@functools.cache
def firmware_digest() -> str:
    """Return 8 hexadecimal digits that identify the board code of this raftnow."""
    return _digest(_sources(ROOT))


def _sources(root: pathlib.Path | str) -> dict[str, bytes]:
    # Git for Windows checks files out with CR LF, before which `$` does not match.
    files = firmware_files(root).items()
    return {path: file.read_bytes().replace(b"\r\n", b"\n") for path, file in files}


def _digest(sources: dict[str, bytes]) -> str:
    return hashlib.sha256(b"".join(sources[path] for path in sorted(sources))).hexdigest()[:8]


def modules(root: pathlib.Path | str = ROOT, scripts: Iterable[bytes] = ()) -> dict[str, bytes]:
    """Compile all board code except start_files(), to {"raftnow/raft/core.py": .mpy data}.

    The arguments are those of `inlined_sources`.
    """
    sources = inlined_sources(root, scripts)
    paths = sorted(sources.keys() - start_files(root).keys())  # deterministic order
    names = {path: path.removeprefix("/") for path in paths}
    return {name: compiled(name, sources[path]) for path, name in names.items()}


def inlined_sources(
    root: pathlib.Path | str = ROOT, scripts: Iterable[bytes] = ()
) -> dict[str, bytes]:
    """Return {path on the board: source} of all board code, with constants replaced by values.

    Each global name costs a node 9 bytes of heap, and MicroPython folds `const` only within one
    module. So a constant loses its name here, unless some code looks it up at run time. If a module
    keeps many constants, its `__getattr__` serves them from a tuple, which stays in flash.

    The docstring of each class and plain module is replaced by the code in _FORGET_NAMES, and the
    modules in _BUILT_IN are imported by their other names. Line numbers do not change.

    Args:
        root: The source tree.
        scripts: The sources of further code for the board, such as tests. The public constants that
            they mention keep their names.

    Raises:
        ValueError: An inlined name is also a variable, an argument or the like.
    """
    sources = _sources(root)
    digest = b'DIGEST = const(b"%s")' % _digest(sources).encode()
    sources = {path: text.replace(_NO_DIGEST, digest) for path, text in sources.items()}
    # Empty this `__init__.py`. All it does is export RawNode, which boards do not have.
    sources[_LIBRARY] = b""
    text = b"\n".join(scripts).decode()
    # Any word in upper case may be the name of a constant.
    mentioned = EXPORTED.union(re.findall(r"\b[A-Z][A-Z0-9_]*\b", text))
    return dict(_inlined(tuple(sources.items()), mentioned))


@functools.cache
def _inlined(sources: tuple[tuple[str, bytes], ...], mentioned: frozenset[str]) -> dict[str, bytes]:
    """Implement `inlined_sources`. The constants in `mentioned` keep their names.

    `sources` has (path, source) pairs instead of a dict, because the cache needs hashable keys.
    """
    trees = {}
    for path, source in sources:
        with contextlib.suppress(SyntaxError, ValueError):  # the compiler will report it
            trees[path] = ast.parse(source)

    @functools.cache
    def constants(path: str) -> _Constants:
        """Return {name: value} of the constants that the module at `path` defines or imports.

        An imported firmware module appears as a namespace that holds its own constants.
        """
        # The definitions are evaluated in this namespace, so it needs a stand-in for `const`.
        namespace: _Constants = {"const": lambda value: value}
        statements = trees[path].body if path in trees else []
        for node in statements:
            if isinstance(node, ast.ImportFrom):
                package = "/" + str(node.module).replace(".", "/")
                for alias in node.names:
                    name = alias.asname or alias.name
                    module = f"{package}/{alias.name}.py"
                    # The imported name may be a whole module, or one constant of a module.
                    if module in trees:
                        namespace[name] = SimpleNamespace(**constants(module))
                    elif alias.name in constants(package + ".py"):
                        namespace[name] = constants(package + ".py")[alias.name]
            elif name := _defined_constant(node):
                # If the host cannot evaluate the value, the board computes it at run time.
                with contextlib.suppress(NameError, AttributeError):
                    _, expression = ast.unparse(node).split(" = ", 1)
                    value = eval(expression, {"__builtins__": _PURE_BUILTINS}, namespace)
                    if _is_literal(value):
                        namespace[name] = value
        return namespace

    # Inlining removes the definition of each constant that is not in `kept`. Keep the constants
    # that some module looks up by name at run time.
    kept = set(mentioned)
    for path, tree in trees.items():
        _check_names(path, tree, constants(path))
        kept.update(_runtime_lookups(tree, constants(path)))

    inlined = dict(sources)
    for path, tree in trees.items():
        source = _inline(path, inlined[path], tree, constants(path), kept)
        source = re.sub(rb"(?m)^( *)from %s import" % _BUILT_IN, rb"\1from u\2 import", source)
        inlined[path] = re.sub(rb"(?m)^( *)import %s$" % _BUILT_IN, rb"\1import u\2 as \2", source)
    return inlined


def _runtime_lookups(tree: ast.Module, constants: _Constants) -> Iterator[str]:
    """Yield the names that a module may look up in other modules at run time.

    Examples are the names imported inside a function, because only top-level imports are inlined.
    """
    for node in ast.walk(tree):
        match node:
            case ast.ImportFrom() if node not in tree.body:
                yield from (alias.name for alias in node.names)
            case ast.Attribute() if node.attr.isupper():
                # For example, `message.HELLO` is inlined if `message` is a firmware module that
                # was imported at the top level. If not, HELLO is looked up at run time.
                if ast.unparse(node.value) not in constants:
                    yield node.attr


def _docstrings(path: str, tree: ast.Module) -> Iterator[ast.stmt]:
    """Yield the docstrings that `_inline` replaces.

    These are the docstrings of all classes, and that of the module. An `__init__.py` or a boot file
    keeps its module docstring.
    """
    keeps_module_docstring = path in start_files() or path.endswith("/__init__.py")
    classes = [node for node in ast.walk(tree) if isinstance(node, ast.ClassDef)]
    owners = classes if keeps_module_docstring else [tree, *classes]
    for node in owners:
        if ast.get_docstring(node) is not None:
            yield node.body[0]


def _is_literal(value: object) -> bool:
    if isinstance(value, tuple):
        return all(map(_is_literal, value))
    return isinstance(value, _LITERALS)


def _defined_constant(node: ast.AST) -> str | None:
    """Return the name that `node` assigns to, if it is a single name in upper case, or None."""
    match node:
        case ast.Assign(targets=[ast.Name(id=name)]) if name.isupper():
            return name
    return None


def _bindings(scope: ast.AST) -> Iterator[tuple[str, int]]:
    """Yield (name, line) of each binding in `scope`, including nested scopes.

    Setting an attribute counts too: `message.HELLO = 1` binds the name "message.HELLO".
    """
    for node in ast.walk(scope):
        match node:
            case ast.Name(ctx=ast.Store() | ast.Del()):
                yield node.id, node.lineno
            case ast.Attribute(value=ast.Name(id=module), ctx=ast.Store() | ast.Del()):
                yield f"{module}.{node.attr}", node.lineno
            case ast.arg():
                yield node.arg, node.lineno
            case ast.alias():
                yield node.asname or node.name, node.lineno
            case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.ClassDef() | ast.ExceptHandler():
                yield node.name or "", node.lineno


def _check_names(path: str, tree: ast.Module, constants: _Constants) -> None:
    """Raise ValueError if the module binds the name of one of its `constants` a second time.

    `_inline` ignores scopes, so it would also replace a local variable that has a constant's name.
    """
    inlined = {name for name, value in constants.items() if isinstance(value, _LITERALS)}
    modules = {name for name, value in constants.items() if isinstance(value, SimpleNamespace)}
    for module in modules:
        inlined |= {module + "." + name for name in vars(constants[module]) if name.isupper()}

    # The first top-level binding of a constant is its definition. Any further binding is a clash.
    not_yet_defined = set(constants)
    for statement in tree.body:
        is_definition = isinstance(statement, ast.ImportFrom) or _defined_constant(statement)
        for name, line in _bindings(statement):
            if is_definition and name in not_yet_defined:
                not_yet_defined.remove(name)
                continue
            # A variable may share its name with an imported module, such as `message`. That is a
            # clash only if the statement also uses a constant of that module, like `message.HELLO`.
            uses = _attributes(statement, name) if name in modules else set()
            for clash in inlined & {name, *uses}:
                raise ValueError(
                    f"{path[1:]}, line {line}: {clash} is inlined as a constant, so it cannot be"
                    " bound here: choose another name"
                )


def _attributes(scope: ast.AST, name: str) -> set[str]:
    """Return the attributes of `name` that `scope` uses, such as "time.sleep" for "time"."""
    expressions = (ast.unparse(node) for node in ast.walk(scope) if isinstance(node, ast.Attribute))
    return {text for text in expressions if text.startswith(name + ".")}


def _inline(
    path: str, source: bytes, tree: ast.Module, constants: _Constants, kept: set[str]
) -> bytes:
    """Replace the `constants` in a module's `source` with their values, and return the result.

    The definition of a constant is removed too, unless its name is in `kept`.
    """
    edits: list[_Edit] = [(node, _FORGET_NAMES) for node in _docstrings(path, tree)]
    used = set()

    def visit(node: ast.AST) -> None:
        """Add an edit for each constant under `node`, and add all other names to `used`."""
        value = None  # If `node` names a constant, this becomes its value.
        match node:
            case ast.Name(id=name, ctx=ast.Load()):
                value = constants.get(name)
                if not isinstance(value, _LITERALS):
                    used.add(name)
            case ast.Attribute(value=ast.Name(id=name), attr=attribute, ctx=ast.Load()):
                if attribute.isupper():
                    value = getattr(constants.get(name), attribute, None)
        if isinstance(node, ast.expr) and isinstance(value, _LITERALS):
            edits.append((node, f"({value!r})"))
        else:
            for child in ast.iter_child_nodes(node):
                visit(child)

    kept_definitions = {}
    for node in tree.body:
        name = _defined_constant(node)
        if name is None or name not in constants:
            visit(node)  # This statement defines none of `constants`, but it may use some.
        elif name not in kept or name == "TYPE_CHECKING":
            edits.append((node, ""))  # Delete the definition.
        else:
            kept_definitions[name] = node

    # With at least _TABLE_MIN kept constants, put them all into one table at the end of the module.
    # With fewer, leave them as plain assignments.
    has_table = len(kept_definitions) >= _TABLE_MIN
    for name, node in kept_definitions.items():
        edits.append((node, "" if has_table else f"{name} = {constants[name]!r}"))

    edits += _import_edits(tree, unused=constants.keys() - used)
    source = _apply_edits(source, edits)
    if has_table:
        table = tuple((name, constants[name]) for name in kept_definitions)
        source += (_TABLE % (table,)).encode()
    return source


def _import_edits(tree: ast.Module, unused: set[str]) -> Iterator[_Edit]:
    """Yield the edits that remove the `unused` names from a module's top-level imports."""
    for node in tree.body:
        if isinstance(node, ast.ImportFrom):
            remaining = [
                alias for alias in node.names if (alias.asname or alias.name) not in unused
            ]
            shortened = ast.ImportFrom(node.module, remaining, level=0)
            yield node, ast.unparse(shortened) if remaining else ""


def _apply_edits(source: bytes, edits: list[_Edit]) -> bytes:
    """Return `source` with `edits` applied. No line changes its number."""
    lines = source.splitlines(keepends=True)
    # Edit from the end, so that the positions of the remaining edits stay valid.
    for node, text in sorted(edits, key=lambda edit: (-edit[0].lineno, -edit[0].col_offset)):
        assert node.end_lineno is not None
        first = node.lineno - 1
        last = node.end_lineno - 1
        before = lines[first][: node.col_offset]
        after = lines[last][node.end_col_offset :]
        # The new text fits on one line. Pad it with blank lines to preserve the line numbers.
        blank_lines = [b"\n"] * (last - first)
        lines[first : last + 1] = [before + text.encode() + after, *blank_lines]
    return b"".join(lines)


@functools.cache
def compiled(name: str, source: bytes, option: str = _LEVEL) -> bytes:
    """Compile the `source` of a module to .mpy data.

    Args:
        name: The file name shown in tracebacks.
        source: The module's source code.
        option: An option of `mpy-cross`, such as its optimisation level.

    Raises:
        ValueError: Compilation failed. The message is the compiler's, and includes the line.
    """
    import mpy_cross

    with tempfile.TemporaryDirectory() as folder:
        path = pathlib.Path(folder, "module.py")
        out = pathlib.Path(folder, "module.mpy")
        path.write_bytes(source)
        command = [mpy_cross.mpy_cross, option, "-s", name, "-o", out, path]
        result = subprocess.run(command, capture_output=True, text=True)
        if result.returncode:
            raise ValueError(result.stderr.strip().replace(str(path), name))
        return out.read_bytes()
