"""Three virtual boards in a row (docs/how-to/links-and-range.md)."""

import pytest

from tests.rigs.virtual.cluster import COLLECTOR, VirtualCluster
from tests.support.cli import output_of, run_cli
from tests.support.harness.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards")]

APP = """
import asyncio
async def main(cluster):
    while True:
        try:
            await cluster.set("far", 1)
        except Exception:
            await asyncio.sleep(0.1)
        else:
            print("WROTE")
            return
"""


def test_far_board_joins_receives_an_app_and_writes(tmp_path):
    """Node 1 is the only voter, so it leads. Node 3 is in range of nothing but node 2."""
    (tmp_path / "far.py").write_text(APP)
    groups = [[COLLECTOR, "node1", "node2"], ["node2", "node3"]]
    with VirtualCluster("test-relay", nodes=3, voters=1, groups=groups) as site:
        wait_until(lambda: "via node 2" in run_cli("status", on=site).output)
        output_of("app", "push", tmp_path / "far.py", on=site)
        site.boards.wait_for("node3", "WROTE")
