"""The supervisor of one virtual board: starts and kills its process, and handles its messages."""

import json
import os
import pty
import secrets
import select
import socket
import subprocess
import sys
import termios
import tty
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path
from typing import NamedTuple

from raftnow.client.config.node_settings import json_for_board
from raftnow.tools.app import chips
from raftnow.tools.image import partitions
from tests.rigs.portable.nor import NorFlash
from tests.rigs.portable.ota import Ota
from tests.rigs.simulated_time.clock import NEVER, Clock
from tests.rigs.unix_port.interpreter import library
from tests.rigs.virtual import image
from tests.rigs.virtual.air import VirtualAir
from tests.rigs.virtual.board_clock import WAIT, WAKE
from tests.rigs.virtual.port import SerialPort

# Maps each kind of reset to what machine.reset_cause() returns after it.
CAUSES = {"power": 1, "hard": 2, "panic": 2, "wdt": 3, "deepsleep": 4, "soft": 5}

# The length of a time slice. A board that computes without sleeping advances simulated time once
# per slice (board_clock.py). On a host, a step of the firmware is far shorter than a slice.
SLICE_US = 20_000
# Two boots are at least this far apart. A real board needs even more time to reboot.
_REBOOT_US = 200_000
# Input and output that could not be delivered are tried again after this time.
_RETRY_US = 1000
# A heap size that has room for both the heap of a chip and the fake modules.
_HEAP = "heapsize=1M"
# The command that starts a board. It defines no global name, so the REPL sees only the globals of
# boot.py and main.py.
_START = "__import__('startup').main(globals())"
# MicroPython's prompt in raw mode, and in normal mode.
_RAW_PROMPT = b"raw REPL"
PROMPT = b">>> "
# Ctrl-C is deferred until the board sleeps, but for at most this long. The fakes are written in
# Python, so an earlier interrupt could break off a call that is atomic on a chip.
_INTERRUPT_US = 300_000
# A Ctrl-C that comes from a scheduled callback is deferred for at most this long. The callback has
# returned by then.
_SCHEDULED_US = 40_000
# Disables a special key of a terminal.
_NO_KEY = bytes([os.pathconf("/", "PC_VDISABLE")])
_CTRL_A = b"\x01"
_CTRL_C = b"\x03"
# The raw REPL prints these control characters, which are left out of the log.
_CONTROLS = bytes(set(range(32)) - set(b"\t\n\x1b"))
_RTC_BYTES = 2050
# How long a finger holds a button down.
_PRESS_US = 200_000


class _Timer(NamedTuple):
    """A running machine.Timer, or the next move of a button."""

    due_us: float
    # The period is NEVER if the timer fires only once.
    period_us: float
    # The address of a MicroPython function and the argument to call it with.
    call: tuple[int, int]


class VirtualBoard:
    """One virtual board, a task of `clock`. All times are in us on that clock.

    Attributes:
        state: "off", "on", or "dead" if the process exited by itself.
        mac: The Wi-Fi MAC, 6 bytes.
        options: See VirtualBoards.add.
        on_reset: Called with the cause whenever the board resets itself.
        slot: The slot from which it has started, or None if it has only one.
        load_application: With two slots, this is called with the image that is about to start, and
            may set `modules`.
        output_may_block: Returns whether the port would `stall` the board at its next output.
    """

    def __init__(
        self,
        directory: Path,
        mac: bytes,
        options: dict,
        clock: Clock,
        air: VirtualAir,
        router: Path,
    ) -> None:
        self.image = directory / "flash.bin"
        self.log = directory / "console.log"  # all console output
        self.mac = mac
        self.options = options
        self.modules = ""  # the file with the board's frozen modules
        self.state = "off"
        self.process = None
        self.boots = 0
        # Maps each output pin to its level. Only deep sleep and a power cut release a pin.
        self.pins = {}
        self._directory = directory
        self._clock = clock
        self._air = air
        self._router = router
        self._messages = -1  # file descriptor of the pipe from the fake chip
        self._unread = b""  # the incomplete last message
        # The file descriptor of the terminal that the board's MicroPython uses.
        self._terminal = -1
        # The file descriptor of the socket to the board's clock (board_clock.py).
        self._channel = -1
        # The input that has not reached the terminal yet.
        self._typed = b""
        # True while the board is starting and boot.py has not begun yet.
        self._is_booting = False
        # True if the board is computing while simulated time passes, and not sleeping.
        self._is_computing = False
        self._timers: dict[int, _Timer] = {}
        self._inputs: dict[int, float] = {}
        # The coming moves of inputs, in order, and the address of the function that makes them.
        self._input_moves: list[_Timer] = []
        self._on_input = 0
        # True if Ctrl-C interrupts the running code.
        self._can_interrupt = False
        # True if the REPL is in raw mode. The mode survives a soft reset.
        self.is_raw = False
        # The state of Wi-Fi and of Bluetooth's memory, which survive a soft reset.
        self._wlan = None
        self._is_released = False
        # How far the chip's RTC is ahead of the clock, or None if it has not been set.
        self._rtc_ahead_us: int | None = None
        self._cause = "power"
        self._watchdog_timeout_us = NEVER  # the watchdog's timeout
        # When the watchdog resets the board.
        self._watchdog_due = NEVER
        # When the board starts again after a reset.
        self._reboots_at = NEVER
        # When the process gets its next turn.
        self._wakes_at = NEVER
        # The latest time at which a pending Ctrl-C is raised.
        self._interrupts_at = NEVER
        self._started_at = 0
        self._stalled_until = 0
        self.on_reset = lambda cause: None
        self.slot: int | None = None
        self.load_application: Callable[[bytes], object] = lambda application: None
        self.output_may_block = lambda: False
        self.plug()

    def plug(self) -> None:
        """Connect a new serial port."""
        self.port = SerialPort(self._directory / "port")

    def start(self, cause: str = "power") -> None:
        """Start the board's process. `cause` is the kind of reset, one of CAUSES."""
        rtc = self._directory / "rtc.bin"
        if cause == "power" or not rtc.exists():
            rtc.write_bytes(bytes(_RTC_BYTES))
            self._rtc_ahead_us = None
        self.log.touch()
        if cause not in ("soft", "deepsleep"):
            self._choose_slot()

        # Each call returns two descriptors: one for this object, and one for the board's process.
        self._messages, supervisor = os.pipe()
        self._terminal, terminal = _open_terminal()

        path = self._write_settings(cause, rtc, supervisor)
        if cause == "soft" and self.is_raw:
            # Ctrl-A puts the new REPL into raw mode, which survives a soft reset on a chip.
            os.write(self._terminal, _CTRL_A)

        self._channel, channel = (end.detach() for end in socket.socketpair())
        # When the process waits for a file, it adds the file to this epoll object.
        self._polled = select.epoll()
        shared = channel, self._polled.fileno()
        boot_ticks = self.options.get("ticks_offset_ms", 0)
        clock_arguments = *shared, secrets.randbits(64), SLICE_US, boot_ticks
        launcher = image.HERE / "run_board.py", library(), *clock_arguments, self.modules
        arguments = "-X", _HEAP, "-i", "-c", _START, path
        self.process = subprocess.Popen(
            [sys.executable, "-I", "-S", *map(str, launcher + arguments)],
            stdin=terminal,
            stdout=terminal,
            stderr=terminal,
            pass_fds=(supervisor, *shared),
            env=os.environ | image.ENVIRONMENT,
            process_group=0,
        )
        for descriptor in (supervisor, terminal, channel):
            os.close(descriptor)

        self._output = select.poll()
        # The channel is polled first. So when a poll finds a WAIT on the channel, it also finds all
        # output that the board wrote before that WAIT.
        for descriptor in (self._channel, self._terminal, self._messages):
            os.set_blocking(descriptor, False)
            self._output.register(descriptor, select.POLLIN)

        self.state = "on"
        self.boots += 1
        self._unread = b""
        self._can_interrupt = False
        self._is_booting = True
        self._started_at = self._clock.now_us
        self._wakes_at = self._clock.now_us
        # Every reset except a soft one stops the watchdog, and ends raw mode.
        if cause != "soft":
            self.is_raw = False
            self._watchdog_timeout_us = NEVER
        self._feed_watchdog()

    def _choose_slot(self) -> None:
        """Do the bootloader's work. After a deep sleep, it would start the same slot unchecked."""
        table = image.read_partitions(self.image)
        self.slot = None
        if partitions.OTADATA in table:
            with closing(NorFlash(str(self.image))) as flash:
                slots = Ota(flash, table)
                self.slot = slots.boot()
                assert self.slot is not None, "neither slot can start"
                self.load_application(slots.image(self.slot))

    def _write_settings(self, cause: str, rtc: Path, supervisor_fd: int) -> Path:
        """Write the file from which startup.py sets up the fake chip, and return its path."""
        settings = {
            "image": str(self.image),
            "partitions": image.read_partitions(self.image),
            "rtc": str(rtc),
            "router": str(self._router),
            "mac": self.mac.hex(),
            "air_port": self._air.port,
            "supervisor_fd": supervisor_fd,
            "timers": chips.model(self.options.get("model", chips.ESP32)).timers,
            "reset_cause": CAUSES[cause],
            "high_pins": [pin for pin, level in self.pins.items() if level == 1],
        }
        settings |= self.options
        if self.slot is not None:
            settings["running"] = f"ota_{self.slot}"
        if cause == "soft":
            settings |= {"wlan": self._wlan, "raw": self.is_raw, "is_released": self._is_released}
        if self._rtc_ahead_us is not None:
            settings["rtc_us"] = self._clock.now_us + self._rtc_ahead_us

        path = self._directory / "settings.json"
        path.write_bytes(json_for_board(settings))
        return path

    def end(self, state: str = "off") -> None:
        """Kill the process, and switch off its radio.

        `state` is the board's new state: "off" after a power cut, "dead" if the process has exited
        by itself, or "on" during a reset.
        """
        self.state = state
        # Cancel everything that was scheduled for the board.
        self._watchdog_due = NEVER
        self._reboots_at = NEVER
        self._wakes_at = NEVER
        self._interrupts_at = NEVER
        self._timers = {}
        self._input_moves = []
        self._on_input = 0
        self._typed = b""
        if state == "off":
            self.pins = {}
        process = self.process
        self.process = None
        if process is None:
            return
        process.kill()
        process.wait()
        self._copy_output()
        for descriptor in (self._messages, self._terminal, self._channel):
            os.close(descriptor)
        self._polled.close()
        self._air.call("switch_off", self.mac)

    def type(self, text: bytes) -> None:
        """Send input to the board at its next turn. Ctrl-C interrupts running code."""
        if self.process is not None:
            self._typed += text
            self._wakes_at = self._clock.now_us

    def press(self, pin: int) -> None:
        """Press the button at `pin`, and release it. A board that is not running misses that."""
        self.set_input(pin, 1)
        self.set_input(pin, 0, _PRESS_US)

    def set_input(self, pin: int, value: float, delay_us: int = 0) -> None:
        """Move the button or slider at `pin` to a `value` from 0 to 1. That outlasts a reboot."""
        self._inputs[pin] = value
        if self._on_input:
            call = self._on_input, 256 * round(1e6 * value) + pin
            self._input_moves.append(_Timer(self._clock.now_us + delay_us, NEVER, call))
            self._input_moves.sort(key=lambda move: move.due_us)
            self._wakes_at = self._clock.now_us

    @property
    def is_input_moving(self) -> bool:
        """Whether the board has yet to see the end of a `press` or a `set_input`."""
        return bool(self._input_moves)

    def stall(self, time_us: int) -> None:
        """Suspend the board for `time_us`, as if it were blocked in a driver."""
        self._stalled_until = self._clock.now_us + time_us

    def waits_for(self) -> tuple[float, list]:
        """Return (time in µs, files). `run` is due at that time, or when a file is readable."""
        if self._clock.now_us < self._stalled_until:
            return self._stalled_until, []
        due_us = min(self._wakes_at, self._watchdog_due, self._reboots_at)
        if self.port.has_output():
            # The port could not take all output, so try again soon.
            due_us = min(due_us, self._clock.now_us + _RETRY_US)
        files: list = [self.port] if self.port.may_have_input() else []
        if self.process is not None:
            files += [self._channel, self._polled]
        return due_us, files

    def run(self) -> None:
        """Check the watchdog, reboot after a reset, and give the process a turn."""
        if self._watchdog_due <= self._clock.now_us:
            with open(self.log, "a") as log:
                log.write("Task watchdog got triggered.\n")
            self._reset("wdt")
        if self._reboots_at <= self._clock.now_us:
            self._reboots_at = NEVER
            self.start(self._cause)
        # Queue the input that a host has written to the serial port.
        self.type(self.port.read())
        if self.port.has_output():
            # An empty write sends the output that is still waiting.
            self.port.write(b"")
        if self.process is not None:
            self._take_turn()
        # While the process loads the interpreter and the fakes, give it turns without advancing the
        # clock. A real chip does not have to load them.
        while self.process is not None and self._is_booting and self._is_computing:
            self._take_turn()

    def _take_turn(self) -> None:
        """Let the process run until it waits again, or ends."""
        is_interrupted = self._forward_input()
        timer_call = self._take_timer_call()
        wake = WAKE.pack(self._clock.now_us, *timer_call, is_interrupted, self.output_may_block())
        # If the process has exited, the write fails, and the loop below notices the exit.
        with suppress(OSError):
            os.write(self._channel, wake)

        # Handle output and messages until the process ends its turn by sending a WAIT.
        request = None
        while request is None:
            ready = dict(self._output.poll())
            if self._terminal in ready:
                self._copy_output()
            if self._messages in ready:
                self._handle_messages()
            if self.process is None:
                # `_handle_messages` has found that the board was reset or has exited.
                return
            if self._channel in ready:
                request = _read_nonblocking(self._channel)
        if request == b"":
            # The channel is closed, so the process has exited.
            self.end(state="dead")
            return

        # The next turn comes when the wait ends or a timer fires. It comes earlier if input is
        # pending and the board is only sleeping.
        due_us, self._is_computing = WAIT.unpack(request)
        timers = *self._timers.values(), *self._input_moves
        self._wakes_at = min([due_us, *(timer.due_us for timer in timers)])
        if self._has_pending_input() and not self._is_computing:
            self._wakes_at = min(self._wakes_at, self._clock.now_us + _RETRY_US)

    def _has_pending_input(self) -> bool:
        is_ctrl_c_pending = self._interrupts_at != NEVER
        return bool(self._typed) or is_ctrl_c_pending

    def _forward_input(self) -> bool:
        """Write typed input to the terminal. Return True if Ctrl-C is to be raised now."""
        if self._is_booting or not self._has_pending_input():
            return False

        # Ctrl-C interrupts only if code is running and has not disabled Ctrl-C. Otherwise it is
        # ordinary input.
        now_us = self._clock.now_us
        if not (self._can_interrupt and self._is_running_code()):
            # Cancel any pending interrupt.
            self._interrupts_at = NEVER
        elif _CTRL_C in self._typed:
            # Schedule an interrupt. One that is already pending keeps its earlier deadline.
            self._interrupts_at = min(self._interrupts_at, now_us + _INTERRUPT_US)

        is_interrupted = self._interrupts_at != NEVER
        if is_interrupted:
            # Defer Ctrl-C until the board sleeps or the deadline passes; see _INTERRUPT_US.
            if self._is_computing and now_us < self._interrupts_at:
                return False
            self._interrupts_at = NEVER
            self._typed = self._typed.replace(_CTRL_C, b"")

        # If the terminal is full, the input waits for a later turn.
        with suppress(OSError):
            written = os.write(self._terminal, self._typed)
            self._typed = self._typed[written:]
        return is_interrupted

    def _is_running_code(self) -> bool:
        """Return whether code is running, as opposed to the REPL waiting for input."""
        # The REPL clears the terminal's ISIG flag while it waits for input.
        return bool(termios.tcgetattr(self._terminal)[tty.LFLAG] & termios.ISIG)

    def _take_timer_call(self) -> tuple[int, int]:
        """Return (function address, argument) of one expired timer, and schedule its next expiry.

        Returns (0, 0) if no timer has expired.
        """
        if self._input_moves and self._input_moves[0].due_us <= self._clock.now_us:
            return self._input_moves.pop(0).call
        for number, timer in self._timers.items():
            if timer.due_us <= self._clock.now_us:
                self._timers[number] = timer._replace(due_us=timer.due_us + timer.period_us)
                return timer.call
        return 0, 0

    def _copy_output(self) -> None:
        """Copy the board's output to its log and its serial port."""
        while text := _read_nonblocking(self._terminal):
            with open(self.log, "ab") as log:
                log.write(text.translate(None, _CONTROLS))
            self.port.write(text)
            # The REPL's prompt shows whether it is in raw mode.
            if _RAW_PROMPT in text or PROMPT in text:
                self.is_raw = _RAW_PROMPT in text

    def _handle_messages(self) -> None:
        """Handle the messages of the fake chip."""
        chunk = _read_nonblocking(self._messages)
        if chunk is None:
            return
        if chunk == b"":
            # The pipe is closed, so the process has exited.
            self.end(state="dead")
            return
        # Each message is one line of JSON. An incomplete last line is kept for the next call.
        *lines, self._unread = (self._unread + chunk).split(b"\n")
        for line in lines:
            message = json.loads(line)
            if "wdt" in message:
                self._watchdog_timeout_us = 1000 * message["wdt"]
                self._feed_watchdog()
            elif "interrupts" in message:
                # The first message of this kind also shows that boot.py is about to run.
                self._can_interrupt = message["interrupts"]
                self._is_booting = False
            elif "ctrl_c" in message:
                self._interrupts_at = min(self._interrupts_at, self._clock.now_us + _SCHEDULED_US)
            elif "stall_ms" in message:
                self.stall(1000 * message["stall_ms"])
            elif "timer" in message:
                period_us = round(1000 * message["ms"])
                self._timers[message["timer"]] = _Timer(
                    self._clock.now_us + period_us,
                    period_us if message["is_periodic"] else NEVER,
                    message["call"],
                )
            elif "on_input" in message:
                self._on_input = message["on_input"]
                for pin, value in self._inputs.items():
                    self.set_input(pin, value)
            elif "level" in message:
                self.pins[message["pin"]] = message["level"]
            elif "reset" in message:
                self._wlan = message.get("wlan")
                self._is_released = message.get("is_released", False)
                if "rtc_us" in message:
                    self._rtc_ahead_us = message["rtc_us"] - self._clock.now_us
                self._reset(message["reset"], message.get("asleep_ms", 0))
                return

    def _feed_watchdog(self) -> None:
        """Restart the watchdog's timeout."""
        self._watchdog_due = self._clock.now_us + self._watchdog_timeout_us

    def _reset(self, cause: str, asleep_ms: int = 0) -> None:
        """Kill the process, and schedule the next boot.

        The board boots after `asleep_ms`, but no earlier than _REBOOT_US after its previous boot.
        """
        # A reset ends only the process. The board still has power, so its state stays "on".
        self.end(state="on")
        if cause == "deepsleep":
            self.pins = {}
        self._cause = cause
        wakes_at = self._clock.now_us + 1000 * asleep_ms
        self._reboots_at = max(wakes_at, self._started_at + _REBOOT_US)
        self.on_reset(cause)


def _open_terminal() -> tuple[int, int]:
    """Open a raw pseudo-terminal, and return the supervisor's end and the board's end."""
    ours, theirs = pty.openpty()
    tty.setraw(theirs)
    modes = termios.tcgetattr(theirs)
    # The REPL clears ISIG while it waits for input. `_is_running_code` checks this flag.
    modes[tty.LFLAG] |= termios.ISIG
    for key in (termios.VINTR, termios.VQUIT, termios.VSUSP):
        modes[tty.CC][key] = _NO_KEY
    termios.tcsetattr(theirs, termios.TCSANOW, modes)
    return ours, theirs


def _read_nonblocking(descriptor: int) -> bytes | None:
    """Read without blocking. Return None if there is no data, and b"" at end of file."""
    try:
        return os.read(descriptor, 65536)
    except BlockingIOError:
        return None
    except OSError:
        # A terminal reports an error once its other end is closed.
        return b""
