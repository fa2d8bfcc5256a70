"""The chip and the modules that an app on a simulated node finds.

Each board has its own modules: `machine.Pin(2)` is a pin of this board. Virtual boards use the
modules in `fakes/`, too, but with another `_chip` (rigs.virtual).
"""

import ast
import asyncio
import builtins
import calendar
import gc
import importlib
import io
import sys
import time
from collections.abc import Callable
from functools import cache
from pathlib import Path
from types import CodeType, ModuleType, SimpleNamespace
from typing import Any

from raftnow.firmware.apps.runner import INTERRUPTS_MAX

FAKES = Path(__file__).parent / "fakes"
RTC_BYTES = 2050
# An app that computes for longer without a pause is stopped. A chip runs about 100 lines in a
# ms.
STEP_MAX_MS = 1000
LINES_MAX = 100 * STEP_MAX_MS
FREE_HEAP = 100_000
# CPython's modules that a board has, too. None of them can open files or the network.
SAME = """
    array binascii cmath collections errno hashlib heapq io json math random re struct sys
    __future__ typing
"""
OURS = ("raftnow.raft.", "raftnow.firmware.")  # the parts of raftnow that a board has
_CHECKPOINT = "__checkpoint__"  # the name of FakeChip.checkpoint in an app
OTHERS = "bluetooth btree esp esp32 espnow framebuf network os requests select socket ssl umqtt vfs"


class Blocked(KeyboardInterrupt):
    """The app computes for too long without a pause."""


class Reset(KeyboardInterrupt):
    """The app restarts its node. Like Ctrl-C, it passes through asyncio."""


class Unstoppable(Reset):
    """The app blocks, and catches every interrupt."""


class FakeChip:
    """The module `_chip` that the fakes use, for the board with this `mac`. `hands`: {pin: what a
    person has set there}, 1 while a button is pressed. `rtc`: a file for the RTC's memory.
    `now_us()`: the board's clock. `later(ms, call)` runs `call()` later, between two steps of the
    app."""

    def __init__(
        self,
        mac: bytes,
        hands: dict[int, float],
        rtc: io.BytesIO,
        now_us: Callable[[], int],
        later: Callable[[float, Callable], Any],
    ):
        self.link = SimpleNamespace(mac=mac)
        self.rtc = rtc
        self.settings: dict = {}
        self.words: dict = {}
        self.parts: dict[int, dict] = {}  # {pin: the lamp, button or the like that is there}
        self.held_us = 0  # how long time.sleep() has stopped the board in this turn
        self.interrupts = 0  # how often Blocked was raised in this turn
        self.halted: type[BaseException] | None = None  # raised in app code that must not run
        self._app_files: set[str] = set()
        self._lines = 0  # that the app has run since this turn began, or the last interrupt
        self._hands = hands
        self._now_us = now_us
        self._later = later
        self._watchers: dict[int, Callable[[], object]] = {}

    def tell(self, message: dict) -> None:
        """Handle a message of the fakes: it may be about the output of a pin."""
        if "colours" in message:
            self._put("lights", **message)
        elif "pin" in message:
            self._put("lamp", **message)

    def _put(self, kind, pin, **how):
        self.parts[pin] = {"kind": kind, "pin": pin, **how}

    def feel(self, pin: int, kind: str, usual: float) -> float:
        """The value that a person has set at this pin, or else `usual`."""
        value = type(usual)(self._hands.get(pin, usual))
        self._put(kind, pin, value=value)
        return value

    def watch(self, pin: int, changed: Callable[[], object]) -> None:
        """Call `changed()` when a person changes something at this pin."""
        self._watchers[pin] = changed

    def touched(self, pin: int) -> None:
        """A person has changed something at this pin."""
        if "value" in self.parts.get(pin, ()):
            self._put(**self.parts[pin] | {"value": self._hands[pin]})
        if pin in self._watchers:
            self._later(0, self._watchers[pin])

    def end(self, reason: str) -> None:
        self.halted = Reset
        raise Reset

    def count(self, timer, run: int) -> None:
        """Call the callback of a machine.Timer when its time is over, unless it was started again
        since: then it has another number `run`."""

        def ring():
            if run == timer._run:
                if timer._mode:  # PERIODIC
                    self.count(timer, run)
                timer._callback(timer)

        self._later(timer._period, ring)

    def ticks_us(self) -> int:
        return self._now_us() + self.held_us

    def sleep_us(self, us: int) -> None:
        """Stop the whole board for this time."""
        limit_us = 1000 * STEP_MAX_MS * (self.interrupts + 1)
        self.held_us += max(0, us)
        if self.held_us > limit_us:
            self.held_us = limit_us
            self._interrupt()

    # The counterpart of firmware.apps.stopper. It counts lines, as time stands still in a turn.

    def begin_step(self, app_files: set[str]) -> None:
        """Start to count the lines that run in these files, until the caller's sys.settrace."""
        self._app_files = app_files
        self.held_us = self.interrupts = self._lines = 0
        self.resume_counting()

    def resume_counting(self) -> None:
        """Python removes a trace function that has raised, so this follows each interrupt."""
        sys.settrace(self._on_call)

    def checkpoint(self) -> None:
        """Each `except` and `finally` block of an app begins with a call of this. So the app cannot
        catch a reset or a power cut, and does not escape the line count by catching Blocked."""
        if self.halted is not None:
            raise self.halted
        self.resume_counting()
        sys._getframe(1).f_trace = self._on_line

    def _on_call(self, frame, event, argument):
        return self._on_line if frame.f_code.co_filename in self._app_files else None

    def _on_line(self, frame, event, argument):
        self._lines += 1
        if self._lines > LINES_MAX:
            self._interrupt()
        return self._on_line

    def _interrupt(self):
        self._lines = 0
        self.interrupts += 1
        if self.interrupts > INTERRUPTS_MAX:
            self.halted = self.halted or Unstoppable
        raise self.halted or Blocked


class Modules:
    """The modules that an app can import: its own, {name: source}, and those of a board.
    `on_output(text)` is called with what it prints."""

    def __init__(
        self, chip: FakeChip, sources: dict[str, bytes], on_output: Callable[[str], object]
    ):
        self.names = {name + ".py" for name in sources}
        self._sources = sources
        self._builtins = vars(builtins) | {
            "__import__": self._import,
            "print": self._print,
            "open": _no_files,
            _CHECKPOINT: chip.checkpoint,
        }
        self._on_output = on_output
        clock = _module(
            "utime",
            ticks_us=chip.ticks_us,
            sleep_us=chip.sleep_us,
            sleep_ms=lambda ms: chip.sleep_us(1000 * ms),
            gmtime=time.gmtime,
            mktime=lambda fields: calendar.timegm(tuple(fields)),
        )
        self._loaded = {"_chip": chip, "utime": clock, "asyncio": _asyncio()}
        self._loaded["micropython"] = _module(
            "micropython",
            const=lambda value: value,
            native=lambda function: function,
            viper=lambda function: function,
            schedule=lambda call, argument: chip._later(0, lambda: call(argument)),
        )
        self._loaded["gc"] = _module(
            "gc", collect=gc.collect, mem_free=lambda: FREE_HEAP, mem_alloc=lambda: FREE_HEAP
        )

    def load(self, name: str) -> Any:
        """Import the module `name`. Raises the exceptions of its code."""
        if name in self._loaded:
            return self._loaded[name]
        if name in self._sources:
            code = _compile_app(self._sources[name], name + ".py")
        elif (FAKES / (name + ".py")).exists():
            code = _fake(name)
        else:
            return self._foreign(name)
        module = self._loaded[name] = _module(name, __builtins__=self._builtins)
        try:
            exec(code, vars(module))
        except BaseException:
            del self._loaded[name]
            raise
        return module

    def _foreign(self, name):
        top = name.split(".")[0]
        if name == "raftnow" or (name + ".").startswith(OURS):
            return importlib.import_module(name)
        if top in SAME.split():
            return importlib.import_module(name)
        if top.startswith("u") and (top[1:] in SAME.split() or top[1:] in self._loaded):
            return self.load(top[1:])
        if top in OTHERS.split():
            raise ImportError("simulated nodes do not have %s; real boards do" % top)
        raise ImportError("no module named '%s'" % name)

    def _import(self, name, globals=None, locals=None, fromlist=(), level=0):
        module = self.load(name)
        if "." in name and not fromlist:  # `import a.b` binds `a`
            return importlib.import_module(name.split(".")[0])
        return module

    def _print(self, *values, sep=" ", end="\n", **options):
        self._on_output(sep.join(map(str, values)))


def _compile_app(source: bytes, file: str) -> CodeType:
    """Compile a module of an app, with a checkpoint in each `except` and `finally` block."""
    tree = ast.parse(source, file)
    for node in ast.walk(tree):
        blocks = []
        if isinstance(node, ast.Try):
            blocks = [node.finalbody, *(handler.body for handler in node.handlers)]
        elif isinstance(node, ast.While) and node.lineno == node.end_lineno:
            blocks = [node.body]  # `while True: pass` is one instruction, and is never traced
        for block in filter(None, blocks):
            call = ast.Expr(ast.Call(ast.Name(_CHECKPOINT, ast.Load()), [], []))
            block.insert(0, ast.copy_location(call, block[0]))
    return compile(ast.fix_missing_locations(tree), file, "exec")


def _no_files(*arguments):
    raise OSError("apps on simulated nodes cannot use files; on real boards they can")


def _module(name, **names):
    module = ModuleType(name)
    vars(module).update(names)
    return module


@cache
def _fake(name) -> CodeType:
    path = FAKES / (name + ".py")
    return compile(path.read_bytes(), str(path), "exec")


def _asyncio():
    """CPython's asyncio, with the additions of MicroPython."""

    async def sleep_ms(ms):
        await asyncio.sleep(ms / 1000)

    async def wait_for_ms(awaitable, ms):
        return await asyncio.wait_for(awaitable, ms / 1000)

    class ThreadSafeFlag(asyncio.Event):
        async def wait(self):
            await super().wait()
            self.clear()

    module = _module("asyncio")
    vars(module).update(vars(asyncio))
    vars(module).update(sleep_ms=sleep_ms, wait_for_ms=wait_for_ms, ThreadSafeFlag=ThreadSafeFlag)
    return module
