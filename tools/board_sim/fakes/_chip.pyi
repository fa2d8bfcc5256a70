"""Tells the type checker that the module `_chip` is a `Chip`. Its host injects it at run time."""

from typing import NoReturn

from raftnow.tools.board_sim.interfaces import Chip

_chip: Chip

settings = _chip.settings
link = _chip.link
networking = _chip.networking
words = _chip.words
i2c = _chip.i2c
rtc = _chip.rtc
rtc_time = _chip.rtc_time
wake_sources = _chip.wake_sources
tell = _chip.tell
warn = _chip.warn
explain = _chip.explain
read_input = _chip.read_input
read_pin = _chip.read_pin
set_pad = _chip.set_pad
watch = _chip.watch
interrupt = _chip.interrupt
ticks_us = _chip.ticks_us
unix_offset_us = _chip.unix_offset_us
stop_timer = _chip.stop_timer
start_timer = _chip.start_timer

# Only a virtual board has this. A simulated node replaces the functions of `machine` that call it.
def end(reason: str, *, asleep_ms: int = ...) -> NoReturn: ...
