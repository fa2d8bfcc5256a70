"""Apps that sleep or block on virtual boards. The simulator's test_sleeping.py has more cases."""

import re

import pytest

from raftnow.client.connection.link import Link, clock_ms
from raftnow.client.connection.tasks import complete
from tests.firmware.virtual.pumps import Pumps
from tests.rigs.bench import sleeping
from tests.rigs.common import lock_apps
from tests.rigs.virtual.cluster import VirtualCluster
from tests.support import app_endings, sleeping_apps
from tests.support.cli import output_of
from tests.support.harness.waiting import WAIT_S, wait_until

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards")]


def test_sleeping_apps_cause_no_election_and_keep_their_locks():
    with VirtualCluster("sleeping", nodes=3, app=sleeping.APP % 750) as running:
        boards = running.boards
        names = [running.board(node) for node in running.cluster.initial_nodes]
        # Each app prints "enters" once it holds its lock.
        for name in names:
            boards.wait_for(name, "enters")

        with Link.to(running.cluster) as link:
            complete(link.wait_leader(WAIT_S))
            term_and_leader = link.client.leader
            # Watch the cluster for 3 s.
            complete(link.sleep(3))

            assert link.client.leader == term_and_leader

        # Each sleep took about the requested 750 ms, and no app lost its lock or was reported as
        # blocked.
        console = "".join(boards.log(name).read_text() for name in names)
        slept_ms = [int(ms) for ms in re.findall(r"slept (\d+)\s", console)]
        assert min(slept_ms) >= 750
        assert max(slept_ms) < 800
        assert "leaves" not in console
        assert "blocked" not in console
        assert running.boots() == [1, 1, 1]


def test_watcher_wakes_right_after_a_sleep_in_which_the_store_has_changed():
    with VirtualCluster("sleeping", nodes=1, app=sleeping_apps.WATCHES) as running:
        assert "AT ONCE" in running.boards.wait_for("node1", "DONE")


def test_sleep_keeps_the_working_directory_and_survives_deep_recursion():
    # The app sleeps at ever greater depths until its stack overflows, and then prints its working
    # directory.
    source = """
import os, time
def nested(depth):
    return nested(depth - 1) if depth else time.sleep_ms(30)
async def main(cluster):
    os.mkdir("/elsewhere")
    os.chdir("/elsewhere")
    try:
        for depth in range(0, 100_000, 5):
            nested(depth)
    except RuntimeError:
        print(os.getcwd())
"""
    with VirtualCluster("sleeping", nodes=1, app=source) as running:
        running.boards.wait_for("node1", "/elsewhere")
        assert running.boards.boots("node1") == 1


@pytest.mark.parametrize("body", ["sleeps", "sleeps for 50 ms", "another task sleeps"])
@pytest.mark.nightly
def test_holder_that_is_cut_off_in_a_sleep_leaves_well_before_the_next_enters(body):
    # Remove the pause from the app's clean-up, so that its pump stops as soon as it leaves.
    source = lock_apps.source(body).replace("time.sleep(0.1)", "pass")
    with Pumps(source, nodes=3) as pumps:
        [holder] = pumps.active_boards()
        pumps.boards.isolate(holder)
        wait_until(lambda: holder not in pumps.active_boards())

        # The holder has left the lock. Measure the time until another node enters.
        left_ms = clock_ms()
        wait_until(pumps.active_boards)
        assert clock_ms() - left_ms >= 300
        assert pumps.boards.boots(holder) == 1
        pumps.boards.wait_for(holder, "lost")


def test_correct_holder_is_not_ended_by_force_because_another_task_sleeps():
    with Pumps(sleeping_apps.MEASURES_WHILE_LEAVING, nodes=3) as pumps:
        [holder] = pumps.active_boards()
        pumps.boards.isolate(holder)
        # Wait until another board has the lock.
        wait_until(lambda: set(pumps.active_boards()) - {holder})

        assert holder not in pumps.active_boards()
        assert pumps.boards.boots(holder) == 1


def test_holder_that_blocks_runs_its_finally_before_it_is_ended_by_force():
    # The `finally` block leaves the output on, so only the firmware can switch it off.
    source = lock_apps.source("blocks").replace("  pump.off()", "  print('FINALLY')")
    with Pumps(source) as pumps:
        console = pumps.boards.wait_for("node1", "app.py restarts in 1 s")
        line = lock_apps.line_of(lock_apps.BLOCK, "blocks")

        assert "FINALLY" in console
        assert f"app.py line {line} did not leave" in console
        assert not pumps.active_boards()


@pytest.mark.parametrize(
    "source, cleans_up",
    [
        (app_endings.SOURCE % "print('BEGINS')\n        while True: time.sleep(1)", True),
        (sleeping_apps.BARE_EXCEPT, False),
        ("import time\nprint('BEGINS')\nwhile True: time.ticks_ms()", False),
    ],
    ids=["sleeps", "sleeps in a bare except", "computes"],
)
@pytest.mark.repeated(daily_cases=1)
def test_app_that_never_awaits_is_replaced_by_a_push(source, cleans_up, tmp_path):
    (tmp_path / "next.py").write_text("async def main(cluster):\n    print('NEXT')\n")
    with VirtualCluster("sleeping", nodes=1, app=source) as running:
        running.boards.wait_for("node1", "BEGINS")
        output_of("app", "push", tmp_path / "next.py", on=running)
        lines = running.boards.wait_for("node1", "NEXT").splitlines()

        if cleans_up:
            assert app_endings.cleaned_up_tasks(lines) == app_endings.TASKS


@pytest.mark.parametrize("work", ["time.ticks_ms()", "time.sleep(1)"], ids=["computes", "sleeps"])
@pytest.mark.nightly
def test_holders_that_never_await_are_replaced_by_a_push(work, tmp_path):
    """The busy loop reads the clock only to speed up the virtual board's time."""
    (tmp_path / "next.py").write_text("async def main(cluster):\n    print('NEXT')\n")
    with Pumps(sleeping_apps.EACH_HOLDS_A_LOCK % work, nodes=3) as pumps:
        for node in pumps.cluster.initial_nodes:
            pumps.boards.wait_for(pumps.board(node), "HOLDS")
        output_of("app", "push", tmp_path / "next.py", on=pumps)
        for node in pumps.cluster.initial_nodes:
            pumps.boards.wait_for(pumps.board(node), "NEXT")

        assert not pumps.active_boards()


def test_error_of_the_node_during_a_sleep_is_not_raised_in_the_app():
    # The app breaks `tick`, so the node crashes when it takes a step during the app's sleep.
    source = """
import time
async def main(cluster):
    cluster._raft.tick = None
    try:
        time.sleep(10)
    except Exception:
        print("CAUGHT")
    finally:
        print("FINALLY")
"""
    with VirtualCluster("sleeping", nodes=1, app=source) as running:
        console = running.boards.wait_for("node1", "has crashed repeatedly")

        assert "FINALLY" in console
        assert "CAUGHT" not in console


def test_holder_whose_handler_sleeps_for_too_long_is_ended_before_the_watchdog_resets_it():
    source = sleeping_apps.HANDLER_SLEEPS.replace("ttl=None", "ttl=60")
    with Pumps(source.replace("time.sleep(10)", "time.sleep(50)")) as pumps:
        console = pumps.console_after_restart()

        assert "blocked this node for too long inside the lock 'pump'" in console
        assert lock_apps.LEFT_ON not in console


@pytest.mark.parametrize("wait", sleeping_apps.HANDLER_WAITS)
@pytest.mark.nightly
def test_holder_whose_handler_sleeps_is_ended_before_the_next_enters(wait):
    statement = sleeping_apps.HANDLER_WAITS[wait]
    with Pumps(sleeping_apps.HANDLER_SLEEPS.replace("time.sleep(10)", statement), nodes=3) as pumps:
        [holder] = pumps.active_boards()
        # Wait until another board has the lock.
        wait_until(lambda: set(pumps.active_boards()) - {holder})

        assert holder not in pumps.active_boards()


def test_sleep_without_memory_does_not_make_later_sleeps_block():
    # The app first sleeps with a locked heap. It then sleeps for 1 s, and prints "runs" if the Raft
    # core's clock has advanced by more than half of that.
    source = """
import micropython, time
async def main(cluster):
    micropython.heap_lock()
    try:
        time.sleep_ms(30)
    except MemoryError:
        pass
    micropython.heap_unlock()
    core_ms = cluster._raft.now_ms
    time.sleep_ms(1000)  # until its first election, the core may have nothing to do
    print("runs" if cluster._raft.now_ms > core_ms + 500 else "waits", "ENDS")
"""
    with VirtualCluster("sleeping", nodes=1, app=source) as running:
        assert "runs ENDS" in running.boards.wait_for("node1", "ENDS")


def test_memory_shortage_during_a_sleep_stops_only_the_app():
    """The app only fakes the shortage. In a real one, a send would hang and restart the node."""
    source = """
import esp32, machine, time
async def main(cluster):
    heap_info = esp32.idf_heap_info
    def shorten(timer):
        esp32.idf_heap_info = lambda kind: [(100_000, 8000, 8000, 8000)]
    try:
        machine.Timer(0).init(mode=machine.Timer.ONE_SHOT, period=100, callback=shorten)
        time.sleep(10)
    finally:
        esp32.idf_heap_info = heap_info
        print("FINALLY")
"""
    with VirtualCluster("sleeping", nodes=1, app=source) as running:
        console = running.boards.wait_for("node1", "restarts in")

        assert "FINALLY" in console, console
        assert running.boards.boots("node1") == 1, console
