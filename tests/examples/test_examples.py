"""The example apps, tested as users test theirs. Virtual boards run them on MicroPython."""

from contextlib import contextmanager
from pathlib import Path
from random import Random
from unittest.mock import Mock

import pytest

from raftnow.firmware.apps.run import BLOCKED_MS
from raftnow.testing import AppDisabled, Simulation

EXAMPLES = Path(__file__).parents[2] / "examples"
BUTTON = 0
LAMP = 2
BUZZER = 4
PUMP = 4
THERMOMETER = 4
PIXELS = 5
KNOB = 34


@contextmanager
def start_example(name, **options):
    """Simulate the example `name`. Provide the simulation 0.5 s after a leader is elected."""
    with Simulation(EXAMPLES / (name + ".py"), **options) as sim:
        sim.run_until(lambda: sim.leader)
        sim.run(0.5)
        yield sim


def levels(sim, pin=LAMP):
    return [node.pin(pin) for node in sim.nodes]


def test_a_button_switches_all_lamps_and_they_stay_on_without_the_leader():
    with start_example("lamp") as sim:
        assert levels(sim) == [0, 0, 0]
        sim.node(2).click(BUTTON)
        sim.run_until(lambda: levels(sim) == [1, 1, 1], timeout=1)

        leader = sim.leader
        sim.kill(leader)
        sim.run(2)
        assert levels(sim) == [0 if node == leader else 1 for node in sim.nodes]

        sim.restart(leader)
        sim.run_until(lambda: levels(sim) == [1, 1, 1], timeout=2)


@pytest.mark.costly
def test_wall_switch_works_alone_and_the_others_follow_when_the_quorum_is_back():
    with start_example("wall_switch") as sim:
        # Node 1 is cut off. Each click switches its own lamp at once, and the lamp stays that way.
        sim.partition([1])
        for expected in (1, 0, 1):
            sim.node(1).click(BUTTON, 0.05)
            assert levels(sim) == [expected, 0, 0]
            sim.run(2.5)
            assert levels(sim) == [expected, 0, 0]

        sim.heal()
        sim.run(3)
        assert levels(sim) == [1, 1, 1]


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.costly
def test_only_one_quiz_buzzer_sounds_when_all_are_pressed_at_once(seed):
    with start_example("buzzer", seed=seed) as sim:
        # Play two rounds. Deleting the winner starts the next round.
        for _ in range(2):
            for node in sim.nodes:
                node.press(BUTTON)
            sim.run(0.5)
            assert [node.name for node in sim.nodes if node.pin(BUZZER)] == [sim.get("winner")]
            sim.run(1)
            assert levels(sim, BUZZER) == [0, 0, 0]
            sim.delete("winner")


def test_knob_of_any_thermostat_sets_the_goal_of_all():
    with start_example("thermostat") as sim:
        sim.run(2)
        assert levels(sim) == [0, 0, 0]

        # Turn the knob all the way up, which means 30 degrees.
        sim.node(1).set_sensor(KNOB, 1)
        sim.run_until(lambda: levels(sim) == [1, 1, 1], timeout=3)
        sim.run_until(lambda: sim.get("mode") == "heat" and sim.get("temperature/node2"))
        assert sim.get("goal") == 30

        sim.set("mode", "off")
        sim.run_until(lambda: levels(sim) == [0, 0, 0], timeout=3)


@pytest.mark.parametrize("is_shorted", [True, False])
@pytest.mark.costly
def test_thermostat_heats_at_zero_degrees_but_not_for_a_shorted_sensor(is_shorted):
    sensor = Mock()
    sensor.scan.return_value = [b"12345678"]
    sensor.read_temp.return_value = 0.0
    sensor.read_scratch.return_value = bytes(9) if is_shorted else bytes([0, 0, 75, 70, 127])

    def attach(board):
        board.modules["ds18x20.DS18X20"] = lambda bus: sensor

    with start_example("thermostat", nodes=1, hardware=attach, allow=OSError) as sim:
        sim.always(lambda: not is_shorted or levels(sim) == [0])
        sim.run(3)
        assert levels(sim) == [0 if is_shorted else 1]


@pytest.mark.costly
def test_noise_neither_changes_the_goal_of_a_thermostat_nor_switches_its_heater():
    noise = Random(1)

    def attach(board):
        board.drive(KNOB, lambda: noise.gauss(0.525, 0.005))  # halfway between two degrees
        board.drive(THERMOMETER, lambda: noise.uniform(14.9, 15.1))

    with start_example("thermostat", nodes=1, hardware=attach) as sim:
        sim.set("goal", 15)

        sim.always(lambda: sim.get("goal") == 15)
        sim.always(lambda: levels(sim) == [0])
        sim.run(20)


def test_rooms_of_the_house_reach_the_goal():
    with start_example("house") as sim:
        sim.set("goal", 18.5)
        sim.run_until(lambda: [sim.get(f"room {node.id}") for node in sim.nodes] == 3 * [18.5])


def test_rainbow_visits_every_node():
    def is_lit(node):
        return any(any(color) for color in node.pixels(PIXELS))

    with start_example("rainbow") as sim:
        for node in sim.nodes:
            sim.run_until(lambda node=node: is_lit(node), timeout=3)


@pytest.mark.costly
def test_every_display_shows_the_presses_of_all_buttons():
    with start_example("counter") as sim:
        assert all(
            node.display_contains(node.name) and node.display_contains("count 0")
            for node in sim.nodes
        )
        for node in sim.nodes:
            node.click(BUTTON)
        sim.run(0.5)
        assert all(
            node.display_contains("count 3") and not node.display_contains("count 0")
            for node in sim.nodes
        )

        sim.kill(1)
        assert sim.node(1).display() == []

        sim.restart(1)
        sim.run_until(lambda: sim.node(1).display_contains("count 3"), timeout=2)

        sim.partition(1)
        for _ in range(5):
            sim.node(1).click(BUTTON)
        sim.heal()
        sim.run_until(lambda: sim.get("count") == 8)


def test_sleeper_shows_what_it_has_missed_and_voters_stay_awake(app_file):
    source = (EXAMPLES / "sleeper.py").read_text()
    # Shorten the sleep from a minute to 3 s.
    with Simulation(app_file(source.replace("60_000", "3000")), learners=["battery"]) as sim:
        *voters, battery = sim.nodes
        sim.run_until(lambda: battery.console_lines and not battery.alive)

        sim.always(lambda: all(node.alive for node in voters))
        for goal in (21.5, 18):
            sim.set("goal", goal)
            sim.run_until(lambda: battery.alive)
            sim.run_until(lambda: not battery.alive)
            assert battery.console_lines[-1] == f"set-point {goal}"
        assert all(
            "this node is a voter, so it stays awake" in node.console_lines for node in voters
        )


def pumping_nodes(sim):
    return [node for node in sim.nodes if node.pin(PUMP)]


def test_one_pump_runs_at_a_time():
    with start_example("pump") as sim:
        sim.always(lambda: len(pumping_nodes(sim)) <= 1)
        for fault in (sim.kill, lambda node: sim.partition([node])):
            [holder] = pumping_nodes(sim)
            fault(holder)
            # Wait until another node has taken over.
            sim.run_until(lambda holder=holder: pumping_nodes(sim) not in ([], [holder]), timeout=3)
            sim.heal()
            sim.restart(holder)
            sim.run(1)

        sim.chaos(10)
        sim.run_until(lambda: pumping_nodes(sim))


def test_pump_keeps_running_when_a_leader_that_does_not_hold_its_lock_dies():
    with start_example("pump", nodes=5) as sim:
        # Arrange that the leader and the holder of the lock are different nodes.
        while pumping_nodes(sim) == [sim.leader]:
            sim.restart(sim.leader)
            sim.run_until(lambda: sim.leader and pumping_nodes(sim))
        [holder] = pumping_nodes(sim)
        sim.always(lambda: pumping_nodes(sim) == [holder])
        sim.kill(sim.leader)
        sim.run(3)


@pytest.mark.costly
def test_standby_takes_over_and_the_count_never_goes_down():
    with start_example("standby") as sim:
        counts = [0]

        def count_has_not_fallen():
            counts.append(sim.get("measurements", 0))
            return counts[-1] >= counts[-2]

        sim.always(count_has_not_fallen)
        sim.chaos(5)
        # Kill each node in turn. Whichever node is down, the count must go on rising.
        for node in sim.nodes:
            sim.kill(node)
            before = sim.get("measurements", 0)
            sim.run_until(lambda before=before: sim.get("measurements", 0) > before + 1)
            sim.restart(node)


ENDING_APP = """
import asyncio
from machine import Pin

async def hold(cluster):
    await cluster.set("here", 1, ephemeral=True)
    await cluster.lock("leaked", ttl=60).__aenter__()
    async with cluster.lock("pump", ttl=60):
        try:
            Pin(4, Pin.OUT).on()
            await asyncio.Event().wait()
        finally:
            Pin(4, Pin.OUT).off()

async def main(cluster):
    if cluster.node.id == 1:
        if await cluster.add("runs", 1) > 1:
            await asyncio.Event().wait()  # The restarted app must not take the locks again.
        asyncio.create_task(hold(cluster))
        await asyncio.sleep(2)
        %s
    await asyncio.sleep(1.5)
    async with cluster.lock("pump"), cluster.lock("leaked"):
        Pin(4, Pin.OUT).on()
        await asyncio.Event().wait()
"""


@pytest.mark.parametrize(
    "ending, timeout",
    [
        ("1 / 0", 2),
        ("raise SystemExit", 2),
        ("__import__('time').sleep_us(20_000_000)", BLOCKED_MS / 1000 + 2),
    ],
)
@pytest.mark.costly
def test_leases_end_with_their_app_long_before_the_ttl(app_file, ending, timeout):
    """On node 1, the app holds the pump's lock and the ephemeral key "here" until it ends."""
    with Simulation(app_file(ENDING_APP % ending), allow=BaseException) as sim:
        sim.always(lambda: len(pumping_nodes(sim)) <= 1)
        # The app ends after 2 s. Stop just before that.
        sim.run(1.9)
        assert pumping_nodes(sim) == [sim.node(1)]
        assert sim.get("here")
        # Another node takes over the pump.
        sim.run_until(lambda: pumping_nodes(sim) not in ([], [sim.node(1)]), timeout)
        assert sim.get("here") is None


@pytest.mark.costly
def test_checkup_shows_what_the_hardware_checklist_says():
    # The app writes so often that the simulation warns about the flash.
    wears_out = pytest.warns(UserWarning, match="wears out")
    with wears_out, start_example("checkup", allow=BaseException) as sim:
        sim.always(lambda: sum(levels(sim)) <= 1)

        def lit_node():
            return next((node for node in sim.nodes if node.pin(LAMP)), None)

        sim.run_until(lit_node)
        sim.run(2)

        # When the lit node loses power, another takes over.
        unplugged = lit_node()
        sim.kill(unplugged)
        sim.run_until(lit_node, timeout=3)

        sim.restart(unplugged)
        sim.run(2)

        # The button makes the lit node's app hang, and again another node takes over.
        hung = lit_node()
        hung.click(BUTTON, 0.5)
        sim.run_until(lambda: lit_node() not in (None, hung), timeout=3)

        sim.run(2)
        assert "did not leave the lock 'led' in time" in "".join(hung.console_lines)

        # Without a quorum, the light goes out. With the quorum back, the count continues.
        holder = lit_node()
        count = sim.get("count")
        for node in sim.nodes:
            if node != holder:
                sim.kill(node)
        sim.run_until(lambda: not lit_node(), timeout=2)

        for node in sim.nodes:
            sim.restart(node)
        sim.run_until(lambda: lit_node() and lit_node().get("count", 0) > count)


@pytest.mark.costly
def test_checkup_of_outputs_lights_each_led_once_and_then_only_for_an_instant():
    with Simulation(EXAMPLES / "checkup_output.py") as sim:
        were_lit = set()
        for _ in range(13):
            sim.run(1)
            were_lit.update(node for node in sim.nodes if node.pin(LAMP))
        assert were_lit == set(sim.nodes)

        flickering = set()
        for node in sim.nodes:
            sim.always(lambda node=node: not node.pin(LAMP) or flickering.add(node), grace=0.02)
        sim.run(5)
        assert flickering == set(sim.nodes)


def test_all_nodes_blink_in_sync_including_a_restarted_one():
    with start_example("blink") as sim:
        sim.restart(next(node for node in sim.nodes if node != sim.leader))
        # Give the restarted follower time to fall into step.
        sim.run(2.2)

        # Whenever the first lamp changes, all lamps must agree within 0.1 s.
        for level in (0, 1, 0):
            sim.run_until(lambda level=level: levels(sim)[0] == level, timeout=1)
            sim.run(0.1)
            assert levels(sim) == 3 * [level]


@pytest.mark.costly(fast_cases=1)
@pytest.mark.parametrize("seed", range(3))
def test_lamps_agree_after_two_presses_a_power_cut_and_the_loss_of_a_board(seed):
    """The README opens with these claims."""
    with Simulation(EXAMPLES / "lamp.py", nodes=3, seed=seed) as sim:
        sim.run(2)
        sim.node(1).press("button")
        sim.node(2).click("button")
        sim.node(1).release("button")
        sim.run(1)
        (level,) = {node.pin(2) for node in sim.nodes}
        if not level:  # The second press has undone the first.
            sim.node(1).click("button")
            sim.run(1)

        sim.kill(1)
        sim.restart(2)
        sim.restart(3)

        sim.run_until(lambda: sim.node(2).pin(2) and sim.node(3).pin(2))


@pytest.mark.slow
@pytest.mark.parametrize("app", sorted(EXAMPLES.glob("*.py")), ids=lambda app: app.stem)
@pytest.mark.filterwarnings("ignore:the app makes .* log entries")
@pytest.mark.nightly
def test_no_example_starves_a_task(app):
    """The other tests may end before the warning, which pyproject.toml makes an error."""
    with Simulation(app, nodes=1, learners=1, allow=AppDisabled) as sim:
        sim.run(seconds=35)
