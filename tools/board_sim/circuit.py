"""The state of a simulated board that outlasts a run of its app: pins, wiring and deep sleep."""

from collections.abc import Callable
from io import BytesIO
from typing import Any

from raftnow.client.protocol.simulated import Part
from raftnow.tools.board_sim.fakes._models import (
    DEEPSLEEP_RESET,
    EXT0_WAKE,
    EXT1_WAKE,
    HARD_RESET,
    MODELS,
    PWRON_RESET,
)

_PIN_WAKES = {"ext0": EXT0_WAKE, "ext1": EXT1_WAKE, "gpio": 7}
# The pad of an unused pin is not driven, and is pulled low.
_UNUSED = None, 0
RTC_BYTES = 2050


class Circuit:
    """A chip's pins, and what is connected to them. Users fill it through hardware.Board.

    Attributes:
        model: A key of MODELS.
        user_inputs: Maps a pin to the input value set by the user; 1 while a button is pressed.
        presets: A test's values by pin or name, in their order, until the app reads that input.
        app_inputs: Maps a pin to the last input that an app has created there.
        controls: The user's own buttons and sliders. Their pins are negative.
        drivers: Maps a pin to the user's function that returns its value, or None.
        i2c: The user's I2C devices, by address.
        modules: The user's fakes, by dotted name.
        pads: Maps a pin to (the level that the chip drives or None, the level of its pull).
        wake_sources: Maps "ext0", "ext1" or "gpio" to (pins, the level that wakes the chip).
        reset_cause: The cause of the last boot. While the chip is stopped, the cause of the next
            one.
        wake_reason: What has ended the deep sleep before that boot, or 0.
        woke_us: When the chip last began to boot. At power-on, a boot takes no time.
        outputs: Maps a pin to its last output (FakeChip.tell). As on an ESP32, that outlasts the
            app and a reset, but not deep sleep or a power cut.
        rtc: The RTC memory, which only a power cut erases.
        rtc_time: Once the RTC has been set, its "offset_us" from the world's time.
    """

    def __init__(self) -> None:
        self.model = "ESP32"
        self.user_inputs: dict[int, float] = {}
        self.presets: dict[int | str, float] = {}
        self.app_inputs: dict[int, Part] = {}
        self.controls: dict[int, Part] = {}
        self.drivers: dict[int, Callable[[], float | None]] = {}
        self.i2c: dict[int, Any] = {}
        self.modules: dict[str, Any] = {}
        self.pads: dict[int, tuple[float | None, int]] = {}
        self.wake_sources: dict[str, tuple[tuple[int, ...], bool]] = {}
        self.reset_cause = PWRON_RESET
        self.wake_reason = 0
        self.woke_us = 0
        self.outputs: dict[int, Part] = {}
        self.rtc = BytesIO(bytes(RTC_BYTES))
        self.rtc_time: dict[str, int] = {}
        # Maps each watched pin to (its last level, the function to call at an edge).
        self._watchers: dict[int, tuple[int, Callable[[int], object]]] = {}

    # Pins

    def check_pin(self, pin: int) -> None:
        """Raise TypeError or ValueError unless the user's `pin` is one of this chip."""
        if not isinstance(pin, int):
            raise TypeError(f"pass the number of a pin, not {pin!r}")
        if pin not in MODELS[self.model].pins:
            raise ValueError(
                f"an {self.model} has no pin {pin}: for another chip, call `board.set_chip` first"
            )

    def inputs(self) -> list[Part]:
        """Return the parts that a user can set, whether or not the app is running."""
        # A pin can be read without the mode IN, as an open drain is.
        undriven = [pin for pin in self.pads if self.output(pin) is None]
        pins = *undriven, *self._watchers, *self.wake_pins()
        parts = {pin: Part("button", pin) for pin in pins}
        parts |= self.app_inputs | self.controls
        return [part for pin, part in parts.items() if pin not in self.drivers]

    def output(self, pin: int) -> float | None:
        """Return the level or duty cycle with which the chip drives `pin`, or None."""
        output, _ = self.pads.get(pin, _UNUSED)
        return output

    def level(self, pin: int) -> int:
        """Return the digital level at `pin`.

        If the chip drives the pin, it sets the level. Otherwise the pin's function in `drivers`
        does. Failing that, the pull resistor sets the level, and a pressed button inverts it.
        """
        output, pull = self.pads.get(pin, _UNUSED)
        if output is not None:
            return int(output > 0)
        if pin in self.drivers:
            driven = self.read_driver(pin)
            return pull if driven is None else int(driven >= 0.5)
        is_pressed = self.user_inputs.get(pin)
        return 1 - pull if is_pressed else pull

    def read_driver(self, pin: int) -> float | None:
        """Return the result of the user's function for `pin`. Raises TypeError if it is invalid."""
        value = self.drivers[pin]()
        if not (value is None or hasattr(value, "__float__")):
            raise TypeError(
                f"the function of pin {pin} must return a number or None, not {value!r}"
            )
        return value

    def watch(self, pin: int, on_edge: Callable[[int], object]) -> None:
        """Register `on_edge`. When the level of `pin` changes, `settle` calls `on_edge(level)`."""
        self._watchers[pin] = self.level(pin), on_edge

    def stop_watching(self) -> None:
        self._watchers.clear()

    def settle(self) -> None:
        """Update the inputs, and report each change of a watched pin since the last call.

        Every function that drives a pin is called, so that the user's hardware can react to the
        chip's outputs.
        """
        for pin in list(self.drivers):
            self.read_driver(pin)  # Only the call matters here, not its result.
        for pin, (last_level, on_edge) in self._watchers.items():
            if (level := self.level(pin)) != last_level:
                self._watchers[pin] = level, on_edge
                on_edge(level)

    # Power

    def stop(self, cause: int) -> None:
        """Stop the chip, and record `cause` as the reset cause of the next boot.

        A reset keeps the outputs. Deep sleep keeps only the pull resistors and the RTC. A power cut
        keeps nothing.
        """
        self.reset_cause = cause
        self.wake_reason = 0
        if cause != HARD_RESET:
            self.outputs.clear()
        if cause == DEEPSLEEP_RESET:
            self.pads = {pin: (None, pull) for pin, (_, pull) in self.pads.items()}
        elif cause == PWRON_RESET:
            self.pads = {}
            self.rtc = BytesIO(bytes(RTC_BYTES))
            self.rtc_time.clear()

    def wake_pins(self) -> list[int]:
        return [pin for pins, _ in self.wake_sources.values() for pin in pins]

    def check_wake_sources(self) -> None:
        """Raise the ValueError of machine.deepsleep if a pin cannot wake this chip."""
        pins, _ = self.wake_sources.get("gpio", ((), False))
        supported_pins = MODELS[self.model].gpio
        if pins and not supported_pins:
            raise ValueError("DEEPSLEEP with gpio pins not supported on this chip")
        if not set(pins) <= set(supported_pins):
            raise ValueError("wake-up pin not supported")

    def pin_wake_reason(self) -> int:
        """Return the wake reason if a pin would wake the chip from deep sleep now, or else 0."""
        for source, (pins, wake_level) in self.wake_sources.items():
            # With WAKEUP_ALL_LOW, a plain ESP32 wakes when all pins are low. The other chips wake
            # when any pin is low.
            is_wakeup_all_low = source == "ext1" and not wake_level
            needs_all = is_wakeup_all_low and self.model == "ESP32"
            matches = (self.level(pin) == wake_level for pin in pins)
            is_woken = all(matches) if needs_all else any(matches)
            if pins and is_woken:
                return _PIN_WAKES[source]
        return 0
