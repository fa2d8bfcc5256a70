"""The import system of an app on a simulated node: its own modules, and those of a board.

Each node has its own module instances, so `machine.Pin(2)` is a pin of that node.
"""

import __future__

import ast
import calendar
import importlib.util
import linecache
import sys
import time
import warnings
from collections.abc import Callable, Mapping, Sequence
from functools import cache, lru_cache, partial
from pathlib import Path
from types import CodeType, ModuleType
from typing import Any

from raftnow.client.paths import ROOT
from raftnow.firmware.apps.run import NO_ESPNOW
from raftnow.tools.app import subset
from raftnow.tools.app.source import evaluated_decorators, parse
from raftnow.tools.board_sim import framebuf, stdlib
from raftnow.tools.board_sim.dropped_coroutines import WATCH, WatchCalls
from raftnow.tools.board_sim.fake_chip import FakeChip
from raftnow.tools.board_sim.filesystem import FileSystem
from raftnow.tools.board_sim.interfaces import (
    Chip,
)
from raftnow.tools.board_sim.networking import WLAN

FAKES = Path(__file__).parent / "fakes"
_APP_TIME = ROOT / "firmware" / "board" / "app_time.py"
_NO_HINTS = __future__.annotations.compiler_flag  # MicroPython does not evaluate type hints
_CONSOLE_BYTE_US = 87  # at 115200 baud
_CONSOLE_FIFO_BYTES = 128
# The packages of raftnow that are installed on a board.
BOARD_PACKAGES = ("raftnow.raft.", "raftnow.firmware.")
_CHECKPOINT = "__checkpoint__"  # the name of FakeChip.checkpoint in an app
_HANDLED = "__handled_error__"  # the name of sys.exception in an app


class StandardOutput:
    """An app's `sys.stdout` and `sys.stderr`. It passes each complete line to `print_line`."""

    def __init__(self, chip: FakeChip, print_line: Callable[[str], object]) -> None:
        self._chip = chip
        self._print_line = print_line
        self._partial_line = ""
        self._sent_us = 0  # when the console's UART will have sent all that was written

    def write(self, text: str | bytes) -> int:
        """Print each line that `text` completes, and keep the rest for the next call."""
        decoded = text if isinstance(text, str) else bytes(text).decode(errors="replace")
        self._partial_line += decoded
        *lines, self._partial_line = self._partial_line.split("\n")
        for line in lines:
            self._print_line(line)

        # ports/esp32/uart.c waits until the rest of the text fits into the FIFO.
        now_us = self._chip.ticks_us()
        self._sent_us = max(self._sent_us, now_us) + len(text) * _CONSOLE_BYTE_US
        self._chip.sleep_us(self._sent_us - now_us - _CONSOLE_FIFO_BYTES * _CONSOLE_BYTE_US)
        return len(text)


class Modules:
    """The import system of one app: its own modules, and those that a board provides.

    Args:
        chip: The node's fake chip, which has the app's sources.
        on_output: Called with each line that the app prints.
    """

    def __init__(self, chip: FakeChip, on_output: Callable[[str], object]) -> None:
        self._sources = chip.node.sources
        self.names = {name + ".py" for name in self._sources}
        self._chip = chip
        self._stdout = StandardOutput(chip, on_output)
        self._user_fakes = chip.circuit.modules
        self._files = FileSystem(chip.node.files, chip.sleep_us, lambda: chip.halted is None)

        # The app gets its own builtins. If the user has supplied a fake for a builtin, the fake
        # wins.
        overrides = {"__import__": self._import, "print": self._print, "open": self._files.open}
        overrides[_CHECKPOINT] = chip.checkpoint
        overrides[_HANDLED] = sys.exception
        overrides[WATCH] = chip.coroutines.watch
        self._builtins = stdlib.builtins_of_app() | overrides | self._user_fakes_in(subset.BUILTINS)
        chip_module: Chip = chip  # The fakes are type-checked against this interface.
        self._loaded: dict[str, Any] = {"_chip": chip_module}
        self._load_time()

    def _load_time(self) -> None:
        """Load the fake `time`, which is built on a `utime` that has the chip's clock."""
        chip = self._chip
        self._loaded["utime"] = _new_module(
            "utime",
            ticks_us=chip.ticks_us,
            sleep_us=chip.sleep_us,
            gmtime=time.gmtime,
            mktime=lambda fields: calendar.timegm(tuple(fields)),
        )
        fake_time = self.load("time")
        self._loaded["utime"] = fake_time  # For the app, both names are the same module.

        # Replace the functions that behave differently for an app.
        app_time = self._execute_module(_new_module("_app_time"), _compile(_APP_TIME))
        fake_time.sleep_ms = chip.sleep_ms
        fake_time.ticks_ms = self._running_clock(fake_time.ticks_ms, resolution_us=1000)
        fake_time.ticks_us = self._running_clock(fake_time.ticks_us, resolution_us=1)
        fake_time.time_ns = self._running_clock(fake_time.time_ns, resolution_us=1)
        fake_time.gmtime = app_time.gmtime
        fake_time.localtime = app_time.gmtime
        vars(fake_time).update(self._user_fakes_in("time"))

    def _running_clock(self, read: Callable[[], int], resolution_us: int) -> Callable[[], int]:
        """Return the clock `read`, made to count the time that the app's own code takes."""

        def read_running() -> int:
            self._chip.catch_up(resolution_us)
            if resolution_us == 1:
                self._chip.held_us += 1  # On a board, even two readings in one line differ.
            return read()

        return read_running

    def load(self, name: str) -> Any:
        """Import and return the module `name`. Exceptions from its code propagate."""
        if name in subset.RADIO_MODULES:
            raise ImportError(NO_ESPNOW)
        if name in self._user_fakes:
            return self._user_fakes[name]
        if name in self._loaded:
            return self._loaded[name]
        if self._is_app_module(name):
            return self._load_app_module(name)

        fake_path = FAKES / f"{name}.py"
        if fake_path.exists():
            return self._execute_module(
                _new_module(name, **self._library_contents(name)), _compile(fake_path)
            )
        if name == "raftnow" or (name + ".").startswith(BOARD_PACKAGES):
            return importlib.import_module(name)  # Our own board code needs no fake.
        full_name = subset.module_named(name)  # None if a board has no such module.
        if full_name is not None and full_name != name:
            return self.load(full_name)  # The app has used a legacy name, such as `ujson`.
        return self._assemble_module(name, exists_on_board=bool(full_name))

    def _assemble_module(self, name: str, exists_on_board: bool) -> ModuleType:
        """Build a module from library functions and the user's fakes. It has no source file."""
        names = (
            self._library_contents(name)
            | self._chip.networking.contents(name)
            | self._user_fakes_in(name)
        )
        if not (names or exists_on_board):
            raise ImportError(stdlib.why_no_module(name))
        module = _new_module(name, **names)
        self._loaded[name] = module
        if "." in name:
            package, _, child = name.rpartition(".")
            setattr(self.load(package), child, module)
        return module

    def _library_contents(self, name: str) -> dict[str, Any]:
        """Return {name: object} for the library module `name`, or {} if it is not one."""
        if name == "framebuf":
            return stdlib.keep_board_names(name, vars(framebuf))
        if name == "network" and (runner := self._chip.runner):
            new_wlan = partial(WLAN, self._chip.networking)
            return {"WLAN": runner.guard_wlan(new_wlan, self._chip.sleep_ms)}
        if name == "os":
            names = {attribute: getattr(self._files, attribute) for attribute in dir(self._files)}
            names |= {"urandom": self._chip.node.random.randbytes, "uname": lambda: stdlib.UNAME}
            return stdlib.keep_board_names(name, names)

        names = stdlib.contents(name, self._chip.node.random, self._schedule, self._builtins)
        if name == "sys":
            return names | {"stdout": self._stdout, "stderr": self._stdout}
        return names

    def _schedule(self, call: Callable[[Any], object], argument: object) -> None:
        """Implement `micropython.schedule`."""
        self._chip.node.later(0, lambda: self._chip.coroutines.watch(call(argument)))

    def _user_fakes_in(self, name: str) -> dict[str, Any]:
        """Return {attribute: fake} for the attributes of module `name` that the user has faked."""
        fakes = {}
        for dotted_name, fake in self._user_fakes.items():
            module, _, attribute = dotted_name.rpartition(".")
            if name in (module, subset.module_named(module)):
                fakes[attribute] = fake
        return fakes

    def _is_app_module(self, name: str) -> bool:
        """Return True if `name` is a module or a package of the app."""
        path = name.replace(".", "/")
        return any(source == path or source.startswith(path + "/") for source in self._sources)

    def _load_app_module(self, name: str) -> ModuleType:
        """Import the app's module or package `name`, after the package that contains it."""
        package, _, child = name.rpartition(".")
        parent = self.load(package) if package else None
        if name in self._loaded:  # Loading the package may have imported this module.
            return self._loaded[name]

        path = name.replace(".", "/")
        if path not in self._sources:
            # The name is that of a package, which need not have an __init__.py.
            package = name
            path += "/__init__"

        source = self._sources.get(path, b"")
        _show_in_tracebacks(source, path + ".py")
        code = _compile_app(source, path + ".py")
        module = self._execute_module(_new_module(name, __package__=package), code)
        if parent is not None:
            setattr(parent, child, module)
        return module

    def _execute_module(self, module: ModuleType, code: CodeType) -> ModuleType:
        """Execute `code` as the body of `module`, then add the user's fakes to the module."""
        vars(module)["__builtins__"] = self._builtins
        self._loaded[module.__name__] = module
        try:
            exec(code, vars(module))
        except BaseException:
            del self._loaded[module.__name__]
            raise
        vars(module).update(self._user_fakes_in(module.__name__))
        return module

    def _import(
        self,
        name: str,
        globals: Mapping[str, str] | None = None,
        locals: object = None,
        fromlist: Sequence[str] | bool | None = (),
        level: int = 0,
    ) -> ModuleType:
        """Implement `__import__` for the app."""
        if level:  # A relative import, with `level` leading dots.
            caller = sys._getframe(1)  # noqa: SLF001  documented, despite its name
            package = (globals or caller.f_globals).get("__package__")
            name = importlib.util.resolve_name("." * level + name, package)

        try:
            module = self.load(name)
        except ImportError as error:
            # Only a call of `__import__` leaves out `globals`.
            if globals is None and error.args == (f"no module named '{name}'",):
                error.msg += ": for `__import__`, name your file in an `import` statement too"
            raise
        if not fromlist:
            return self.load(name.split(".")[0])  # `import a.b` binds `a`.
        if fromlist is True:  # MicroPython accepts True, and its own lazy loaders pass it.
            return module

        # In `from name import child`, a missing child may be a submodule or have a stand-in.
        for child in fromlist:
            if hasattr(module, child):
                continue
            submodule = f"{name}.{child}"
            if self._is_app_module(submodule) or subset.module_named(submodule):
                setattr(module, child, self.load(submodule))
            elif stand_in := stdlib.stand_in(name, child):
                setattr(module, child, stand_in)
        return module

    def _print(
        self, *values: object, sep: str = " ", end: str = "\n", file: StandardOutput | None = None
    ) -> None:
        stream = self._stdout if file is None else file
        stream.write(sep.join(map(str, values)) + end)


@lru_cache(maxsize=64)
def _compile_app(source: bytes, file: str) -> CodeType:
    """Compile an app's module, with the simulator's checks inserted.

    `FakeChip.checkpoint` goes at the start of each `except` block, `finally` block and one-line
    `while` body. A native function becomes a plain one.
    """
    tree = parse(source, file)
    for node in ast.walk(tree):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            node.decorator_list = evaluated_decorators(node)
    tree = stdlib.PrivateConstants().visit(tree)
    tree = WatchCalls(file).visit(tree)
    tree = stdlib.Checks().visit(tree)
    for node in ast.walk(tree):
        if isinstance(node, ast.Raise) and node.exc is None:
            # A bare `raise` is not traced, so the error would still count as caught.
            node.exc = ast.Call(ast.Name(_HANDLED, ast.Load()), [], [])
        block = []
        if isinstance(node, ast.Try):
            block = node.finalbody
        elif isinstance(node, ast.ExceptHandler):
            block = node.body
        elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            block = node.body if node.name in ("__exit__", "__aexit__") else []
        elif isinstance(node, ast.While) and node.lineno == node.end_lineno:
            # A one-line loop such as `while True: pass` is never traced, so it needs a checkpoint.
            block = node.body
        if block:
            is_except = ast.Constant(isinstance(node, ast.ExceptHandler))
            call = ast.Expr(ast.Call(ast.Name(_CHECKPOINT, ast.Load()), [is_except], []))
            block.insert(0, ast.copy_location(call, block[0]))

    try:
        # CPython warns of code that works on a board, such as `return` in a `finally` block.
        with warnings.catch_warnings(action="ignore", category=SyntaxWarning):
            return compile(ast.fix_missing_locations(tree), file, "exec", _NO_HINTS)
    except SyntaxError as error:
        # CPython rejects some code that mpy-cross accepts, such as `await` in a generator.
        text = f"{error.msg}: only boards can run this module. Supply a fake {stdlib.HOW_TO_SUPPLY}"
        location = (file, error.lineno, error.offset, error.text)
        raise SyntaxError(text, location) from None


def _show_in_tracebacks(source: bytes, file: str) -> None:
    """Register `source` as the text of `file`, so that tracebacks and pytest can show its lines.

    They could not read `file` themselves, because it is a path on a board.
    """
    lines = [line.decode(errors="replace") + "\n" for line in source.splitlines()]
    # The modification time is None, so `linecache` does not look for the file on the host.
    linecache.cache[file] = (len(source), None, lines, file)


def _new_module(name: str, **names: object) -> ModuleType:
    module = ModuleType(name)
    vars(module).update(names)
    return module


@cache
def _compile(path: Path) -> CodeType:
    return compile(path.read_bytes(), str(path), "exec", _NO_HINTS)
