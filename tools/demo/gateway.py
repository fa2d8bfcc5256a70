"""MQTT gateway support for simulated nodes: infallible Wi-Fi, and a real broker."""

import socket
from urllib.parse import urlsplit

from raftnow.tools.demo.running_demo import DemoError

_PORT = 1883


def gateway_settings(broker: str, port: int, **others) -> dict:
    """Return the cluster file's [gateway] table for a broker, with dummy Wi-Fi credentials."""
    router = {"wifi": "home", "wifi_password": "at the door"}
    return router | {"broker": broker, "port": port} | others


def gateway_settings_at(broker: str) -> dict:
    """Return the [gateway] table for a broker given as [user:password@]address[:port].

    Raises:
        DemoError: The address is malformed or cannot be resolved.
    """
    try:
        parts = urlsplit("//" + broker)
        if not parts.hostname:
            raise ValueError("no address")
        address = socket.gethostbyname(parts.hostname)
        port = parts.port or _PORT
    except (OSError, ValueError) as error:
        what = "cannot find the broker %s (%s): write user:password@address"
        raise DemoError(what % (broker, error)) from None
    user = {"user": parts.username, "password": parts.password or ""} if parts.username else {}
    return gateway_settings(address, port, **user)


class SimulatedRouter:
    """A stand-in for firmware.gateway.wifi.Router on a simulated `node`."""

    def __init__(self, node):
        self._node = node
        self._is_connected = False

    def join(self):
        self._is_connected = True

    def is_connected(self):
        return self._is_connected

    def failure_reason(self):
        return 0

    def settle(self):
        return self._node.channel

    def leave(self, channel):
        self._is_connected = False

    def connect(self, host, port):
        from raftnow.firmware.gateway.mqtt import Stream  # a browser has no sockets

        return Stream(host, port)
