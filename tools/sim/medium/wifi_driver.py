"""A model of the ESP32's Wi-Fi driver as a station.

Its times, statuses and errors were measured on the official ESP32_GENERIC v1.27.0 with Espressif's
driver, in an emulated ESP32 with a WPA2 router. What was not measured is marked as assumed.

This module also runs on MicroPython, and imports nothing.
"""

TYPE_CHECKING = False  # MicroPython has no module `typing`
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

STAT_WRONG_PASSWORD = 15  # The handshake has timed out.
STAT_BEACON_TIMEOUT = 200
STAT_NO_AP_FOUND = 201
STAT_IDLE = 1000
STAT_CONNECTING = 1001
STAT_GOT_IP = 1010
# MicroPython reports these failures even while it reconnects (`network_wlan_status`): no network,
# a failed authentication, unsuitable or too weak security, and too weak a signal.
_LASTING_FAILURES = (STAT_NO_AP_FOUND, 202, 210, 211, 212)

CALL_MS = 3  # `connect`, `disconnect` and setting the channel take 2 to 5 ms.
# When a router first answers, the driver derives the key from the password. That blocks the next
# call for this long.
KEY_MS = 235
# After the router answers, `isconnected()` stays false for `JOIN_MS` plus the DHCP time.
JOIN_MS = 1100
LOSS_MS = 8500  # The driver notices a lost router after this time.
_ANSWER_MS = 17
_REJECTION_MS = 4000
_DWELL_MS = 120
_LAST_CHANNEL = 14
# From channel `_FIRST_PASSIVE` on, the driver sends no probe, but waits for a beacon.
_FIRST_PASSIVE = 12
_PASSIVE_DWELL_MS = 360
_BEACON_MS = 102

_IDLE = "idle"
_SCANNING = "scanning"
_ASSOCIATED = "associated"
_CONNECTED = "connected"


class AccessPoint:
    """A router's radio on `channel`. If `ssid` or `key` is None, it accepts any.

    Attributes:
        rejection: The status with which it rejects all stations; 0 accepts them.
        address_ms: How long its DHCP server takes.
        misses_probe: Returns True if the next probe gets no answer.
        out_of_range: The ids of the nodes that it does not reach.
    """

    def __init__(self, channel: int, ssid: str | None = None, key: str | None = None) -> None:
        self.channel = channel
        self.ssid = ssid
        self.key = key
        self.rejection = 0
        self.address_ms = 0
        self.misses_probe: Callable[[], bool] = lambda: False
        self.out_of_range: set[int] = set()


class WifiDriver:
    """The part of `network.WLAN` that joins a network. Its work advances whenever it is called.

    Args:
        clock: Returns the time in ms.
        block: `block(ms)` blocks the caller.
        in_range: Returns the access points that are on, and reach this board.
        on_tune: `on_tune(channel)` is called when the radio has changed its channel.

    Attributes:
        channel: The radio's channel, as of the last call.
        ssid: The network's name.
        scans: How many scans have begun.
        derived_ms: When the caller was last blocked for KEY_MS, or None.
    """

    PM_NONE = 0

    def __init__(
        self,
        clock: Callable[[], float],
        block: Callable[[int], object],
        in_range: Callable[[], list[AccessPoint]],
        on_tune: Callable[[int], object],
    ) -> None:
        self._clock = clock
        self._block = block
        self._in_range = in_range
        self._on_tune = on_tune
        self.channel = 1
        self.ssid = ""
        self.scans = 0
        self.derived_ms: float | None = None
        self._key = ""
        # The (SSID, password) of the last attempt that a router answered.
        self._answered: tuple[str, str] | None = None
        # The driver has already derived the encryption key for this (SSID, password).
        self._derived: tuple[str, str] | None = None
        self._reconnects = -1  # 0 disables reconnecting, and any other value enables it.
        self._first_channel = 1
        self._state = _IDLE
        self._status = STAT_IDLE
        # During a scan, this is when the driver reached the current channel. Afterwards, it is when
        # the router answered.
        self._since_ms: float = 0
        # The scan has yet to visit these channels.
        self._remaining: list[int] = []
        self._answering: AccessPoint | None = None
        # When the router went missing.
        self._missing_since_ms: float | None = None

    # The methods of `network.WLAN`.

    def connect(self, ssid: str | None = None, key: str | None = None) -> None:
        self._block_caller(CALL_MS)
        self._require_no_attempt()
        if ssid is not None:
            self.ssid = ssid
            self._key = key or ""
            self._first_channel = 1
        # With reconnecting disabled, only the first attempt reports STAT_CONNECTING.
        is_first_attempt = self.scans == 0
        self._status = STAT_CONNECTING if is_first_attempt or self._reconnects else STAT_IDLE
        self._scan(self._clock())

    def disconnect(self) -> None:
        self._block_caller(CALL_MS)
        self._state = _IDLE
        self._status = STAT_IDLE

    def isconnected(self) -> bool:
        return self.status() == STAT_GOT_IP

    def status(self, name: str = "") -> int:
        """Return the connection's status, or its signal strength in dBm if `name` is "rssi"."""
        self._block_caller(0)  # Blocks only if a key must be derived.
        if name != "rssi":
            return self._status
        if self._state in (_IDLE, _SCANNING):
            raise OSError("Wifi Not Connected")
        return -60

    def config(self, name: str = "", **values: Any) -> int | None:
        """Get the channel, or set parameters. Only `channel` and `reconnects` have an effect."""
        self._block_caller(CALL_MS if "channel" in values else 0)
        if name:  # A query. The model answers every query with the channel.
            return self.channel
        if "channel" in values:
            # The channel cannot be set during a scan or a connection.
            if self._state != _IDLE:
                raise RuntimeError("Wifi Unknown Error 0xffffffff")
            self._first_channel = values["channel"]
            self.tune(values["channel"])
        self._require_no_attempt()
        self._reconnects = values.get("reconnects", self._reconnects)
        return None

    def _block_caller(self, ms: int) -> None:
        """Block the caller for `ms`, and for KEY_MS more if a network's key must be derived."""
        self.advance()
        if self._derived != self._answered:  # A router has answered for a new SSID or password.
            self._derived = self._answered
            self.derived_ms = self._clock()
            ms += KEY_MS
        if ms:
            self._block(ms)

    def _require_no_attempt(self) -> None:
        """Raise the driver's error if an attempt to connect is in progress."""
        if self._state in (_SCANNING, _ASSOCIATED):
            raise OSError("Wifi Internal State Error")

    # The fakes of the radio and of sockets call the following methods.

    def is_idle(self) -> bool:
        """Return True if the driver is neither scanning nor associated with a router."""
        self.advance()
        return self._state == _IDLE

    def has_link(self) -> bool:
        """Return True if packets reach the router. `isconnected` is slow to see an outage."""
        self.advance()
        return self._state == _CONNECTED and self._missing_since_ms is None

    def tune(self, channel: int) -> None:
        """Put the radio on `channel`."""
        if channel != self.channel:
            self.channel = channel
            self._on_tune(channel)

    def advance(self) -> None:
        """Catch up with what the driver has done in the background."""
        now_ms = self._clock()
        while self._state == _SCANNING and now_ms >= self._visit_end_ms():
            end_ms = self._visit_end_ms()
            if self._answering is not None:  # A router has answered on this channel.
                self._state = _ASSOCIATED
                self._since_ms = end_ms
                self._missing_since_ms = None
                self._answered = self.ssid, self._key
            elif self._remaining:  # There are more channels to try.
                self._visit(self._remaining.pop(0), end_ms)
            else:  # No router has answered on any channel.
                self._fail(STAT_NO_AP_FOUND, end_ms)
        if self._state in (_ASSOCIATED, _CONNECTED):
            self._follow_router(now_ms)

    def _scan(self, at_ms: float) -> None:
        """Begin a scan of all channels at `at_ms`, starting with `_first_channel`."""
        self.scans += 1
        self._state = _SCANNING
        self._remaining = list(range(1, _LAST_CHANNEL + 1))
        self._remaining.remove(self._first_channel)
        self._visit(self._first_channel, at_ms)

    def _visit(self, channel: int, at_ms: float) -> None:
        """Move the scan to `channel` at `at_ms`, and note the router that answers there, if any."""
        self.tune(channel)
        self._since_ms = at_ms
        router = self._access_point()
        self._answering = None if router is None or router.misses_probe() else router

    def _visit_end_ms(self) -> float:
        """Return when the scan of the current channel ends, with an answer or without one."""
        is_passive = self.channel >= _FIRST_PASSIVE
        if self._answering is None:
            return self._since_ms + (_PASSIVE_DWELL_MS if is_passive else _DWELL_MS)
        if is_passive:
            # The scan stays on this channel until the router's next beacon.
            last_beacon_age_ms = self._since_ms % _BEACON_MS
            return self._since_ms + _BEACON_MS - last_beacon_age_ms
        return self._since_ms + _ANSWER_MS

    def _access_point(self) -> AccessPoint | None:
        """Return a reachable access point that matches the channel and the SSID, or None."""
        for router in self._in_range():
            # An access point whose `ssid` is None answers to any SSID.
            if router.channel == self.channel and router.ssid in (None, self.ssid):
                return router
        return None

    def _follow_router(self, now_ms: float) -> None:
        """Advance a connection: it gets an address, is rejected, or loses its router."""
        router = self._access_point()
        if self._missing_since_ms is not None:
            # The router went missing earlier. The connection ends after LOSS_MS. It also ends if
            # the router comes back sooner, because we assume that the router has dropped its
            # clients.
            if router is not None or now_ms - self._missing_since_ms >= LOSS_MS:
                self._fail(STAT_BEACON_TIMEOUT, now_ms)
        elif router is None:  # The router has just gone missing.
            self._missing_since_ms = now_ms
        elif router.rejection or router.key not in (None, self._key):
            # The router rejects all stations, or the password is wrong.
            if now_ms - self._since_ms >= _REJECTION_MS:
                self._fail(router.rejection or STAT_WRONG_PASSWORD, now_ms)
        elif now_ms - self._since_ms >= JOIN_MS + router.address_ms:
            self._state = _CONNECTED
            self._status = STAT_GOT_IP

    def _fail(self, status: int, at_ms: float) -> None:
        """Scan again if reconnecting is enabled, or else become idle with `status`."""
        if self._reconnects:
            self._status = status if status in _LASTING_FAILURES else STAT_CONNECTING
            self._scan(at_ms)
        else:
            self._state = _IDLE
            self._status = status
