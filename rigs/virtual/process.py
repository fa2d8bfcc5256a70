"""The supervisor of one virtual board: starts and kills its process, and handles its messages."""

import json
import os
import pty
import signal
import subprocess
import termios
import time
import tty
from pathlib import Path

from rigs.interpreter import micropython
from rigs.virtual import image
from rigs.virtual.port import SerialPort

# machine.reset_cause() for each kind of reset.
CAUSES = {"power": 1, "hard": 2, "panic": 2, "wdt": 3, "deepsleep": 4, "soft": 5}
# The minimum time between two boots, in seconds. A real board takes longer.
REBOOT_PAUSE = 0.2

_HEAP = "heapsize=1M"  # for the heap of a chip, and for the fake modules
# This leaves the REPL with the globals of boot.py and main.py, and no others.
_START = "__import__('startup').main(globals())"
# MicroPython's prompt in raw mode, and in normal mode.
_IS_RAW, PROMPT = b"raw REPL", b">>> "
# Ctrl-C is deferred until the process sleeps, for at most this many seconds of its CPU time.
_INTERRUPT_WAIT = 0.3
# The same limit for an interrupt requested by a scheduled callback, which has returned by then.
_SCHEDULED_WAIT = 0.05
_NO_KEY = bytes([os.pathconf("/", "PC_VDISABLE")])
_CTRL_A, _CTRL_C = b"\x01", b"\x03"
_CONTROLS = bytes(set(range(32)) - set(b"\t\n\x1b"))  # of raw mode


class VirtualBoard:
    """One virtual board.

    Attributes:
        state: "off", "on", or "dead" if the process exited by itself.
        mac: The Wi-Fi MAC, 6 bytes.
        options: See VirtualBoards.add.
    """

    def __init__(self, directory, mac, options, air, router):
        self.image = directory / "flash.bin"
        self.log = directory / "console.log"  # all console output
        self.mac = mac
        self.options = options
        self.modules = ""  # the file with its frozen modules
        self.state = "off"
        self.process = None
        self.boots = 0
        self.pins = {}  # {output pin: level}; only deep sleep and a power cut release a pin
        self._directory = directory
        self._air = air
        self._router = router
        self._messages = -1  # file descriptor of the pipe from the fake chip
        self._unread = b""  # the incomplete last message
        self._terminal = -1  # file descriptor of the terminal that its MicroPython uses
        self._can_interrupt = False  # whether Ctrl-C interrupts the running code
        self._is_raw = False  # whether the REPL is in raw mode; survives a soft reset
        self._wlan = None  # the Wi-Fi state; survives a soft reset
        self._cause = "power"
        self._watchdog_s = None
        self._watchdog_due = None  # when the watchdog resets the board
        self._reboots_at = None  # when the board starts again after a reset
        self._started_at = 0.0
        self.plug()

    def plug(self):
        """Connect a new serial port."""
        self.port = SerialPort(self._directory / "port")

    def start(self, cause="power"):
        rtc = self._directory / "rtc.bin"
        if cause == "power" or not rtc.exists():
            rtc.write_bytes(bytes(2050))
        self.log.touch()
        self._messages, supervisor = os.pipe()
        self._terminal, terminal = pty.openpty()
        tty.setraw(terminal)
        modes = termios.tcgetattr(terminal)
        modes[3] |= termios.ISIG  # the REPL clears this while it reads: see _runs()
        modes[6][termios.VQUIT] = modes[6][termios.VSUSP] = _NO_KEY
        termios.tcsetattr(terminal, termios.TCSANOW, modes)
        settings = {
            "image": str(self.image),
            "partitions": image.read_partitions(self.image),
            "rtc": str(rtc),
            "router": str(self._router),
            "mac": self.mac.hex(),
            "air_port": self._air.port,
            "supervisor_fd": supervisor,
            "reset_cause": CAUSES[cause],
            "high_pins": [pin for pin, level in self.pins.items() if level == 1],
        }
        settings |= self.options
        if cause == "soft":
            settings |= {"wlan": self._wlan, "raw": self._is_raw}
            if self._is_raw:
                os.write(self._terminal, _CTRL_A)
        path = self._directory / "settings.json"
        path.write_text(json.dumps(settings))
        self.process = subprocess.Popen(
            micropython("-X", _HEAP, "-i", "-c", _START, path, modules=self.modules),
            stdin=terminal,
            stdout=terminal,
            stderr=terminal,
            pass_fds=(supervisor,),
            env=os.environ | image.ENVIRONMENT,
            process_group=0,
        )
        os.close(supervisor)
        os.close(terminal)
        for end in (self._messages, self._terminal):
            os.set_blocking(end, False)
        self._air.call("watch", self.process.pid)
        self.state = "on"
        self.boots += 1
        self._unread = b""
        self._can_interrupt = False
        self._started_at = time.monotonic()
        if cause != "soft":  # a soft reset does not stop the watchdog
            self._watchdog_s = None
        self._feed()

    def end(self, state="off"):
        """Kill the process, and switch off its radio."""
        self.state = state
        self._watchdog_due = self._reboots_at = None
        if state == "off":
            self.pins = {}
        process, self.process = self.process, None
        if process is None:
            return
        process.kill()
        process.wait()
        self._listen()
        os.close(self._messages)
        os.close(self._terminal)
        self._air.call("drop", process.pid, self.mac)

    def type(self, text):
        """Send input to the board, or interrupt it on Ctrl-C. Return False if it is not reading."""
        self._receive()  # updates _can_interrupt
        if self.process is None:
            return True  # it has just exited
        if _CTRL_C in text and self._can_interrupt and self._interrupt(_INTERRUPT_WAIT):
            text = text.replace(_CTRL_C, b"")
        try:
            return os.write(self._terminal, text) == len(text)
        except OSError:
            return False

    def _runs(self):
        """Return whether code is running, as opposed to the REPL waiting for input."""
        return termios.tcgetattr(self._terminal)[3] & termios.ISIG

    def _interrupt(self, wait_s):
        """Raise KeyboardInterrupt on the board, preferably while it sleeps.

        The fakes are written in Python, so an interrupt could tear a call that is atomic on a chip.
        That cannot happen during a sleep. Return False if the code has finished in the meantime.
        """
        assert self.process is not None
        sleeps, used_s = _work(self.process.pid)
        end_s = used_s + wait_s
        while self._runs() and not sleeps and used_s < end_s:
            time.sleep(0.0001)
            sleeps, used_s = _work(self.process.pid)
        if not self._runs():
            return False
        self.process.send_signal(signal.SIGUSR2)  # see rigs/run_micropython.py
        return True

    def ends(self):
        """Return the files to select on. When one is readable, call `serve`."""
        ends = [self.port] if self.port.is_open() else []
        return ends if self.process is None else [*ends, self._messages, self._terminal]

    def serve(self):
        """Forward console input and output, check the watchdog, and reboot after a reset."""
        typed = self.port.read()
        if typed:
            self.type(typed)
        self.port.write(b"")
        if self.process is not None:
            self._listen()
            self._receive()
        if _is_past(self._watchdog_due):
            with open(self.log, "a") as log:
                log.write("Task watchdog got triggered.\n")
            self._reset("wdt")
        if _is_past(self._reboots_at):
            self._reboots_at = None
            self.start(self._cause)

    def _listen(self):
        """Copy the board's output to its log and its serial port."""
        while text := _read(self._terminal):
            with open(self.log, "ab") as log:
                log.write(text.translate(None, _CONTROLS))
            self.port.write(text)
            if _IS_RAW in text or PROMPT in text:
                self._is_raw = _IS_RAW in text

    def _receive(self):
        """Handle the messages of the fake chip."""
        chunk = None if self.process is None else _read(self._messages)
        if chunk is None:
            return
        if not chunk:
            self.end("dead")
            return
        *lines, self._unread = (self._unread + chunk).split(b"\n")
        for line in lines:
            message = json.loads(line)
            if "wdt" in message:
                self._watchdog_s = message["wdt"] / 1000
                self._feed()
            elif "interrupts" in message:
                self._can_interrupt = message["interrupts"]
            elif "ctrl_c" in message:
                if self._can_interrupt:
                    self._interrupt(_SCHEDULED_WAIT)
            elif "level" in message:
                self.pins[message["pin"]] = message["level"]
            elif "reset" in message:
                self._wlan = message.get("wlan")
                self._reset(message["reset"], message.get("asleep_ms", 0))
                return

    def _feed(self):
        self._watchdog_due = self._watchdog_s and time.monotonic() + self._watchdog_s

    def _reset(self, cause, asleep_ms=0):
        """Kill the process, and schedule a reboot after the deep sleep or REBOOT_PAUSE."""
        self.end("on")
        if cause == "deepsleep":
            self.pins = {}
        self._cause = cause
        wakes_at = time.monotonic() + asleep_ms / 1000
        self._reboots_at = max(wakes_at, self._started_at + REBOOT_PAUSE)


def _read(end):
    """Read without blocking. Return None if there is no data, and b"" at end of file."""
    try:
        return os.read(end, 65536)
    except BlockingIOError:
        return None
    except OSError:  # a terminal whose other end is closed
        return b""


def _is_past(due):
    return due is not None and due <= time.monotonic()


def _work(pid):
    """Return (whether the process is sleeping, its CPU time in seconds)."""
    try:
        stat = Path("/proc/%d/stat" % pid).read_text().rpartition(")")[2].split()
    except OSError:
        return True, 0  # /proc exists only on Linux
    return stat[0] == "S", (int(stat[11]) + int(stat[12])) / os.sysconf("SC_CLK_TCK")
