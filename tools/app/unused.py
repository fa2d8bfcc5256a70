"""Finds the functions of an app that never run, because no reachable code mentions them."""

import ast
from collections import defaultdict
from collections.abc import Collection, Mapping
from pathlib import Path

_Function = ast.FunctionDef | ast.AsyncFunctionDef
# The decorators that never call their function. Any other decorator may.
_PLAIN_DECORATORS = {"staticmethod", "classmethod", "property"}


def lines(trees: Mapping[Path, ast.Module], used: Collection[str]) -> set[tuple[Path, int]]:
    """Return (file, line) for every line in the body of an unused function.

    A function is used if reachable code mentions its name, or if its name is in `used`.
    """
    mentioned = {"main", *used}
    unused: dict[str, list[tuple[Path, _Function]]] = defaultdict(list)
    pending: list[tuple[Path, ast.AST]] = list(trees.items())
    while pending:
        file, node = pending.pop()
        if isinstance(node, _Function) and node.name not in mentioned and _needs_a_caller(node):
            # Nothing has mentioned this function so far, so its body is set aside.
            unused[node.name].append((file, node))
            continue
        match node:
            case (
                ast.Name(id=name)
                | ast.Attribute(attr=name)
                | ast.alias(name=name)
                | ast.Constant(value=str(name))
            ):
                mentioned.add(name)
                # The functions of this name may be called after all, so search their bodies too.
                pending += unused.pop(name, [])
        pending += [(file, child) for child in ast.iter_child_nodes(node)]

    unused_lines = set()
    for functions in unused.values():
        for file, function in functions:
            body = range(function.body[0].lineno, (function.end_lineno or 0) + 1)
            unused_lines.update((file, line) for line in body)
    return unused_lines


def _needs_a_caller(function: _Function) -> bool:
    """Return True if `function` can run only when some code refers to it by name.

    Python calls special methods implicitly, and a decorator may call the function it decorates.
    """
    decorators = set(map(ast.unparse, function.decorator_list))
    is_special_method = function.name.endswith("__")
    return decorators.issubset(_PLAIN_DECORATORS) and not is_special_method
