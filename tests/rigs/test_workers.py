"""A campaign that stops early kills no worker, and does not run its remaining tasks."""

import time

import pytest

from rigs.workers import workers

TASKS = 5000


def task(path):
    path.write_text("begun")
    time.sleep(0.2 if path.name != "0" else 0)
    path.write_text("finished")


@pytest.mark.slow
def test_leaving_early_finishes_running_tasks_and_cancels_the_others(tmp_path):
    with workers() as pool:
        next(pool.map(task, [tmp_path / str(number) for number in range(TASKS)]))
    states = [path.read_text() for path in tmp_path.iterdir()]
    assert set(states) == {"finished"} and len(states) < TASKS
