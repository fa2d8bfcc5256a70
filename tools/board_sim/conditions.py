"""The conditions that a test passes to `Simulation.always` and `Simulation.run_until`."""

from collections.abc import Awaitable, Callable, Iterator
from inspect import iscoroutinefunction
from pathlib import Path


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
        false_since_s: When it became false, or None while it holds.
    """

    def __init__(self, function: Callable[[], object], grace_s: float) -> None:
        super().__init__(function)
        self.grace_s = grace_s
        self.false_since_s: float | None = None

    def violation(self, now_s: float, is_after_event: bool) -> str | None:
        """Evaluate the condition, and return how it is violated, or None.

        Only a state that outlasts its event restarts the grace period. `pump.off(); pump.on()` does
        not stop a pump.
        """
        since_s = self.false_since_s
        if since_s is not None and round(now_s - since_s, 6) > self.grace_s:
            return f"{self} has been false for over {self.grace_s:g} s"
        if self.is_true():
            if is_after_event:
                self.false_since_s = None
        elif not self.grace_s:
            return f"{self} is not always true"
        elif since_s is None:
            self.false_since_s = now_s
        return None
