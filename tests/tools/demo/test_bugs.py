"""The demo with a deliberately buggy node."""

from dataclasses import replace

import pytest

from raftnow.host_ui.client.connection.link import LinkError
from raftnow.tools.demo.bugs import BrokenDemo
from tests.support.harness.waiting import WAIT_S, wait_until

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("simulated_time")]


def test_cluster_is_restored_after_a_failed_attempt(tmp_path):
    """An attempt may abort while nodes are partitioned or powered off."""
    # Each attempt adds one item: the first adds None, and the second adds the leader that it finds.
    leaders = []

    def show(scene):
        """Abort the first attempt, and record the leader that the second attempt finds."""
        is_later_attempt = bool(leaders)
        if is_later_attempt:
            leaders.append(scene.link.wait_leader(WAIT_S))
            return

        leaders.append(None)
        scene.simulated.part([[node_id] for node_id in scene.nodes])
        scene.simulated.kill(1)
        scene.pause(1)
        raise LinkError("timed out after 5 s")

    demo = BrokenDemo("wrong-sum", file=tmp_path / "cluster.toml")
    demo.bug = replace(demo.bug, show=show)
    with demo:
        wait_until(lambda: len(leaders) > 1)

        leader_of_second_attempt = leaders[1]
        assert leader_of_second_attempt
        assert all(node.alive for node in demo.world.nodes.values())
