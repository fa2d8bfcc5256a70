"""The write workload of simulated clients.

Most writes carry a unique value, so that each can be recognised wherever it is applied.
"""

from random import Random

from raftnow.firmware.store.encoding import KEY_MAX_BYTES, VALUE_MAX_BYTES
from raftnow.firmware.store.kvstore import (
    KeyValueStore,
    add_command,
    cas_command,
    delete_command,
    set_command,
    update_command,
)


class Workload:
    """A generator of random commands for `store`. The number of keys scales with its capacity."""

    def __init__(self, store: KeyValueStore) -> None:
        """Choose edge-case keys and plain keys. A larger store gets more plain keys."""
        self._keys = [*range(6), 0xFFFF, "lamp", "größe", "x" * KEY_MAX_BYTES]
        self._keys += [f"name {n}" for n in range(store.bytes_max // 100)]

    def command(self, random: Random, value: int) -> bytes:
        """Return a random command. `value` must not have been used before."""
        key = random.choice(self._keys)
        new_value = random.choice(
            (value, value, value, f"text {value}", b"%d" % value, value % 4096 + 0.5)
        )
        # The thresholds are cumulative: 40 % of the commands are plain sets, 10 % updates, and so
        # on.
        draw = random.random()
        if draw < 0.4:
            return set_command(key, new_value)
        if draw < 0.5:
            changes = {
                random.choice(self._keys): random.choice((new_value, None, True)),
                key: new_value,
            }
            expected = random.choice((None, None, 1))
            return update_command(changes, {random.choice(self._keys): expected})

        if draw < 0.7:
            return add_command(key, value)
        if draw < 0.75:
            return delete_command(key)
        if draw < 0.93:
            expected = random.choice((None, random.randrange(value + 1)))
            return cas_command(key, expected, new_value)
        if draw < 0.95:
            return add_command(key, 0x7FFFFFFF - value)  # A second such addition overflows.

        if draw < 0.99:
            # Values of the greatest length fill the store.
            return set_command(key, (f"{value} " * VALUE_MAX_BYTES)[:VALUE_MAX_BYTES])
        # The remaining commands are random bytes, and mostly malformed.
        return bytes([random.randrange(5)]) + random.randbytes(6)


def unconditional_command(value: int) -> bytes:
    """Return a command that is never rejected, whatever the store contains."""
    return delete_command(f"nothing {value}")
