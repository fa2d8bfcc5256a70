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


def stub_connection(replica):
    """Load the gateway, and return its BrokerConnection for `replica`."""
    sys.modules["socket"] = None  # only a chip has it
    from raftnow.firmware.gateway import gateway
    from raftnow.firmware.gateway.entities import BrokerConnection

    settings, writer = gateway.GatewaySettings(SETTINGS, "demo"), gateway.GatewayWriter(replica)
    return BrokerConnection(replica, settings, StubBroker(), writer)
