"""The sump monitor that docs/how-to/existing-project.md links to."""

import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftnow.testing import Simulation

APP = Path(__file__).parent / "sump"
pytestmark = pytest.mark.costly


def test_a_lower_level_sends_one_alert(app=APP):
    sent = []

    def post(url, data, timeout):
        sent.append(data)
        return SimpleNamespace(status_code=200, close=lambda: None)

    with Simulation(
        app, hardware=lambda board: board.modules.update({"requests.post": post})
    ) as sim:
        sim.set("setting/level", 0.3)
        sim.run(seconds=8)
        assert sent == ["the sump is full"]


def test_a_dead_server_does_not_cost_the_lock(app=APP):
    with Simulation(app) as sim:  # a LockLost would fail the test
        sim.server_off("192.168.1.5")
        sim.set("setting/level", 0.3)
        sim.run_until(
            lambda: any("ETIMEDOUT" in str(n.console_lines) for n in sim.nodes), timeout=15
        )


@pytest.mark.slow
@pytest.mark.parametrize(
    "test, bug",
    [
        (test_a_lower_level_sends_one_alert, ('lock("sump")', "lock(cluster.node.name)")),
        (
            test_a_dead_server_does_not_cost_the_lock,
            ('sent:", error)', 'sent:", error); import time; time.sleep_us(4_000_000)'),
        ),
    ],
    ids=["no common lock", "blocking"],
)
def test_each_test_fails_for_a_broken_app(test, bug, tmp_path):
    app = shutil.copytree(APP, tmp_path / "sump")
    (app / "sump.py").write_text((APP / "sump.py").read_text().replace(*bug))

    with pytest.raises(AssertionError):
        test(app)
