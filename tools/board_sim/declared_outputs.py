"""Finds mistakes with `cluster.output`, on which a board spends no heap."""

from collections.abc import Callable, Iterator
from functools import wraps
from typing import Any

from raftnow.firmware.api.cluster import Cluster
from raftnow.firmware.api.lock import Lock
from raftnow.firmware.api.output import STAYS_OFF, Output


def watch_declarations(cluster: Cluster, warn: Callable[[str], object], locks: set[str]) -> None:
    """Make `cluster` warn of a pin that is declared twice, and add each lock's name to `locks`."""
    declare = cluster.output
    new_lock = cluster.lock
    declared = []

    @wraps(declare)
    def output(pin: Any, *, lock: str) -> Output:
        result = declare(pin, lock=lock)
        number = _number_of(pin)
        if number in declared:
            warn(f"pin {number} is declared again: declare it once, at the start of `main`")
        else:
            declared.append(number)
        return result

    @wraps(new_lock)
    def lock(name: str, **options: Any) -> Lock:
        result = new_lock(name, **options)
        locks.add(name)
        return result

    cluster.output = output
    cluster.lock = lock


def misspelt_locks(lines: set[str], locks: set[str]) -> Iterator[str]:
    """Yield a warning for each output that was switched on, though its lock is not in `locks`.

    `lines` are those that the nodes have printed.
    """
    asked = sorted(map(repr, locks))
    for line in lines:
        name = line.removeprefix(STAYS_OFF)
        if line.startswith(STAYS_OFF) and name not in asked:
            yield (
                f"an output stays off, because no node has asked for its lock {name}: check that"
                f" name. The apps have asked for: {', '.join(asked) or 'none'}"
            )


def _number_of(pin: object) -> object:
    """Return the GPIO of our fake Pin, Signal or PWM. A user's own fake stands for itself."""
    pin = getattr(pin, "_pin", pin)
    return getattr(pin, "_id", pin)
