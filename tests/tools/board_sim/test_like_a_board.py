"""One table of apps, which must print the same on a simulated node and on a virtual board."""

import re
from typing import NamedTuple

import pytest

from tests.rigs.common import lock_apps
from tests.rigs.virtual.cluster import VirtualCluster
from tests.support import app_endings, sleeping_apps
from tests.support.app_worlds import world_running

_LIMIT_S = 30
_BOARD = pytest.param("board", marks=[pytest.mark.slow, pytest.mark.needs("virtual boards")])


@pytest.fixture(params=["simulated", _BOARD])
def run_until(request, slow_chip):
    """Provide `run_until(source, text)`, which runs an app on one node until `text` is printed.

    It returns the output up to there, and how often the node has booted.
    """

    def on_simulated_node(source: str, text: str) -> tuple[str, int]:
        world, output = world_running(source)
        assert world.run_until_true(lambda: text in str(output), 1000 * _LIMIT_S), output
        console = "\n".join(line for _, line in output)
        return console.partition(text)[0], world.nodes[1].boots

    def on_board(source: str, text: str) -> tuple[str, int]:
        with VirtualCluster("like-a-board", nodes=1, app=source) as running:
            console = running.boards.wait_for("node1", text, _LIMIT_S)
            return console.partition(text)[0], running.boards.boots("node1")

    return on_board if request.param == "board" else on_simulated_node


class Case(NamedTuple):
    """An app, and what it must print.

    The app runs until the text `until` appears. The output before that must contain `prints`, and
    must not contain `never`. By then, the node must have booted `boots` times.
    """

    source: str
    until: str
    prints: str = ""
    never: str = "crash"
    boots: int = 1


_CATCHES_INTERRUPTS = """
import asyncio, time
async def main(cluster):
    while True:
        try:
            time.sleep_us(20_000_000)
        except:
            %s
"""
_FAILS_IN_A_TASK = """
import asyncio
async def fail():
    raise ValueError("dark")

async def main(cluster):
    asyncio.create_task(fail())
    await asyncio.sleep(1000)
"""
_WAIT_FOR_LINE = lock_apps.line_of("wait_for", "enters with wait_for")

CASES = {
    "the usual DS18B20 recipe runs unchanged": Case(sleeping_apps.DS18B20, "21.0", never="blocked"),
    "a float for sleep_ms raises in the app": Case(sleeping_apps.FLOAT, "ENDS", "REJECTED"),
    "an error in a task restarts the whole app": Case(
        _FAILS_IN_A_TASK, "restarts in 2 s", "app.py line 4: ValueError: dark"
    ),
    "an app that catches interrupts and awaits is stopped": Case(
        _CATCHES_INTERRUPTS % "await asyncio.sleep(0.1)",
        "restarts in 8 s",
        "blocked this node for too long and was stopped",
    ),
    "an app that catches interrupts and goes on restarts its node": Case(
        _CATCHES_INTERRUPTS % "pass",
        "restarts in 8 s",
        "for too long and could not be stopped",
        boots=2,
    ),
    "entering a lock with wait_for is refused": Case(
        lock_apps.source("enters with wait_for"),
        "restarts in 1 s",
        f"line {_WAIT_FOR_LINE}: RuntimeError: a lock must be entered",
    ),
    "a task that ends inside a lock restarts its node with backoff": Case(
        lock_apps.source("enters in a helper task"),
        "restarts in 2 s",
        "app.py has a task that ended inside the lock 'pump'",
        never=lock_apps.LEFT_ON,
        boots=3,
    ),
}


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_app_prints_and_reboots_as_its_case_expects(run_until, case):
    output, boots = run_until(case.source, case.until)

    assert case.prints in output, output
    assert case.never not in output, output
    assert boots == case.boots, output


@pytest.mark.parametrize("ending", app_endings.ENDINGS)
@pytest.mark.repeated(daily_cases=4)
def test_every_finally_runs_when_an_app_ends(run_until, ending):
    statement, report = app_endings.ENDINGS[ending]
    output, boots = run_until(app_endings.SOURCE % statement, report)

    assert app_endings.cleaned_up_tasks(output.splitlines()) == app_endings.TASKS
    assert boots == 1


def test_node_runs_during_every_spelling_of_sleep_but_not_in_a_handler(run_until):
    *expected, last = sleeping_apps.SPELLINGS_OUTPUT
    output, _ = run_until(sleeping_apps.SPELLINGS, last)
    # The firmware's own lines begin with "raftnow:".
    app_lines = re.findall(r"(?m)^(?!raftnow:)\S.*\S", output)

    assert app_lines[-len(expected) :] == expected
