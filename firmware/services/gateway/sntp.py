"""The active gateway's SNTP client (RFC 4330), with the DNS query (RFC 1035) that finds its server.

MicroPython's `ntptime` and `getaddrinfo` would block the node for seconds if the Internet is down.
Each request carries a random number that the response must repeat. That rejects late responses, and
forged ones from anybody who cannot see the request.
"""

from struct import unpack_from

from raftnow.firmware.services.time_of_day import END_S, FIRST_S, SNTP, TimeOfDay
from raftnow.raft.message import const

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterator

    from raftnow.firmware.interfaces import Router
    from raftnow.firmware.node.replica import Replica

_DNS_PORT = const(53)
_NTP_PORT = const(123)
_TIMEOUT_MS = const(1000)  # the time is wrong by at most half of the round trip
_RETRY_MS = const(16_000)  # doubled after each failure. RFC 4330 §10 forbids less than 15 s
_EVERY_MS = const(3_600_000)
_NTP_FIRST_S = const(3_944_678_400)  # FIRST_S, counted from 1900


def synchronise(
    replica: "Replica", router: "Router", server: str, random_bytes: "Callable[[int], bytes]"
) -> "Generator[None, None, None]":
    """Set the time of day from `server`, now and every hour. Yield while waiting, and never end."""
    time_of_day, retry_ms = replica.find(TimeOfDay), _RETRY_MS
    assert time_of_day is not None
    while True:
        try:
            address = server
            if not server.replace(".", "").isdigit():
                address = yield from _resolve(replica, router, server, random_bytes(2))
            yield from _ask_time(replica, router, address, random_bytes(8), time_of_day)
            wait_ms, retry_ms = _EVERY_MS, _RETRY_MS
        except Exception as error:  # a server may send anything, and must not stop the node
            print("raftnow: no time from %s: %s" % (server, error))
            wait_ms, retry_ms = retry_ms, min(2 * retry_ms, _EVERY_MS)
        end_ms = replica.now_ms() + wait_ms
        while replica.now_ms() < end_ms:
            yield


def _resolve(
    replica: "Replica", router: "Router", name: str, nonce: bytes
) -> "Generator[None, None, str]":
    """Return an IPv4 address of the host `name`."""
    query = nonce + b"\1\0\0\1\0\0\0\0\0\0"  # one question, with recursion
    for label in name.encode().split(b"."):
        query += bytes((len(label),)) + label
    query += b"\0\0\1\0\1"  # type A, class IN
    reply = yield from _exchange(replica, router, router.dns_server(), _DNS_PORT, query, nonce, 0)
    at = len(query)
    for _ in range(unpack_from(">H", reply, 6)[0]):
        while 0 < reply[at] < 0xC0:  # the labels of its name end with a pointer, or with 0
            at += 1 + reply[at]
        at += 2 if reply[at] else 1
        if reply[at : at + 2] == b"\0\1":  # otherwise it is an alias
            return "%d.%d.%d.%d" % unpack_from("4B", reply, at + 10)
        at += 10 + reply[at + 9]
    raise OSError("DNS does not know that name")


def _ask_time(
    replica: "Replica", router: "Router", address: str, nonce: bytes, time_of_day: TimeOfDay
) -> "Iterator[None]":
    """Ask the server at `address` once, and set `time_of_day` if its response is valid (§5)."""
    sent_ms = replica.now_ms()
    request = b"\x23" + bytes(39) + nonce  # version 4, client; `nonce` is the transmit timestamp
    reply = yield from _exchange(replica, router, address, _NTP_PORT, request, nonce, 24)
    took_ms = replica.now_ms() - sent_ms
    if took_ms > _TIMEOUT_MS:  # the node has stalled
        raise OSError("no answer in time")
    ntp_s, fraction, _ = unpack_from(">IHH", reply, 40)
    seconds = (ntp_s - _NTP_FIRST_S) % (1 << 32)  # NTP's seconds wrap in 2036
    is_synchronised = reply[0] >> 6 != 3 and 1 <= reply[1] <= 15  # leap indicator, stratum
    if not (reply[0] & 7 == 4 and is_synchronised and ntp_s and seconds < END_S - FIRST_S):
        raise OSError("the server does not know it")
    time_of_day.set(SNTP, seconds, (1000 * fraction >> 16) + took_ms // 2)


def _exchange(
    replica: "Replica",
    router: "Router",
    address: str,
    port: int,
    request: bytes,
    nonce: bytes,
    nonce_at: int,
) -> "Generator[None, None, bytes]":
    """Send a datagram, and return the first response that has `nonce` at the offset `nonce_at`."""
    end_ms = replica.now_ms() + _TIMEOUT_MS
    stream = router.connect(address, port, is_udp=True)
    try:
        stream.write(request)
        while replica.now_ms() < end_ms:
            yield
            reply = stream.read()
            if reply[nonce_at : nonce_at + len(nonce)] == nonce:
                return reply
    finally:
        stream.close()
    raise OSError("no answer from %s" % address)
