"""Finds the name that an app gives to a part, for the part's label.

A part appears during some call in the app. Its name is the variable to which the app assigns the
result, as in `fan = Pin(2, Pin.OUT)`, or else the one whose method it calls, as in `dht.measure()`.
"""

import ast
import inspect
from collections.abc import Mapping
from functools import lru_cache
from traceback import walk_stack

from raftnow.tools.app.source import parse


def name_in_caller(sources: Mapping[str, bytes]) -> str:
    """Return the app's name for the part that it is creating or using now, or "".

    The app's running calls are searched from the innermost one outwards. `sources` is the app, as
    {module path: source}.
    """
    for frame, _ in walk_stack(inspect.currentframe()):
        source = sources.get(frame.f_code.co_filename.removesuffix(".py"))
        if source is not None:
            # Find where the current call ends in the source. `f_lasti` is a byte offset, and each
            # instruction takes two bytes.
            positions = list(frame.f_code.co_positions())
            _, end_line, _, end_column = positions[frame.f_lasti // 2]
            if name := _call_names(source).get((end_line, end_column)):
                return name
    return ""


@lru_cache(16)
def _call_names(source: bytes) -> dict[tuple[int | None, int | None], str]:
    """Map each call in `source` to a variable name. The key is the call's end (line, column).

    The variable is `fan` for both `fan = Pin(4)` and `fan.on()`.
    """
    names = {}
    # In `x = sensor.read()`, the call should be named `sensor`, not `x`. The walk visits the
    # assignment first and the call later, so `sensor` overwrites `x`.
    for node in ast.walk(parse(source)):
        if isinstance(node, ast.Assign):
            for target, value in _assigned_pairs(node):
                for call in ast.walk(value):
                    if isinstance(call, ast.Call):
                        names[call.end_lineno, call.end_col_offset] = _variable_name(target)
        elif isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute):
            if node.func.attr.islower():  # A method, not a class like `machine.Pin`.
                names[node.end_lineno, node.end_col_offset] = _variable_name(node.func.value)
    return names


def _assigned_pairs(assignment: ast.Assign) -> list[tuple[ast.expr, ast.expr]]:
    """Return the (target, value) pairs of `assignment`. There are two in `a, b = x, y`."""
    target = assignment.targets[0]
    value = assignment.value
    if isinstance(target, ast.Tuple) and isinstance(value, ast.Tuple):
        return list(zip(target.elts, value.elts, strict=False))
    return [(target, value)]


def _variable_name(node: ast.expr) -> str:
    """Return "fan" for `fan`, `self.fan` and `self._fan`, and "" for any other expression."""
    if isinstance(node, ast.Name):
        return node.id.strip("_")
    if isinstance(node, ast.Attribute):
        return node.attr.strip("_")
    return ""
