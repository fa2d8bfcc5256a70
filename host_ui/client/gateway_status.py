"""The status of the MQTT gateway: which node is active, or why none is."""

from datetime import timedelta

from raftnow.firmware.wifi.gateway_appointer import (
    ACTIVE,
    CONNECTING,
    FAILED,
    NO_BROKER,
    NO_MQTT_5,
    NO_NODE,
    NO_ROUTER,
    REJECTED,
)
from raftnow.firmware.wifi.wifi_reports import LOST, NO_ADDRESS, NOT_FOUND, WRONG_PASSWORD
from raftnow.host_ui.client.cluster_config import ClusterConfig
from raftnow.host_ui.client.printing import node_label

_USER = (0x86, 0x87)  # MQTT reason codes for a wrong user name or password
_TAKEN = 0x8E  # MQTT reason code "session taken over": another client has the same id

_AGAIN = "correct it in cluster.toml, then run 'raftnow config push'"


def described(cluster: ClusterConfig, status: tuple | None) -> dict | None:
    """Describe the gateway's status for the user.

    Args:
        cluster: The cluster config, for the names of the Wi-Fi and the broker.
        status: The leader's report (firmware.wifi.gateway_appointer.read_status); None if no
            gateway is configured.

    Returns:
        None if `status` is None. Otherwise a dict with "active", "channel", "broker", "since_s",
        "what" (the error) and "do" (the remedy). The last two are None if the gateway works.
    """
    if status is None:
        return None
    active, channel, kind, number = status
    label = node_label(active, cluster.names.get(active))
    details = {"wifi": "?", "broker": "?", "user": ""} | cluster.gateway
    known = {
        ACTIVE: (None, None),
        NO_ROUTER: (
            "no node finds the Wi-Fi {wifi}".format(**details),
            "is the router on, near a node, and at 2.4 GHz? Is the name right in cluster.toml?"
            " If only the leader is near it, run 'raftnow cluster set-channel' with its channel",
        ),
        NO_BROKER: (
            "the broker at {broker} does not answer".format(**details),
            "is it on? Is the address right in cluster.toml?",
        ),
        REJECTED: (
            "the broker rejects the nodes, with MQTT code %d" % number,
            "the log of the broker says why",
        ),
        FAILED: (f"{label} cannot be the gateway", "'raftnow logs' says why: report it"),
        NO_NODE: (
            "no node that may be the gateway is reachable",
            "switch one on, or add to `nodes` under [gateway] and run 'raftnow config push'",
        ),
        CONNECTING: ("there is no active gateway yet", "wait a moment"),
    }
    what = known.get(kind, known[FAILED])
    if kind == NO_ROUTER and number in WRONG_PASSWORD:
        what = "the router rejects the password of the Wi-Fi {wifi}".format(**details), _AGAIN
    elif kind == NO_ROUTER and number == NO_ADDRESS:
        what = "the router gives the nodes no address", "is its DHCP server on, or is it full?"
    elif kind == NO_ROUTER and number not in (0, LOST, NOT_FOUND):
        what = "the router rejects the nodes: Wi-Fi's reason %d" % number, "is it full? Restart it"
    if kind == REJECTED and number in _USER:
        what = "the broker rejects the user '{user}' or the password".format(**details), _AGAIN
    if kind == REJECTED and number in NO_MQTT_5:
        what = (
            "{broker} is a broker without MQTT 5".format(**details),
            "update it: Mosquitto 1.6 has it",
        )
    if kind == REJECTED and number == _TAKEN:
        what = "another cluster with the same name uses this broker", "switch that one off"
    return {
        "active": active,
        "channel": channel,
        "broker": details["broker"],
        "since_s": number if kind == ACTIVE else None,
        "what": what[0],
        "do": what[1],
    }


def line(details: dict, name: str | None = None) -> str:
    """Format the result of `described` as one sentence, for a gateway that works on node `name`."""
    text = node_label(details["active"], name)
    text += " is the gateway to %(broker)s, on channel %(channel)d, since " % details
    return text + str(timedelta(seconds=details["since_s"]))
