"""The tutorial "A real project", followed as far as it goes without boards."""

import re
import runpy
import subprocess
import time
import tomllib
from pathlib import Path

import pytest

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.paths import ROOT
from raftnow.tools.app.packing import sources
from raftnow.tools.board_sim.hardware import attach
from raftnow.tools.demo.demo import Demo
from tests.project.docs.documents import python_files
from tests.rigs.common.outputs import output_level
from tests.support.cli import run_cli

PAGE = ROOT / "docs" / "tutorial" / "a-real-project.md"
TEXT = PAGE.read_text()
FAN = 4

pytestmark = pytest.mark.needs("libraries", "coreutils")


def first_code_block(language: str) -> str:
    return TEXT.split(f"```{language}\n")[1].split("```")[0]


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    """Set up the tutorial's project in the working directory, with the page's own commands."""
    monkeypatch.chdir(tmp_path)
    for name in ("build", "examples"):
        Path(name).symlink_to(ROOT / name)
    # Skip `make libraries`, whose results are in the linked build folder already.
    commands = first_code_block("sh").removeprefix("make libraries\n")
    subprocess.run("set -e\n" + commands, shell=True, check=True)
    for name, source in python_files(PAGE).items():
        Path(name).write_text(source)


@pytest.mark.costly
def test_the_test_shown_in_the_tutorial_passes():
    runpy.run_path("test_cellar.py")["test_fan_runs_by_day_while_the_cellar_is_damp"]()


@pytest.mark.slow
def test_the_test_shown_in_the_tutorial_fails_if_readings_outlast_their_node():
    app = Path("cellar/cellar.py")
    app.write_text(app.read_text().replace(", ephemeral=True", ""))

    with pytest.raises(AssertionError):
        test_the_test_shown_in_the_tutorial_passes()


def test_gateway_settings_of_the_tutorial_are_valid(tmp_path):
    file = tmp_path / "cluster.toml"
    gateway = tomllib.loads(first_code_block("toml"))
    ClusterConfig.create("cellar", [1], gateway=gateway).save(file)

    assert "humidity/*" in ClusterConfig.load(file).gateway["entities"]


@pytest.mark.slow
def test_logs_show_the_fault_and_the_pushed_fix_ends_it(simulated_time):
    file = Path("demo.toml").resolve()
    demo = Demo(3, app=sources(Path("cellar")), file=file, names=["east", "west", "fan"])
    east, _, fan = demo.world.nodes.values()
    attach(Path("hardware.py"), demo.world.nodes.values())
    (slider,) = [pin for pin, part in east.circuit.controls.items() if part.name == "humidity"]

    def run(*words: str) -> str:
        done = run_cli(*words, on=demo)
        assert done.exit_code == 0, done.output
        return done.stdout

    def fan_level_at_humidity(percent: int) -> int:
        east.set_input(slider, percent)
        # Wait for the app's next measurement, and for the fan to react.
        time.sleep(6.5)
        return output_level(fan, FAN)

    with demo:
        # The first version has a flaw: the fan switches every time the humidity crosses 65%.
        assert [fan_level_at_humidity(percent) for percent in (66, 64, 66)] == [1, 0, 1]

        # Apart from the times, the log has the lines that the page shows.
        clock = re.compile(r"(\d{4}-\d\d-\d\d )?\d\d:\d\d:\d\d")
        assert clock.sub("", first_code_block("text")) in clock.sub("", run("logs"))

        # With the page's fix, the fan keeps running until the humidity has fallen further.
        app = Path("cellar", "cellar.py")
        app.write_text(re.sub(r" *is_damp = .*\n", first_code_block("py"), app.read_text()))
        run("app", "push", "cellar")
        assert [fan_level_at_humidity(percent) for percent in (66, 65, 60)] == [1, 1, 0]
