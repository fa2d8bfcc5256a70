"""The benchmark `host` leaves nothing out, and hides no failure. No test asserts a time."""

import inspect

import pytest

from raftnow.client.connection.connection import Connection
from raftnow.client.paths import ROOT
from tests.rigs.bench import host, host_scripts, report
from tests.rigs.bench.host import Job
from tests.rigs.bench.host_checkout import Checkout, Failed, Times


class ScriptedCheckout:
    """Each program takes the next of `seconds`, and fails if that is None."""

    def __init__(self, *seconds, order=None):
        self._seconds = iter(seconds)
        self._order = [] if order is None else order

    def run(self, *arguments, **options):
        self._order.append(self)
        if (seconds := next(self._seconds)) is None:
            raise Failed("exit code 1")
        return Times(seconds, seconds / 2), ""


def test_every_command_is_timed():
    assert host.untimed_commands(host.JOBS) == []


@pytest.mark.parametrize("command", ["raftnow status", "raftnow app", "raftnow cluster repair"])
def test_command_without_a_job_is_noticed(command):
    prefix = command + " 4"
    jobs = [job for job in host.JOBS if job.line != command and not job.line.startswith(prefix)]

    assert host.untimed_commands(jobs) == [command]


def test_every_call_of_a_connection_is_timed():
    methods = inspect.getmembers(Connection, inspect.isfunction)
    public = {name for name, _ in methods if not name.startswith("_")}

    # The row of `connect` covers `open`. Users call none of these four.
    assert public - {"open", "close", "sleep", "reaches_quorum"} == set(host_scripts.CALLS)


def test_checkouts_take_turns_to_go_first_and_their_medians_are_compared():
    order = []
    ours = ScriptedCheckout(1, 9, 2, order=order)
    theirs = ScriptedCheckout(4, 3, 5, order=order)

    (row,) = host.measure([Job("raftnow get", runs=3)], [ours, theirs])

    assert order == [ours, theirs, theirs, ours, ours, theirs]
    assert (row["wall_ms"], row["base_wall_ms"], row["wall_ratio"]) == (2000, 4000, 0.5)


@pytest.mark.parametrize("ours, theirs, is_ok", [(None, 1, False), (1, None, True)])
def test_one_failed_run_fails_the_benchmark_unless_it_is_the_baselines(
    tmp_path, monkeypatch, ours, theirs, is_ok
):
    checkouts = [ScriptedCheckout(ours, 1), ScriptedCheckout(theirs, 1)]
    (row,) = host.measure([Job("raftnow get", runs=2)], checkouts)
    monkeypatch.setitem(report.BENCHMARKS, "host", lambda: [row])

    assert report.bench(["host"], tmp_path)["ok"] == is_ok
    assert row["base_wall_ms" if is_ok else "wall_ms"] == "failed"
    assert row["wall_ratio"] == ""


@pytest.mark.slow
@pytest.mark.needs("linux")
def test_checkout_keeps_its_data_in_its_own_folder_and_reports_an_exit_code(tmp_path):
    checkout = Checkout(ROOT, tmp_path)

    _, output = checkout.run("-c", "from raftnow.client import paths; print(paths.DATA)")

    assert output == f"{tmp_path / 'raftnow'}\n"
    with pytest.raises(Failed, match="exit code 2"):
        checkout.run("-m", "raftnow", "--no-such-option")
