"""The demo's examples, and the output of its apps."""

from raftnow.host_ui.model.examples import EXAMPLES, FIRST, NO_APP
from raftnow.tools.demo.demo import Demo
from tests.support.demo_cluster import DemoCluster
from tests.viewer.test_topology import written
from tests.viewer.test_viewer import column, open_window  # noqa: F401


def test_a_click_starts_an_example_and_its_output_appears(open_window, qtbot, tmp_path):  # noqa: F811
    demo = Demo(3, file=tmp_path / "cluster.toml")
    demo.live.run_example(FIRST)
    with demo:
        window = open_window(demo.cluster.port, demo.cluster.secret, offers_examples=True)
        examples = window.examples
        qtbot.waitUntil(lambda: column(window, 2) == {"lamp": "true"})
        qtbot.waitUntil(lambda: {"lamp", "button"} <= {one[0] for one in written(window.topology)})
        qtbot.waitUntil(examples.choices[FIRST].isChecked)
        window.faults.inject("kill 1")
        qtbot.waitUntil(lambda: not demo.world.nodes[1].alive)
        window.faults.inject("start 1")
        qtbot.waitUntil(lambda: "has restarted" in window.output.toPlainText())
        assert not window.output.isVisible(), "it would take the place of the events"
        examples.choices[NO_APP].trigger()
        qtbot.waitUntil(lambda: column(window, 2) == dict.fromkeys("01234", "0"))
        examples.choices["standby"].trigger()
        qtbot.waitUntil(lambda: "measuring" in window.output.toPlainText())
        qtbot.waitUntil(lambda: examples.hint.text() == EXAMPLES["standby"].hint)
        assert window.output.isVisible()
        assert [name for name, one in examples.choices.items() if one.isChecked()] == ["standby"]


def test_output_and_app_errors_of_real_boards_are_shown(open_window, qtbot):  # noqa: F811
    with DemoCluster(2, names=["fan", "shed"]) as cluster:
        window = open_window(cluster.port, cluster.secret)
        cluster.world.own_app = {"app": b"async def main(c):\n  print(1 // (2 - c.node.id))"}
        qtbot.waitUntil(lambda: "fan: 1" in window.output.toPlainText())
        qtbot.waitUntil(lambda: 'shed:   File "app.py", line 2' in window.output.toPlainText())
        qtbot.waitUntil(lambda: "shed: app.py line 2: Zero" in window.error_banner.label.text())
        assert [one[0] for one in written(window.topology)].count("⚠ app error") == 1
