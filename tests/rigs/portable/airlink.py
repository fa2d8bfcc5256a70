"""The loopback UDP protocol between a virtual board and the radio medium ("air").

Both the board (MicroPython) and the air (CPython) import this file. All integers are
little-endian. The air sends to the address of a board's last STATE datagram.

| kind | from -> to | body |
|---|---|---|
| STATE 1 | board -> air | MAC 6, channel u8, flags u8 (RADIO, rate) |
| SEND 2 | board -> air | source MAC 6, serial u16, payload 1..1470 |
| SENT 3 | air -> board | serial u16: the radio has sent this frame |
| FRAME 4 | air -> board | arrival us u64 (host), RSSI i8, length u16, source MAC 6, payload |
| WAKE 5 | board -> air, and back | empty: keeps the socket readable while the ring holds data |
"""

import struct

STATE = 1
SEND = 2
SENT = 3
FRAME = 4
WAKE = 5

# In the flags, the bits above RADIO hold the ESP-NOW rate constant; 0 is the default rate.
RADIO = 1
RATE_SHIFT = 1
RATES = {11: 6, 41: 0.25}  # {rate constant: Mbit/s}

MAX_PAYLOAD = 1470
SEND_HEADER = 9
FRAME_HEADER = 18

_STATE = "<B6sBB"
_SEND = "<B6sH"
_SENT = "<BH"
_FRAME = "<BQbH6s"


def pack_state(mac: bytes, channel: int, flags: int) -> bytes:
    return struct.pack(_STATE, STATE, mac, channel, flags)


def unpack_state(datagram: bytes) -> tuple:
    """Return (mac, channel, flags)."""
    return struct.unpack(_STATE, datagram)[1:]


def pack_send(src: bytes, serial: int, payload: bytes) -> bytes:
    return struct.pack(_SEND, SEND, src, serial) + payload


def unpack_send(datagram: bytes) -> tuple:
    """Return (src, serial). The payload is datagram[SEND_HEADER:]."""
    return struct.unpack_from(_SEND, datagram, 0)[1:]


def pack_sent(serial: int) -> bytes:
    return struct.pack(_SENT, SENT, serial)


def unpack_sent(datagram: bytes) -> int:
    """Return the serial number."""
    return struct.unpack(_SENT, datagram)[1]


def pack_frame(arrive_us: int, rssi: int, src: bytes, payload: bytes) -> bytes:
    return struct.pack(_FRAME, FRAME, arrive_us, rssi, len(payload), src) + payload


def unpack_frame(datagram: bytes) -> tuple:
    """Return (arrive_us, rssi, length, src). The payload is datagram[FRAME_HEADER:]."""
    return struct.unpack_from(_FRAME, datagram, 0)[1:]
