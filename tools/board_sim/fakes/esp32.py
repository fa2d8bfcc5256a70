"""Fake `esp32`: the pins that end a deep sleep."""

import _chip
import _pin

WAKEUP_ALL_LOW = False
WAKEUP_ANY_HIGH = True


class _Unchanged:
    """The default of an argument for which None has a meaning."""


_UNCHANGED = _Unchanged()


def _wake_on(
    source: str,
    pins: list[_pin.Pin | int] | None,
    level: bool | None,
    valid_pins: tuple[int, ...],
) -> None:
    """Set the `pins` and the `level` of a wake-up source. Pass None to keep the current value."""
    numbers, old_level = _chip.wake_sources.get(source, ((), False))
    if pins is not None:
        numbers = tuple([_pin.number_of(_pin.Pin(pin)) for pin in pins])
    for number in numbers:
        if number not in valid_pins:
            raise _pin.pin_error("invalid pin", number, "is no wake-up pin")
    _chip.wake_sources[source] = numbers, bool(old_level if level is None else level)


if _pin.MODEL.ext0:

    def wake_on_ext0(
        pin: _pin.Pin | int | _Unchanged | None = _UNCHANGED, level: bool | None = None
    ) -> None:
        """Set the ext0 wake-up source.

        `pin=None` disables the source. If `pin` is omitted, the current pin is kept.
        """
        if isinstance(pin, _Unchanged):
            pins = None  # For `_wake_on`, None means to keep the pins.
        elif pin is None:
            pins = []
        else:
            pins = [pin]
        _wake_on("ext0", pins, level, _pin.MODEL.ext0)


if _pin.MODEL.ext1:

    def wake_on_ext1(pins: list[_pin.Pin | int] | None = None, level: bool | None = None) -> None:
        _wake_on("ext1", pins, level, _pin.MODEL.ext1)


def wake_on_gpio(pins: list[_pin.Pin | int] | None = None, level: bool | None = None) -> None:
    """Accept any pins. As on a chip, only `machine.deepsleep` rejects an unsuitable one."""
    _wake_on("gpio", pins, level, _pin.MODEL.pins)
