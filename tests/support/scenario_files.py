"""Scenarios that a test writes itself."""

from raftnow.tools.sim.scenario.scenario import Scenario


def write_scenario(tmp_path, text):
    path = tmp_path / "scenario.txt"
    path.write_text(text)
    return Scenario(path)
