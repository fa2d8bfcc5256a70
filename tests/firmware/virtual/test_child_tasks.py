"""On MicroPython too, a task that is started inside a lock ends before the lock is released."""

import pytest

from tests.firmware.virtual.pumps import Pumps
from tests.rigs.common import child_apps
from tests.rigs.common.child_apps import ENDING, LEFT, STAYING, WAITING
from tests.rigs.common.lock_apps import LEFT_ON
from tests.rigs.virtual.cluster import VirtualCluster
from tests.support.harness.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards")]


def cut_off_holder(pumps: Pumps) -> str:
    """Isolate the holder, check that its output is off when the next goes on, and return it."""
    [holder] = pumps.active_boards()
    pumps.boards.isolate(holder)
    wait_until(lambda: set(pumps.active_boards()) - {holder})
    assert holder not in pumps.active_boards()
    return holder


@pytest.mark.parametrize("body", WAITING.values(), ids=WAITING)
def test_lost_lock_is_reported_only_after_its_tasks_have_ended(body):
    with Pumps(child_apps.source(body), nodes=3) as pumps:
        console = pumps.boards.wait_for(cut_off_holder(pumps), LEFT)

        assert console.splitlines()[-2:] == ["lost", LEFT]
        assert child_apps.warnings_in(console) == []
        assert pumps.boots() == [1, 1, 1]


@pytest.mark.parametrize("body", STAYING.values(), ids=STAYING)
def test_task_that_stays_in_a_lost_lock_is_ended_by_force(body):
    with Pumps(child_apps.source(body), nodes=3) as pumps:
        pumps.boards.wait_for(cut_off_holder(pumps), "did not leave the lock 'pump' in time")


@pytest.mark.parametrize("body, warnings", ENDING.values(), ids=ENDING)
def test_body_ends_only_with_its_tasks(body, warnings):
    with Pumps(child_apps.source(body)) as pumps:
        console = pumps.boards.wait_for("node1", LEFT)

        assert LEFT_ON not in console
        assert child_apps.warnings_in(console) == warnings
        assert pumps.boots() == [1]


def test_wait_for_does_not_make_the_lock_cancel_an_outside_task_again():
    body = """\
asyncio.create_task(later(1, asyncio.current_task().cancel))
demand.set()
await asyncio.wait_for(outsider, 600)"""
    with Pumps(child_apps.source(body)) as pumps:
        assert child_apps.warnings_in(pumps.boards.wait_for("node1", "CancelledError")) == []
        assert not pumps.active_boards()


def test_random_tasks_all_finish_their_finally_blocks_inside_the_lock():
    with Pumps(child_apps.random_tasks(longest_s=0.5)) as pumps:
        for count in range(60):
            wait_until(lambda count=count: pumps.console(1).count(LEFT) > count)

        assert LEFT_ON not in pumps.console(1)
        assert "Traceback" not in pumps.console(1)
        assert pumps.boots() == [1]


def test_task_belongs_to_the_innermost_lock_of_the_task_that_starts_it():
    with VirtualCluster("test-children", nodes=1, app=child_apps.NESTED_LOCKS) as running:
        wait_until(lambda: running.console(1).count("alive") == 2)

        lines = running.console(1).splitlines()
        assert [line for line in lines if "alive" in line] == child_apps.NESTED_OUTPUT
