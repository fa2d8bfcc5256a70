"""Stopping, replacing and disabling an app on simulated nodes, in virtual time."""

import gc
import re
from datetime import datetime
from pathlib import Path
from random import Random
from unittest.mock import Mock

import pytest

from raftnow.firmware.apps import runner
from raftnow.firmware.apps.run import Run
from raftnow.firmware.board.housekeeping import HEALTHY_MS
from raftnow.firmware.store.kvstore import set_command
from raftnow.tools.app.packing import pack
from raftnow.tools.board_sim.app_platform import SimulatedPlatform
from tests.support import app_endings
from tests.support.app_worlds import (
    IDLE,
    app_statuses,
    boots,
    part_values,
    push,
    texts,
    world_running,
)
from tests.support.portable.testbed import Testbed
from tests.support.settings_pushes import push_settings, revision_of

EXAMPLES = Path(__file__).parents[3] / "examples"
RESETS = "import machine\nasync def main(cluster):\n    machine.reset()\n"
CRASHES_THE_NODE = "async def main(cluster):\n    cluster._replica.raft.tick = None\n"
CRASHES_THE_RUNNER = """
import sys
async def main(cluster):
    raise type("Odd", (Exception,), {"__str__": lambda self: sys.exit()})
"""
LEARNER_ID = 4
CHANNEL_COUNT = 13


@pytest.mark.parametrize("statement", ["pass", "while True: time.sleep(1)"])
def test_every_finally_runs_before_the_next_app_starts(statement):
    world, output = world_running(app_endings.SOURCE % statement, for_ms=500)

    push(world, "idle", IDLE)
    world.run(2000)

    assert app_endings.cleaned_up_tasks(texts(output)) == app_endings.TASKS
    assert texts(output)[-1] == "idle"
    assert boots(world) == [1]


def test_app_reactivated_while_stopping_starts_again():
    source = app_endings.SOURCE % "print('started')"
    world, output = world_running(IDLE)

    # The app "slow" is still stopping when it is pushed for the second time.
    for name, text in (("slow", source), ("idle", IDLE), ("slow", source)):
        push(world, name, text)
        world.run(100)
    world.run(2000)

    assert texts(output).count("started") == 2


@pytest.mark.parametrize("statement", ["pass", "time.sleep(100)"])
def test_no_finally_runs_when_the_power_is_cut(statement):
    world, output = world_running(app_endings.SOURCE % statement, for_ms=500)

    world.nodes[1].kill()
    world.nodes[1].start()
    world.run(500)
    # A garbage collection closes abandoned coroutines, which could run their `finally` blocks.
    gc.collect()

    assert output == []


def test_a_finally_block_can_still_write():
    source = """
import asyncio
async def main(cluster):
    try:
        await asyncio.sleep(1000)
    finally:
        print(await cluster.add(cluster.node.id, 1))
"""
    world, output = world_running(source, nodes=3, for_ms=500)

    push(world, "idle", IDLE)
    world.run(5000)

    # Each node prints the result of its write, and then its new app prints "idle".
    assert sorted(texts(output)) == 3 * ["1"] + 3 * ["idle"]
    assert boots(world) == [1, 1, 1]


@pytest.mark.costly
def test_app_that_does_not_catch_unavailable_restarts_without_backoff_or_rollback():
    world, output = world_running(IDLE, nodes=3)
    source = "async def main(cluster):\n    while True:\n        await cluster.add('n')\n"

    push(world, "counts", source)
    assert world.run_until_true(
        lambda: all(report.running_app for report in app_statuses(world)), 9000
    )

    pushed = app_statuses(world)[0].running_app
    # With every node isolated, `add` raises Unavailable again and again.
    world.links.partition([[1], [2], [3]])
    world.run(13_000)
    assert {text for text in texts(output) if "restarts" in text} == {"counts.py restarts in 1 s"}
    assert any("line 3: Unavailable: no leader" in text for text in texts(output))

    # After the partition, the same app resumes counting, and no error remains.
    world.links.heal()
    before = world.stores()[1]["n"]
    world.run(3000)
    assert world.stores()[1]["n"] > before + 3

    states = [(report.running_app, report.app_error) for report in app_statuses(world)]
    assert states == 3 * [(pushed, "")]


def test_app_that_swallows_cancellation_is_still_replaced():
    source = """
import asyncio
async def main(cluster):
    while True:
        try:
            await cluster.add("count", 1)
        except:
            pass
"""
    world, output = world_running(source, for_ms=500)

    push(world, "idle", IDLE)
    assert world.run_until_true(lambda: output, 2000) == [(1, "idle")]

    # The old app must not write again, even when its coroutine is garbage-collected.
    world.run(100)
    count = world.stores()[1]["count"]
    gc.collect()
    world.run(500)
    assert world.stores()[1]["count"] == count
    assert boots(world) == [1]


CROWD = """
import asyncio
async def write(cluster, start):
    try:
        await start.wait()
        while True:
            try:
                await cluster.set("key", 1)
            except Exception:
                pass
    finally:
        print("left")
async def main(cluster):
    start = asyncio.Event()
    for _ in range(%d):
        asyncio.create_task(write(cluster, start))
    await asyncio.sleep(0.1)
    start.set()
"""


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.parametrize("seed", range(6))
def test_tasks_and_calls_never_take_more_than_is_free(monkeypatch, seed):
    """The app overflows a simulated heap.

    With an even seed, its tasks alone need too much memory. With an odd seed, the tasks fit, but
    their calls to the cluster do not.
    """
    random = Random(seed)
    call_bytes = 500
    task_bytes = 260
    calls_that_fit = random.randrange(8, 40)
    heap_bytes = calls_that_fit * call_bytes
    if seed % 2:
        tasks = random.randrange(calls_that_fit * 3 // 4, calls_that_fit)
    else:
        tasks = random.randrange(2 * calls_that_fit, 200)
    spare_bytes = []

    def free_memory(platform):
        """Return the free bytes.

        Also record in `spare_bytes` how many would be left if the tasks had to be cancelled.
        """
        run = platform.run
        started = len(run._tasks) if run else 0
        calls = run.backend.calls if run else 0
        free_bytes = heap_bytes - calls * call_bytes - started * task_bytes
        # Cancelling tasks needs memory too. Assume 160 bytes for each task beyond the tenth. A node
        # reserves more than that.
        bytes_to_cancel_tasks = 160 * max(0, started - 10)
        spare_bytes.append(free_bytes - bytes_to_cancel_tasks)
        return free_bytes

    monkeypatch.setattr(SimulatedPlatform, "free_memory", free_memory)

    world, output = world_running(CROWD % tasks)

    assert world.run_until_true(lambda: "restarts in 2 s" in str(texts(output)), 5000), output
    assert re.search(r"line \d+ ran out of memory and was stopped", app_statuses(world)[0].error)
    assert "KB" not in app_statuses(world)[0].error, "the free heap at the start is not the budget"
    assert min(spare_bytes) >= -call_bytes, "the heap may be overdrawn by at most one call"
    assert boots(world) == [1]
    # Collect the refused task's coroutine now, while its warning is still filtered.
    gc.collect()


def test_heap_that_is_full_before_the_app_starts_stops_only_the_app(monkeypatch):
    monkeypatch.setattr(SimulatedPlatform, "free_memory", lambda platform: -1)
    monkeypatch.setattr(SimulatedPlatform, "is_heap_full", lambda platform: True)

    world, output = world_running("async def main(cluster):\n    await cluster.set('x', 1)")

    assert world.run_until_true(lambda: "restarts in 2 s" in str(texts(output)), 5000), output
    assert "ran out of memory and was stopped" in app_statuses(world)[0].error
    assert boots(world) == [1]


@pytest.mark.parametrize(
    "handler, report, boot_count",
    [
        ("pass", "for too long and could not be stopped", 2),
        ("await asyncio.sleep(0.1)", "blocked this node for too long and was stopped", 1),
    ],
)
@pytest.mark.costly
def test_app_that_computes_and_catches_interrupts_is_stopped(
    handler, report, boot_count, slow_chip
):
    # `handler` is the body of the app's `except`. If the app cannot be stopped, the node restarts.
    source = f"""\
import asyncio, time
async def main(cluster):
  while True:
    try:
      while True: pass
    except:
      {handler}
"""
    world, output = world_running(source)

    assert world.run_until_true(lambda: "app.py restarts in 8 s" in texts(output), 12_000)
    assert report in app_statuses(world)[0].error
    assert boots(world) == [boot_count]


@pytest.mark.parametrize(
    "statement",
    [
        "raise KeyboardInterrupt",
        "raise BaseException",
        "raise ValueError('\\ud800')",
        "raise ValueError('two\\nlines')",
        "raise type('Odd', (Exception,), {'__str__': lambda self: 1 / 0})",
    ],
)
def test_any_exception_is_reported_and_the_node_stays_up(statement):
    world, _ = world_running("async def main(cluster):\n    " + statement, for_ms=500)
    (report,) = app_statuses(world)

    assert report.error.startswith("app.py")
    assert not report.failed
    assert boots(world) == [1]


@pytest.mark.costly(fast_cases=1)
@pytest.mark.parametrize("source", [CRASHES_THE_NODE, CRASHES_THE_RUNNER])
def test_nodes_in_a_crash_loop_come_up_without_the_app_and_accept_the_next(source):
    world, output = world_running(source, nodes=3, for_ms=5000)
    # Each node disables the app at its third boot.
    assert boots(world) == [3, 3, 3]
    assert ["app.py is disabled" in report.error for report in app_statuses(world)] == 3 * [True]

    # A working app then starts without another boot.
    push(world, "idle", IDLE)
    world.run(5000)
    assert texts(output).count("idle") == 3
    assert boots(world) == [3, 3, 3]
    states = [(report.name, report.app_error) for report in app_statuses(world)]
    assert states == 3 * [("idle.py", "")]


def test_disabled_app_is_tried_again_after_a_long_pause(monkeypatch):
    monkeypatch.setattr(runner, "_PAUSE_MS", 20_000)
    world, _ = world_running(CRASHES_THE_NODE, for_ms=20_000)
    assert boots(world) == [3], "the app is disabled after two crashes"

    world.run(5000)
    assert boots(world) == [5], "after the pause, the app crashes the node twice more"
    assert "app.py is disabled" in app_statuses(world)[0].error


def test_app_that_resets_its_board_restarts_with_backoff_and_is_never_disabled():
    world, output = world_running(RESETS, for_ms=20_000)
    pauses = [text for text in texts(output) if "restarts in" in text]
    assert pauses == [f"app.py restarts in {seconds} s" for seconds in (1, 2, 4, 8, 16)]
    assert app_statuses(world)[0].error == "app.py has called machine.reset"

    # The board has booted six times. The power cut causes the seventh boot, and the app's next
    # reset the eighth.
    world.nodes[1].kill(lasts_s=0.1)
    assert world.run_until_true(lambda: boots(world) == [8], 1000), "a power cut ends the pause"


@pytest.mark.parametrize("statement", ["machine.reset()", "time.sleep_us(20_000_000)"])
def test_pushed_app_that_resets_or_blocks_its_nodes_is_rolled_back(statement):
    world, output = world_running(IDLE, nodes=3)
    source = "import machine, time\nasync def main(cluster):\n    " + statement

    world.admin.push(pack({"bad": source.encode()}).bundle)
    world.run(1000)
    output.clear()

    # The earlier app prints "idle" on each node that returns to it.
    assert world.run_until_true(lambda: texts(output).count("idle") == 3, 12_000), output


@pytest.mark.costly
def test_crashes_far_apart_do_not_disable_the_app():
    world, output = world_running(IDLE)

    for _ in range(2):
        world.run(HEALTHY_MS + 1000)
        # The firmware crashes when it next calls `step`.
        world.nodes[1].driver.step = None
    world.run(1000)

    # The app prints "idle" at its first start, and again after each of the two crashes.
    assert texts(output).count("idle") == 3


def test_a_node_that_restarts_is_not_shown_as_switched_off():
    world, _ = world_running(RESETS)
    assert world.run_until_true(lambda: not world.alive(), 100)
    assert world.nodes[1].has_power

    world.nodes[1].kill()
    assert not world.nodes[1].has_power


@pytest.mark.costly
def test_after_a_rollback_to_a_faulty_app_both_errors_are_reported():
    world, _ = world_running(
        "async def main(cluster):\n    raise ValueError('old' * 99)\n", nodes=3
    )

    # Both messages are long, so they have to share the space in a node's report.
    push(world, "new", "async def main(cluster):\n    raise ValueError('new' * 99)\n")
    world.run(10_000)
    reported = [report for report in app_statuses(world) if report.failed]

    assert len(reported) >= 2
    for report in reported:
        assert report.failed.startswith("new.py line 2: ValueError: newnew")
        assert report.error.startswith("app.py line 2: ValueError: old")
        assert report.failed in report.app_error
        assert report.error in report.app_error


def test_standard_streams_are_the_output_of_the_node(capsys):
    """The library `logging` writes to these streams."""
    source = """
import sys
async def main(cluster):
    sys.stdout.write("one, ")
    sys.stderr.write("two\\nthree\\n")
"""
    world, output = world_running(source, for_ms=500)

    assert texts(output) == ["one, two", "three"]
    assert capsys.readouterr() == ("", "")


@pytest.mark.costly
def test_a_learner_whose_app_sleeps_at_once_still_gets_the_next_app():
    source = "import machine\nasync def main(c):\n    if c.node.id == 4: machine.deepsleep(5000)\n"
    world, output = world_running(source, nodes=3)

    world.join(LEARNER_ID)
    assert world.run_until_true(lambda: not world.nodes[LEARNER_ID].alive, 5000)

    # The padding makes the download take several chunks.
    padding = 100 * "# several chunks\n"
    push(world, "idle", IDLE + padding)
    assert world.run_until_true(lambda: (LEARNER_ID, "idle") in output, 15_000)


GIVES_UP = """
import asyncio, machine
async def main(cluster):
    if cluster.node.id == 4:
        try:
            await asyncio.wait_for(cluster.add("wakes", 1), 1)
        except asyncio.TimeoutError:
            pass
        machine.deepsleep(1000)
"""


def world_with_sleeper():
    """Return a world, and its learner that has just begun a deep sleep."""
    world, _ = world_running(GIVES_UP, nodes=3)
    world.join(LEARNER_ID)
    assert world.run_until_true(lambda: not world.nodes[LEARNER_ID].alive, 5000)
    return world, world.nodes[LEARNER_ID]


def channels_visited(world, node, is_done, limit_ms):
    """Run until `is_done()`, and return the channels that `node` was tuned to meanwhile."""
    visited = set()

    def note_channel():
        visited.add(node.radio.channel)
        return is_done()

    world.run_until_true(note_channel, limit_ms)
    return visited


@pytest.mark.costly
def test_each_wake_up_continues_the_search_for_the_channel():
    world, sleeper = world_with_sleeper()
    world.links.partition([[1, 2, 3], [LEARNER_ID]])
    boots_before = sleeper.boots

    # Each wake-up is a boot. Five wake-ups together must cover all channels.
    visited = channels_visited(world, sleeper, lambda: sleeper.boots > boots_before + 5, 40_000)

    assert len(visited) == CHANNEL_COUNT


def test_node_that_may_not_vote_finds_any_channel_in_one_wake_up():
    world, sleeper = world_with_sleeper()
    world.configure(LEARNER_ID, ["vote=false"])
    world.links.partition([[1, 2, 3], [LEARNER_ID]])

    world.restart(LEARNER_ID)
    visited = channels_visited(world, sleeper, lambda: not sleeper.alive, 10_000)

    assert len(visited) == CHANNEL_COUNT


def test_learner_that_is_out_of_range_waits_for_a_leader_only_once_before_it_sleeps():
    world, sleeper = world_with_sleeper()
    world.links.partition([[1, 2, 3], [LEARNER_ID]])

    assert world.run_until_true(lambda: sleeper.alive, 5000)
    # The node waits `proposal_ms` (3 s) from its boot. The app's own wait of 1 s is part of that.
    assert world.run_until_true(lambda: not sleeper.alive, 3100)


@pytest.mark.slow
def test_power_cut_while_a_sleeper_tries_proven_settings_only_delays_them():
    world, sleeper = world_with_sleeper()

    # The voters adopt revision 1 while the sleeper is off. Then the sleeper begins its trial.
    world.nodes[LEARNER_ID].kill()
    push_settings(world, 1)
    world.run(15_000)
    world.nodes[LEARNER_ID].start()
    assert world.run_until_true(lambda: sleeper.config.pushed, 10_000)

    # The voters lose power, so the sleeper finds no leader during that trial.
    for node_id in 1, 2, 3:
        world.nodes[node_id].kill(lasts_s=40)
    world.run(60_000)
    assert [revision_of(node) for node in world.nodes.values()] == [1] * 4


def test_invalid_sleep_time_is_reported_as_an_app_error():
    source = "import machine\nasync def main(c):\n    if c.node.id == 4: machine.deepsleep('1 s')\n"
    world, _ = world_running(source, nodes=3)

    world.join(LEARNER_ID)
    world.run(5000)

    assert app_statuses(world)[-1].error.startswith("app.py line 3: TypeError")
    assert boots(world) == [1, 1, 1, 1]


def is_on(part):
    has_lit_pixel = any(any(colour) for colour in part.colours)
    return bool(part.level) or has_lit_pixel


OUTPUT_EXAMPLES = [
    path.stem
    for path in sorted(EXAMPLES.glob("*.py"))
    if any(word in path.read_text() for word in ("Pin.OUT", "PWM(", "NeoPixel("))
]


@pytest.mark.parametrize("name", OUTPUT_EXAMPLES)
def test_examples_switch_their_outputs_off_when_they_are_replaced(name):
    source = (EXAMPLES / (name + ".py")).read_text()
    # The only node runs the greenhouse's pump.
    world, _ = world_running(source.replace('startswith("pump_")', 'startswith("node")'))

    # Give every example a reason to switch its output on: a dry bed for the greenhouse,
    # and the right time of day for the irrigation.
    world.propose(1, set_command("soil/east", 10))
    world.run(1500)
    world.admin.set_time(int(datetime(2026, 6, 1, 6).timestamp()))
    world.nodes[1].operate(34, 1)  # the knob of the thermostat
    world.nodes[1].operate(26, 1)  # the float switch of the greenhouse
    world.nodes[1].operate(0, 1)  # the button of the lamp and of the quiz buzzer
    chip = world.nodes[1].platform.chip
    # The push only takes milliseconds, so a blinking output is still on when it completes.
    assert world.run_until_true(lambda: any(map(is_on, chip.parts.values())), 5000)

    push(world, "idle", IDLE)
    world.run(1000)
    assert part_values(world) == {1: None}
    assert not any(map(is_on, chip.parts.values()))


def test_node_stays_in_safe_mode_after_three_crashes_in_a_row():
    world, output = world_running("async def main(cluster): pass")

    for _ in range(3):
        assert world.run_until_true(world.alive, 1000)
        world.nodes[1].reset("after an error", is_crash=True)

    assert not world.run_until_true(world.alive, 2000)
    assert "safe mode" in texts(output)[-1]


def test_starting_a_task_does_not_examine_all_others():
    testbed = Testbed()
    task = Mock(**{"done.return_value": False})
    testbed.boot(1)

    def create_task(coroutine):
        coroutine.close()
        return task

    platform = Mock(create_task=create_task)
    platform.free_memory.return_value = 1 << 20
    platform.is_heap_full.return_value = False
    run = Run(testbed[1].driver.replica, platform)

    for _ in range(200):
        run.create_task(Mock())

    # If `create_task` checked all earlier tasks, it would call `done` 100 times on average.
    calls_per_task = task.done.call_count / 200
    assert calls_per_task < 12


def test_app_that_is_being_replaced_is_polled_although_it_has_not_failed():
    """It takes several cancellations to stop an app. Polling delivers each of them on time."""
    testbed = Testbed()
    testbed.boot(1)
    run = Run(testbed[1].driver.replica, Mock())

    assert not run.needs_polling()

    run.wind_down(0)
    assert run.needs_polling()
