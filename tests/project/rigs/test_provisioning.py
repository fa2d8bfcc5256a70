"""An error-prone operator does no harm, and provisioning runs find commands that would do some."""

import random
from functools import partial
from unittest.mock import AsyncMock, Mock

import pytest

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.tools.admin import backup
from raftnow.tools.admin.saved_time import SavedTime
from raftnow.tools.admin.status import checks
from raftnow.tools.flasher import Refusal
from raftnow.tools.flasher.commands import rebuild
from raftnow.tools.flasher.planner import plan
from raftnow.tools.flasher.steps import writer
from tests.rigs.fuzz import campaign

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("nodes", [3, 2, 1])
@pytest.mark.repeated(daily_cases=1)
def test_error_prone_operator_does_no_harm(nodes):
    result = campaign.run(random.randrange(1_000_000), nodes, profile="provisioning")

    assert result["ok"], "\n".join([*result["event_log"], str(result["violation"])])


def first_violation(actions, nodes=1):
    """Play short runs that have only these `actions`, until one fails."""
    results = (
        campaign.run(seed, nodes, 9, only=actions, profile="provisioning") for seed in range(60)
    )
    return next(result["violation"] for result in results if not result["ok"])


def test_board_that_brings_the_journal_of_another_cluster_is_detected(monkeypatch):
    # All clusters have the same id, and no check but that of the keys notices.
    monkeypatch.setattr(ClusterConfig, "create", partial(ClusterConfig.create, cluster_id=1))
    monkeypatch.setattr("tests.rigs.fuzz.deployment.provisioning.aspects_of", lambda _: {})

    assert first_violation("lend")["property"] in ("foreign key", "lost write")


def test_board_that_survives_a_destroy_is_detected(monkeypatch):
    monkeypatch.setattr(writer, "destroy", lambda *_: None)

    assert first_violation("destroy")["property"] == "destroyed board"


def test_store_that_is_erased_without_a_copy_is_detected(monkeypatch):
    monkeypatch.setattr(writer, "_save_journal", lambda *_: None)

    assert first_violation("destroy")["property"] == "saved store"


def test_rebuild_that_forgets_the_channel_is_detected(monkeypatch):
    monkeypatch.setattr(plan, "_channel_of", lambda surveys: surveys[0].cluster.channel)

    assert "channel" in first_violation("set_channel,renew_secret")["facts"]


@pytest.mark.parametrize("base", [0, plan.TOKEN_MARGIN], ids=["no base", "always the same base"])
def test_rebuild_that_sets_the_tokens_back_is_detected(monkeypatch, base):
    monkeypatch.setattr(rebuild, "_next_token_base", lambda *_: base)

    assert first_violation("renew_secret")["property"] == "fencing token"


def test_advice_of_status_that_names_no_cluster_is_detected(monkeypatch):
    monkeypatch.setattr(checks, "command_line", lambda words, *_: f"'raftnow {words}'")

    assert "does not name" in first_violation("lose_majority", nodes=3)["facts"]


def test_lost_time_of_day_is_detected(monkeypatch):
    monkeypatch.setattr(SavedTime, "restore", lambda *_: None)

    assert "time of day" in first_violation("end_test")["facts"]


def test_rebuild_with_an_incomplete_backup_is_detected(monkeypatch):
    monkeypatch.setattr(backup, "encode", lambda _: b'{"values": {}}')

    assert first_violation("renew_secret")["property"] == "saved store"


def test_rebuild_that_restores_nothing_is_detected(monkeypatch):
    monkeypatch.setattr(backup, "restore", AsyncMock())

    assert first_violation("lose_majority")["property"] == "lost write"


def test_rebuild_beside_a_running_majority_is_detected(monkeypatch):
    monkeypatch.setattr(plan, "_require_no_other_cluster", lambda *_: None)

    assert "old majority" in first_violation("renew_secret", nodes=3)["facts"]


@pytest.mark.parametrize("message", ["that is not possible", "go online"])
def test_refusal_without_advice_that_works_is_detected(monkeypatch, message):
    monkeypatch.setattr(plan, "destroy", Mock(side_effect=Refusal(message)))

    assert first_violation("destroy")["property"] == "advice"
