"""Which node connects the cluster to the MQTT broker, and what is wrong if none does."""

from datetime import timedelta

from raftnow.firmware.gateway.gateway import (
    ACTIVE,
    FAILED,
    FAR_CHANNEL,
    NEEDED,
    NO_BROKER,
    NO_ROUTER,
    REJECTED,
    TRIES,
)
from raftnow.host_ui.client.cluster_config import ClusterConfig

_PASSWORD = (15, 202, 204)  # MicroPython's codes for a wrong password of the Wi-Fi
_AWAY = (0, 200, 201)  # MicroPython's codes for a router that is not there
_USER = (0x86, 0x87)  # MQTT's codes for a wrong user or password
_TAKEN = 0x8E  # MQTT's code: another client has the same name

_AGAIN = "correct it in cluster.toml, then run 'raftnow flash'"


def described(cluster: ClusterConfig, status: tuple | None) -> dict | None:
    """`status` of the leader (firmware.gateway.gateway.read_status) in words; None if there is no
    broker to serve. `what` is wrong, None if nothing is; `do`: how to mend it."""
    if status is None:
        return None
    active, channel, kind, number = status
    details = {"wifi": "?", "broker": "?", "user": ""} | cluster.gateway
    known = {
        ACTIVE: (None, None),
        NO_ROUTER: (
            "no node finds the Wi-Fi %(wifi)s" % details,
            "is the router on, near a node, and at 2.4 GHz? Is the name right in cluster.toml?",
        ),
        NEEDED: (
            "node %d did not find the Wi-Fi %s at once, and the majority cannot spare it for longer"
            % (active, details["wifi"]),
            "switch on the missing nodes, and check that the router is on, on channel %d" % channel,
        ),
        FAR_CHANNEL: (
            "the router is on channel %d, and the cluster on another one" % number,
            "'raftnow cluster move %d' moves the cluster" % number,
        ),
        NO_BROKER: (
            "the broker at %(broker)s does not answer" % details,
            "is it on? Is the address right in cluster.toml?",
        ),
        REJECTED: (
            "the broker rejects the nodes, with MQTT code %d" % number,
            "the log of the broker says why",
        ),
        FAILED: ("node %d cannot be the gateway" % active, "'raftnow logs' says why: report it"),
        TRIES: ("there is no active gateway yet", "wait a moment"),
    }
    what = known.get(kind, known[FAILED])
    if kind == NO_ROUTER and number in _PASSWORD:
        what = "the router rejects the password of the Wi-Fi %(wifi)s" % details, _AGAIN
    elif kind == NO_ROUTER and number not in _AWAY:
        what = "the router rejects the nodes: Wi-Fi's reason %d" % number, "is it full? Restart it"
    if kind == REJECTED and number in _USER:
        what = "the broker rejects the user '%(user)s' or the password" % details, _AGAIN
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


def line(details: dict) -> str:
    """`details`, as `described` returns it, in one sentence, if a node serves the broker."""
    text = "node %(active)d is the gateway to %(broker)s, on channel %(channel)d, since " % details
    return text + str(timedelta(seconds=details["since_s"]))
