"""What the commands say about an app: its version, its budget, and its need for the time."""

import json
import re

import pytest

from raftnow.client.protocol import queries
from raftnow.client.protocol.client import Client
from raftnow.firmware.apps.restart_policy import version_text
from raftnow.tools.app import chips
from raftnow.tools.board_sim.app_platform import SimulatedPlatform
from raftnow.tools.demo.demo import Demo
from tests.rigs.common.output import Output
from tests.support.app_folder import MAIN
from tests.support.cli import DEGRADED, output_of, run_cli
from tests.support.demo_cluster import DemoCluster


@pytest.fixture
def demo(simulated_time, tmp_path):
    with Demo(3, seed=1, file=tmp_path / "cluster.toml") as running:
        yield running


@pytest.fixture
def cluster():
    with DemoCluster(3) as running:
        yield running


@pytest.fixture
def push(demo, app_file):
    """Provide `push(line)`, which pushes an app.py that runs `line`, and returns its version."""

    def push(line, code=0):
        output = output_of("app", "push", app_file(f"{MAIN}    {line}\n"), on=demo, code=code)
        return re.search(r"sending app.py \((version \w{6})\)", output)[1]

    return push


@pytest.mark.costly
def test_push_mentions_a_name_that_no_node_has(demo, app_file):
    app = app_file(f"{MAIN}    print(cluster.node.name in ('fan', 'node2'))\n")

    output = output_of("app", "push", app, on=demo)

    assert "no node is called fan yet: name your nodes with the demo's --nodes\n" in output


@pytest.mark.costly
def test_rollback_names_both_versions_before_it_acts(demo, push):
    first = push("print(1)")
    second = push("print(2)")

    announcement, *nodes = output_of("app", "rollback", on=demo).splitlines()

    assert first != second
    assert announcement == f"rolling back from app.py ({second}) to {first}"
    assert [f"app.py ({first})" in line for line in nodes] == [True] * 3
    assert json.loads(output_of("app", "--json", on=demo))["1"]["version"] == first[-6:]


@pytest.mark.costly
def test_failed_version_and_its_predecessor_are_told_apart(demo, push):
    good = push("print(1)")
    broken = push("1 / 0", code=1)

    assert f"went back to app.py ({good})" in output_of("status", on=demo, code=DEGRADED)
    assert f"crash log: app.py ({broken}): ZeroDivisionError" in output_of("logs", on=demo)


@pytest.mark.costly
@pytest.mark.parametrize("has_good_push", [True, False])
def test_pushes_that_fail_on_one_follower_keep_the_last_good_app(demo, push, has_good_push):
    good = push("print(1)") if has_good_push else version_text(0)
    follower = next(node for node in demo.world.nodes if node != demo.world.leader())
    push(f"assert cluster.node.id != {follower}, 1", code=1)
    broken = push(f"assert cluster.node.id != {follower}, 2", code=1)

    announcement, *_ = output_of("app", "rollback", on=demo).splitlines()

    assert announcement == f"rolling back from app.py ({broken}) to {good}"


@pytest.mark.costly
@pytest.mark.parametrize("has_long_timeouts", [False, True])
def test_app_that_keeps_blocking_is_told_of_long_timeouts_unless_it_has_them(has_long_timeouts):
    app = """
import asyncio, time
async def main(cluster):
    while cluster.node.id == 3:
        await asyncio.sleep(1)
        time.sleep_us(500_000)
"""
    with DemoCluster(3, long_timeouts=has_long_timeouts) as cluster:
        cluster.world.observers.append(console := Output())
        cluster.world.own_app = {"app": app.encode()}
        cluster.sleep(5)

        status = output_of("status", on=cluster, code=DEGRADED)
        texts = str(console.lines), status, output_of("app", on=cluster)

    assert ["blocked this node" in text for text in texts] == [True] * 3
    assert ["long_timeouts" in text for text in texts] == [not has_long_timeouts] * 3


@pytest.mark.costly
def test_get_without_a_quorum_names_the_option_that_works(cluster):
    cluster.kill(1, 2)
    cluster.sleep(1)

    assert "'raftnow get --stale'" in output_of("get", on=cluster, code=1)
    assert output_of("get", "--stale", on=cluster)


@pytest.mark.costly
def test_app_that_runs_out_of_memory_is_told_its_budget(cluster, monkeypatch):
    monkeypatch.setattr(SimulatedPlatform, "free_memory", lambda platform: -1)
    cluster.world.own_app = {"app": (MAIN + "    await cluster.set('x', 1)").encode()}
    cluster.sleep(5)

    budget = f"an app may hold {chips.WITHOUT_BLUETOOTH.node} on an ESP32, but 21 KB"
    assert budget in output_of("app", on=cluster)
    assert budget in output_of("status", on=cluster, code=DEGRADED)


@pytest.mark.costly
def test_push_does_not_ask_for_long_timeouts_that_the_demo_has(simulated_time, tmp_path, app_file):
    with Demo(3, seed=1, file=tmp_path / "cluster.toml", settings={"long_timeouts": True}) as demo:
        output = output_of("app", "push", app_file("import dht\n" + MAIN), on=demo)

    assert "long_timeouts" not in output


@pytest.mark.parametrize("asking_node", [None, 1, 3])
@pytest.mark.costly
def test_unknown_time_is_a_problem_only_if_an_app_has_asked_for_it(cluster, asking_node):
    app = f"{MAIN}    if cluster.node.id == {asking_node}: cluster.localtime()"
    cluster.world.own_app = {"app": app.encode()}
    cluster.kill(*cluster.nodes)
    for node in cluster.nodes:
        cluster.revive(node)
    cluster.sleep(2)

    done = run_cli("status", on=cluster)
    output_of("time", "set", on=cluster)

    assert ("no node has it: run 'raftnow time set" in done.stdout) == bool(asking_node)
    assert done.exit_code == (DEGRADED if asking_node else 0)
    assert output_of("status", on=cluster).startswith("healthy")


def test_status_asks_the_followers_for_the_time_all_at_once(cluster, monkeypatch):
    """Otherwise each node that does not answer would cost a timeout of its own."""
    cluster.kill(*cluster.nodes)
    for node in cluster.nodes:
        cluster.revive(node)
    cluster.sleep(2)
    asked_at_ms = {}
    read = Client.read

    def noting_read(client, node, now_ms, level, query=queries.STORE, **options):
        if query is queries.TIME:
            asked_at_ms[node] = now_ms
        return read(client, node, now_ms, level, query, **options)

    monkeypatch.setattr(Client, "read", noting_read)

    output_of("status", on=cluster)

    _leader_ms, *followers_ms = asked_at_ms.values()
    assert len(followers_ms) == len(cluster.nodes) - 1
    assert len(set(followers_ms)) == 1
