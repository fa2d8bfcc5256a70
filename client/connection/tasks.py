"""The ways to run an operation, which is a coroutine that waits for nothing but a `Link`.

    complete(operation)        blocks: for a command
    Task(operation)            is stepped by whoever polls the link: for the viewer and the monitor
    LoopRunner.run(operation)  is awaited in asyncio: for `raftnow.connect()`, in loop_runner.py

An operation is no task of asyncio, because it keeps the link's time, which stands still while a
demo is paused. And so a command need not load asyncio.
"""

from collections.abc import Coroutine, Generator
from dataclasses import dataclass
from typing import Any, Protocol, Self

from raftnow.client.connection.transport import Transport

type Operation[T] = Coroutine[Any, Any, T]


class Pollable(Protocol):
    """What is needed of a Link here."""

    transport: Transport

    def poll(self) -> object: ...


@dataclass(slots=True)
class NextPoll:
    """Awaited until `link` has been polled. That is due after `within_s`, or with a datagram."""

    link: Pollable
    within_s: float

    def __await__(self) -> Generator[Self]:
        yield self


def complete[T](operation: Operation[T]) -> T:
    """Run `operation` to its end, and return its result. Ctrl-C is raised where it waits."""
    try:
        wanted: NextPoll = operation.send(None)
        while True:
            try:
                if wanted.within_s:
                    wanted.link.transport.wait_readable(wanted.within_s)
                wanted.link.poll()
            except BaseException as error:
                wanted = operation.throw(error)
            else:
                wanted = operation.send(None)
    except StopIteration as end:
        return end.value
    finally:
        operation.close()


class Task:
    """Begins `operation`. Call `step` after each poll of its link. Both raise what it raises."""

    def __init__(self, operation: Operation[None]) -> None:
        self.is_done = False
        self._operation = operation
        self.step()

    def step(self) -> bool:
        """Run the operation until it waits again. Return `is_done`."""
        if not self.is_done:
            self.is_done = True  # unless it waits again
            try:
                wanted: NextPoll = self._operation.send(None)
            except StopIteration:
                return True
            self.is_done = False
            wanted.link.transport.flush()  # The next poll may be a while away.
        return self.is_done

    def cancel(self) -> None:
        """End the operation, after its `finally` blocks."""
        self.is_done = True
        self._operation.close()
