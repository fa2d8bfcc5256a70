"""How the commands and the topology view treat nodes that are out of range."""

from functools import partial
from types import SimpleNamespace

import pytest

from raftnow.client.connection.tasks import complete
from raftnow.client.observer.timeline.marks import Mark
from raftnow.client.observer.timeline.watch import Watch
from raftnow.firmware.node import neighbours
from raftnow.host_ui.presentation.cards import GONE
from raftnow.host_ui.presentation.player import Moment
from raftnow.host_ui.presentation.scene import scene_of
from raftnow.tools.admin import radio, status
from raftnow.tools.flasher import BoardError
from raftnow.tools.flasher.commands import update
from raftnow.tools.sim.scenario.recorder import Recorder
from tests.support.cli import output_of, run_cli
from tests.support.demo_cluster import DemoCluster
from tests.support.worlds import led_by


@pytest.mark.costly
def test_status_and_radio_name_the_relay_node():
    with DemoCluster(nodes=3) as demo, demo.link() as link:
        demo.world.links.cut_link(1, 3)
        assert complete(
            link.until(lambda: demo.world.relays() and demo.world.nodes[3].raft.leader, 10)
        )

        report = radio.listen(demo.cluster, 1.2)
        (row,) = [line for line in status.lines(status.collect(demo.cluster)) if "via" in line]

    assert row.split()[0] == "3"
    assert "via node 2" in row
    assert "dBm" not in row
    direct_links = sorted((sender, receiver) for sender, receiver, *_ in report["links"])
    assert direct_links == [(1, 2), (2, 1), (2, 3), (3, 2)]
    assert "node 3 has no good link to the leader, and is relayed through node 2" in radio.lines(
        report
    )


@pytest.mark.parametrize(
    "nodes, cut_links, fault_tolerance, needed",
    [
        (3, [(1, 3)], 0, "node 2"),  # Node 2 relays for node 3.
        (3, [(2, 3)], 0, "node 1"),  # Only the leader hears both of the others.
        (5, [(1, 5), (2, 5), (3, 5)], 1, "node 1, node 4"),
        (5, [(1, 5)], 2, None),
    ],
)
@pytest.mark.costly
def test_status_does_not_count_on_a_voter_that_a_failure_would_cut_off(
    nodes, cut_links, fault_tolerance, needed
):
    with DemoCluster(nodes=nodes) as demo:
        for pair in cut_links:
            demo.world.links.cut_link(*pair)
        demo.sleep(2)
        summary = status.collect(demo.cluster)

    assert summary["fault_tolerance"] == fault_tolerance
    explanations = [line for line in status.lines(summary) if line.startswith("without ")]
    expected = f"without {needed}, no voter is known to have a majority in its range"
    assert explanations == ([expected] if needed else [])


@pytest.mark.costly
def test_radio_measures_for_longer_than_a_node_counts_unasked(monkeypatch):
    monkeypatch.setattr(neighbours, "LISTEN_MS", 2000)
    with DemoCluster(nodes=2) as demo:
        report = radio.listen(demo.cluster, 5)

    assert [loss for *_, loss in report["links"]] == pytest.approx([0, 0], abs=0.05)


@pytest.mark.costly
def test_node_outside_the_range_of_the_collector_is_not_reported_as_silent():
    with DemoCluster(nodes=3) as demo:
        demo.live.radio.unheard.add(3)
        summary = status.collect(demo.cluster, 1)
        (advice,) = radio.listen(demo.cluster, 2)["advice"]

    assert advice.startswith("node 3 reaches the others, but is out of this host's range")
    assert summary["voters_reachable"] == 3
    assert summary["fault_tolerance"] == 0
    problems = [problem["message"] for problem in summary["problems"]]
    assert problems == ["node 3 is reachable from the leader, but is out of this host's range"]


def boards_of(demo, *nodes):
    """Return the boards of `nodes`, as targets of an update."""

    def install(node):
        demo.world.reset(node)
        return node

    return [SimpleNamespace(node=node, install=partial(install, node)) for node in nodes]


@pytest.mark.costly
@pytest.mark.parametrize("plugged", [[2], [1], [3], [3, 2, 1]])
def test_update_counts_on_a_voter_that_only_the_leader_hears(plugged):
    with DemoCluster(nodes=3) as demo, demo.link() as link:
        demo.live.radio.unheard.add(3)

        update.update_one_by_one(link, boards_of(demo, *plugged), lambda text: None)

        assert [node.id for node in demo.nodes.values() if node.boots == 2] == sorted(plugged)
        assert link.leader() in (1, 2)


@pytest.mark.costly
def test_update_does_not_count_on_a_distant_voter_that_is_off():
    with DemoCluster(nodes=3) as demo, demo.link() as link:
        demo.live.radio.unheard.add(3)
        demo.kill(3)

        with pytest.raises(BoardError, match="node 3 is unreachable"):
            update.update_one_by_one(link, boards_of(demo, 2), lambda text: None)


@pytest.mark.costly
@pytest.mark.parametrize("command", ["logs 3", "restart 3", "cluster repair 3 --yes"])
def test_command_for_one_node_tells_a_distant_node_from_a_dead_one(command):
    with DemoCluster(nodes=3) as demo:
        demo.live.radio.unheard.add(3)
        while_on = output_of(*command.split(), on=demo, code=1)
        demo.kill(3)
        while_off = output_of(*command.split(), on=demo, code=1)

    assert "node 3 reaches the others, but is out of this host's range" in while_on
    assert "node 3 does not answer" in while_off


@pytest.mark.costly
def test_topology_view_crosses_out_a_silent_node_only_if_the_leader_misses_it_too():
    with DemoCluster(nodes=4) as demo, Watch(demo.cluster) as watching:

        def nodes_after(seconds):
            """Watch for `seconds`, and return the nodes as the topology view shows them."""
            for _ in range(20 * seconds):
                demo.sleep(0.05)
                watching.poll()
            return scene_of(Moment(watching.live.model, demo.world.now_ms)).nodes

        nodes_after(1)  # Let the host see all four nodes first.
        # The host stops hearing nodes 3 and 4, but only node 4 is really off.
        demo.live.radio.unheard.add(3)
        demo.world.nodes[4].kill()
        # The view learns from the leader's neighbour table which nodes the leader hears. Wait for
        # three updates of that table, because the first may still list node 4.
        nodes = nodes_after(7)
        assert nodes[3].style != GONE
        assert nodes[3].word == "far from host"
        assert nodes[4].style == GONE

        # The host still cannot hear node 3, so the view relies on the leader's reports about that
        # node.
        demo.world.restart(4)
        demo.world.nodes[3].kill()
        assert nodes_after(5)[3].style == GONE

        demo.world.restart(3)
        assert nodes_after(5)[3].style != GONE

        demo.world.nodes[1].kill()
        demo.world.nodes[3].kill()
        assert nodes_after(6)[3].style == GONE, "there is no leader to confirm it"


@pytest.mark.parametrize("option", ["--chain", "--cut 1-3", "--cut a-b-c --nodes a-b,b,c"])
@pytest.mark.costly(fast_cases=1)
def test_demo_can_put_a_node_out_of_the_leaders_range(option, monkeypatch):
    demo = DemoCluster(nodes=3)
    monkeypatch.setattr("raftnow.tools.demo.demo.Demo", lambda **options: demo)
    monkeypatch.setattr("raftnow.tools.cli.demo.show", lambda *_, **__: demo.sleep(2))

    done = run_cli("demo", "--no-gui", "--nodes", "3", *option.split())

    assert done.exit_code == 0
    assert demo.world.relays() == {3: 2}, "node 3 is relayed through node 2"


def test_topology_view_shows_each_hop():
    world = led_by(1, 3)
    model = Recorder(world).live.model
    world.links.chain()
    world.run(1500)
    assert scene_of(Moment(model, world.now_ms)).nodes[3].word == "follower via node 2"

    def hops(src, dst):
        mark = Mark(1, 0, src, dst, seq=1, term=1, size=40)
        scenes = [scene_of(Moment(model, world.now_ms, [(mark, at)])) for at in (0.25, 0.75)]
        return [[(flight.src, flight.dst) for flight in scene.flights] for scene in scenes]

    # The leader broadcasts an entry, and node 3 acknowledges it.
    assert hops(1, None) == [[(1, 2)], [(1, 2), (2, 3)]]
    assert hops(3, 1) == [[(3, 2)], [(2, 1)]]

    # Once node 3 has a direct link again, the marks are no longer split into hops.
    world.links.heal()
    world.run(9000)
    assert hops(3, 1) == [[(3, 1)], [(3, 1)]]


@pytest.mark.costly
def test_topology_view_names_a_distant_leader_while_it_has_followers():
    with DemoCluster(nodes=3) as demo, Watch(demo.cluster) as watching:

        def scenes_during(seconds):
            for _ in range(10 * seconds):
                demo.sleep(0.1)
                watching.poll()
                yield scene_of(Moment(watching.live.model, watching.live.last_ms))

        demo.live.radio.unheard.add(1)
        while_on = list(scenes_during(5))[25:]
        demo.kill(1, 2)
        *_, while_off = scenes_during(2)

    assert {scene.headline for scene in while_on} == {"Node 1 leads"}
    assert {scene.nodes[1].word for scene in while_on} == {"far from host"}
    assert {scene.heard_count for scene in while_on} == {2}
    assert watching.live.model.commit_index == demo.nodes[3].raft.commit_index
    assert while_off.headline != "Node 1 leads"
    assert while_off.nodes[1].word != "far from host"
