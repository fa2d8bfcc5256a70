"""The part of `raftnow measure` that runs on the board, as a node whose peers are absent.

It persists nothing, and touches only one unused sector of the journal partition.
"""

import gc
import os
import time

import esp32

from raftnow.firmware.clock import MonotonicClock
from raftnow.firmware.config import Config
from raftnow.firmware.driver import Driver
from raftnow.firmware.radio.espnow import BROADCAST, EspNowRadio, random_below
from raftnow.firmware.storage import ring_storage
from raftnow.firmware.storage.base import JournalStorage
from raftnow.firmware.storage.journal import Journal
from raftnow.raft.message import APPEND, Message

_TIMES = 31  # samples per median
_ERASE = 6  # ioctl
_MARK = b"raftnow measure"
_RXBUF_BYTES = 16_384  # holds all frames of one `send`, so the receiver need not keep pace
_QUEUE_MAX = 16  # frames in the transmit queue
_STALLED_MS = 8000  # less than the host waits for an answer
_OWN = {"id": 1, "cluster": "measure", "secret": "00" * 16, "voters": [1, 2, 3]}


class _Forgetful(JournalStorage):
    """A journal storage that discards everything."""

    def find(self):
        pass

    def read(self, n):
        return b""

    def next_part(self):
        return None

    def sync(self):
        pass

    def needs_compaction(self):
        return False

    def needs_erase(self):
        return False


class _NoNumbers:
    def get(self, name):
        return 0


class _Identity:
    chip = 1
    numbers = _NoNumbers()

    def has_joined(self):
        return False

    def mark_joined(self):
        pass


radio = EspNowRadio(1, _RXBUF_BYTES)
driver = Driver(
    Config(_OWN),
    radio=radio,
    journal=Journal(_Forgetful()),
    state_machine=Config(_OWN).new_state_machine(),
    identity=_Identity(),
    files=None,  # it has no app
    clock_ms=MonotonicClock().now_ms,
    random_bytes=os.urandom,
    random_below=random_below,
    free_heap=gc.mem_free,
    restart=None,  # and no patch to restart for
)
driver.start()
message = Message()
message.type = APPEND
frame = bytearray(250)
dropped = 0


def median_us(run, *arguments):
    taken = []
    for _ in range(_TIMES):
        began_us = time.ticks_us()
        run(*arguments)
        taken.append(time.ticks_diff(time.ticks_us(), began_us))
    return sorted(taken)[_TIMES // 2]


def decode_us():
    length = driver.codec.encode(message, frame)
    if driver.codec.decode(frame, length, message) is not None:
        raise ValueError("the codec dropped a frame that it encoded")
    return median_us(driver.codec.decode, frame, length, message)


def flash_us(size):
    """Return the times in us to erase a sector and to write `size` bytes, as the journal does.

    If the power fails meanwhile, the journal erases the sector later.
    """
    partition = esp32.Partition.find(esp32.Partition.TYPE_DATA, label="raft")[0]
    storage = ring_storage.RingStorage(partition)
    storage.find()
    sector = storage._take()
    storage._invalidate(sector)
    began_us = time.ticks_us()
    partition.ioctl(_ERASE, sector)
    erased_us = time.ticks_us()
    partition.writeblocks(sector, bytes(size), ring_storage.SECTOR // 2)
    written_us = time.ticks_us()
    storage._erase(sector)
    return time.ticks_diff(erased_us, began_us), time.ticks_diff(written_us, erased_us)


def send(name, count, size):
    """Send `count` frames of `size` bytes at the `espnow` rate `name`. Return the time in ms."""
    import espnow

    radio.espnow.config(rate=getattr(espnow, name))
    payload = _MARK + bytes(size - len(_MARK))
    began_ms = time.ticks_ms()
    for _ in range(count):
        _wait_for_queue(_QUEUE_MAX)
        radio.espnow.send(BROADCAST, payload, False)
    _wait_for_queue(0)
    return time.ticks_diff(time.ticks_ms(), began_ms)


def _wait_for_queue(most):
    """Wait until at most `most` frames are in the transmit queue."""
    began_ms = time.ticks_ms()
    while radio.espnow.stats()[0] - radio.espnow.stats()[1] > most:
        if time.ticks_diff(time.ticks_ms(), began_ms) >= _STALLED_MS:
            raise OSError("the radio sends nothing")


def receive():
    """Read the frames that another board's `send` has left in the receive buffer.

    Returns:
        (frames received, frames dropped since the last call because the buffer was full, mean RSSI
        in dBm).
    """
    global dropped
    count = dbm = 0
    while radio.espnow.any():
        if radio.receive() and radio.frame[: len(_MARK)] == _MARK:
            count += 1
            dbm += radio.rssi
    before, dropped = dropped, radio.counts()[1]
    return count, dropped - before, dbm // count if count else 0
