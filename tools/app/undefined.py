"""Finds the undefined names of a module, with Pyflakes."""

import ast
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path

from pyflakes.checker import Checker
from pyflakes.messages import UndefinedLocal, UndefinedName

from raftnow.tools.app import portability, source, subset

# Code that uses one of these functions can create any name in its own module.
_DYNAMIC = {"exec", "execfile", "globals", "locals"}
_ANY = "*"  # stands for any name
_TEXTS = {
    UndefinedName: "`{0}` is not defined: correct the name, or define or import it",
    UndefinedLocal: "`{0}` is read before this function assigns it: add `global {0}` or"
    " `nonlocal {0}`, or rename the variable",
}


def set_on_modules(trees: Iterable[ast.Module]) -> set[str]:
    """Return the names that `trees` may create in other modules, as `builtins.log = print` does."""
    created = set()
    for tree in trees:
        nodes = list(ast.walk(tree))
        imported = {node.asname or node.name for node in nodes if isinstance(node, ast.alias)}
        for node in nodes:
            match node:
                case ast.Attribute(ast.Name(owner), name, ast.Store()) if owner in imported:
                    created.add(name)
                case ast.Call(ast.Name("setattr"), [ast.Name(owner), key, _]) if owner in imported:
                    created.add(key.value if isinstance(key, ast.Constant) else _ANY)
    return created


def names(file: Path, set_elsewhere: Collection[str]) -> Iterator[tuple[int, str, bool]]:
    """Yield (line, message, whether it is certain) for each name that may raise NameError.

    Nothing is found after `from module import *`, or where the code catches NameError.
    `set_elsewhere` is the result of `set_on_modules` for the whole app.
    """
    tree = source.parse_file(file)
    messages = Checker(tree, str(file), builtins=_adapt(tree)).messages
    mentioned = {node.id for node in ast.walk(tree) if isinstance(node, ast.Name)}
    may_have_any_name = _ANY in set_elsewhere or bool(mentioned & _DYNAMIC)
    for message in sorted(messages, key=lambda message: message.lineno):
        if text := _TEXTS.get(type(message)):
            # Each of these messages quotes the name first.
            name = (message.message % message.message_args).split("'")[1]
            may_exist = may_have_any_name or name in set_elsewhere
            is_exempt = any(_exempts(node, name, message.lineno) for node in ast.walk(tree))
            yield message.lineno, text.format(name), not (may_exist or is_exempt)


def _adapt(tree: ast.Module) -> set[str]:
    """Remove from `tree` what would mislead Pyflakes. Return the names that need no definition."""
    known = {*subset.names_in(subset.BUILTINS), "const", *subset.VIPER_CASTS}
    for node in ast.walk(tree):
        match node:
            # MicroPython evaluates neither type hints nor its own decorators.
            case ast.arg() | ast.AnnAssign():
                node.annotation = ast.Constant(None)
            case ast.FunctionDef() | ast.AsyncFunctionDef():
                node.returns = None
                node.decorator_list = source.evaluated_decorators(node)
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


def _exempts(node: ast.AST, name: str, line: int) -> bool:
    """Return True if `node` contains `line`, and makes it uncertain that `name` fails there."""
    if not _spans(node, line):
        return False
    match node:
        case ast.If(test):
            return bool(portability.TESTS_PLATFORM.search(ast.unparse(test)))
        case ast.ExceptHandler():
            # Pyflakes assumes that a function in the handler runs after the name has been deleted.
            return node.name == name
        case ast.While() | ast.For() | ast.AsyncFor():
            return _may_be_from_last_iteration(node, name, line)
    return False


def _may_be_from_last_iteration(loop: ast.AST, name: str, line: int) -> bool:
    """Return True if `loop` may assign `name` before it first reads that name in `line`."""
    nodes = list(ast.walk(loop))
    uses = [node for node in nodes if isinstance(node, ast.Name) and node.id == name]
    assigned_in = [use.lineno for use in uses if isinstance(use.ctx, ast.Store)]
    if any(later > line for later in assigned_in):
        return True

    # In `mean = (mean + x) / 2 if n else x`, the first iteration skips the read.
    assignments = [node for node in nodes if isinstance(node, ast.Assign | ast.AnnAssign)]
    for node in assignments:
        if _spans(node, line) and node.lineno in assigned_in:
            return any(isinstance(part, ast.IfExp | ast.BoolOp) for part in ast.walk(node))
    return False


def _spans(node: ast.AST, line: int) -> bool:
    """Return True if `node` is a statement or an `except` clause that includes `line`."""
    if not isinstance(node, ast.stmt | ast.ExceptHandler):
        return False
    return node.lineno <= line <= (node.end_lineno or 0)
