"""What one run of an app leaves to the next."""

import pytest

from raftnow.testing import Simulation, SimulationFailure
from tests.rigs.common.outputs import output_level
from tests.support.app_worlds import IDLE, boots, push, texts, world_running
from tests.support.second_runs import BUTTON, ENDINGS, LAMP, LEAVES_HANDLERS, VALVE

OUTAGE = 'raftnow.Unavailable("one outage")'


def test_handlers_run_until_the_next_start_and_pins_keep_their_levels():
    world, output = world_running(LEAVES_HANDLERS, for_ms=700)
    node = world.nodes[1]

    node.set_input(BUTTON, 1)
    assert world.run_until_true(lambda: "SECOND RUN" in texts(output), 1000)
    node.set_input(BUTTON, 0)
    world.run(1100)

    assert {"OLD TIMER", "OLD HANDLER"} <= set(texts(output))
    assert texts(output)[-2:] == ["SECOND RUN", "DONE"]
    assert output_level(node, VALVE) == 0
    assert output_level(node, LAMP) == 1


def test_timers_of_an_app_that_has_exited_run_until_the_next_push():
    world, output = world_running(LEAVES_HANDLERS.replace(OUTAGE, "SystemExit"), for_ms=2000)
    assert texts(output).count("OLD TIMER") > 10

    push(world, "idle", IDLE)
    world.run(1000)

    assert texts(output)[-1] == "idle"


def test_app_that_is_out_of_memory_loses_its_timers_at_once():
    world, _ = world_running(LEAVES_HANDLERS.replace(OUTAGE, "MemoryError"), for_ms=700)

    assert output_level(world.nodes[1], VALVE) == 1


def test_power_cut_between_two_runs_stops_the_timers():
    world, output = world_running(LEAVES_HANDLERS, for_ms=200)

    world.nodes[1].kill(lasts_s=0.2)
    world.run(1000)

    assert "OLD TIMER" not in texts(output)


@pytest.mark.parametrize("statement", ["1 / 0", "time.sleep(1000)", "Timer(3)"])
def test_handler_that_fails_between_two_runs_is_only_printed(statement):
    world, output = world_running(LEAVES_HANDLERS.replace("time.sleep_ms(30)", statement))

    assert world.run_until_true(lambda: "SECOND RUN" in texts(output), 20_000), output
    assert any("a handler of the last run has failed" in text for text in texts(output))
    assert boots(world) == [1]


@pytest.mark.parametrize("source, report", ENDINGS.values(), ids=ENDINGS)
def test_app_is_reported_and_started_again(source, report):
    _, output = world_running(source, for_ms=2500)

    assert texts(output).count("BEGINS") == 2
    assert any(text.startswith(report) for text in texts(output)), output


def test_cancellation_that_ends_main_fails_a_users_test(tmp_path):
    source, _ = ENDINGS["awaits a cancelled task"]
    app = tmp_path / "app.py"
    app.write_text(source)

    with pytest.raises(SimulationFailure, match="CancelledError"):
        with Simulation(app, nodes=1) as sim:
            sim.run(2)
