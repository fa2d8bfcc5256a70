"""Frozen and pushed apps on the official MicroPython image, with its own import machinery."""

import functools
import json
from pathlib import Path
from random import Random

import pytest

from raftnow.firmware.apps import app_files
from raftnow.tools import build
from raftnow.tools.app import packing
from raftnow.tools.app.budget import Footprint
from raftnow.tools.flasher import installation
from raftnow.tools.image import firmware, images
from raftnow.tools.image.freeze import freeze
from tests.rigs.chip.interpreter import OfficialInterpreter
from tests.rigs.downloads import libraries
from tests.support.app_folder import MODULES, module_sources, random_app, write
from tests.support.emulated_chip import STUB_MODULES

pytestmark = [pytest.mark.slow, pytest.mark.needs("images")]

BUNDLE_AT = 0x20000000
# Mounts the app at BUNDLE_AT as a board does, runs the code in `%s`, and unmounts it.
SCRIPT = f"""
import array, asyncio, framebuf, gc, io, json, machine, re, sys, uctypes
from raftnow.firmware.board import app_mount, board_runner

class Files:
    def open(self, name, mode):
        size = int.from_bytes(uctypes.bytes_at({BUNDLE_AT}, 4), "little")
        return io.BytesIO(uctypes.bytes_at({BUNDLE_AT + 4}, size))

path, loaded = sys.path[:], set(sys.modules)
names, _ = app_mount.mount(Files(), 0, 100_000)
%s
for name in set(sys.modules) - loaded:
    del sys.modules[name]
app_mount.unmount(path)
"""
# Prints {module: [its version, whether it is frozen]}.
IMPORTS_ALL = f"""
found = {{}}
for name in {MODULES!r}:
    try:
        module = __import__(name.replace("/__init__", "").replace("/", "."), None, None, ["*"])
        found[name] = module.VERSION, not module.__file__.startswith("/raftnow-modules")
    except (ImportError, AttributeError):
        pass
print(json.dumps(found))
"""
MEASURES_HEAP = """
gc.collect()
before = gc.mem_alloc()
__import__(names[0])
gc.collect()
size = gc.mem_alloc() - before
pushed = [name for name in names if "-modules/" in getattr(sys.modules.get(name), "__file__", "")]
print(json.dumps([size, pushed]))
"""
RAISES = """
try:
    __import__(names[0])
except ZeroDivisionError as error:
    print(json.dumps(board_runner.BoardPlatform.traceback(None, error)[1:]))
"""


def board_with(app: dict[str, bytes], script: str) -> OfficialInterpreter:
    """Return a chip with `app` and `script` frozen in. `app` is {module path: .mpy data}."""
    start = {"start.py": build.compiled("start.py", (STUB_MODULES + SCRIPT % script).encode())}
    return OfficialInterpreter(
        freeze(_official_application(), _firmware() | start | firmware.app_modules(app))
    )


_firmware = functools.cache(build.modules)


def _official_application() -> bytes:
    return images.get(images.KINDS["ESP32-C3"]).application[1]


def run(board: OfficialInterpreter, app: dict[str, bytes]):
    """Run the board's script with `app` mounted, and return the JSON that it prints."""
    data = app_files.file_data(packing.pack(app).bundle)
    # `Files.open` in SCRIPT expects a four-byte length, followed by the file's contents.
    board.put(BUNDLE_AT, len(data).to_bytes(4, "little") + data)
    return json.loads(board.run("start"))


def compile_modules(sources: dict[str, str]) -> dict[str, bytes]:
    return {name: build.compiled(name + ".py", text.encode()) for name, text in sources.items()}


@pytest.mark.parametrize("seed", range(3))
def test_frozen_copy_of_a_package_is_used_only_if_the_whole_package_is_unchanged(seed):
    """Modules change, appear and disappear. Importing a removed module must fail, frozen or not."""

    def package(app, name):
        """Return {module: version} for the top-level package that contains the module `name`."""
        top_level = name.split("/")[0]
        return {module: app[module] for module in app if module.split("/")[0] == top_level}

    random = Random(seed)
    flashed = random_app(random)
    frozen_flags = set()
    with board_with(compile_modules(module_sources(flashed)), IMPORTS_ALL) as board:
        for app in [flashed] + [random_app(random, flashed) for _ in range(30)]:
            imported = run(board, compile_modules(module_sources(app)))
            # The board reports [version, whether the frozen copy was used] for each module.
            is_unchanged = {name: package(app, name) == package(flashed, name) for name in app}
            assert imported == {
                name: [version, is_unchanged[name]] for name, version in app.items()
            }
            frozen_flags |= {is_frozen for _, is_frozen in imported.values()}

    assert frozen_flags == {True, False}, "the test must meet both frozen and pushed modules"


def test_tracebacks_name_the_file_and_line_of_frozen_and_pushed_modules():
    app = compile_modules({"main": "\nimport p.x", "p/x": "\n\n1 / 0"})
    # The pushed version of main.py has its import on line 1 instead of line 2.
    edited_app = app | compile_modules({"main": "import p.x"})

    with board_with(app, RAISES) as board:
        assert run(board, app) == [["main.py", 2], ["p/x.py", 3]]
        assert run(board, edited_app) == [["main.py", 1], ["p/x.py", 3]]


def test_package_that_cannot_be_frozen_is_loaded_from_the_file():
    sources = module_sources({"a": 1, "p/__init__": 1, "p/x": 1})
    # A module that contains an Ellipsis cannot be frozen.
    app = compile_modules(sources | {"p/x": sources["p/x"] + "ANYTHING = ..."})

    with board_with(app, IMPORTS_ALL) as board:
        # The board reports [version, whether the frozen copy was used] for each module.
        assert run(board, app) == {"a": [1, True], "p/__init__": [1, False], "p/x": [1, False]}


def modules_of(folder: Path) -> dict[str, bytes]:
    return installation.modules_of(installation.compiled_app(folder))


def measure_import(flashed: dict[str, bytes], app: dict[str, bytes]) -> tuple[int, list[str]]:
    """Import `app` on a board that has the modules `flashed` frozen in.

    Return (heap used in bytes, names of the plain modules that were not loaded from a frozen copy).
    """
    with board_with(flashed, MEASURES_HEAP) as board:
        return run(board, app)


@pytest.mark.needs("libraries")
@pytest.mark.parametrize("library", ["bme280", "ssd1306", "microdot"])
def test_estimates_are_close_and_frozen_code_takes_little_heap(tmp_path, library):
    main = f"import {library}\nasync def main(cluster):\n    pass\n"
    folder = libraries.install(write(tmp_path, {"app.py": main}))
    app = modules_of(folder)
    footprint = Footprint(folder)

    flashed_bytes, _ = measure_import(flashed=app, app=app)
    pushed_bytes, _ = measure_import(flashed={}, app=app)

    assert flashed_bytes < 0.4 * pushed_bytes
    assert footprint.flashed_bytes == pytest.approx(flashed_bytes, rel=0.15)
    assert footprint.pushed_bytes == pytest.approx(pushed_bytes, rel=0.15)


@pytest.mark.needs("libraries")
def test_only_the_edited_module_of_the_weather_station_is_loaded_into_the_heap(tmp_path):
    flashed = modules_of(libraries.copy_example("weather", tmp_path))
    station = tmp_path / "station.py"
    station.write_text(station.read_text().replace("PERIOD_S = 10", "PERIOD_S = 60"))

    bytes_before, pushed_before = measure_import(flashed, flashed)
    bytes_after, pushed_after = measure_import(flashed, modules_of(tmp_path))

    assert pushed_before == []
    assert pushed_after == ["station"]

    estimate = Footprint(tmp_path).module_bytes(packing.digests(flashed).values())
    assert 0 < bytes_after - bytes_before < estimate["station"]
    # The estimate may be up to 30% too high. It counts the identifiers of the edited module, but
    # those are already in the image and take no heap.
    assert bytes_after <= sum(estimate.values()) <= 1.3 * bytes_after
