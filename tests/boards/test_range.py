"""How `status`, `radio` and the topology view show nodes that are out of range."""

from raftnow.host_ui.model.events import Mark
from raftnow.host_ui.model.scene import SceneBuilder, routed
from raftnow.raft.message import ACK, APPEND
from raftnow.tools.boards import radio, status
from raftnow.tools.sim.recorder import Recorder
from tests.demo_cluster import DemoCluster
from tests.sim.test_relay import led_by


def test_status_and_radio_name_the_relay_node():
    with DemoCluster(nodes=3) as demo, demo.link() as link:
        demo.world.cut_link(1, 3)
        assert link.run(lambda: demo.world.relays() and demo.world.nodes[3].raft.leader, 10)
        found = radio.listen(demo.cluster, 1.2)
        (row,) = [line for line in status.lines(status.collect(demo.cluster)) if "via" in line]
    assert row.split()[0] == "3" and "via node 2" in row and "dBm" not in row
    assert sorted(link[:2] for link in found["links"]) == [(1, 2), (2, 1), (2, 3), (3, 2)]
    assert "node 3 has no good link to the leader, and is served via node 2" in radio.lines(found)


def test_node_that_only_the_collector_cannot_receive_is_not_silent():
    with DemoCluster(nodes=3) as demo:
        receive = demo.world.on_transmit
        demo.world.on_transmit = lambda node, frame: node.id == 3 or receive(node, frame)
        found = status.collect(demo.cluster, 1)
    assert found["voters_reachable"] == 3 and found["may_fail"] == 1
    problems = [problem["what"] for problem in found["problems"]]
    assert problems == ["node 3 works, but is out of the collector's range"]


def test_topology_view_shows_each_hop():
    world = led_by(1, 3)
    model = Recorder(world).live.model
    world.row()
    world.run(1500)
    assert SceneBuilder().show(model, world.now_ms).nodes[3].word == "follower via node 2"
    marks = [Mark(0, APPEND, 1, None, 1, 1, True, False), Mark(0, ACK, 3, 1, 1, 1, True, False)]
    hops = [(mark.src, mark.dst) for mark in routed(marks, model)]
    assert hops == [(1, 2), (2, 3), (3, 2), (2, 1)]
    world.heal()
    world.run(9000)
    assert list(routed(marks, model)) == marks
