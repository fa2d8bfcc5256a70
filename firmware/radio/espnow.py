"""Sends and receives frames with MicroPython's `espnow`. All frames are broadcast, so that all
nodes and the collector hear everything.

`espnow` has many traps (measured on v1.27.0):

- Any call before a WLAN object exists crashes the chip. So the WLAN comes first.
- The default receive buffer holds one frame. A larger one must be set before `active(True)`.
- On chips with two cores, a frame can be read before it is complete. After that, each read raises
  ValueError. So only frames that are already counted are read.
- A foreign frame over 250 bytes has the same effect. Then ESP-NOW is switched off and on. Firmware
  with ESP-NOW v2 takes such a frame if the buffer has space for it.
- `active(False)` forgets all peers. The broadcast peer must be added again.
- A soft reset leaves Wi-Fi as it was, and power save loses frames. So both are always set.
- If the transmit queue is full, `send` waits for 2 seconds. So there is a check before.
- MicroPython notes every sender that it hears in a locked table. Anybody could fill the board's
  memory with that, so the table is unlocked and emptied.
- The transmit queue may stay full for ever (reported once, esp-idf #18682). Only a reset of the
chip
  helps: `is_silent` is True then.
"""

import random
import time

import espnow
import machine
import network

from raftnow.firmware.radio.airtime import FAR, FARTHEST, FAST, RATES
from raftnow.raft.message import const

BROADCAST = b"\xff\xff\xff\xff\xff\xff"
RXBUF_BYTES = const(4096)  # 15 full frames or 50 acks: enough while a sector is erased
_QUEUE_MAX = const(24)  # frames that wait to be sent; the Wi-Fi driver has space for about 32
_SENDERS_MAX = const(64)  # noted by MicroPython, 74 bytes each
_FAILURES_MAX = const(20)  # after this many failures in a row, restart ESP-NOW
_RECOVERIES_MAX = const(3)  # after this many restarts of ESP-NOW, only a reset of the chip helps
_STUCK_MS = const(1000)  # a frame is sent or given up long before
_NO_MEM = const(-12391)
_COUNT = const(0x3FFFFFFF)  # the bits of a count that a small integer holds
_LOCKED = const(2)


class EspNowRadio:
    """ESP-NOW on `channel` (1..13). `rxbuf_bytes`: size of the receive buffer; `txpower`: the most,
    in dBm; `rate`: of firmware.radio.airtime.RATES. The ESP32-C5 and C6 always send at FAR.

    `receive` leaves the frame in `frame`. `mac` (6 bytes), `rssi` (dBm) and `ticks_ms` belong to
    it. All four are valid until the next call.
    """

    def __init__(self, channel, rxbuf_bytes=RXBUF_BYTES, txpower=20, rate=FAST):
        self.frame = bytearray(espnow.MAX_DATA_LEN)
        self.received = 0
        self.resets = 0
        self.sent = 0
        self.busy = 0
        self.failed = 0
        self.is_silent = False  # nothing is sent any more: only a reset of the chip helps
        self._rxbuf_bytes = rxbuf_bytes
        self._ahead = 0  # frames that wait to be sent, at most
        self._answered = 0  # frames that the Wi-Fi driver has sent or given up
        self._answered_ms = 0  # when `_answered` last changed
        self._failures = 0  # of `send`, in a row
        self._recoveries = 0  # restarts of ESP-NOW since a frame was last sent
        # recvinto fills in mac, message, RSSI and ticks, and keeps using the same bytearray.
        self._slot = [None, self.frame, 0, 0]
        self._wlan = network.WLAN(network.STA_IF)
        self._wlan.active(False)
        network.WLAN(network.AP_IF).active(False)
        self._wlan.active(True)
        self._wlan.disconnect()
        self._wlan.config(pm=network.WLAN.PM_NONE)
        self._wlan.config(txpower=txpower)
        self.rate = rate
        if rate == FARTHEST:
            # This node still hears the other rates. Nodes with other rates do not hear it.
            both = network.WLAN.PROTOCOL_DEFAULT | network.WLAN.PROTOCOL_LR
            self._wlan.config(protocol=both)
        self.espnow = espnow.ESPNow()
        self._senders = self.espnow.peers_table  # type: ignore[unknown to the stubs]
        self._wlan.config(channel=channel)
        self.channel = channel
        self._start()

    def tune(self, channel):
        """Change to `channel`, also for frames that wait to be sent. Returns False if that is
        impossible: the node's app is in a router's network on another channel, or looks for a
        router."""
        try:
            if self._wlan.isconnected():
                self.follow()
            else:
                self._wlan.config(channel=channel)
                self.channel = channel
        except RuntimeError:  # Wi-Fi looks for a router
            return False
        return self.channel == channel

    def follow(self):
        """Return True if a router has moved Wi-Fi to another channel. ESP-NOW is restarted then: it
        would hear nothing there (esp-idf #18661)."""
        channel = self._wlan.config("channel")
        if channel == self.channel:
            return False
        self.channel = channel
        self._start()
        return True

    def return_to(self, channel):
        """Return to the cluster's `channel`, after Wi-Fi has looked for a router or left it."""
        try:
            self._wlan.config(channel=channel)
            self.channel = channel
        except RuntimeError:
            pass  # firmware.radio.channels tries again when it misses the leader
        self._start()

    def _start(self):
        self.espnow.active(False)
        self._complete = 0
        self._is_odd = False
        self._lost = self.espnow.stats()[3] - self.received
        self.espnow.config(rxbuf=self._rxbuf_bytes)
        self.espnow.active(True)
        numbers = espnow.RATE_6M, espnow.RATE_1M, espnow.RATE_LORA_250K
        try:
            self.espnow.config(rate=numbers[RATES.index(self.rate)])
        except OSError:
            self.rate = FAR
        self.espnow.add_peer(BROADCAST)
        self._ahead = 0

    def off(self):
        """Switch ESP-NOW off, which frees the memory of its buffer."""
        self.espnow.active(False)

    def _restart(self):
        self.resets += 1
        self._failures = 0
        self._start()

    @property
    def mac(self):
        return self._slot[0]

    @property
    def rssi(self):
        return self._slot[2]

    @property
    def ticks_ms(self):
        # `espnow` returns a counter of 32 bits, but ticks_diff expects 30 bits.
        return self._slot[3] & 0x3FFFFFFF

    def receive(self):
        """Length of the next frame, 0 if there is none. Never blocks, never raises."""
        try:
            if not self._complete and not self._count_complete():
                return 0
            length = self.espnow.recvinto(self._slot, 0)
        except (ValueError, OSError):
            length = 0
        if length:
            self.received += 1
            self._complete -= 1
            if len(self._senders) > _SENDERS_MAX:
                self._forget_senders()
        else:
            self._restart()
        return length

    def _count_complete(self):
        """The number of complete frames in the receive buffer."""
        if not self.espnow.any():  # takes no memory, unlike stats()
            return 0
        self._complete = (self.espnow.stats()[3] - self.received - self._lost) & _COUNT
        if self._complete:
            self._is_odd = False
        elif self._is_odd:
            raise ValueError  # still incomplete: this is the rest of a frame that was too long
        else:
            self._is_odd = True
        return self._complete

    def _forget_senders(self):
        """Empty the locked table of senders. In a MicroPython dict, the second word holds the
        length, from bit 3 on, and a bit that locks it."""
        word = id(self._senders) + 4
        if machine.mem32[word] == len(self._senders) << 3 | _LOCKED:
            machine.mem32[word] -= _LOCKED
            self._senders.clear()

    def send(self, frame):
        """Broadcast `frame` (memoryview, at most 250 bytes). Returns True if the radio took it.
        Does not wait for space in the queue: Raft repeats what was lost."""
        if self.is_silent or not self._has_space():
            self.busy += 1
            return False
        try:
            self.espnow.send(BROADCAST, frame, False)
        except OSError as error:
            self.failed += 1
            self._failures += 1
            if error.args[0] == _NO_MEM:
                # The Wi-Fi driver has tried for 2 seconds, although its queue had space.
                self.is_silent = True
            elif self._failures >= _FAILURES_MAX:
                self._recover()
            return False
        self._failures = 0
        self.sent += 1
        return True

    def _has_space(self):
        self._ahead += 1
        if self._ahead <= _QUEUE_MAX:
            return True
        packets, answered, _, _, _ = self.espnow.stats()
        self._ahead = packets - answered + 1
        now_ms = time.ticks_ms()
        if answered != self._answered:
            self._answered = answered
            self._answered_ms = now_ms
            self._recoveries = 0
        elif time.ticks_diff(now_ms, self._answered_ms) > _STUCK_MS:
            self._answered_ms = now_ms
            self._recover()  # frames that are never sent would fill the queue for ever
        return self._ahead <= _QUEUE_MAX

    def _recover(self):
        self._recoveries += 1
        self.is_silent = self._recoveries > _RECOVERIES_MAX
        self._restart()

    def counts(self):
        """Numbers since boot, as firmware.health.counts.RADIO names them."""
        full = self.espnow.stats()[4]  # frames that found the receive buffer full
        return (
            self.received,
            full,
            max(0, self._lost),
            self.resets,
            self.sent,
            self.busy,
            self.failed,
        )


def random_below(n):
    """A random integer of 0..n-1. The chip takes it from the noise of the radio, which must be
    on."""
    return random.getrandbits(16) * n >> 16
