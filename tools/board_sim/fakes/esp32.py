"""Fake `esp32`: the pins that end a deep sleep (ports/esp32/modesp32.c)."""

import _chip
import _pin
from _mp_args import OMITTED, get_array

WAKEUP_ALL_LOW = False
WAKEUP_ANY_HIGH = True


def _wake_on(
    source: str,
    pins: list[_pin.Pin | int] | None,
    level: bool,
    valid_pins: tuple[int, ...],
) -> None:
    """Set the `pins` of a wake-up source unless they are None, and its `level` if given."""
    numbers, old_level = _chip.wake_sources.get(source, ((), False))
    if pins is not None:
        numbers = tuple([_pin.number_of(_pin.Pin(pin)) for pin in get_array(pins)])
    for number in numbers:
        if number not in valid_pins:
            raise _pin.pin_error("invalid pin", number, "is not a wake-up pin")
    _chip.wake_sources[source] = numbers, bool(old_level if level is OMITTED else level)


if _pin.MODEL.ext0:

    def wake_on_ext0(pin: _pin.Pin | int | None = OMITTED, level: bool = OMITTED) -> None:
        """Set the ext0 wake-up source.

        `pin=None` disables the source. If `pin` is omitted, the current pin is kept.
        """
        if pin is OMITTED:
            pins = None  # For `_wake_on`, None means to keep the pins.
        elif pin is None:
            pins = []
        else:
            pins = [pin]
        _wake_on("ext0", pins, level, _pin.MODEL.ext0)


if _pin.MODEL.ext1:

    def wake_on_ext1(pins: list[_pin.Pin | int] | None = None, level: bool = OMITTED) -> None:
        _wake_on("ext1", pins, level, _pin.MODEL.ext1)


def wake_on_gpio(pins: list[_pin.Pin | int] | None = None, level: bool = OMITTED) -> None:
    """Accept any pins. As on a chip, only `machine.deepsleep` rejects an unsuitable one."""
    _wake_on("gpio", pins, level, _pin.MODEL.pins)
