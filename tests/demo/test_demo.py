"""The demo, as other commands use it."""

import time

import pytest

from raftnow.host_ui.client.link import Link
from raftnow.host_ui.client.simulation_control import SimulationControl
from raftnow.host_ui.model.active_faults import active_faults
from raftnow.host_ui.model.watch import Watch
from raftnow.host_ui.web_ui.presenter import Presenter
from raftnow.tools.build import ROOT
from raftnow.tools.demo.browser_demo import run_scenario
from raftnow.tools.demo.demo import Demo
from raftnow.tools.demo.running_demo import DemoError, is_running
from raftnow.tools.sim.board.hardware import attach
from tests.harness.waiting import WAIT_S, wait_until
from tests.support.cli import output_of, run_cli

pytestmark = pytest.mark.usefixtures("simulated_time")


@pytest.fixture
def demo(tmp_path):
    app = {"app": b"from machine import Pin\nasync def main(c):\n  Pin(2, Pin.OUT).on()"}
    with Demo(3, app=app, file=tmp_path / "cluster.toml") as running:
        yield running


def test_action_is_not_lost_because_another_client_has_just_left(demo):
    with Link.to(demo.cluster) as link:
        link.wait_leader(WAIT_S)
        with Link.to(demo.cluster) as other:
            other.wait_leader(WAIT_S)
        SimulationControl(link).run_at(0.5)
        link.run(lambda: False, 0.2)  # Give the action 0.2 s to arrive.

        assert demo.live.speed == 0.5


@pytest.mark.parametrize(
    ("option", "command"),
    [
        ("--example=lamp", "set lamp false"),
        ("--example=pump", "status"),
        (f"--app={ROOT / 'examples' / 'pump.py'}", "status"),
    ],
)
def test_demo_suggests_a_command_that_suits_its_app(option, command, monkeypatch):
    monkeypatch.setattr("raftnow.tools.cli.view.show", lambda *_, **__: None)
    # Without a `raftnow` on the PATH, the suggestion must use `python -m raftnow`.
    monkeypatch.setenv("PATH", "")
    monkeypatch.setattr("sys.argv", ["raftnow/__main__.py"])

    command = "-m raftnow " + command
    assert f" {command}\n" in output_of("demo", "--plain", "--port=0", "--nodes=1", option)


def test_second_demo_needs_another_port_and_gets_its_own_cluster_file(demo):
    assert is_running(demo.cluster.path)
    with Demo(3, file=demo.cluster.path) as second:
        assert second.cluster.path.name == f"cluster-{second.cluster.port}.toml"
        assert is_running(second.cluster.path)
    assert is_running(demo.cluster.path)
    with pytest.raises(DemoError, match=f"port {demo.cluster.port} is in use"):
        Demo(3, port=demo.cluster.port, file=demo.cluster.path.with_name("other.toml"))

    demo.__exit__()  # Stop the first demo.
    assert not is_running(demo.cluster.path)


def test_cli_controls_power_even_if_all_nodes_are_off(demo):
    """`simulated.state.nodes` maps a node to its hardware parts, or to None while it is off."""
    with Link.to(demo.cluster) as link:
        simulated = SimulationControl(link)
        first = link.wait_leader(WAIT_S)
        assert "power" in output_of("fault", "kill", "leader", on=demo)
        assert link.run(lambda: simulated.state.nodes[first] is None, WAIT_S)
        assert link.wait_leader(WAIT_S, other_than=first) != first

        # Switch the other two nodes off as well. The command line can still start a node.
        for node in {1, 2, 3} - {first}:
            output_of("fault", "kill", str(node), on=demo)
        assert "powered on" in output_of("fault", "start", str(first), on=demo)
        assert link.run(lambda: simulated.state.nodes[first], WAIT_S)
        lit_lamp = {"kind": "lamp", "pin": 2, "name": "", "level": 1}
        assert simulated.state.nodes[first] == [lit_lamp]
        assert "already on" in output_of("fault", "start", str(first), on=demo)
        assert "there is no node 9" in output_of("fault", "kill", "9", on=demo, code=1)


def test_cli_does_not_claim_a_power_cut_if_its_request_was_lost(demo, monkeypatch):
    wait_until(lambda: demo.world.nodes[1].alive)
    monkeypatch.setattr("raftnow.tools.cli.faults.WAIT_S", 0.5)
    # The command finds a simulation to control, but its requests go nowhere.
    monkeypatch.setattr(SimulationControl, "__bool__", lambda _: True)
    monkeypatch.setattr(SimulationControl, "_act", lambda *words: None)

    assert "may or may not" in output_of("fault", "kill", "1", on=demo, code=1)


def test_heal_ends_the_faults_of_other_clients_and_their_views_show_that(demo):
    with Watch(demo.cluster) as watching:
        link = watching.link
        model = watching.live.model
        presenter = Presenter(link, watching.live, run_scenario)

        def wait(condition):
            def holds_after_a_refresh():
                watching.poll()
                presenter.view_state()
                return condition()

            wait_until(holds_after_a_refresh)

        # `followers()` includes the leader.
        wait(lambda: len(model.followers()) == 3)
        # Cause two faults: cut node 1 off, and have this viewer mute node 2.
        SimulationControl(link).part([[1], [2, 3]])
        presenter.execute("fault", "mute 2 1%")
        wait(lambda: model.followers() == [2, 3] and active_faults(model, link.now_ms()))

        # The last check asks which faults are active at `before_heal_ms`. If it used the current
        # time, an expired mute would look like a healed one.
        before_heal_ms = link.now_ms()
        # The command line is another client. Its `heal` must end both faults in this viewer too.
        output_of("fault", "heal", on=demo)
        wait(lambda: len(model.followers()) == 3 and not active_faults(model, before_heal_ms))


def test_fan_of_the_tutorial_has_no_sliders(tmp_path):
    with Demo(3, names=["east", "west", "fan"], file=tmp_path / "cluster.toml") as demo:
        attach(ROOT / "examples" / "host" / "weather_hardware.py", demo.world.nodes.values())
        sliders_per_node = [len(node.circuit.controls) for node in demo.world.nodes.values()]
        assert sliders_per_node == [2, 2, 0]


def test_page_reports_a_rejected_fault(demo):
    with Watch(demo.cluster) as watching:
        link = watching.link
        presenter = Presenter(link, watching.live, run_scenario)
        link.wait_leader(WAIT_S)
        presenter.execute("fault", "transfer 9")

        assert link.run(link.client.finished, WAIT_S)
        [(severity, _)] = presenter.view_state()["notices"]
        assert severity in ("bad", "warn")


@pytest.mark.parametrize(("alive_count", "prefix"), [(3, "all nodes"), (2, "nodes 1, 2")])
def test_identical_output_is_merged(demo, alive_count, prefix):
    """A line that several nodes print is shown once, with a `prefix` that names them all."""
    wait_until(lambda: len(demo.world.alive()) == 3)
    for node in demo.world.alive()[alive_count:]:
        # The node dies before the host has received a frame from it.
        node.kill()
    with Watch(demo.cluster, with_output=True) as watching:

        def poll():
            time.sleep(0.01)
            watching.poll()

        watching.poll()
        wait_until(lambda: len(watching.link.client.nodes) == alive_count, step=poll)

        # Every live node prints the same five lines: a greeting, and four lines about a NameError.
        demo.world.own_app = {"app": b"print('hello')\nx = nix"}
        wait_until(lambda: watching.live.output.count >= 5, step=poll)
        shown = [event.text for event in watching.live.model.events if event.kind == "note"]

    assert [line.partition(f"  {prefix}: ")[2] for line in shown[:5]] == [
        "hello",
        "Traceback (most recent call last):",
        '  File "app.py", line 2',
        "NameError: name 'nix' is not defined",
        "app.py line 2: NameError: name 'nix' is not defined",
    ]


def test_simulation_controls_require_the_secret(demo):
    with Link.to(demo.cluster) as link:
        link.wait_leader(WAIT_S)
        boots = [node.boots for node in demo.world.nodes.values()]
    with Link("127.0.0.1", demo.cluster.port, "demo", bytes(32)) as intruder:
        simulated = SimulationControl(intruder)
        intruder.run(lambda: intruder.client.subscription.denied, WAIT_S)
        simulated.kill(1)

        assert intruder.client.subscription.state is None

    # The intruder's request had no effect: every node is on, and none has restarted.
    # (The `parts` of a node are None while it is off.)
    with Link.to(demo.cluster) as link:
        assert link.run(lambda: link.client.subscription.state, WAIT_S)
        assert all(parts is not None for parts in link.client.subscription.state.nodes.values())
    assert [node.boots for node in demo.world.nodes.values()] == boots


@pytest.mark.slow
def test_client_waits_while_simulated_time_is_stopped(demo):
    """In slow motion or while the nodes are paused, a client must not report them as silent."""
    with Link.to(demo.cluster) as link:
        simulated = SimulationControl(link)
        client = link.client
        leader = link.wait_leader(WAIT_S)
        simulated.run_at(0)
        assert link.run(lambda: simulated.state.speed == 0, WAIT_S)

        # Three real seconds pass. The client's clock stands still, so nothing times out.
        link.poll()
        since_ms = link.now_ms()
        command = client.set(None, 0, 7, since_ms)
        end = time.monotonic() + 3
        while time.monotonic() < end:
            link.poll()
            time.sleep(0.02)
        assert link.now_ms() - since_ms < 100
        assert not command.finished
        assert link.leader() == leader

        # The simulation resumes in slow motion, and the waiting command commits.
        simulated.run_at(0.2)
        assert link.run(lambda: command.finished, 2)
        assert command.state == "committed"
        assert not client.codec.drops["tag"]  # No frame has failed authentication.
        assert link.leader() == leader


@pytest.mark.slow
def test_app_is_deployed_by_radio_and_a_faulty_one_is_rolled_back(demo, tmp_path):
    lamp = tmp_path / "lamp.py"
    bad = tmp_path / "bad.py"
    lamp.write_text("from machine import Pin\nasync def main(c):\n  Pin(4, Pin.OUT).on()\n")
    bad.write_text("async def main(cluster):\n  nix\n")
    assert "node 3  lamp.py" in output_of("app", "push", str(lamp), on=demo)

    with Link.to(demo.cluster) as link:
        assert link.run(lambda: link.client.subscription.state, WAIT_S)
        lit = [{"kind": "lamp", "pin": 4, "name": "", "level": 1}]
        assert link.client.subscription.state.nodes == {1: lit, 2: lit, 3: lit}
    # The faulty app fails, so the nodes go back to lamp.py.
    assert "bad.py line 2: NameError" in output_of("app", "push", bad, on=demo, code=1)
    assert "node 3  lamp.py" in output_of("app", on=demo)


@pytest.mark.slow
def test_partition_with_a_dead_node_reports_each_node(demo):
    with Link.to(demo.cluster) as link:
        simulated = SimulationControl(link)
        assert link.run(lambda: simulated and len(link.client.nodes) == 3, WAIT_S)

        simulated.kill(3)
        # A node's entry is None while its power is off.
        assert link.run(lambda: simulated.state.nodes[3] is None, WAIT_S)

    output = output_of("fault", "partition", "1", "/", "2", "3", on=demo, code=1)
    assert output.splitlines() == [
        "node 1: done",
        "node 2: done",
        "node 3: no answer within 5 s, so the fault is not in effect on this node",
    ]


@pytest.mark.slow
def test_a_push_over_a_faulty_app_prints_the_error_of_the_new_one(demo, tmp_path):
    demo.world.own_app = {"old": b"async def main(cluster):\n  old_name\n"}
    new = tmp_path / "new.py"
    new.write_text("async def main(cluster):\n  new_name\n")

    done = run_cli("app", "push", new, on=demo)

    assert done.exit_code == 1
    assert "went back" in done.output
    assert "new.py line 2: NameError" in done.output
    assert "old_name" not in done.output
