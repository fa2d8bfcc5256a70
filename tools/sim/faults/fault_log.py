"""The faults of a run, for the report of a failed test."""

from raftnow.tools.sim.actions.forms import format_command
from raftnow.tools.sim.observer import Observer
from raftnow.tools.sim.world import World

_SHOWN = 12
# Reads, replays and noise come many times a second, and an app cannot notice them or a torn write.
_OMITTED = ("read", "play back", "hear", "tear")


class FaultLog(Observer):
    """Observes `world` from now on, and keeps its faults as scenario commands."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._began_us = world.now_us
        self._lasting: list[str] = []  # such as a rate of frame loss
        self._faults: list[tuple[int, str]] = []  # (time in us, command)
        world.observers.append(self)

    def acted(self, forms: tuple[str, ...], arguments: tuple) -> None:
        if forms[0].startswith(_OMITTED):
            return
        command = format_command(forms, arguments)
        is_repeated = bool(self._faults) and self._faults[-1][1] == command
        if self._world.now_us == self._began_us:
            self._lasting.append(command)
        elif not is_repeated:
            self._faults.append((self._world.now_us, command))

    def describe(self) -> list[str]:
        """Return lines of text with the lasting faults and the latest ones."""
        lines = ["the last faults of chaos, with node ids ('raftnow play' explains each):"]
        if self._lasting:
            lines.append("  all the time: " + ", ".join(self._lasting))
        return lines + [f"  {at_us / 1e6:.3f} s {text}" for at_us, text in self._faults[-_SHOWN:]]
