"""What `raftnow status` says about the gateway."""

from dataclasses import replace

import pytest

from raftnow.client.connection.link import Link
from raftnow.client.status.home_assistant import GATEWAY_STATUS
from raftnow.tools.admin import status
from tests.support.demo_cluster import DemoCluster


@pytest.mark.costly
def test_cluster_is_not_healthy_while_the_state_of_its_gateway_is_unknown(monkeypatch):
    read = Link.read

    def lose_the_gateways_status(link, node, timeout_s, *level_and_query):
        is_lost = GATEWAY_STATUS in level_and_query[1:]
        return read(link, 9 if is_lost else node, timeout_s, *level_and_query)

    monkeypatch.setattr(Link, "read", lose_the_gateways_status)
    with DemoCluster(3) as demo:
        summary = status.collect(replace(demo.cluster, gateway={"wifi": "a", "broker": "b"}))

    assert summary["state"] != status.HEALTHY
    assert "did not report whether the gateway works" in "\n".join(status.lines(summary))
