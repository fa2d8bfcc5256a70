"""An active gateway's connection to a broker that accepts everything, on the official image."""

import sys

SETTINGS = {"wifi": "Home", "broker": "10.0.0.5"}


class StubBroker:
    """Accepts the connection, and answers each ping."""

    def __init__(self):
        self._said = b"\x20\3\0\0\0"

    def write(self, data):
        if data[-2:] == b"\xc0\0":
            self._said += b"\xd0\0"
        return len(data)

    def read(self):
        said, self._said = self._said, b""
        return said


def stub_settings():
    """Return the gateway's settings. A board reads them with its config."""
    from raftnow.firmware.config.gateway import GatewaySettings

    return GatewaySettings(SETTINGS, "demo")


def stub_gateway(replica, settings):
    """Load and create all that an active gateway keeps. Its BrokerConnection comes first."""
    sys.modules["socket"] = None  # only a chip has it
    from raftnow.firmware.board import stream, wifi  # noqa: F401
    from raftnow.firmware.services.gateway import gateway
    from raftnow.firmware.services.gateway.entities import BrokerConnection

    router = wifi.Router(None, settings.wifi, settings.wifi_password)
    idle = gateway.Gateway(replica, None, None, settings, router)
    connection = BrokerConnection(replica, settings, StubBroker(), idle.writer)
    return connection, idle, idle.run(), idle.run_connection()
