"""A task that is started inside a lock ends before the lock is released."""

import random

import pytest

from raftnow.testing import Simulation
from tests.rigs.common import child_apps
from tests.rigs.common.child_apps import ENDING, LEFT, STAYING, WAITING
from tests.rigs.common.lock_apps import LEFT_ON
from tests.support.app_worlds import (
    IDLE,
    app_statuses,
    boots,
    live_world,
    push,
    texts,
    world_running,
)
from tests.tools.board_sim.pumps import Pumps

HOLDS_BACK_AN_ERROR = child_apps.source("asyncio.create_task(stubborn())\nawait later(1, [].pop)")


@pytest.mark.parametrize("body", WAITING.values(), ids=WAITING)
@pytest.mark.costly(fast_cases=1)
def test_lost_lock_is_reported_only_after_its_tasks_have_ended(body):
    pumps = Pumps(child_apps.source(body))

    pumps.cut_off_holder()
    pumps.await_next_holder()

    assert pumps.lines == ["lost", LEFT]


@pytest.mark.parametrize("body", STAYING.values(), ids=STAYING)
@pytest.mark.costly
def test_task_that_stays_in_a_lost_lock_is_ended_by_force_and_reported_with_its_line(body):
    source = child_apps.source(body)
    pumps = Pumps(source)

    pumps.cut_off_holder()
    pumps.await_next_holder()

    where, _, _ = pumps.report().partition(" did not leave the lock 'pump' in time")
    line = source.splitlines()[int(where.split()[-1]) - 1]
    assert line.strip() in ("await wait()", "await asyncio.sleep(awaits)")


@pytest.mark.parametrize("body, warnings", ENDING.values(), ids=ENDING)
def test_body_ends_only_with_its_tasks(body, warnings):
    world, output = world_running(child_apps.source(body))

    assert world.run_until_true(lambda: LEFT in texts(output), 5000), output

    assert LEFT_ON not in texts(output)
    assert child_apps.warnings_in("\n".join(texts(output))) == warnings
    assert boots(world) == [1]


@pytest.mark.costly
def test_random_tasks_all_finish_their_finally_blocks_inside_the_lock():
    world, output = live_world(nodes=1, seed=random.getrandbits(30))
    world.own_app = {"app": child_apps.random_tasks(longest_s=0.5).encode()}

    assert world.run_until_true(lambda: texts(output).count(LEFT) >= 60, 120_000), output

    assert LEFT_ON not in texts(output)
    assert boots(world) == [1]


def test_task_that_swallows_its_cancellation_and_sleeps_cannot_prevent_a_push():
    body = """\
async def sleeper():
    try:
        await forever()
    except:
        while True:
            time.sleep(1)
await later(0.1, asyncio.create_task(sleeper()).cancel)"""
    world, output = world_running(child_apps.source(body), for_ms=1000)

    push(world, "idle", IDLE)

    assert world.run_until_true(lambda: "idle" in texts(output), 5000), output


def test_task_that_holds_back_the_bodys_error_gives_a_users_test_a_warning(tmp_path):
    app = tmp_path / "app.py"
    app.write_text(HOLDS_BACK_AN_ERROR)

    with pytest.warns(UserWarning, match="delays the release .* after IndexError"):
        with Simulation(app, nodes=1) as sim:
            sim.run(3)


@pytest.mark.costly
def test_task_that_delays_a_release_for_a_minute_is_reported_for_as_long_as_it_does():
    body = "await later(1, asyncio.create_task(fill(140)).cancel)"
    world, _ = world_running(child_apps.source(body))

    errors = []
    for _ in range(4):
        world.run(46_000)
        errors.append(app_statuses(world)[0].error)

    assert [child_apps.DELAYS_RELEASE in error for error in errors] == [False, True, True, False]


def test_task_belongs_to_the_innermost_lock_of_the_task_that_starts_it():
    _, output = world_running(child_apps.NESTED_LOCKS, for_ms=1000)

    assert [text for text in texts(output) if "alive" in text] == child_apps.NESTED_OUTPUT
