"""Fake `machine` of the ESP32: resets, unique id, watchdog, RTC memory, timers, pins and buses.

The module `_chip` stands in for the hardware. A reset is a call to it that never returns. It also
implements the watchdog, which, like the real one, cannot be disabled.
"""

import time

import _chip

PWRON_RESET = 1
HARD_RESET = 2
WDT_RESET = 3
DEEPSLEEP_RESET = 4
SOFT_RESET = 5

_CPU_MHZ = (20, 40, 80, 160, 240)
_cpu_hz = 160_000_000
_PINS = 40
_INPUT_ONLY = 34
# Pins with an ADC that works while Wi-Fi is on, on at least one chip: the low pins of newer chips,
# and pins 32 to 39 of the ESP32.
_ANALOG = tuple(range(11)) + tuple(range(32, 40))
_TIMERS = 4
_PWM_HZ = 5000
_PWM_HZ_MAX = 40000000
_FULL = 65535
_ADC_UV = 1100000  # full scale without attenuation, in microvolts
_BUSES = ("I2C", "SoftI2C", "SPI", "SoftSPI", "UART")
_MISSING = ("DAC", "I2S", "SDCard", "TouchPad")


def __getattr__(name):
    if name in _BUSES:
        import _buses

        return getattr(_buses, name)
    if name in _MISSING:
        raise ImportError("simulated nodes do not have %s; real boards do" % name)
    raise AttributeError(name)


def freq(hz=None):
    """Return or set the CPU frequency. It has no effect on the speed of a fake chip."""
    global _cpu_hz
    if hz is None:
        return _cpu_hz
    if hz // 1_000_000 not in _CPU_MHZ:
        raise ValueError("frequency must be 20MHz, 40MHz, 80Mhz, 160MHz or 240MHz")
    _cpu_hz = hz


def reset():
    _chip.end("hard")


def soft_reset():
    raise SystemExit  # in MicroPython, this function is sys.exit


def deepsleep(ms):
    """Sleep for `ms` with only the RTC running, then reset. Indefinite sleep is unsupported."""
    _chip.end("deepsleep", asleep_ms=ms)


def reset_cause():
    return _chip.settings.get("reset_cause", PWRON_RESET)


def unique_id():
    """Return the chip's id.

    The ESP32-C6 and C5 truncate their 8-byte address to 6 bytes, so all chips of a batch have the
    same id (esp-idf #18062).
    """
    mac = _chip.link.mac
    return mac[:3] + b"\xff\xfe" + mac[3:4] if _chip.settings.get("has_eui64") else mac


class _Words:
    """The chip's memory: only the words that a fake provides."""

    def __getitem__(self, address):
        return _chip.words[address].read()

    def __setitem__(self, address, word):
        _chip.words[address].write(word)


mem32 = _Words()


class WDT:
    """The single task watchdog. Constructing it again changes its timeout."""

    _timeout_ms = 5000
    _reported_ms = 0

    def __init__(self, id=0, timeout=5000):
        if id != 0:
            raise ValueError("")
        if timeout <= 0:
            raise ValueError("WDT timeout too short")
        WDT._timeout_ms = timeout
        WDT._reported_ms = time.ticks_ms()
        _chip.tell({"wdt": timeout})

    def __repr__(self):
        return "<WDT>"

    def feed(self):
        # The firmware feeds it in every loop iteration, so rate-limit the messages to the
        # supervisor.
        now = time.ticks_ms()
        if time.ticks_diff(now, WDT._reported_ms) * 8 >= WDT._timeout_ms:
            WDT._reported_ms = now
            _chip.tell({"wdt": WDT._timeout_ms})


class Timer:
    """One of four hardware timers, driven by `_chip`.

    `callback(timer)` runs between two instructions of the app, or while it sleeps.
    """

    ONE_SHOT = 0
    PERIODIC = 1

    _timers = {}

    def __new__(cls, id, **options):
        if not 0 <= id < _TIMERS:
            raise ValueError("invalid Timer number")
        if id not in cls._timers:
            timer = cls._timers[id] = object.__new__(cls)
            timer._id = id
            timer._mode = timer._period = timer._run = 0
        return cls._timers[id]

    def __init__(self, id, **options):
        if options:
            self.init(**options)

    def __repr__(self):
        mode = ("ONE_SHOT", "PERIODIC")[self._mode]
        return "Timer(%d, mode=%s, period=%d)" % (self._id, mode, self._period)

    def init(self, *, mode=PERIODIC, period=-1, callback=None):
        self._mode = mode
        self._period = period
        self._callback = callback
        self._run += 1
        _chip.count(self, self._run)

    def deinit(self):
        self._run += 1


class RTC:
    """The clock, and memory that survives a reset, but not a power cut."""

    def __repr__(self):
        return "<RTC>"

    def memory(self, data=None):
        store = _chip.rtc
        if data is None:
            store.seek(0)
            size = int.from_bytes(store.read(2), "little")
            return store.read(size)
        data = bytes(memoryview(data))
        if len(data) > 2048:
            raise ValueError("buffer too long")
        store.seek(0)
        store.write(len(data).to_bytes(2, "little") + data)

    def datetime(self, new=None):
        if new is not None:
            time._set_rtc(time.mktime(tuple(new[:3]) + tuple(new[4:7]) + (0, 0)) * 1000000 + new[7])
            return None
        now = time.gmtime()
        return now[:3] + (now[6],) + now[3:6] + (time.time_ns() // 1000 % 1000000,)


class Pin:
    """A GPIO pin.

    An output remembers its level, also through a reset. An input reads the level set by value() or
    the pull-up, inverted while its button is pressed.
    """

    IN = 1
    OUT = 3
    OPEN_DRAIN = 7
    PULL_DOWN = 1
    PULL_UP = 2
    IRQ_RISING = 1
    IRQ_FALLING = 2

    _pins = {}

    def __new__(cls, id, *args, **options):
        pin = cls._pins.get(id)
        if pin is None:
            if not isinstance(id, int) or not 0 <= id < _PINS:
                raise ValueError("invalid pin")
            pin = object.__new__(cls)
            pin._id = id
            pin._level = 1 if id in _chip.settings.get("high_pins", ()) else 0
            pin._drives = False
            pin._handler = None
            cls._pins[id] = pin
        return pin

    def __init__(self, id, mode=-1, pull=-1, value=None, **strength):
        self.init(mode, pull, value)

    def init(self, mode=-1, pull=-1, value=None, **strength):
        if mode in (Pin.OUT, Pin.OPEN_DRAIN) and self._id >= _INPUT_ONLY:
            raise ValueError("pin can only be input")
        if mode != -1:
            self._drives = mode != Pin.IN
        if mode == Pin.IN:
            if pull == Pin.PULL_UP:
                self._level = 1
            _chip.read_input(self._id, "button", 0)
        if value is not None:
            self._level = 1 if value else 0
        if self._drives and (mode != -1 or value is not None):
            _chip.tell({"pin": self._id, "level": self._level})

    def _set(self, level):
        if self._drives and level != self._level:
            _chip.tell({"pin": self._id, "level": level})
        self._level = level

    def __repr__(self):
        return "Pin(%d)" % self._id

    def __call__(self, level=None):
        return self.value(level)

    def value(self, level=None):
        if level is not None:
            self._set(1 if level else 0)
        elif self._drives:
            return self._level
        else:
            return self._level ^ _chip.read_input(self._id, "button", 0)

    def on(self):
        self._set(1)

    def off(self):
        self._set(0)

    def toggle(self):
        self._set(self._level ^ 1)

    def irq(self, handler=None, trigger=IRQ_RISING | IRQ_FALLING, **options):
        """Call `handler(pin)` on the edges that `trigger` selects."""
        self._handler = handler
        self._trigger = trigger
        _chip.watch(self._id, self._changed)

    def _changed(self):
        """Handle an input change. `_chip` calls this between two instructions of the app."""
        edge = Pin.IRQ_RISING if self.value() else Pin.IRQ_FALLING
        if self._handler is not None and self._trigger & edge:
            self._handler(self)


class PWM:
    """A PWM output, such as a dimmed lamp or a buzzer."""

    def __init__(self, dest, freq=_PWM_HZ, **duty):
        self._pin = dest._id if isinstance(dest, Pin) else Pin(dest, Pin.OUT)._id
        if self._pin >= _INPUT_ONLY:
            raise ValueError("invalid pin")
        self._duty = _FULL // 2 + 1
        self._hz = 0
        self.init(freq, **duty)

    def __repr__(self):
        return "PWM(Pin(%d), freq=%d, duty_u16=%d)" % (self._pin, self._hz, self._duty)

    def init(self, freq=None, duty=None, duty_u16=None, duty_ns=None):
        if freq is not None:
            if not 0 < freq <= _PWM_HZ_MAX:
                raise ValueError("frequency must be from 1Hz to 40MHz")
            self._hz = freq
        if duty is not None:
            duty_u16 = _within(duty, 1023) * _FULL // 1023
        if duty_ns is not None:
            duty_u16 = duty_ns * self._hz * _FULL // 1000000000
        if duty_u16 is not None:
            self._duty = _within(duty_u16, _FULL)
        _chip.tell({"pin": self._pin, "level": self._duty / _FULL, "hz": self._hz})

    def deinit(self):
        _chip.tell({"pin": self._pin, "level": 0})

    def freq(self, hz=None):
        return self._hz if hz is None else self.init(freq=hz)

    def duty(self, duty=None):
        return (self._duty * 1023 + _FULL // 2) // _FULL if duty is None else self.init(duty=duty)

    def duty_u16(self, duty=None):
        return self._duty if duty is None else self.init(duty_u16=duty)

    def duty_ns(self, duty=None):
        if duty is not None:
            return self.init(duty_ns=duty)
        return self._duty * 1000000000 // _FULL // self._hz


def _within(duty, most):
    if not 0 <= duty <= most:
        raise ValueError("duty must be from 0 to %d" % most)
    return duty


class ADC:
    """An analog input that reads the position of a slider."""

    ATTN_0DB = 0
    ATTN_2_5DB = 1
    ATTN_6DB = 2
    ATTN_11DB = 3
    WIDTH_9BIT = 9
    WIDTH_10BIT = 10
    WIDTH_11BIT = 11
    WIDTH_12BIT = 12

    def __init__(self, pin, atten=ATTN_0DB):
        self._pin = pin._id if isinstance(pin, Pin) else Pin(pin)._id
        if self._pin not in _ANALOG:
            raise ValueError("invalid pin")
        self._bits = ADC.WIDTH_12BIT
        self._share()

    def __repr__(self):
        return "ADC(Pin(%d))" % self._pin

    def _share(self):
        share = _chip.read_input(self._pin, "slider", 0.5)
        if not 0 <= share <= 1:
            raise ValueError("set the input of a simulated ADC from 0 to 1, not %g" % share)
        return share

    def init(self, atten=ATTN_0DB):
        pass  # the slider covers the whole range, whatever the attenuation

    atten = init

    def width(self, bits):
        self._bits = bits

    def read(self):
        return round(self._share() * ((1 << self._bits) - 1))

    def read_u16(self):
        return round(self._share() * _FULL)

    def read_uv(self):
        return round(self._share() * _ADC_UV)
