"""The conditions that a test passes to `Simulation.always` and `Simulation.run_until`."""

from collections.abc import Awaitable, Callable, Iterator
from inspect import iscoroutinefunction
from pathlib import Path

# A condition must hold for this long to restart its grace period. A moment does not stop a pump.
_RECOVERED_S = 0.05


class Condition:
    """The user's `function`. Raises TypeError unless that is a plain function."""

    def __init__(self, function: Callable[[], object]) -> None:
        if not callable(function):
            raise TypeError("the condition must be a function: write `lambda:` before it")
        if iscoroutinefunction(function):
            raise TypeError("the condition must be a plain function: remove `async`")
        self._function = function

    def __str__(self) -> str:
        code = getattr(self._function, "__code__", None)
        if code is None:
            return repr(self._function)
        return f"the condition at {Path(code.co_filename).name}:{code.co_firstlineno}"

    def is_true(self) -> bool:
        """Call the function. Raises TypeError if a call is missing in it."""
        result = self._function()
        if callable(result):
            raise TypeError("the condition returns a function, which is always true: call it")
        if isinstance(result, Awaitable):
            raise TypeError("the condition must call only plain functions: remove `async`")
        # A list of nodes or lines is a valid result, since it may be empty.
        is_list = isinstance(result, list | tuple | set)
        hides_false = is_list and any(each in (False, None) for each in result)
        if hides_false or isinstance(result, Iterator):
            raise TypeError(
                f"the condition returns a {type(result).__name__}, which is always true:"
                " pass it to `all` or `any`"
            )
        return bool(result)


class Invariant(Condition):
    """A condition that may be false for at most `grace_s` at a time.

    Attributes:
        false_since_s: When it became false, or None once it has recovered.
    """

    def __init__(self, function: Callable[[], object], grace_s: float) -> None:
        super().__init__(function)
        self.grace_s = grace_s
        self.false_since_s: float | None = None
        self._true_since_s: float | None = None

    def violation(self, now_s: float) -> str | None:
        """Evaluate the condition, and return how it is violated, or None."""
        was_true = self._true_since_s is not None
        is_true = self.is_true()
        if not (is_true or self.grace_s):
            return f"{self} is not always true"

        true_s = 0 if self._true_since_s is None else round(now_s - self._true_since_s, 6)
        if true_s >= _RECOVERED_S:
            self.false_since_s = None
        if is_true and was_true:
            return None
        self._true_since_s = now_s if is_true else None
        if self.false_since_s is None:
            self.false_since_s = None if is_true else now_s
        elif round(now_s - self.false_since_s, 6) > self.grace_s:
            return (
                f"{self} has been false for over {self.grace_s:g} s"
                f" (being true for under {_RECOVERED_S} s does not count)"
            )
        return None
