"""The checks of a deployment run. `make mutants` covers checks that need a firmware bug."""

from unittest.mock import AsyncMock

import pytest

from raftnow.client.status import home_assistant as gateway_status
from raftnow.client.usb.port_record import Port
from raftnow.firmware.home_assistant import entities
from raftnow.firmware.store.kvstore import update_command
from raftnow.firmware.wifi import station
from raftnow.tools.admin import status
from raftnow.tools.cli import store
from raftnow.tools.flasher import BoardError, installation
from raftnow.tools.sim.workloads.liveness import settle
from raftnow.tools.sim.world import World
from tests.rigs.fuzz import campaign
from tests.rigs.fuzz.deployment import healthy, invariants, run
from tests.rigs.fuzz.deployment.deployment import Board
from tests.rigs.fuzz.deployment.usb import SimulatedUsb
from tests.rigs.fuzz.shrink import shrink


def play_deployment(only, seed=1, seconds=5):
    """Play a deployment run that is limited to the names in `only`, and return its result."""
    return campaign.run(seed, nodes=1, seconds=seconds, only=only, profile="deployment")


@pytest.fixture
def first_node(monkeypatch):
    """Provide a function that returns the REPL of node 1 in the present run."""
    created = []

    def new_usb(deployment):
        created.append(SimulatedUsb(deployment))
        return created[-1]

    monkeypatch.setattr("tests.rigs.fuzz.deployment.host.SimulatedUsb", new_usb)
    return lambda: created[-1].repl(Port(Board(2).mac))


@pytest.mark.slow
def test_run_is_reproducible():
    first = play_deployment("locks,add,push_app", seconds=15)
    again = play_deployment("locks,add,push_app", seconds=15)

    assert first["ok"]
    assert (first["hash"], first["event_log"]) == (again["hash"], again["event_log"])


@pytest.mark.slow
def test_rejected_command_with_an_effect_is_detected_and_shrunk(monkeypatch, first_node):
    def write_and_deny(*_):
        """Act as a faulty command, which changes a board and then claims that it did not."""
        first_node().write(installation.CONFIG, b"{}")
        raise BoardError("nothing was changed")

    monkeypatch.setattr(store, "backup", write_and_deny)
    monkeypatch.setattr(run, "FAULTS", ["router"])
    monkeypatch.setattr(run, "ACTIONS", ["back_up"])

    # Find a seed that triggers the bug.
    for seed in range(20):
        result = play_deployment(only="", seed=seed, seconds=15)
        if not result["ok"]:
            break
    assert result["violation"]["property"] == "rejected command"

    shrunk = shrink(seed, nodes=1, seconds=15, profile="deployment")
    heading, command, failure, _, replay = shrunk.splitlines()
    assert heading.endswith("features: none")
    assert "raftnow backup" in command

    # The last line says how to replay the shrunk run.
    _, _, only = replay.partition("ONLY=")
    assert play_deployment(only, seed, seconds=15)["event_log"] == [heading, command, failure]


@pytest.mark.slow
def test_command_that_deletes_files_is_detected(monkeypatch, first_node):
    def delete_a_file(*_):
        first_node().run("import os; os.remove('/meter.csv')")

    monkeypatch.setattr(store, "backup", delete_a_file)

    assert play_deployment("back_up")["violation"]["property"] == "data loss"


def first_violation(features):
    results = (play_deployment(features, seed) for seed in range(1, 20))
    return next(result["violation"] for result in results if not result["ok"])


@pytest.mark.slow
@pytest.mark.nightly
def test_node_that_never_tries_other_channels_is_detected(monkeypatch):
    # With these limits, a node never stops probing its home channel, and never sweeps.
    monkeypatch.setitem(
        run.SHORT_TIMERS, station, {"_HOME_PROBES": 1 << 29, "_PATIENCE_MS": 1 << 29}
    )

    assert "a change from the broker" in first_violation("gateway,router")["facts"]


@pytest.mark.slow
def test_status_that_promises_too_many_failures_is_detected(monkeypatch):
    monkeypatch.setattr(status.facts, "pairs_out_of_range", AsyncMock(return_value=[]))
    results = (campaign.run(seed, 3, 5, only="row", profile="deployment") for seed in range(1, 30))

    violation = next(result["violation"] for result in results if not result["ok"])
    assert violation["property"] == "healthy"
    assert "committed write" in violation["facts"]


@pytest.mark.real_time
def test_campaign_fails_if_an_action_never_succeeds(worker_thread, monkeypatch):
    # Every run returns this made-up result, in which each action but "erase" succeeded once.
    actions = dict.fromkeys(run.ACTIONS, 1) | {"erase": 0}
    result = {"ok": True, "expired": [], "profile": "deployment", "nodes": 3, "actions": actions}
    result |= dict.fromkeys(["seconds", *campaign._SUMS], 1)
    monkeypatch.setattr(campaign, "run", lambda seed, **options: result)

    report = campaign.fuzz(200, profile="deployment")

    assert not report["ok"]
    assert report["rare"] == ["erase"]
    assert report["actions"]["add"] == 200  # once in each of the 200 runs


def test_final_write_is_repeated_if_its_node_restarts():
    """The rig must raise no alarm if an app resets its node after the faults have ended."""
    world = World(1, nodes=3)
    propose = world.propose

    def propose_and_restart(node_id, command):
        # Remove this wrapper, so that only the first write causes a restart.
        world.propose = propose
        proposal = propose(node_id, command)
        world.reset(node_id)
        return proposal

    world.propose = propose_and_restart

    # Raises unless its final write succeeds.
    settle(world)

    assert world.propose == propose, "the restart must have happened"


@pytest.mark.slow
def test_app_fills_the_store_although_its_log_has_a_gap(monkeypatch):
    """After a restore, it must not rewrite one key for ever, and so never ask for a lock."""

    def add_late_key(values, expected):
        return update_command(values | {"log/9": "x"}, expected)

    monkeypatch.setattr(run, "update_command", add_late_key)

    assert play_deployment("full,locks")["ok"]


@pytest.mark.slow
def test_status_that_hides_wrong_access_rules_is_detected(monkeypatch):
    monkeypatch.setattr(gateway_status, "describe", lambda *_: None)

    violation = play_deployment("gateway,access_rules")["violation"]

    assert "access rules" in violation["facts"]


@pytest.mark.slow
def test_node_that_stays_with_a_useless_access_point_is_detected(monkeypatch):
    monkeypatch.setitem(run.SHORT_TIMERS, station, {"_PATIENCE_MS": 1 << 29})

    assert "a change from the broker" in first_violation("gateway,useless_access_point")["facts"]


@pytest.mark.slow
def test_healthy_cluster_that_gets_no_commands_is_detected(monkeypatch):
    check_all = healthy.check_all

    def deny_commands_and_check(deployment, *others):
        deployment.wifi.broker.readable = ()
        check_all(deployment, *others)

    monkeypatch.setattr(healthy, "check_all", deny_commands_and_check)
    monkeypatch.setattr(entities, "_PROBE_MS", 1 << 29)  # The gateway never probes again.

    violation = play_deployment("gateway")["violation"]

    assert violation["property"] == "healthy"
    assert "the broker's command" in violation["facts"]


@pytest.mark.slow
def test_run_that_ends_without_a_majority_says_that_it_was_cut_short(monkeypatch):
    assert not play_deployment("locks")["is_cut_short"]

    monkeypatch.setattr(invariants._DeploymentChecks, "have_majority", lambda self, nodes: False)
    assert play_deployment("locks")["is_cut_short"]


@pytest.mark.parametrize(
    "runs, cut_short, is_ok", [(5, 1, True), (5, 2, False), (99, 2, True), (99, 3, False)]
)
def test_campaign_fails_if_more_than_a_few_runs_are_cut_short(monkeypatch, runs, cut_short, is_ok):
    counts = dict.fromkeys(("events", "virtual_seconds", "operations", *campaign.KINDS), 1)
    passed = counts | {"ok": True, "profile": "deployment", "nodes": 3, "seconds": 1, "expired": []}
    results = [passed | {"seed": seed, "is_cut_short": seed < cut_short} for seed in range(runs)]
    monkeypatch.setattr(campaign, "_run_until_violation", lambda run, seeds: results)

    report = campaign.fuzz(runs, profile="deployment")

    assert report["cut_short"] == list(range(cut_short))
    assert report["ok"] == is_ok
