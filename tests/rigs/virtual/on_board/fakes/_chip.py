"""Hardware state shared by the fake modules: settings, flash, supervisor pipe and radio link.

startup.py initializes this module, and removes it from sys.modules before the firmware starts, so
that board code cannot use it to reach the host.
"""

import gc
import json
import select
import socket

import airlink
import utime

# The heap grows in large steps when a garbage collection frees too little, and takes that memory
# from ESP-IDF. Each pair describes one step: (the heap's capacity, the memory that ESP-IDF has
# left), both in bytes. The figures were measured with the official image.
_GROWTH_STEPS = ((51_000, 98_304), (112_000, 41_000))
_LEFT_AT_LAST = 100
_BLUETOOTH_BYTES = 31_000  # what the last step gains from Bluetooth's memory
_TIMERS = 4
# Data takes about three times as much heap here as on a chip, because pointers are twice as wide
# and a chip keeps some names in flash. For example, a node with 60 log entries needs 55,248 bytes
# in the official MicroPython for the ESP32-C3, and 159,040 here.
_HEAP_RATIO = 3
_HEAP_BYTES = 152 * 1024  # MicroPython's heap on a chip, once it has grown as far as it can

settings = {}
flash = None
# Each partition is (type, subtype, address, size in bytes, label).
partitions = []
rtc = None
# Has the key "offset_us" once the RTC has been set. It stays set until the power fails.
rtc_time = {}
supervisor = None
# An open file that holds the router's channel. Empty until the channel changes.
router = None
link = None
# The bytes in use before the firmware starts.
heap_of_fakes = 0
# The heap is larger here than on a chip. These objects fill the extra space.
ballast = None
# The frames in the transmit queue hold this many bytes of ESP-IDF's memory.
in_frames = 0
ticks_us = utime.ticks_us
# Maps the number of each running timer to its activation, its callback and its machine.Timer.
_timers = {}
# Counts the starts of all timers.
_starts = 0
# Any additional I2C devices by their address.
i2c = {}
# Maps each pin to (output level, level of the pull resistor). The output level is None if the chip
# does not drive the pin.
pads = {}
# Maps a pin to the value that the user has set, from 0 to 1. A button that is held down has 1.
inputs = {}
# Maps a pin to the function that takes its new level when its button moves.
_watchers = {}
# The wake sources are ignored: only the timer ends a virtual board's deep sleep.
wake_sources = {}
# The heap has to grow again when more than this many bytes are in use.
_heap_capacity = 0
# machine.mem32 looks addresses up here. Each maps to an object with read() and write(word).
words = {}


def tell(message: dict) -> None:
    """Send a line of JSON to the supervisor.

    Errors are ignored: they mean that the supervisor has exited, and this board is about to be
    killed.
    """
    try:
        supervisor.write(json.dumps(message) + "\n")
    except OSError:
        pass


def end(reason: str, **details: object) -> None:
    """Reset the chip. This never returns, and no except or finally block runs."""
    # Wi-Fi stays on through a soft reset, so its state is passed on to the next boot.
    if reason == "soft":
        import network

        details["wlan"] = network.state_for_soft_reset()
        details["is_released"] = is_released()
    if rtc_time:
        details["rtc_us"] = rtc_time["offset_us"] + ticks_us()
    tell(dict(reset=reason, **details))
    while True:
        utime.sleep(1)


def read_input(pin: int, kind: str, usual: object) -> object:
    """Return the input at `pin`: the position of its button or slider, otherwise `usual`."""
    return inputs.get(pin, usual) if kind in ("button", "slider") else usual


def set_pad(pin: int, output: float | None, pull: int) -> None:
    pads[pin] = output, pull


def read_pin(pin: int) -> int:
    """Return the level at `pin`.

    An input has the level of its pull resistor, or the opposite level while its button is pressed.
    """
    output_at_boot = 1 if pin in settings.get("high_pins", ()) else None
    output, pull = pads.get(pin, (output_at_boot, 0))
    if output is None:  # The chip does not drive the pin, so it is an input.
        return pull ^ round(read_input(pin, "button", 0))
    return 1 if output > 0 else 0


def watch(pin: int, on_edge: object) -> None:
    """Call `on_edge(level)` whenever a button changes the level at `pin`."""
    _watchers[pin] = on_edge


def interrupt(handler: object, pin: object) -> None:
    """Call `handler(pin)`. A chip schedules it (machine_pin.c), as `on_input` has been already."""
    handler(pin)


def on_input(event: int) -> None:
    """Set an input. A scheduled call has one argument, so `event` is 256 * millionths + pin."""
    millionths, pin = divmod(event, 256)
    before = read_pin(pin)
    inputs[pin] = millionths / 1e6
    level = read_pin(pin)
    if level != before and pin in _watchers:
        _watchers[pin](level)


def explain(text: str, advice: str) -> str:
    """Return only the error's `text`, because a real chip would not add the `advice`."""
    return text


def warn(text: str) -> None:
    """Do nothing, because a real chip gives no warning."""


def start_timer(
    number: int, period_ms: float, is_periodic: bool, callback: object, timer: object
) -> None:
    """Have the supervisor schedule `callback(timer)` whenever the timer `number` expires."""
    global _starts
    _starts += 1
    # Combines the timer's number and the count of starts in one integer, so it is different for
    # each start.
    activation = _starts * _TIMERS + number
    _timers[number] = activation, callback, timer
    # The supervisor schedules the function by its address, with one small integer as the argument.
    call = id(_on_timer), activation
    tell({"timer": number, "ms": period_ms, "is_periodic": is_periodic, "call": call})


def stop_timer(number: int) -> None:
    _timers.pop(number, None)


def _on_timer(activation: int) -> None:
    """Run a timer's callback, unless that timer has since been stopped or restarted."""
    # `start_timer` has put the timer's number into `activation`, as the remainder modulo _TIMERS.
    latest, callback, timer = _timers.get(activation % _TIMERS, (None, None, None))
    if latest == activation:
        callback(timer)


def is_released() -> bool:
    """Return True if the firmware has released Bluetooth's memory since the last hard reset."""
    return settings.get("is_released", False)


def host_heap_bytes() -> int:
    """Return the size of a heap on the host that is equivalent to this chip's."""
    return _HEAP_RATIO * (
        _HEAP_BYTES + (_BLUETOOTH_BYTES if settings.get("bluetooth_memory") else 0)
    )


def _growth_steps() -> tuple:
    first, (capacity, left) = _GROWTH_STEPS
    return (first, (capacity + _BLUETOOTH_BYTES, left)) if is_released() else _GROWTH_STEPS


def memory_left() -> int:
    """Return how many bytes remain for Wi-Fi, once MicroPython has taken its heap from ESP-IDF.

    The heap grows in _GROWTH_STEPS. As on a chip, garbage is collected only when the heap would
    have to grow. Collecting at every call would take most of a node's time.
    """
    global _heap_capacity
    in_use = heap_in_use()
    if in_use > _heap_capacity:
        gc.collect()
        in_use = heap_in_use()
    # Find the smallest heap that holds what is in use.
    for capacity, left in _growth_steps():
        _heap_capacity = capacity
        if in_use <= capacity:
            return left
    return _LEFT_AT_LAST


def heap_free() -> int:
    """Return the value that gc.mem_free() would have on a chip.

    That is the free part of the heap, plus the memory that the heap could still take from ESP-IDF.
    """
    capacity, left_before_third_area = _growth_steps()[-1]
    obtainable = max(0, memory_left() - in_frames)
    if heap_in_use() > capacity:
        # The heap has outgrown the last of _GROWTH_STEPS, and taken a third area from ESP-IDF.
        third_area_bytes = left_before_third_area - _LEFT_AT_LAST
        capacity += third_area_bytes
    return max(0, capacity - heap_in_use()) + obtainable


def heap_in_use() -> int:
    """Return the heap usage in bytes, scaled to that of a chip."""
    return (gc.mem_alloc() - heap_of_fakes) // _HEAP_RATIO


def panic() -> None:
    """Crash, as a chip does if Wi-Fi is used before a WLAN object exists (measured)."""
    print("Guru Meditation Error: Core  1 panic'ed (LoadProhibited). Exception was unhandled.")
    end("panic")


class AirLink:
    """The socket to the air (airlink.py)."""

    def __init__(self, port: int, mac: bytes) -> None:
        self.mac = mac
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._socket.connect(socket.getaddrinfo("127.0.0.1", port)[0][-1])
        self._socket.setblocking(False)
        self._poll = select.poll()
        self._poll.register(self._socket, select.POLLIN)
        # Without support for long frames, only the start of a frame and its length are needed.
        longest = airlink.MAX_PAYLOAD if settings.get("espnow_v2") else 256
        self._longest = airlink.FRAME_HEADER + longest
        self.send = self._socket.send
        self.fileno = self._socket.fileno

    def wait(self, ms: int) -> None:
        """Wait up to `ms` for a datagram."""
        self._poll.poll(ms)

    def receive(self) -> bytes | None:
        """Return the next datagram, or None. Returning None does not allocate."""
        # `ipoll` yields one event if the socket is readable, and otherwise none.
        for _ in self._poll.ipoll(0):
            return self._socket.recv(self._longest)
