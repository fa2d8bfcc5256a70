"""All scenario files of the project: the lessons that ship, and those in tests/scenarios."""

from raftnow.client.paths import ROOT
from raftnow.tools.sim.scenario.scenario import LESSONS_FOLDER, Scenario

_PATHS = {
    path.stem: path
    for folder in (LESSONS_FOLDER, ROOT / "tests" / "scenarios")
    for path in folder.glob("*.txt")
}


def named(name: str) -> Scenario:
    """Return the scenario whose file is `name`.txt. Raises KeyError if there is none."""
    return Scenario(_PATHS[name])


def load_all() -> list[Scenario]:
    """Return every scenario, sorted by name."""
    return [named(name) for name in sorted(_PATHS)]
