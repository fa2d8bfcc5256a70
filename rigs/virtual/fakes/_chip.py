"""The fake chip that all fake modules use: the board's settings, flash, supervisor and radio.

Only the fakes use it: startup.py fills it in, and removes it from sys.modules before the firmware
starts, so that board code cannot reach this computer.
"""

import _thread
import gc
import json
import select
import socket

import airlink
import heap
import micropython
import utime

_LEFT_AT_LAST = 100
# One byte on a chip's heap needs about three here: pointers are twice as long, and some names are
# in flash on a chip. A node with 60 entries in its log needs 55,248 bytes in the official
# MicroPython for the ESP32-C3, and 159,040 here.
_HEAP_RATIO = 3
HEAP = 152 * 1024 * _HEAP_RATIO  # as much as MicroPython has on a chip

settings = {}
flash = None
partitions = []  # (type, subtype, address, bytes, label)
rtc = None
supervisor = None
router = None  # a file with the router's channel, if it has moved
link = None
heap_of_fakes = 0  # bytes in use before the firmware starts
ballast = None  # fills the part of the heap that a chip does not have
in_frames = 0  # bytes of ESP-IDF's memory in frames that are being sent
words = {}  # address -> an object with read() and write(word), for machine.mem32


def tell(message):
    """Send a line of JSON to the supervisor. After an error, the supervisor has ended, and this
    board will end soon, too."""
    try:
        supervisor.write(json.dumps(message) + "\n")
    except OSError:
        pass


def end(reason, **details):
    """Reset the chip: the program stops here, and runs no except or finally block."""
    if reason == "soft":  # Wi-Fi stays on
        import network

        details["wlan"] = network.survivors()
    tell(dict(reset=reason, **details))
    while True:
        utime.sleep(1)


def feel(pin, kind, usual):
    """The input at a pin: 1 if its button is pressed, else `usual`."""
    return 1 if kind == "button" and pin in settings.get("held", ()) else usual


def watch(pin, changed):
    """Call `changed()` when a button is pressed. That never happens while a virtual board runs."""


def count(timer, run):
    """Call the callback of a machine.Timer when its time is over, unless it was started again
    since: then it has another number `run`. On a chip an interrupt does that, here a thread."""
    _thread.start_new_thread(_count, (timer, run))


def _count(timer, run):
    """This thread makes no objects, so a garbage collection need not wait for it."""
    while True:
        utime.sleep_ms(timer._period)
        if run != timer._run:
            return
        try:
            micropython.schedule(timer._callback, timer)
        except RuntimeError:
            pass  # too many calls wait; a chip drops the call, too
        if not timer._mode:  # ONE_SHOT
            return


def memory_left():
    """Bytes that are left for ESP-IDF, and so for Wi-Fi, beside MicroPython's heap."""
    for most, left in heap.LEAPS:
        if _heap_in_use() > most:
            gc.collect()
        if _heap_in_use() <= most:
            return left
    return _LEFT_AT_LAST


def _heap_in_use():
    """Bytes in use, as on a chip."""
    return (gc.mem_alloc() - heap_of_fakes) // _HEAP_RATIO


def panic():
    """Crash, as a chip does if a program uses Wi-Fi before it has made a WLAN object (measured)."""
    print("Guru Meditation Error: Core  1 panic'ed (LoadProhibited). Exception was unhandled.")
    end("panic")


class AirLink:
    """The socket to the air process (airlink.py)."""

    def __init__(self, port, mac):
        self.mac = mac
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._socket.connect(socket.getaddrinfo("127.0.0.1", port)[0][-1])
        self._socket.setblocking(False)
        self._poll = select.poll()
        self._poll.register(self._socket, select.POLLIN)
        # Firmware that does not support long frames gets the beginning of one, and its length.
        longest = airlink.MAX_PAYLOAD if settings.get("espnow_v2") else 256
        self._longest = airlink.FRAME_HEADER + longest
        self.send = self._socket.send
        self.fileno = self._socket.fileno

    def wait(self, ms):
        """Wait until there is a datagram, at most for this time."""
        self._poll.poll(ms)

    def receive(self):
        """The next datagram, or None. If there is none, it allocates no memory."""
        for _ in self._poll.ipoll(0):
            return self._socket.recv(self._longest)
