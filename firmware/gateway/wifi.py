"""The home's Wi-Fi, for the active gateway. ESP-NOW uses the same radio, so the
cluster has to be on the router's channel. While a node searches for the router, it hears no other
nodes for up to 2.4 s."""

import network


class Router:
    """`radio`: a firmware.radio.espnow.EspNowRadio; `ssid`, `password`: of the router's network."""

    def __init__(self, radio, ssid, password):
        self._radio = radio
        self._wanted = ssid, password
        self._wlan = network.WLAN(network.STA_IF)

    def join(self):
        """Begin to join the network."""
        self._wlan.config(reconnects=0)  # else the driver would search for a lost router for ever
        self._wlan.connect(*self._wanted)

    def is_connected(self):
        """True while this node is in the router's network."""
        return self._wlan.isconnected()

    def failure_reason(self):
        """MicroPython's status. It names the reason some seconds after a failure."""
        return self._wlan.status()

    def settle(self):
        """After joining: hear the other nodes again. Returns the router's channel."""
        self._wlan.config(pm=network.WLAN.PM_NONE)
        self._radio.follow()
        return self._radio.channel

    def leave(self, channel):
        """Leave the network, and go back to `channel` of the cluster."""
        self._wlan.disconnect()
        self._radio.return_to(channel)

    def connect(self, host, port):
        """A Stream to the broker."""
        from raftnow.firmware.gateway.mqtt import Stream  # only the active gateway loads it

        return Stream(host, port)
