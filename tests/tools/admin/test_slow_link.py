"""`status` tells a fault of the cluster from a USB link that is too slow to see the cluster."""

import time

import pytest

from tests.tools.selftest.owner import owner_in

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards", "images")]

# The key "busy" holds the id of the node that computes, for too short a time to get a warning.
APP = """
import asyncio, time
async def main(cluster):
    while True:
        is_busy = await cluster.get("busy", 0, stale=True) == cluster.node.id
        time.sleep_us(%d if is_busy else 0)
        await asyncio.sleep(0 if is_busy else 0.5)
"""


@pytest.fixture
def owner(tmp_path):
    with owner_in(tmp_path) as owner:
        yield owner


def plug_in_only_the_last(owner, app_file, count, busy_ms=0):
    """Flash `count` boards, and return them. All keep their power, and node 1 leads."""
    boards = [owner.usb_host.add() for _ in range(count)]
    owner.run("flash", "--all", "--yes", "--app", app_file(APP % (1000 * busy_ms)))
    owner.run("transfer-leader", 1)
    owner.run("set", "busy", count if busy_ms else 0)
    for board in boards[:-1]:
        board._detach()
    time.sleep(1)
    return boards


@pytest.mark.parametrize("count", [5, 7])
@pytest.mark.nightly
def test_sound_cluster_behind_a_busy_node_is_unknown_or_healthy(owner, app_file, count):
    plug_in_only_the_last(owner, app_file, count, owner.usb_host.random.choice([50, 70, 90, 90]))

    began_s = time.monotonic()
    output = owner.run("status", code=None)

    assert output.startswith(("unknown: ", "healthy: ")), output
    assert output.startswith("healthy: ") or time.monotonic() - began_s < 30


@pytest.mark.nightly
def test_advice_for_a_slow_link_works_and_no_node_is_removed_meanwhile(owner, app_file):
    first, *_, last = plug_in_only_the_last(owner, app_file, 7, busy_ms=90)

    assert "plug in another node instead of node 7" in owner.run("status", code=1)
    assert "too slow" in owner.run("cluster", "remove", 2, "--yes", code=1)

    last._detach()
    first._attach()
    assert owner.run("status").startswith("healthy: ")


@pytest.mark.nightly
@pytest.mark.parametrize("count", [5, 7])
def test_cluster_without_a_majority_is_down_even_behind_a_busy_node(owner, app_file, count):
    boards = plug_in_only_the_last(owner, app_file, count, busy_ms=90)
    for board in boards[:3] if count == 5 else boards[:4]:
        board.unplug()

    assert owner.run("status", code=1).startswith("down: ")


@pytest.mark.nightly
@pytest.mark.parametrize("loss", [0.3, 0.5, 0.7])
def test_heavy_radio_loss_behind_an_idle_node_is_not_blamed_on_the_link(owner, app_file, loss):
    plug_in_only_the_last(owner, app_file, owner.usb_host.random.choice([5, 7]))
    owner.usb_host.boards.air.call("set_loss", loss)

    output = owner.run("status", code=None)

    assert output.startswith(("healthy: ", "degraded: ", "down: ")), output
