"""Fake `network` module of the ESP32: the subset of WLAN that the firmware and the collector use.

Both interfaces share one station, with the MAC of the STA interface. `wifi` in the board's settings
({"ssid", "key", "channel"}) provides a router to connect to. Sockets always work, because they are
the host's. The board loses its connection when the router changes channel
(VirtualBoards.move_router).

The station is tools/sim/medium/wifi_driver.py. Its scan advances only when one of its methods is
called.
"""

import _chip
import airlink
import utime
from wifi_driver import AccessPoint, WifiDriver

STA_IF = 0
AP_IF = 1

AUTH_OPEN = 0
AUTH_WPA2_PSK = 3

STAT_IDLE = 1000
STAT_CONNECTING = 1001
STAT_GOT_IP = 1010
STAT_NO_AP_FOUND = 201
STAT_WRONG_PASSWORD = 202

_BOOT_MS = utime.ticks_ms()
_NOWHERE = ("0.0.0.0", "0.0.0.0", "0.0.0.0", "0.0.0.0")


class _Driver:
    """The Wi-Fi driver: one radio and one channel for both interfaces."""

    def __init__(self) -> None:
        self.interfaces = {}
        self.station = WifiDriver(
            clock=lambda: utime.ticks_diff(utime.ticks_ms(), _BOOT_MS),
            block=utime.sleep_ms,
            in_range=_access_points,
            on_tune=lambda channel: self.publish(),
        )
        # The transmit rate, which espnow.py sets.
        self.rate = 0

    @property
    def channel(self) -> int:
        return self.station.channel

    def publish(self) -> None:
        """Tell the air this radio's channel and rate, and whether the radio is on."""
        flags = 0
        if any(map(self.is_active, (STA_IF, AP_IF))):
            flags = airlink.RADIO | self.rate << airlink.RATE_SHIFT
        _chip.link.send(airlink.pack_state(_chip.link.mac, self.channel, flags))

    def has_long_range(self) -> bool:
        return bool(self.interfaces[STA_IF]._values["protocol"] & WLAN.PROTOCOL_LR)

    def is_active(self, number: int) -> bool:
        interface = self.interfaces.get(number)
        return interface is not None and interface._active


def _access_points() -> list:
    """Return a list with the router on its present channel, or [] if none is in range."""
    router = _chip.settings.get("wifi")
    if router is None:
        return []
    # The file `_chip.router` is empty until the host moves the router to another channel.
    _chip.router.seek(0)
    channel = int(_chip.router.read() or router["channel"])
    return [AccessPoint(channel, router["ssid"], router["key"] or "")]


driver = _Driver()


class WLAN:
    """A Wi-Fi interface. As on a chip, there is only one object for each interface."""

    IF_STA = 0
    IF_AP = 1
    PM_NONE = 0
    PM_PERFORMANCE = 1
    PM_POWERSAVE = 2
    PROTOCOL_DEFAULT = 7
    PROTOCOL_LR = 8

    def __new__(cls, interface: int = STA_IF) -> "WLAN":
        if interface not in (STA_IF, AP_IF):
            raise ValueError("invalid WLAN interface identifier")
        self = driver.interfaces.get(interface)
        if self is None:
            self = object.__new__(cls)
            driver.interfaces[interface] = self
            self._number = interface
            self._active = False
            self._values = {
                "pm": WLAN.PM_PERFORMANCE,
                "txpower": 19.5,
                "protocol": WLAN.PROTOCOL_DEFAULT,
                "ssid": "",
                "security": AUTH_OPEN,
                "key": "",
                "reconnects": -1,
            }
        return self

    def __init__(self, interface: int = STA_IF) -> None:
        # A second call of WLAN() returns the same object, and must not reset it.
        pass

    def __repr__(self) -> str:
        return "<WLAN>"

    def active(self, on: bool | None = None) -> bool:
        if on is not None and bool(on) != self._active:
            self._active = bool(on)
            if not on and self._number == STA_IF:
                driver.station.disconnect()
            driver.publish()
        return self._active

    def config(self, *names: str, **values: object) -> object:
        if names and values:
            raise TypeError("either pos or kw args are allowed")
        if names:
            return self._get(names[0])
        for name, value in values.items():
            self._set(name, value)

    def _get(self, name: str) -> object:
        """Return a parameter of `config`. The special cases imitate the real driver."""
        if name == "mac":
            # The access point's MAC is the station's plus one.
            mac = _chip.link.mac
            offset = 1 if self._number == AP_IF else 0
            return mac[:5] + bytes([(mac[5] + offset) & 0xFF])
        if name == "channel":
            # A scan hops between channels, so bring the station up to date first.
            driver.station.advance()
            is_started = any(map(driver.is_active, (STA_IF, AP_IF)))
            return driver.channel if is_started or self._number == AP_IF else 0
        if name not in self._values:
            raise ValueError("unknown config param")
        if name == "txpower" and not self._active:
            raise OSError("Wifi Not Started")
        if name == "pm" and not self._active:
            return WLAN.PM_NONE
        return self._values[name]

    def _set(self, name: str, value: object) -> None:
        """Set a parameter of `config`. The errors and special cases imitate the real driver."""
        if name != "channel" and name not in self._values:
            raise ValueError("unknown config param")
        if not self._active:
            if name == "txpower" or (name == "channel" and self._number == STA_IF):
                raise OSError("Wifi Not Started")
            if name == "pm" or (name == "ssid" and driver.is_active(STA_IF)):
                raise OSError("Wifi Invalid Mode")

        if name == "channel":
            # On the official image, an access point exists only on the channels 1 to 11.
            last_channel = 11 if driver.is_active(AP_IF) else 14
            if not 1 <= value <= last_channel:
                raise RuntimeError("Wifi Unknown Error 0x0102")
            if self._number == STA_IF or value != driver.channel:
                driver.station.config(channel=value)
        elif name == "txpower":
            # The driver rounds down to its own steps: 8 dBm reads back as 7.0.
            self._values[name] = 7.0 if value == 8 else float(value)
        else:
            if self._number == STA_IF:
                driver.station.config(**{name: value})
            self._values[name] = value

    def connect(self, ssid: str | None = None, key: str | None = None) -> None:
        if not self._active:
            raise OSError("Wifi Invalid Mode")
        driver.station.connect(ssid, key)

    def disconnect(self) -> None:
        if not self._active:
            raise OSError("Wifi Not Started")
        driver.station.disconnect()

    def isconnected(self) -> bool:
        return self.status() == STAT_GOT_IP

    def status(self, *name: str) -> int | None:
        return driver.station.status(*name) if self._number == STA_IF else None

    def ifconfig(self) -> tuple:
        """Return (IP address, netmask, gateway, DNS server)."""
        if self._number == AP_IF and self._active:
            return ("192.168.4.1", "255.255.255.0", "192.168.4.1", "0.0.0.0")
        if self.isconnected():
            return ("127.0.0.1", "255.0.0.0", "127.0.0.1", "127.0.0.1")
        return _NOWHERE


def restore(channel: int, active_interfaces: list) -> None:
    """Restore the interfaces after a soft reset."""
    driver.station.channel = channel
    for number in active_interfaces:
        WLAN(number)._active = True
    driver.publish()


def state_for_soft_reset() -> tuple | None:
    """Return the (channel, active interfaces) that survive a soft reset, or None without a WLAN."""
    if not driver.interfaces:
        return None
    return driver.channel, [n for n, wlan in driver.interfaces.items() if wlan._active]
