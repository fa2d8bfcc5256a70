"""Tests an app of docs/how-to/use-wifi.md."""

from raftnow.testing import Simulation


def test_all_nodes_join_once_the_router_is_back():
    with Simulation("joins.py", nodes=3) as sim:
        sim.router_off()
        sim.run(seconds=3)
        assert not any(sim.get("address/" + n.name) for n in sim.nodes)
        sim.router_on(channel=6)
        sim.run_until(lambda: all(sim.get("address/" + n.name) for n in sim.nodes), timeout=30)
