"""Rolling updates of boards whose USB adapters do not reveal which node they belong to."""

import re

import pytest

from tests.support.desk import desk_with

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards")]


def test_leader_is_updated_last_even_if_it_has_the_first_port(tmp_path):
    with desk_with(3, tmp_path) as desk:
        desk.run("flash", "--all", "--yes")
        desk.run("transfer", 1)

        output = desk.run("update", "--all")

    assert re.findall(r"node (\d) is back", output) == ["2", "3", "1"]


@pytest.mark.parametrize("node, collector", [(1, 2), (2, 1)])
@pytest.mark.nightly
def test_secret_is_rotated_in_one_run_whichever_port_the_collector_has(tmp_path, node, collector):
    with desk_with(2, tmp_path) as desk:
        desk.edit(host="127.0.0.1")  # A virtual collector must be reachable from this host only.
        desk.run("flash", "--port", desk.port(node))
        desk.run("flash", "--role", "collector", "--port", desk.port(collector))

        output = desk.run("cluster", "rotate-secret", "--yes")

    assert "all boards use the new secret now" in output
