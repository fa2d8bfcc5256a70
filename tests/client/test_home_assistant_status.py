"""The user-facing description of the gateway's status."""

import pytest

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.status import home_assistant
from raftnow.client.status.home_assistant import GatewayReport
from raftnow.firmware.home_assistant.gateway_appointer import (
    ACTIVE,
    CONNECTING,
    FAILED,
    NO_BROKER,
    NO_NODE,
    NO_ROUTER,
    REJECTED,
    UNKNOWN_NAME,
)
from raftnow.firmware.home_assistant.mqtt import DENIED
from tests.support.portable.gateway_testbed import GatewayTestbed

NODE = 3
CHANNEL = 6
CLUSTER = ClusterConfig(
    "demo", b"0" * 32, [1], gateway={"wifi": "Home", "broker": "10.0.0.5", "user": "me"}
)


def test_status_names_the_active_gateway_and_its_uptime():
    description = home_assistant.describe(CLUSTER, GatewayReport(NODE, CHANNEL, ACTIVE, 3723))

    assert description["message"] is None, "there is no problem to report"
    text = "node 3 is the gateway to 10.0.0.5, on channel 6, for 1:02:03"
    assert home_assistant.format_active(description) == text
    assert home_assistant.describe(CLUSTER, None) is None


@pytest.mark.parametrize(
    ("kind", "number", "what"),
    [
        (NO_ROUTER, 201, "finds the Wi-Fi Home"),
        (NO_ROUTER, 202, "rejects the password of the Wi-Fi Home"),
        (NO_ROUTER, 5, "rejects the nodes: Wi-Fi's reason 5"),
        (NO_ROUTER, 210, "the security of the Wi-Fi Home does not suit"),
        (NO_ROUTER, 211, "the security of the Wi-Fi Home does not suit"),
        (NO_ROUTER, 212, "finds the Wi-Fi Home"),
        (NO_ROUTER, 1001, "gives the nodes no address"),
        (NO_BROKER, 0, "10.0.0.5 does not answer"),
        (NO_BROKER, UNKNOWN_NAME, "cannot look up"),
        (REJECTED, DENIED, "access rules"),
        (REJECTED, 0x87, "rejects the user 'me'"),
        (REJECTED, 0x8B, "10.0.0.5 has shut down"),
        (REJECTED, 0x8E, "another cluster with the same name"),
        (REJECTED, 1, "10.0.0.5 is a broker without MQTT 5"),
        (REJECTED, 0x97, "code 151"),
        (FAILED, 0, "node 3 cannot"),
        (CONNECTING, 0, "yet"),
        (NO_NODE, 0, "no node that may be the gateway"),
        (99, 0, "node 3 cannot"),
    ],
)
def test_each_gateway_error_has_a_description_and_a_remedy(kind, number, what):
    description = home_assistant.describe(CLUSTER, GatewayReport(NODE, CHANNEL, kind, number))
    if kind == NO_ROUTER and number in (201, 210, 211):
        assert "WPA2" in description["hint"]

    assert what in description["message"]
    assert description["hint"]


@pytest.mark.parametrize(
    "code, words",
    [(0x8B, "the broker shuts down"), (0x86, "user and password"), (0x97, "the broker's log")],
)
def test_gateway_names_the_brokers_reason_on_its_console(capsys, code, words):
    testbed = GatewayTestbed()

    testbed.broker.disconnect(code)
    testbed.run(100)

    assert words in capsys.readouterr().out
