"""The app of `make ram` that has a driver and a table of 300 keys, on simulated nodes."""

import shutil

import pytest

from raftnow.testing import Simulation
from tests.rigs.downloads import libraries
from tests.rigs.ram.measure import TABLE_APP
from tests.support.cli import output_of

pytestmark = pytest.mark.needs("libraries")


@pytest.fixture
def app(tmp_path):
    shutil.copy(TABLE_APP, tmp_path)
    return libraries.install(tmp_path)


@pytest.mark.costly
@pytest.mark.filterwarnings("ignore:the app makes .* log entries")
def test_table_is_created_once_and_shown_on_every_display(app):
    with Simulation(app) as sim:
        sim.run_until(lambda: sim.get("bin/7"))
        sim.set("bin/7", 3)
        sim.restart(sim.nodes[0])
        sim.run(7)

        for node in sim.nodes:
            assert node.display_contains("149503 parts")
            assert node.display_contains("bin/7: 3")


@pytest.mark.slow
def test_table_runs_in_the_demo(app, simulated_time):
    output = output_of("demo", "--no-gui", "--port", 0, "--nodes", 3, "--seconds", 5, "--app", app)

    assert "150000 parts in 300 bins" in output
