"""How long single operations on a full store take on an ESP32."""

import pathlib
from operator import sub
from statistics import median

from raftnow.tools.sim.timing.chips import ESP32
from tests.rigs.chip.counter import PLACES, Counter
from tests.rigs.chip.interpreter import OfficialInterpreter, with_firmware

_SCRIPT = pathlib.Path(__file__).parent / "on_board" / "store_on_chip.py"


class _TimedChip(OfficialInterpreter):
    """A chip that times the script from `sleep_ms(0)` to `sleep_ms(1)`, without any collections."""

    def __init__(self) -> None:
        super().__init__(with_firmware({_SCRIPT.name: _SCRIPT.read_bytes()}))
        self._counter = Counter(self._cpu, [ESP32], PLACES)
        self._counted = self._counter.work()
        self.times_ms: list[float] = []

    def _sleep(self, argument: int) -> int:
        """Start timing when the script calls `sleep_ms(0)`, and stop at `sleep_ms(1)`."""
        is_end_mark = argument != 0
        if is_end_mark:
            instructions, *misses = map(sub, self._counter.work(), self._counted, strict=True)
            self.times_ms.append(ESP32.duration_us(instructions, median(misses)) / 1000)
        # After either mark, count from zero with a cold flash cache.
        self._counted = self._counter.work()
        self._counter.empty_caches()
        return 0


def store_times() -> dict[str, float]:
    """Return {operation: its longest time in ms}. Each operation starts with a cold flash cache."""
    longest: dict[str, float] = {}
    with _TimedChip() as chip:
        names = chip.run(_SCRIPT.stem).split()
        for name, time_ms in zip(names, chip.times_ms, strict=True):
            longest[name] = max(longest.get(name, 0), round(time_ms, 1))
    return longest
