"""Waiting for a condition."""

import ast
import inspect
import time
from collections.abc import Callable, Iterator
from pathlib import Path

# Only a failing test waits this long.
WAIT_S = 30  # seconds of simulated time
# The default timeout of `wait_until`. tests/conftest.py shortens it for fast tests.
CONDITION_S = WAIT_S
# For an external program, which runs in real time.
REAL_WAIT_S = 120


def wait_until(
    condition: Callable[[], object],
    timeout_s: float | None = None,
    step: Callable[[], object] = lambda: time.sleep(0.01),
) -> None:
    """Call `step` until `condition` is true. After `timeout_s`, fail and show why it is false."""
    __tracebackhide__ = True
    timeout_s = timeout_s or CONDITION_S
    end_s = time.monotonic() + timeout_s
    while not condition():
        assert time.monotonic() < end_s, f"after {timeout_s:g} s: {explain(condition)}"
        step()


def explain(condition: Callable[[], object]) -> str:
    """Return the source of a lambda that returns false, and the value of each operand in it."""
    code = getattr(condition, "__code__", None)
    if code is None or code.co_name != "<lambda>":
        return f"{condition!r} returns {condition()!r}"

    # Find the lambda in its source file, by its line number.
    body = next(
        node.body
        for node in ast.walk(ast.parse(Path(code.co_filename).read_bytes()))
        if isinstance(node, ast.Lambda) and node.lineno == code.co_firstlineno
    )
    names = condition.__globals__ | inspect.getclosurevars(condition).nonlocals

    lines = ["still false: " + ast.unparse(body)]
    for source in map(ast.unparse, _operands(body)):
        try:
            lines.append(f"{source} = {eval(source, names)!r:.2000}")
        except Exception as error:
            # The lambda itself may never evaluate this operand, for example after a false `and`.
            lines.append(f"{source} raises {error!r}")
    return "\n  ".join(lines)


def _operands(node: ast.AST) -> Iterator[ast.expr]:
    """Yield the expressions that a condition compares or combines, except for constants."""
    if isinstance(node, ast.BoolOp | ast.Compare | ast.UnaryOp):
        for child in ast.iter_child_nodes(node):
            yield from _operands(child)
    elif isinstance(node, ast.expr) and not isinstance(node, ast.Constant):
        yield node
