"""Random numbers and corrupted data for tests, identical on CPython and MicroPython."""

TYPE_CHECKING = False
if TYPE_CHECKING:
    import builtins
    from collections.abc import Sequence
    from typing import TypeVar

    T = TypeVar("T")

EDGES = (0, 1, 2, 3, 7, 8, 16, 127, 128, 255, 256, 1023, 1024, 65535, 1 << 29, (1 << 30) - 1)


class Rng:
    """An xorshift32 generator (Marsaglia, 2003), as the two interpreters share no built-in one."""

    def __init__(self, seed: int) -> None:
        # The multiplication and the discarded draws keep similar seeds from starting alike.
        self._state = (seed * 2654435761 + 1) & 0xFFFFFFFF
        if self._state == 0:
            # An xorshift generator never leaves the state 0.
            self._state = 1
        for _ in range(8):
            self.bits()

    def bits(self) -> int:
        """Return 32 random bits, from Marsaglia's xorshift32 generator."""
        x = self._state
        x ^= (x << 13) & 0xFFFFFFFF
        x ^= x >> 17
        x ^= (x << 5) & 0xFFFFFFFF
        self._state = x
        return x

    def below(self, n: int) -> int:
        """Return a random integer from 0 to `n` - 1."""
        return self.bits() % n

    def one_in(self, n: int) -> bool:
        return self.bits() % n == 0

    def pick(self, choices: "Sequence[T]") -> "T":
        return choices[self.bits() % len(choices)]

    def bytes(self, n: int) -> "builtins.bytes":
        return bytes([(self.bits() >> 12) & 0xFF for _ in range(n)])

    def number(self, least: int, most: int) -> int:
        """Return an integer from `least` to `most`, biased towards small values and EDGES."""
        kind = self.pick(("edge", "small", "small", "any"))
        if kind == "edge":
            value = self.pick(EDGES)
        elif kind == "small":
            value = self.below(10)
        else:
            value = self.bits()

        # Now and then, count down from `most`, to try values near the upper limit too.
        if self.one_in(16):
            value = most - value
        # Wrap around, so that `most` + 1 becomes `least`. A value within the range stays as it is.
        return least + (value - least) % (most - least + 1)

    def damaged(self, data: "builtins.bytes | bytearray") -> "builtins.bytes":
        """Return `data` with one to four random mutations.

        Each mutation changes a bit or a byte, or removes, repeats or replaces a range of bytes.
        """
        data = bytearray(data)
        for _ in range(1 + self.below(4)):
            # Choose the range data[at:end], of up to 16 bytes. `at` may be len(data).
            at = self.below(len(data) + 1)
            end = at + self.below(1 + min(16, len(data) - at))
            mutation = self.pick(
                ("set byte", "flip bit", "truncate", "delete", "repeat", "replace")
            )
            if mutation == "set byte" and at < len(data):
                data[at] = self.pick(EDGES) & 0xFF
            elif mutation == "flip bit" and at < len(data):
                data[at] ^= 1 << self.below(8)
            elif mutation == "truncate":
                data = data[:at]
            elif mutation == "delete":
                data = data[:at] + data[end:]
            elif mutation == "repeat":
                data = data[:at] + data[at:end] + data[at:]
            else:
                # The mutation is "replace", or there is no byte at `at` to set or to flip.
                data = data[:at] + self.bytes(self.below(9)) + data[end:]
        return bytes(data)
