"""The network as an app on a simulated node sees it: a router, behind which no server answers.

A connection is refused at once, or gets no response if a test has made its server unreachable.
An app's own server gets no client. Waits follow the rules of firmware.board.waiting_socket.
"""

import asyncio
import ipaddress
import math
from collections.abc import Callable
from functools import partial
from typing import Any, NoReturn, Self
from urllib.parse import urlsplit

from raftnow.firmware.apps.lock_guard import IN_LOOKUP, IN_SOCKET, NEEDS_TIMEOUT, SOCKET_WAIT_MS
from raftnow.firmware.services import is_ip_address
from raftnow.firmware.wifi.dns import DNS_TRIES, TRY_MS
from raftnow.tools.board_sim.filesystem import errno, os_error
from raftnow.tools.board_sim.stdlib import HOW_TO_SUPPLY
from raftnow.tools.sim.medium.memory_router import MemoryRouter

# Practically infinite: such a wait ends only when the node stops its app.
_FOREVER_US = 1 << 40
# The total time for a DNS lookup and an NTP request.
_ROUND_TRIPS_MS = 50
# When an app on a board waits for the network, this many nested calls lie between the app's code
# and time.sleep_ms. They count towards the stack depth.
_SOCKET_CALLS = 2
_LIBRARY_CALLS = _SOCKET_CALLS + 2
_NO_SUCH_HOST = -202
NO_NAMES = f'The simulator resolves no host names: supply `board.modules["socket"]` {HOW_TO_SUPPLY}'
_NO_ADDRESSES = ("0.0.0.0",) * 4
_NETWORK = {
    "STA_IF": 0,
    "AP_IF": 1,
    "AUTH_OPEN": 0,
    "AUTH_WEP": 1,
    "AUTH_WPA_PSK": 2,
    "AUTH_WPA2_PSK": 3,
    "AUTH_WPA_WPA2_PSK": 4,
    "STAT_IDLE": 1000,
    "STAT_CONNECTING": 1001,
    "STAT_GOT_IP": 1010,
    "STAT_BEACON_TIMEOUT": 200,
    "STAT_NO_AP_FOUND": 201,
    "STAT_WRONG_PASSWORD": 202,
    "STAT_ASSOC_FAIL": 203,
    "STAT_CONNECT_FAIL": 203,
    "STAT_HANDSHAKE_TIMEOUT": 204,
}
_SOCKET = {
    "AF_INET": 2,
    "AF_INET6": 10,
    "SOCK_STREAM": 1,
    "SOCK_DGRAM": 2,
    "SOCK_RAW": 3,
    "IPPROTO_IP": 0,
    "IPPROTO_TCP": 6,
    "IPPROTO_UDP": 17,
    "IP_ADD_MEMBERSHIP": 0x400,
    "SOL_SOCKET": 0xFFF,
    "SO_REUSEADDR": 4,
    "SO_BROADCAST": 0x20,
    "TCP_NODELAY": 1,
}
_SELECT = {"POLLIN": 1, "POLLOUT": 4, "POLLERR": 8, "POLLHUP": 16}
type _Address = tuple[str | bytes, int]  # a host and a port


def _do_nothing(*arguments: object, **options: object) -> None:
    pass


class Networking:
    """The networking modules in one run of an app.

    Args:
        mac: The node's MAC address.
        channel: Returns the channel of its radio.
        router: Its connection to the router, or None if it may not have one.
        block: `block(us)` blocks the node.
        sleep_ms: `sleep_ms(ms, call, calls)` is the app's time.sleep_ms. `call` names the wait.
            `calls` is the number of library calls that a board would have on its stack between
            the app and the sleep.
        holds_lock: Returns True while the app is inside a lock.
    """

    def __init__(
        self,
        mac: bytes,
        channel: Callable[[], int],
        router: MemoryRouter | None,
        block: Callable[[int], object],
        sleep_ms: Callable[[int, str, int], object],
        holds_lock: Callable[[], bool],
    ) -> None:
        self.mac = mac
        self.channel = channel
        self.router = router
        self.block = block
        self.sleep_ms = sleep_ms
        self.holds_lock = holds_lock
        self.servers: set[object] = set()  # those that are listening

    def is_connected(self) -> bool:
        return self.router is not None and self.router.has_address()

    def contents(self, module: str) -> dict[str, Any]:
        """Return the network fakes in `module` as {name: value}. `network.WLAN` is left out."""
        match module:
            case "network":
                settings = {"hostname": "mpy-esp32", "country": "XX"}
                return _NETWORK | {name: partial(_get_or_set, settings, name) for name in settings}
            case "socket":
                return _SOCKET | {
                    "socket": self._bind_class(socket),
                    "getaddrinfo": self._getaddrinfo,
                }
            case "select":
                return _SELECT | {"poll": self._bind_class(poll), "select": self._select}
            case "asyncio":
                start = self._start_server
                return {"open_connection": self._open_connection, "start_server": start}
            case "requests":
                methods = "get head post put patch delete".split()
                shortcuts = {method: partial(self._shortcut, method) for method in methods}
                return shortcuts | {"request": self._request}
            case "webrepl":
                return {"start": _do_nothing, "stop": _do_nothing}
            case "umqtt.simple" | "umqtt.robust":
                exception = type("MQTTException", (Exception,), {})
                return {"MQTTClient": self._bind_class(MQTTClient), "MQTTException": exception}
        return {}

    def _bind_class(self, kind: type) -> type:
        """Return a subclass of `kind` whose `_network` is this object. An app may subclass it."""
        return type(kind.__name__, (kind,), {"_network": self, "__module__": kind.__module__})

    def refuse(self, *arguments: object, **options: object) -> NoReturn:
        """Raise OSError: ECONNRESET if Wi-Fi is connected, and EHOSTUNREACH if it is not."""
        raise os_error(errno.ECONNRESET if self.is_connected() else errno.EHOSTUNREACH)

    def wait(self, seconds: float | None) -> None:
        """Block for `seconds`. None, or a negative number, means for ever."""
        if seconds is None or seconds < 0:
            self.block(_FOREVER_US)
        else:
            self.block(int(seconds * 1_000_000))

    def is_silent(self, host: str) -> bool:
        """Return True if the node can send to this name or address, but gets no response."""
        if self.router is None:
            return False
        network = self.router.network
        host = host.lower()
        network.wanted_servers.add(host)
        if not self.is_connected():
            return False  # The node cannot even send.
        if host in network.silent_servers or not self.router.wlan.has_link():
            return True
        # Without the Internet, only hosts on the local network answer.
        return not network.has_internet and not _is_local(host)

    def time_out(
        self, timeout_s: float | None, library_calls: int, is_limited_in_lock: bool = True
    ) -> NoReturn:
        """Wait on a socket that gets no answer, and then raise OSError.

        Args:
            timeout_s: The socket's timeout. 0 raises at once, and None waits for ever.
            library_calls: As in `stack.is_too_deep`.
            is_limited_in_lock: If True, an app that holds a lock waits SOCKET_WAIT_MS instead of
                for ever.
        """
        error = os_error(errno.EAGAIN if timeout_s == 0 else errno.ETIMEDOUT)
        if timeout_s is None and is_limited_in_lock and self.holds_lock():
            error.strerror = NEEDS_TIMEOUT
            self.sleep_ms(SOCKET_WAIT_MS, IN_SOCKET, library_calls)
        elif timeout_s is None:
            self.sleep_ms(_FOREVER_US // 1000, IN_SOCKET, library_calls)
        elif timeout_s != 0:
            self.sleep_ms(math.ceil(1000 * timeout_s), IN_SOCKET, library_calls)
        raise error

    def look_up(self, host: str, library_calls: int) -> None:
        """Imitate a DNS lookup of `host`. If the name server is unreachable, wait and raise."""
        if self.router is None or is_ip_address(host):
            return
        # If a test has switched off only this server, its name still resolves. Otherwise, no
        # response means an outage, in which the name server is unreachable too.
        network = self.router.network
        is_off_alone = network.has_internet and host.lower() in network.silent_servers
        if self.is_silent(host) and not is_off_alone:
            self.sleep_ms(DNS_TRIES * TRY_MS, IN_LOOKUP, library_calls)
            raise os_error(_NO_SUCH_HOST)

    def connect(self, host: str, timeout_s: float | None, library_calls: int) -> NoReturn:
        """Fail to connect to `host`, and raise OSError. No server is simulated.

        If the host does not respond, the attempt times out. Any other host refuses the connection.
        """
        self.look_up(host, library_calls)
        if not self.is_silent(host):
            self.refuse()
        if timeout_s == 0:  # The socket is non-blocking.
            raise os_error(errno.EINPROGRESS)
        self.time_out(timeout_s, library_calls)

    def ask_time_server(self, host: str, timeout_s: float) -> None:
        """Wait for an NTP server, the only kind of server that answers. Raises OSError."""
        if not self.is_connected():
            raise os_error(errno.EHOSTUNREACH if is_ip_address(host) else _NO_SUCH_HOST)
        if self.is_silent(host):
            self.connect(host, timeout_s, _LIBRARY_CALLS)  # Waits, and then raises.
        self.sleep_ms(_ROUND_TRIPS_MS, IN_SOCKET, _LIBRARY_CALLS)

    def _getaddrinfo(
        self, host: str | bytes, port: int, *others: object
    ) -> list[tuple[int, int, int, str, _Address]]:
        """Implement `socket.getaddrinfo`, with `host` itself as the address.

        An IP address is accepted, but a host name raises OSError. Only the name of an unresponsive
        server resolves, so that the app can then try to connect, and time out.
        """
        host = _as_str(host) or "0.0.0.0"
        self.look_up(host, _SOCKET_CALLS)
        if not (is_ip_address(host) or self.is_silent(host)):
            error = os_error(_NO_SUCH_HOST)
            if self.is_connected():  # Otherwise a board would fail too.
                error.strerror = NO_NAMES
            raise error
        return [(_SOCKET["AF_INET"], _SOCKET["SOCK_STREAM"], 0, host, (host, port))]

    def _shortcut(self, method: str, /, url: str, **options: Any) -> NoReturn:
        """Implement `requests.post` and the like, which take only the URL by position."""
        self._request(method, url, **options)

    def _request(
        self,
        method: str,
        url: str,
        data: object = None,
        json: object = None,
        headers: object = None,
        stream: object = None,
        auth: object = None,
        timeout: float | None = None,
        parse_headers: object = True,
    ) -> NoReturn:
        """Implement `requests.request`, which always fails to connect."""
        if not url.startswith(("http://", "https://")):
            raise ValueError("Unsupported protocol: begin the URL with http:// or https://")
        self.connect(urlsplit(url).hostname or "", timeout, _LIBRARY_CALLS)

    async def _open_connection(self, host: str, *others: object, **options: object) -> NoReturn:
        """Implement `asyncio.open_connection`: wait while `host` is unresponsive, then fail."""
        # On a board, `open_connection` itself is one more call on the stack.
        self.look_up(_as_str(host), _SOCKET_CALLS + 1)
        while self.is_silent(_as_str(host)):
            await asyncio.sleep(1)
        self.refuse()

    async def _start_server(self, *arguments: object, **options: object) -> _Server:
        return _Server(self.servers)

    def _select(
        self, read: object, write: object, errors: object, seconds: float | None = None
    ) -> tuple[list[socket], ...]:
        """Implement `select.select`: wait for the timeout, because no socket is ever ready."""
        self.wait(seconds)
        return [], [], []


def _get_or_set(settings: dict[str, Any], name: str, *value: object) -> Any:
    """Get a setting, or set it to `value`."""
    if not value:
        return settings[name]
    settings[name] = value[0]
    return None


class WLAN:
    """The methods of `network.WLAN` that firmware.apps.wlan passes on to the chip."""

    IF_STA = 0
    IF_AP = 1
    PM_NONE = 0
    PM_PERFORMANCE = 1
    PM_POWERSAVE = 2
    SEC_OPEN = 0
    SEC_WPA2 = 3
    SEC_WPA_WPA2 = 4
    active = _do_nothing

    def __init__(self, network: Networking, interface: int) -> None:
        self._network = network
        self._is_ap = interface == self.IF_AP
        # The access point (interface 1) has the station's MAC address plus 1.
        mac = network.mac[:5] + bytes([network.mac[5] + interface])
        self._values = {
            "mac": mac,
            "hostname": "mpy-esp32",
            "dhcp_hostname": "mpy-esp32",
            "pm": 0,
            "reconnects": 0,
            "txpower": 19.5,
        }
        # The app has set these addresses with `ifconfig`. The tuple is empty while DHCP is used.
        self._static_addresses: tuple[str, ...] = ()

    def config(self, *names: str, **values: Any) -> Any:
        """Get one setting, as in `config("mac")`, or set several, as in `config(pm=0)`."""
        router = self._network.router
        is_set_call = not names
        if is_set_call:
            if router and not self._is_ap:
                # Pass the values to the Wi-Fi driver, which raises an error while it is connecting.
                router.wlan.config(**values)
            self._values.update(values)
            return None

        name = names[0]
        ssid = router.wlan.ssid if router else ""
        settings = {"ssid": ssid, "essid": ssid, **self._values, "channel": self._network.channel()}
        if name not in settings:
            raise ValueError("unknown config param")
        return settings[name]

    def ifconfig(self, *addresses: Any) -> tuple[str, ...] | None:
        """Return (address, mask, gateway, name server). To set them, pass a tuple or "dhcp"."""
        if addresses:
            self._static_addresses = () if addresses[0] == "dhcp" else tuple(addresses[0])
            return None
        if self._static_addresses:
            return self._static_addresses
        if not (self._is_ap or self._network.is_connected()):
            return _NO_ADDRESSES
        address = "192.168.4.1" if self._is_ap else f"10.0.0.{1 + self._network.mac[5]}"
        router = "10.0.0.1"  # The router is both the gateway and the name server.
        return address, "255.255.255.0", router, router

    def ipconfig(self, *names: str, **values: object) -> Any:
        """Get one setting, as in `ipconfig("addr4")`. Attempts to set one are ignored."""
        address, mask, gateway, _ = self.ifconfig() or _NO_ADDRESSES
        has_address = address != _NO_ADDRESSES[0]
        settings = {"addr4": (address, mask), "gw4": gateway, "has_dhcp4": has_address}
        return settings[names[0]] if names else None

    def isconnected(self) -> bool:
        # Called only for the board's own access point, which never has a client.
        return False

    def status(self, name: str = "") -> Any:
        if name == "rssi" and not self._network.is_connected():
            raise OSError("Wifi Not Connected")
        return {"rssi": -60, "stations": []}.get(name)


def _as_str(host: str | bytes) -> str:
    return host if isinstance(host, str) else host.decode()


def _is_local(host: str) -> bool:
    """Return True if this name or address needs no Internet."""
    try:
        return not ipaddress.ip_address(host).is_global
    except ValueError:
        return host.endswith(".local")


class socket:
    """A socket that never has a peer."""

    _network: Networking
    bind = listen = setsockopt = close = _do_nothing

    def __init__(self, family: int = 2, kind: int = 1, protocol: int = 0) -> None:
        """Create a socket. The defaults are AF_INET and SOCK_STREAM, which means TCP."""
        self._is_udp = kind == _SOCKET["SOCK_DGRAM"]
        self._timeout_s: float | None = None

    def settimeout(self, seconds: float | None) -> None:
        self._timeout_s = seconds

    def setblocking(self, blocks: bool) -> None:
        self._timeout_s = None if blocks else 0

    def connect(self, address: _Address) -> None:
        """Raise OSError, unless the socket is UDP and Wi-Fi is up. UDP needs no handshake."""
        if not (self._is_udp and self._network.is_connected()):
            self._network.connect(_as_str(address[0]), self._timeout_s, _SOCKET_CALLS)

    def sendto(self, data: Any, address: _Address | tuple[()] = ()) -> int:
        """Discard a UDP datagram as if it were sent.

        Raises:
            ValueError: `address` has a host name, which a board's `sendto` does not look up.
            OSError: The socket is TCP, or there is no Wi-Fi.
        """
        host = _as_str(address[0]) if address else ""
        # `getaddrinfo` returns an unresponsive server's name as its address.
        if host and not (self._network.is_silent(host) or is_ip_address(host)):
            raise ValueError("invalid arguments: sendto needs an address from getaddrinfo")
        if not (self._is_udp and self._network.is_connected()):
            self._network.refuse()
        return len(data)

    def accept(self) -> NoReturn:
        """Wait until the timeout, because no client ever connects."""
        self._network.time_out(self._timeout_s, _SOCKET_CALLS, is_limited_in_lock=False)

    def recv(self, *arguments: object) -> NoReturn:
        """Raise OSError: a UDP socket times out, and a TCP socket is never connected."""
        if self._is_udp:
            self._network.time_out(self._timeout_s, _SOCKET_CALLS)
        raise os_error(errno.ENOTCONN)

    send = sendall = write = sendto
    read = readinto = readline = recvfrom = recv


class poll:
    """A poller for which nothing is ever ready."""

    _network: Networking
    register = unregister = modify = _do_nothing

    def poll(self, ms: int = -1, flags: int = 0) -> list[tuple[socket, int]]:
        self._network.wait(ms / 1000)
        return []

    ipoll = poll


class MQTTClient:
    """The client of `umqtt`, which finds no broker."""

    _network: Networking
    sock = None
    set_callback = set_last_will = _do_nothing

    def __init__(self, client_id: object, server: str, *others: object, **options: object) -> None:
        self.server = server

    def connect(self, clean_session: bool = True, timeout: float | None = None) -> NoReturn:
        # On a board, this method is one more call on the stack.
        self._network.connect(_as_str(self.server), timeout, _SOCKET_CALLS + 1)

    def publish(self, *arguments: object, **options: object) -> NoReturn:
        self._network.refuse()

    reconnect = connect
    disconnect = ping = subscribe = wait_msg = check_msg = publish


class _Server:
    """The result of `asyncio.start_server`: a server to which no client ever connects."""

    def __init__(self, listening: set[object]) -> None:
        self._closed = asyncio.Event()
        self.wait_closed = self._closed.wait
        self._listening = listening
        listening.add(self)

    def close(self) -> None:
        self._listening.discard(self)
        self._closed.set()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *error: object) -> None:
        self.close()
