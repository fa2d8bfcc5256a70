"""What the demo page is sent, without a browser."""

import json
import time

import pytest

from raftnow.host_ui.model.presentation import style
from raftnow.tools.build import ROOT
from raftnow.tools.demo.browser_demo import REFRESH_S, BrowserDemo
from tests.support.harness.waiting import wait_until


@pytest.fixture
def demo(simulated_time):
    return BrowserDemo()


def view_state_when(demo, predicate):
    """Return the first view state that satisfies `predicate`."""
    found = []

    def look():
        time.sleep(2 * REFRESH_S)
        found[:] = [json.loads(demo.step())]
        return predicate(found[0])

    wait_until(look)
    return found[0]


def test_valid_write_is_applied_and_an_invalid_one_is_explained(demo):
    view_state_when(demo, lambda view_state: view_state["keys"])

    demo.execute('["set", "2", "34"]')
    view_state = view_state_when(demo, lambda view_state: ["2", "34"] in view_state["keys"])
    assert view_state["logs"]["indexes"][0] == 1, "the log is shown from its first entry"

    demo.execute('["delete", "4"]')
    view_state_when(demo, lambda view_state: len(view_state["keys"]) == 4)

    demo.execute('["set", "2", "many"]')
    view_state_when(demo, lambda view_state: "a number" in str(view_state["notices"]))


@pytest.mark.costly
def test_output_and_app_errors_are_shown(demo):
    view_state_when(demo, lambda view_state: view_state["keys"])

    # The app divides by zero only on node 2.
    demo.execute(json.dumps(["run", "", "async def main(c):\n  1 / (2 - c.node.id)"]))

    view_state = view_state_when(demo, lambda view_state: view_state["printed"])
    assert "node 2: Traceback" in view_state["printed"][0]
    assert [node["node_id"] for node in view_state["nodes"] if node["app_error"]] == [2]


def test_palette_matches_the_viewer():
    palette = ROOT / "host_ui" / "web_ui" / "palette.css"
    assert palette.read_text() == style.css(), "run 'make regen'"
