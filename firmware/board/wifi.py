"""A node's connection to the Wi-Fi router.

ESP-NOW shares the radio, so the cluster must be on the router's channel. While a node scans for the
router, it receives no frames from other nodes for up to 2.4 s.
"""

import gc

import network

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

    from raftnow.firmware.board.espnow import EspNowRadio
    from raftnow.firmware.board.stream import Stream


class Router:
    """The Wi-Fi network, reached through `radio` (firmware.board.espnow.EspNowRadio)."""

    def __init__(self, radio: "EspNowRadio") -> None:
        self._radio = radio
        self._wlan = network.WLAN(network.STA_IF)

    def join(self, ssid: str, password: str) -> None:
        """Start to join the network, without blocking."""
        self._wlan.config(reconnects=0)  # or the Wi-Fi driver would scan for a lost router forever
        self._wlan.connect(ssid, password)

    def is_connected(self) -> bool:
        """Return True while this node is connected to the network."""
        return self._wlan.isconnected()

    def failure_reason(self) -> "Any":
        """Return the WLAN status, which gives the reason a few seconds after a failure."""
        return self._wlan.status()

    def settle(self) -> int:
        """Resume ESP-NOW reception after joining, and return the router's channel."""
        self._wlan.config(pm=network.WLAN.PM_NONE)
        self._radio.follow()
        return self._radio.channel

    def leave(self, channel: int) -> None:
        """Leave the network, and return to the cluster's `channel`."""
        self._wlan.disconnect()
        self._radio.return_to(channel)

    def make_room(self) -> None:
        """Collect the garbage, or what is allocated next would split the free heap for good."""
        gc.collect()

    def dns_server(self) -> str:
        """Return the IP address of the network's DNS server."""
        return self._wlan.ifconfig()[3]

    def connect(self, host: str, port: int, is_udp: bool = False) -> "Stream":
        """Open a Stream to a server."""
        from raftnow.firmware.board.stream import Stream  # only the active gateway loads it

        return Stream(host, port, is_udp)
