"""Each view shows who holds a lock, and who owns an ephemeral key."""

import re
from dataclasses import replace
from types import SimpleNamespace

import pytest

from raftnow.client.connection.link import Link
from raftnow.client.connection.tasks import complete
from raftnow.client.observer.timeline.timeline import Live
from raftnow.client.paths import ROOT
from raftnow.host_ui.presentation.player import Moment
from raftnow.host_ui.presentation.scene import scene_of
from raftnow.host_ui.presentation.store_table import store_table
from raftnow.tools.admin import status
from tests.host_ui.viewer.user import submit
from tests.support.cli import run_cli
from tests.support.demo_cluster import DemoCluster

NAMES = ["greenhouse", "garden-shed", "garden-gate"]  # too long for a cell
PUMP = (ROOT / "examples" / "pump.py").read_bytes()
APP = b"""
import pump

async def main(cluster):
    await cluster.set("up/" + cluster.node.name, True, ephemeral=True)
    await pump.main(cluster)
"""


@pytest.fixture
def demo():
    cluster = DemoCluster(3, names=NAMES)
    cluster.world.own_app = {"app": APP, "pump": PUMP}
    with cluster:
        cluster.sleep(1)
        yield cluster


def pumping_node(demo: DemoCluster) -> int:
    """Return the id of the node whose output is on."""
    (node_id,) = [n for n, node in demo.nodes.items() if any(p.level for p in node.parts()[:1])]
    return node_id


def listen(link: Link, *, seconds: float) -> None:
    """Receive frames for this long, so that the model catches up with the cluster."""
    complete(link.sleep(seconds))


def badges(model, link: Link) -> dict[int, str]:
    cards = scene_of(Moment(model, link.now_ms())).nodes
    return {node_id: card.badge.text for node_id, card in cards.items() if card.badge}


@pytest.mark.costly
def test_status_names_the_holder_and_the_owners(demo):
    summary = status.collect(demo.cluster)

    assert summary["locks"] == {"pump": pumping_node(demo)}
    assert summary["ephemeral_keys"] == {f"up/{name}": node for node, name in enumerate(NAMES, 1)}
    lines = list(status.lines(summary))
    assert f"{NAMES[pumping_node(demo) - 1]} holds the lock pump" in lines
    assert "ephemeral keys of garden-shed: up/garden-shed" in lines


@pytest.mark.costly
def test_views_follow_a_lock_to_its_next_holder(demo):
    live = Live(demo.cluster.name, 0)
    with Link.to(demo.cluster, lambda received: live.take((received,))) as link:
        listen(link, seconds=2)
        first = pumping_node(demo)
        assert live.model.lock_holders() == {"pump": first}
        assert badges(live.model, link) == {first: "holds the lock pump"}

        demo.kill(first)
        # Each node owns one ephemeral key. Wait until the dead node's key has expired.
        complete(link.until(lambda: len(live.model.ephemeral_owners()) == 2, 15))
        holder = NAMES[pumping_node(demo) - 1]
        dead = NAMES[first - 1]
        assert live.model.lock_holders() == {"pump": pumping_node(demo)}

        listen(link, seconds=1)
        assert badges(live.model, link) == {pumping_node(demo): "holds the lock pump"}
        words = [event.words for event in live.model.events if not event.is_detail]
        assert f"lock pump (for {holder})" in words
        assert not re.search(r"node \d", " ".join(words))
        rows = {row.head: row.cells for row in store_table(live.model, link.now_ms())}

    assert f"up/{holder} (owner: {holder})" in rows
    # The dead node's column is out of date: it still shows the dead node as the holder.
    expected = [dead + " (old)" if name == dead else holder for name in NAMES]
    assert [cell.full_text for cell in rows["lock pump"]] == expected
    shown = [f"{dead[:8]}… (old)" if name == dead else f"{holder[:8]}…" for name in NAMES]
    assert [cell.text for cell in rows["lock pump"]] == shown


def test_views_show_the_ttl_of_a_key(demo):
    live = Live(demo.cluster.name, 0)
    with Link.to(demo.cluster, lambda received: live.take((received,))) as link:
        assert run_cli("set", "guest", "1", "--ttl", "60", on=demo).exit_code == 0
        assert complete(link.until(lambda: "guest" in live.model.keys(), 5))

    assert "guest (ttl: 60 s)" in [row.head for row in store_table(live.model, 0)]


@pytest.mark.costly
def test_new_key_is_a_string_if_its_entity_needs_one(demo, open_window, qtbot, tmp_path):
    entities = {"mode/*": {"component": "select", "options": ["off", "heat"]}}
    gateway = {"wifi": "a", "broker": "10.0.0.1", "entities": entities}
    cluster = replace(demo.cluster, gateway=gateway)
    live = Live(demo.cluster.name, 0)
    cluster.save(tmp_path / "cluster.toml")
    with Link.to(cluster, lambda received: live.take((received,))) as link:
        # Write "off" to new keys: three times from the command line, and once as the viewer does.
        for words in ["mode/a"], ["mode/b", "--if", "nothing"], ["plain"]:
            assert run_cli("set", *words, "off", "--cluster", cluster.path).exit_code == 0
        window = open_window(SimpleNamespace(cluster=cluster))
        qtbot.waitUntil(lambda: len(window.model.nodes) == 3)
        submit(window, qtbot, "set", "mode/c", "off")
        assert complete(link.until(lambda: "mode/c" in live.model.keys(), 5))

    values = live.model.newest_store().values
    assert [values[key] for key in ("mode/a", "mode/b", "mode/c")] == ["off"] * 3
    assert values["plain"] is False, 'without an entity, "off" is read as a boolean'
