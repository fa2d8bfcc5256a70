"""The demo, as other commands use it."""

import time

import pytest

from raftnow.client.connection.link import Link
from raftnow.client.connection.tasks import complete
from raftnow.client.observer.timeline.watch import Watch
from raftnow.client.operations.simulation_control import SimulationControl
from raftnow.client.paths import ROOT
from raftnow.client.protocol.simulated import Part
from raftnow.client.running_demo import DemoError, is_running
from raftnow.firmware.store.kvstore import delete_command
from raftnow.tools.board_sim.hardware import attach
from raftnow.tools.demo.demo import Demo
from tests.support.cli import output_of, run_cli
from tests.support.harness.waiting import WAIT_S, wait_until

pytestmark = pytest.mark.usefixtures("simulated_time")


@pytest.fixture
def demo(tmp_path):
    app = {"app": b"from machine import Pin\nasync def main(c):\n  Pin(2, Pin.OUT).on()"}
    with Demo(3, app=app, file=tmp_path / "cluster.toml") as running:
        yield running


def test_action_is_not_lost_because_another_client_has_just_left(demo):
    with Link.to(demo.cluster) as link:
        complete(link.wait_leader(WAIT_S))
        with Link.to(demo.cluster) as other:
            complete(other.wait_leader(WAIT_S))
        SimulationControl(link).kill(2)
        complete(link.sleep(0.2))  # Give the action 0.2 s to arrive.

        assert not demo.world.nodes[2].has_power


def test_advice_for_silent_nodes_suits_a_simulation(demo):
    with Link.to(demo.cluster) as link:
        complete(link.wait_leader(WAIT_S))

        assert "a loop without await" in link.diagnostics.advice_without_nodes()


@pytest.mark.parametrize(
    ("option", "command"),
    [
        ("--example=lamp", "set lamp false"),
        ("--example=pump", "status"),
        (f"--app={ROOT / 'examples' / 'pump.py'}", "status"),
    ],
)
def test_demo_suggests_a_command_that_suits_its_app(option, command, monkeypatch):
    monkeypatch.setattr("raftnow.tools.cli.demo.show", lambda *_, **__: None)
    # Without a `raftnow` on the PATH, the suggestion must use `python -m raftnow`.
    monkeypatch.setenv("PATH", "")
    monkeypatch.setattr("sys.argv", ["raftnow/__main__.py"])

    command = "-m raftnow " + command
    assert f" {command}\n" in output_of("demo", "--no-gui", "--port=0", "--nodes=1", option)


@pytest.mark.parametrize(
    "statement, code", [("1 / 0", 1), ("raise raftnow.Unavailable('no quorum')", 0), ("pass", 0)]
)
def test_demo_without_a_window_fails_if_its_app_has_crashed(app_file, monkeypatch, statement, code):
    monkeypatch.setattr(Demo, "__enter__", lambda demo: demo.world.run(1000))
    monkeypatch.setattr(Demo, "__exit__", lambda demo, *_: demo.close())
    monkeypatch.setattr("raftnow.tools.cli.demo.show", lambda *_, **__: None)
    app = app_file(f"import raftnow\nasync def main(cluster):\n    {statement}\n")

    output = output_of("demo", "--no-gui", "--port=0", "--nodes=1", f"--app={app}", code=code)

    assert ("the app has failed" in output) == bool(code)


@pytest.mark.parametrize("chip, warns", [("ESP32", True), ("ESP32-S3", False)])
def test_forecast_of_the_demo_is_for_the_chip_of_its_hardware(app_file, monkeypatch, chip, warns):
    monkeypatch.setattr("raftnow.tools.cli.demo.show", lambda *_, **__: None)
    app = app_file("import ssl\nasync def main(cluster):\n    pass\n")
    hardware = app_file(f"def attach(board):\n    board.set_chip({chip!r})\n", "hardware.py")

    output = output_of("demo", "--no-gui", "--port=0", f"--app={app}", f"--hardware={hardware}")

    assert ("too little memory for TLS" in output) == warns


def test_second_demo_needs_another_port_and_gets_its_own_cluster_file(demo):
    assert is_running(demo.cluster.path)
    with Demo(3, file=demo.cluster.path) as second:
        assert second.cluster.path.name == f"cluster-{second.cluster.collector_port}.toml"
        assert is_running(second.cluster.path)
    assert is_running(demo.cluster.path)
    with pytest.raises(DemoError, match=f"port {demo.cluster.collector_port} is in use"):
        Demo(3, port=demo.cluster.collector_port, file=demo.cluster.path.with_name("other.toml"))

    demo.__exit__()  # Stop the first demo.
    assert not is_running(demo.cluster.path)


def test_cli_controls_power_even_if_all_nodes_are_off(demo):
    with Link.to(demo.cluster) as link:
        simulated = SimulationControl(link)
        first = complete(link.wait_leader(WAIT_S))
        assert "power" in output_of("fault", "kill", "leader", on=demo)
        assert complete(link.until(lambda: not simulated.state.power[first], WAIT_S))
        assert complete(link.wait_leader(WAIT_S, other_than=first)) != first

        # Switch the other two nodes off as well. The command line can still start a node.
        for node in {1, 2, 3} - {first}:
            output_of("fault", "kill", str(node), on=demo)
        assert "powered on" in output_of("fault", "start", str(first), on=demo)
        assert complete(link.until(lambda: simulated.state.power[first], WAIT_S))
        assert "already on" in output_of("fault", "start", str(first), on=demo)
        assert "there is no node 9" in output_of("fault", "kill", "9", on=demo, code=1)


def test_node_is_started_by_its_name_although_no_node_can_tell_that(tmp_path):
    with Demo(1, file=tmp_path / "cluster.toml", names=["shed"]) as demo:
        output_of("fault", "kill", "shed", on=demo)

        assert "shed" in output_of("fault", "start", "barn", on=demo, code=1)
        assert "powered on" in output_of("fault", "start", "shed", on=demo)


def test_cli_does_not_claim_a_power_cut_if_its_request_was_lost(demo, monkeypatch):
    wait_until(lambda: demo.world.nodes[1].alive)
    monkeypatch.setattr("raftnow.tools.cli.faults.WAIT_S", 0.5)
    # The command finds a simulation to control, but its requests go nowhere.
    monkeypatch.setattr(SimulationControl, "__bool__", lambda _: True)
    monkeypatch.setattr(SimulationControl, "_act", lambda *words: None)

    assert "may or may not" in output_of("fault", "kill", "1", on=demo, code=1)


def test_heal_also_ends_a_partition_of_the_simulated_radio(demo):
    with Watch(demo.cluster) as watching:
        model = watching.live.model

        def poll():
            time.sleep(0.02)
            watching.poll()

        def wait_for_followers(nodes):
            wait_until(lambda: model.followers() == nodes, step=poll)

        # `followers()` includes the leader.
        wait_for_followers([1, 2, 3])
        SimulationControl(watching.link).part([[1], [2, 3]])
        wait_for_followers([2, 3])

        output_of("fault", "heal", on=demo)
        wait_for_followers([1, 2, 3])


def test_fan_of_the_tutorial_has_no_sliders(tmp_path):
    with Demo(3, names=["east", "west", "fan"], file=tmp_path / "cluster.toml") as demo:
        attach(ROOT / "examples" / "host" / "weather_hardware.py", demo.world.nodes.values())
        sliders_per_node = [len(node.circuit.controls) for node in demo.world.nodes.values()]
        assert sliders_per_node == [2, 2, 0]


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

    assert [line.partition(f"{prefix}: ")[2] for line in shown[:5]] == [
        "hello",
        "Traceback (most recent call last):",
        '  File "app.py", line 2',
        "NameError: name 'nix' is not defined",
        "app.py line 2: NameError: name 'nix' is not defined",
    ]


def test_simulation_controls_require_the_secret(demo):
    with Link.to(demo.cluster) as link:
        complete(link.wait_leader(WAIT_S))
        boots = [node.boots for node in demo.world.nodes.values()]
    with Link("127.0.0.1", demo.cluster.collector_port, "demo", bytes(32)) as intruder:
        simulated = SimulationControl(intruder)
        complete(intruder.until(lambda: intruder.client.subscription.denied, WAIT_S))
        simulated.kill(1)

        assert intruder.client.subscription.state is None

    # The intruder's request had no effect: every node is on, and none has restarted.
    with Link.to(demo.cluster) as link:
        assert complete(link.until(lambda: link.client.subscription.state, WAIT_S))
        assert all(link.client.subscription.state.power.values())
    assert [node.boots for node in demo.world.nodes.values()] == boots


@pytest.mark.slow
def test_app_is_deployed_by_radio_and_a_faulty_one_is_rolled_back(demo, tmp_path):
    lamp = tmp_path / "lamp.py"
    bad = tmp_path / "bad.py"
    lamp.write_text("from machine import Pin\nasync def main(c):\n  Pin(4, Pin.OUT).on()\n")
    bad.write_text("async def main(cluster):\n  1 / 0\n")
    assert "node 3  lamp.py" in output_of("app", "push", str(lamp), on=demo)

    lit = [Part("lamp", 4, level=1)]
    assert [node.parts() for node in demo.world.nodes.values()] == [lit] * 3

    # The faulty app fails, so the nodes go back to lamp.py.
    assert "bad.py line 2: ZeroDivisionError" in output_of("app", "push", bad, on=demo, code=1)
    assert "node 3  lamp.py" in output_of("app", on=demo)


@pytest.mark.slow
def test_partition_with_a_dead_node_reports_each_node(demo):
    with Link.to(demo.cluster) as link:
        simulated = SimulationControl(link)
        assert complete(link.until(lambda: simulated and len(link.client.nodes) == 3, WAIT_S))

        simulated.kill(3)
        assert complete(link.until(lambda: not simulated.state.power[3], WAIT_S))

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
    new.write_text("async def main(cluster):\n  1 / 0\n")

    done = run_cli("app", "push", new, on=demo)

    assert done.exit_code == 1
    assert "went back" in done.output
    assert "new.py line 2: ZeroDivisionError" in done.output
    assert "old_name" not in done.output


def test_opening_the_sessions_commits_nothing_beside_an_apps_first_write(tmp_path):
    app = {"app": b"async def main(cluster):\n    await cluster.set('here', True)\n"}
    demo = Demo(3, seed=1, app=app, file=tmp_path / "cluster.toml", awaits_client=True)
    demo.world.run(3000)
    log = demo.world.alive()[0].raft.log
    commands = [bytes(log.entry(index)[2]) for index in range(1, log.last_index + 1)]
    demo.close()

    assert sum(b"here" in command for command in commands) == 3
    assert not any(command.endswith(delete_command("-")) for command in commands)
