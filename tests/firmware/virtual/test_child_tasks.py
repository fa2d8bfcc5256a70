"""On MicroPython too, a task that is started inside a lock ends before the lock is released."""

import random
import time

import pytest

from tests.firmware.virtual.pumps import Pumps
from tests.rigs.common import child_apps
from tests.rigs.common.child_apps import ENDING, LEFT, STAYING, WAITING
from tests.rigs.common.lock_apps import LEFT_ON, declared
from tests.rigs.virtual.cluster import VirtualCluster
from tests.support.cli import output_of
from tests.support.harness.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards")]

FAULTS = 50


def cut_off_holder(pumps: Pumps) -> str:
    """Isolate the holder, check that its output is off when the next goes on, and return it."""
    [holder] = pumps.active_boards()
    pumps.boards.isolate(holder)
    wait_until(lambda: set(pumps.active_boards()) - {holder})
    assert holder not in pumps.active_boards()
    return holder


@pytest.mark.parametrize("body", WAITING.values(), ids=WAITING)
@pytest.mark.repeated(daily_cases=2)
def test_lost_lock_is_reported_only_after_its_tasks_have_ended(body):
    with Pumps(child_apps.source(body), nodes=3) as pumps:
        console = pumps.boards.wait_for(cut_off_holder(pumps), LEFT)

        assert console.splitlines()[-2:] == ["lost", LEFT]
        assert child_apps.warnings_in(console) == []
        assert pumps.boots() == [1, 1, 1]


def test_task_that_begins_to_sleep_after_its_lock_is_lost_is_cancelled_without_force():
    source = """
import asyncio, machine, time
async def work(seconds):
    while True:
        time.sleep(seconds)
        await asyncio.sleep(0.1)
async def main(cluster):
    pump = machine.Pin(5, machine.Pin.OUT, value=0)
    async with cluster.lock("pump"):
        try:
            pump.on()
            await asyncio.gather(work(2), work(0.4))
        finally:
            pump.off()
"""
    with Pumps(source, nodes=3) as pumps:
        cut_off_holder(pumps)

        assert pumps.boots() == [1, 1, 1]


@pytest.mark.parametrize("body", STAYING.values(), ids=STAYING)
def test_task_that_stays_in_a_lost_lock_is_ended_by_force(body):
    with Pumps(child_apps.source(body), nodes=3) as pumps:
        pumps.boards.wait_for(cut_off_holder(pumps), "did not leave the lock 'pump' in time")


@pytest.mark.parametrize("body, warnings", ENDING.values(), ids=ENDING)
@pytest.mark.repeated(daily_cases=4)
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


@pytest.mark.nightly
def test_random_tasks_never_run_two_pumps_and_every_node_competes_after_the_faults():
    with Pumps(declared(child_apps.random_tasks(longest_s=6)), nodes=3) as pumps:
        boards = pumps.boards
        everyone = {pumps.board(node) for node in pumps.cluster.initial_nodes}

        def step() -> None:
            time.sleep(0.005)
            assert len(pumps.active_boards()) <= 1

        def await_holder_among(names: set[str]) -> str:
            wait_until(lambda: names.intersection(pumps.active_boards()), step=step)
            return pumps.active_boards()[0]

        def cut_off_until_replaced(holder: str) -> None:
            boards.isolate(holder)
            await_holder_among(everyone - {holder})
            boards.air.heal()

        for _ in range(FAULTS):
            for _ in range(random.randrange(100)):
                step()
            holder = await_holder_among(everyone)
            fault = random.choice(("cut off", "cut off", "cut off", "power cut", "reboot"))
            if fault == "power cut":
                boards.restart(holder)
            elif fault == "reboot":
                output_of("fault", "--yes", "reboot", holder.removeprefix("node"), on=pumps)
            cut_off_until_replaced(holder)

        # The lock is not fair, so cut off each holder until all have had their turn.
        waiting = set(everyone)
        for _ in range(FAULTS):
            holder = await_holder_among(everyone)
            waiting.discard(holder)
            if not waiting:
                break
            cut_off_until_replaced(holder)

        assert not waiting
        for node in pumps.cluster.initial_nodes:
            assert LEFT_ON not in pumps.console(node)
            assert "did not leave" not in pumps.console(node)


def test_task_belongs_to_the_innermost_lock_of_the_task_that_starts_it():
    with VirtualCluster("test-children", nodes=1, app=child_apps.NESTED_LOCKS) as running:
        wait_until(lambda: running.console(1).count("alive") == 2)

        lines = running.console(1).splitlines()
        assert [line for line in lines if "alive" in line] == child_apps.NESTED_OUTPUT
