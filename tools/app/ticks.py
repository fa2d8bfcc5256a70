"""Finds arithmetic on ticks, which works only until they wrap.

A tick is a call of one of _SOURCES, or a variable to which its function, module or class assigns
only ticks, 0 or None. Nothing is followed through calls, so some mistakes are missed.
"""

import ast
from collections import defaultdict
from collections.abc import Iterator
from itertools import pairwise

_SOURCES = "ticks_ms", "ticks_us", "ticks_cpu", "ticks_add"
_FUNCTIONS = ast.FunctionDef, ast.AsyncFunctionDef, ast.Lambda
_ORDERINGS = ast.Lt, ast.LtE, ast.Gt, ast.GtE
ADVICE = (
    "ticks wrap after 12.4 days, or 18 minutes for `ticks_us`, and this line may then fail:"
    " subtract and compare them with `time.ticks_diff`, and add with `time.ticks_add`"
)

type _Variable = tuple[ast.AST, str]  # (the function, module or class that owns it, its name)


class Ticks:
    """The ticks in the syntax tree of one module."""

    def __init__(self, tree: ast.Module) -> None:
        self._tree = tree
        self._parents = {
            child: node for node in ast.walk(tree) for child in ast.iter_child_nodes(node)
        }
        bindings = [(node, name) for node in ast.walk(tree) if (name := _bound_name(node))]
        self._declared = {
            (next(self._scopes(node)), name): type(node)
            for node in ast.walk(tree)
            if isinstance(node, ast.Global | ast.Nonlocal)
            for name in node.names
        }
        self._locals = {(next(self._scopes(node)), name) for node, name in bindings}
        self._locals -= self._declared.keys()

        # None stands for a value that is unknown, such as that of a parameter.
        self._values: defaultdict[_Variable | None, list[ast.expr | None]] = defaultdict(list)
        for node, name in bindings:
            self._values[self._resolve(node, name)].append(self._assigned_value(node))
        for node in ast.walk(tree):
            if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store):
                self._values[self._variable(node)].append(self._assigned_value(node))

    def is_misused_by(self, node: ast.AST) -> bool:
        """Return whether `node` adds, subtracts or orders a tick, with no regard to its wrap."""
        match node:
            case ast.BinOp(left, ast.Add() | ast.Sub(), right):
                pairs = [] if self._is_reduced(node) else [(left, right)]
            case ast.AugAssign(target, ast.Add() | ast.Sub(), value):
                pairs = [(target, value)]
            case ast.Compare(left, operators, others):
                links = zip(operators, pairwise([left, *others]), strict=True)
                pairs = [pair for operator, pair in links if isinstance(operator, _ORDERINGS)]
            case _:
                return False
        return any(any(map(self._is_tick, pair)) for pair in pairs if not any(map(_is_zero, pair)))

    def _is_reduced(self, result: ast.expr) -> bool:
        """Return whether `result` goes straight into an operation to which a wrap is harmless."""
        match parent := self._parents[result]:
            case ast.BinOp(op=ast.Add() | ast.Sub()):
                return self._is_reduced(parent)
            case ast.BinOp(left, ast.Mod()):
                return left is result  # On the right, it is an argument of a format string.
            case ast.BinOp(op=ast.BitAnd()):
                return True
        return _called_name(parent) in ("ticks_diff", "seed")

    def _is_tick(self, node: ast.expr) -> bool:
        origins = list(self._origins(node, set()))
        calls = [origin for origin in origins if not _is_placeholder(origin)]
        return bool(calls) and all(_called_name(call) in _SOURCES for call in calls)

    def _origins(self, node: ast.expr | None, seen: set[_Variable]) -> Iterator[ast.expr | None]:
        """Yield all that `node` may evaluate to, with each variable replaced by its values."""
        variable = self._variable(node)
        if variable is None:
            yield node
        elif variable not in seen:
            seen.add(variable)
            for value in self._values.get(variable, [None]):
                yield from self._origins(value, seen)

    def _variable(self, node: ast.expr | None) -> _Variable | None:
        match node:
            case ast.Name(name):
                return self._resolve(node, name)
            case ast.Attribute(ast.Name("self"), name):
                classes = (each for each in self._scopes(node) if isinstance(each, ast.ClassDef))
                return next(((owner, name) for owner in classes), None)
        return None

    def _resolve(self, node: ast.AST, name: str) -> _Variable:
        """Return the variable that `name` means at `node`."""
        for depth, scope in enumerate(self._scopes(node)):
            if self._declared.get((scope, name)) is ast.Global:
                break
            is_visible = depth == 0 or not isinstance(scope, ast.ClassDef)
            if is_visible and (scope, name) in self._locals:
                return scope, name
        return self._tree, name

    def _scopes(self, node: ast.AST) -> Iterator[ast.AST]:
        """Yield the functions, classes and the module around `node`, the innermost first."""
        while node is not self._tree:
            node = self._parents[node]
            if isinstance(node, (*_FUNCTIONS, ast.ClassDef, ast.Module)):
                yield node

    def _assigned_value(self, target: ast.AST) -> ast.expr | None:
        parent = self._parents[target]
        is_plain = isinstance(parent, ast.Assign | ast.AnnAssign | ast.NamedExpr)
        return parent.value if is_plain else None


def _bound_name(node: ast.AST) -> str | None:
    match node:
        case ast.Name(name, ast.Store()) | ast.arg(name):
            return name
        case ast.alias(name, asname):
            return asname or name
    return None


def _called_name(node: ast.AST | None) -> str | None:
    match node:
        case ast.Call(ast.Name(name) | ast.Attribute(attr=name)):
            return name
    return None


def _is_zero(node: ast.expr | None) -> bool:
    return isinstance(node, ast.Constant) and node.value == 0


def _is_placeholder(node: ast.expr | None) -> bool:
    return isinstance(node, ast.Constant) and node.value in (0, None)
