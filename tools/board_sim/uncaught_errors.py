"""Follows the exceptions in an app, so that neither it nor the end of a test can hide a failure."""

from collections.abc import Callable, Container
from traceback import walk_tb
from types import TracebackType

# An exception may take this long to get out: a `finally` block can wait 3 s for the store. One that
# is older has probably ended without an `except`, as it does in `gather(return_exceptions=True)`.
UNWIND_S = 5
_KEPT = 100  # more than the tasks that fit in an ESP32 without PSRAM


class UncaughtErrors:
    """The exceptions that are passing through the code of one run.

    `on_verdict` gets each failed `assert` or `pytest.fail` of a fake, before the app can catch it.
    """

    def __init__(
        self, now_us: Callable[[], int], on_verdict: Callable[[BaseException], object]
    ) -> None:
        self._now_us = now_us
        self._on_verdict = on_verdict
        self._raised: list[tuple[BaseException, int]] = []  # each with its time in us

    def __contains__(self, error: object) -> bool:
        return any(error is each for each, _ in self._raised)

    def errors(self) -> list[BaseException]:
        """Return those that may still get out."""
        oldest_us = self._now_us() - 1_000_000 * UNWIND_S
        return [error for error, at_us in self._raised if at_us > oldest_us]

    def add(self, error: BaseException, trace: TracebackType, app_files: Container[str]) -> None:
        """Note that `error` has reached a line of the app."""
        if any(error is each for each in self.errors()):
            return
        if isinstance(error, Exception):
            self._raised.append((error, self._now_us()))
            del self._raised[:-_KEPT]
        if isinstance(error, AssertionError) or type(error).__name__ == "Failed":
            *_, (origin, _) = walk_tb(trace)
            if origin.f_code.co_filename not in app_files:
                self._on_verdict(error)

    def remove(self, error: BaseException | None) -> None:
        """Note that `error` has been caught or reported."""
        self._raised = [(each, at_us) for each, at_us in self._raised if each is not error]
