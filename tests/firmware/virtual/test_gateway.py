"""The MQTT gateway on virtual boards, with a real broker."""

from contextlib import closing

import pytest

from raftnow.client.connection.link import Link
from raftnow.client.connection.tasks import complete
from raftnow.client.status.home_assistant import GATEWAY_STATUS
from raftnow.firmware.store.kvstore import set_command
from raftnow.tools.admin import status
from tests.rigs.virtual.cluster import VirtualCluster
from tests.rigs.virtual.mqtt import MqttUser, until
from tests.support.harness.waiting import REAL_WAIT_S

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards", "broker")]


def test_writes_flow_both_ways_and_survive_gateway_and_broker_failures(broker):
    gateway = broker.settings(**{"lamp": {"component": "switch"}, "*": {}})
    with (
        VirtualCluster("served", nodes=3, gateway=gateway) as running,
        Link.to(running.cluster) as link,
        closing(MqttUser(broker, "served")) as user,
    ):
        user.until(lambda: user.last("store/lamp") == "OFF")
        assert user.last("online") == "online"

        # Write once over MQTT and once directly to the cluster. Both values are published.
        user.request_write("lamp", "ON")
        user.until(lambda: user.last("store/lamp") == "ON")
        assert complete(link.propose(None, set_command(2, 34), REAL_WAIT_S)).state == "committed"
        user.until(lambda: user.last("store/2") == "34")

        # Another node takes over from a dead gateway.
        leader = complete(link.wait_leader(REAL_WAIT_S))
        active = complete(link.query(leader, GATEWAY_STATUS, REAL_WAIT_S)).active
        running.kill(active)
        user.request_write("lamp", "OFF")
        user.until(lambda: user.last("store/lamp") == "OFF")
        assert "offline" not in user.payloads["online"]

        summary = status.collect(running.cluster)
        assert summary["gateway"]["active"] != active
        assert summary["gateway"]["since_s"] < REAL_WAIT_S
        assert "is the gateway to 127.0.0.1" in "\n".join(status.lines(summary))

        # The status reports a dead broker as a problem.
        broker.kill()
        until(lambda: "does not answer" in str(status.collect(running.cluster)["problems"]))

        # A restarted broker is given the values again.
        broker.start()
        with closing(MqttUser(broker, "served")) as user:
            user.until(lambda: user.last("store/2") == "34")
