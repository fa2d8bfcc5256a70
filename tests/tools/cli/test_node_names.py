"""Node names on a host: how they are given, and where they are shown."""

import pytest

from raftnow.client.config.cluster_config import BoardEntry, ClusterConfig, ClusterError
from raftnow.client.connection.link import Link
from raftnow.client.connection.tasks import complete
from raftnow.client.observer.state import observe
from raftnow.client.observer.state.model import Model
from raftnow.client.operations.naming import resolve_node
from raftnow.host_ui.presentation.player import Moment
from raftnow.host_ui.presentation.scene import scene_of
from raftnow.tools.admin import radio, status
from tests.support.cli import output_of
from tests.support.demo_cluster import DemoCluster

NAMES = ["house", "shed", "gate"]


@pytest.mark.costly
def test_status_radio_and_the_views_show_names():
    model = Model()
    with DemoCluster(3, names=NAMES) as demo:
        # The nodes stand in a row, so house and gate reach each other only through shed.
        demo.world.links.chain()
        demo.sleep(3)
        text = "\n".join(status.lines(status.collect(demo.cluster)))
        assert "house leads" in text
        assert "3 gate" in text
        assert "via shed" in text

        text = "\n".join(radio.lines(radio.listen(demo.cluster, 1.5)))
        assert "received by shed" in text
        assert "gate has no good link" in text
        assert "relayed through shed" in text

        with Link.to(demo.cluster, lambda received: observe.apply_frame(model, received)) as link:
            # Collect frames for two seconds, then build the scene that the viewer draws.
            complete(link.sleep(2))
            scene = scene_of(Moment(model, link.now_ms()))

    assert [node.title.split(" (")[0] for node in scene.nodes.values()] == NAMES
    assert scene.nodes[3].word.endswith("via shed")
    assert "shed is online" in [event.text for event in model.events]


def test_status_takes_the_name_of_a_dead_node_from_the_cluster_file():
    with DemoCluster(3, names=NAMES) as demo:
        demo.kill(3)
        text = "\n".join(status.lines(status.collect(demo.cluster, 1)))

        assert "gate, a voter, is unreachable" in text


def test_cluster_file_with_a_duplicate_name_is_rejected(tmp_path):
    boards = [BoardEntry(f"0123456789a{n}", "node", n, name="shed") for n in (1, 2)]
    ClusterConfig.create("garden", [1, 2], boards=boards).save(tmp_path / "cluster.toml")

    with pytest.raises(ClusterError, match="nodes 1 and 2 cannot both have the name 'shed'"):
        ClusterConfig.load(tmp_path / "cluster.toml")


def test_name_reported_by_a_node_overrides_an_outdated_cluster_file():
    with DemoCluster(3, names=["house", "shed"]) as demo:
        # Node 2 calls itself "shed", but the file gives that name to node 3.
        demo.cluster.boards[1].name = ""
        demo.cluster.boards[2].name = "shed"
        with demo.link() as link:
            assert complete(resolve_node(link, "shed")) == 2


@pytest.mark.parametrize("is_in_file", [True, False])
@pytest.mark.costly
def test_commands_take_a_name_wherever_they_take_an_id(tmp_path, is_in_file):
    """The names are awkward on purpose: one begins with the word "to", and one with a digit."""
    with DemoCluster(3, names=["house", "to-do", "2 gates"]) as demo:
        # Imitate the cluster file from the install page, which lists no boards.
        if not is_in_file:
            demo.cluster.boards = []
        demo.cluster.save(tmp_path / "cluster.toml")
        output_of("set", "x", "1", "--node", "to-do", on=demo)
        assert output_of("app", on=demo).splitlines()[1].startswith("to-do    no app")
        assert output_of("transfer-leader", "2 gates", on=demo) == "2 gates is the leader\n"
        assert demo.world.leader() == 3

        # A node that has a name can still be addressed by its id.
        output_of("transfer-leader", "node2", on=demo)
        assert demo.world.leader() == 2

        # Cuts the link from "to-do" to "2 gates". The second name spans two arguments.
        output_of("fault", "--yes", "cut", "to-do", "to", "2", "gates", "for", "1", "s", on=demo)
        demo.kill(1)
        demo.sleep(2)
        # No node is called "shed". The error lists the names that exist.
        for words in (
            ["get", "--node", "shed"],
            ["transfer-leader", "shed"],
            ["fault", "mute", "shed"],
        ):
            output = output_of(*words, on=demo, code=1)
            assert "'shed'" in output
            assert "to-do" in output

        # A dead node cannot tell its name, so the name must come from the file.
        if is_in_file:
            output_of("cluster", "remove", "--yes", "house", on=demo)
