"""An app may be a folder with packages and libraries, for all commands and in simulations."""

import re
import stat
import sys
from types import SimpleNamespace

import pytest

from raftnow.client.errors import UserError
from raftnow.firmware.apps.app_files import AppFileSystem
from raftnow.firmware.apps.app_files import load as open_app
from raftnow.firmware.board.files import Files
from raftnow.firmware.frame_types import APP_CHUNK_MAX
from raftnow.testing import Simulation, SimulationFailure
from raftnow.tools import build
from raftnow.tools.app import modules
from raftnow.tools.app.packing import load
from raftnow.tools.flasher import installation
from tests.support.app_folder import FILES, MAIN, PRINTS, write
from tests.support.cli import run_cli

IMPORTED_MODULES = """main crc drivers/bus drivers/sensor rooms/names web/__init__ web/defaults
    web/util/__init__ web/util/numbers web/web web/wsgi""".split()


@pytest.mark.parametrize("compiled", [(), "lib/"])
def test_only_imported_modules_are_bundled(tmp_path, compiled):
    """`compiled` selects the modules that are given as .mpy files: none, or those in lib/."""
    bundled = modules.find(write(tmp_path, FILES, compiled))

    assert [module.name for module in bundled] == IMPORTED_MODULES


def test_each_simulated_node_has_its_own_instances_of_the_modules(tmp_path):
    with Simulation(write(tmp_path), long_timeouts=True) as sim:
        sim.run(seconds=1)
        assert [node.console_lines for node in sim.nodes] == 3 * [[PRINTS]]

    assert "web" not in sys.modules
    assert "/lib" not in sys.path


@pytest.mark.costly
def test_library_that_blocks_a_simulated_node_is_stopped(tmp_path):
    files = {"a.py": "import p.spin\n" + MAIN, "lib/p/spin.py": "while True:\n    pass\n"}
    with (
        pytest.raises(SimulationFailure, match="block"),
        Simulation(write(tmp_path, files), nodes=1) as sim,
    ):
        sim.run(seconds=1)


def test_flashed_app_is_read_like_a_pushed_one(tmp_path, monkeypatch):
    # With a module name of this length, the bundle's header spans several chunks.
    long_name = "x" * APP_CHUNK_MAX
    app = write(
        tmp_path, {"a.py": f"import p.{long_name}\n" + MAIN, f"lib/p/{long_name}.py": "x = 1"}
    )
    ((path, data),) = installation.compiled_app(app).items()
    monkeypatch.chdir(tmp_path)
    (tmp_path / path.removeprefix("/")).write_bytes(data)
    # The flashed app has the number 0.
    file_system = AppFileSystem(open_app(Files(), 0))
    assert file_system.names == ["a", "p/" + long_name]
    assert file_system.stat("/p")[0] == stat.S_IFDIR  # The package appears as a directory.

    for module in modules.find(app):
        buffer = bytearray(1000)
        size = file_system.open(f"/{module.name}.mpy", "rb").readinto(buffer)
        assert buffer[:size] == module.compiled()
    file_system.umount()


@pytest.mark.parametrize("command", ["demo --no-gui --seconds 1 --port 0", "flash --dry-run"])
def test_commands_check_all_modules_of_a_folder(tmp_path, command):
    write(tmp_path, FILES | {"lib/crc.py": "\nimport zlib\n"})

    done = run_cli(*command.split(), "--app", tmp_path)

    assert "crc.py, line 2: boards have no module zlib" in str(done.exception)


@pytest.mark.filterwarnings("ignore:.*`dht` blocks")
def test_simulated_nodes_cannot_import_an_mpy_file_unless_it_has_its_source(tmp_path):
    write(tmp_path, FILES, compiled="lib/crc")

    # Boards accept the app.
    assert load(tmp_path).name == "main.py"
    with pytest.raises(SimulationFailure, match=r"crc\.mpy: simulated nodes .* app add.* fake"):
        output_of_app(tmp_path)

    write(tmp_path, FILES)  # Adds crc.py beside crc.mpy.
    assert output_of_app(tmp_path) == [PRINTS]


def output_of_app(folder, hardware=None):
    with Simulation(folder, nodes=1, hardware=hardware) as sim:
        sim.run(0.5)
    return sim.nodes[0].console_lines


def write_native_driver(folder, emitter="native", result="2 * n", architecture="xtensawin"):
    """Write an app that prints `quick.double(2)`. Return the driver's .mpy data."""
    driver = f"@micropython.{emitter}\ndef double(n: int) -> int:\n    return {result}\n"
    app = f"import quick\n{MAIN}    print(quick.double(2))\n"
    write(folder, {"a.py": app, "lib/quick.py": driver})
    return build.compiled("quick.py", driver.encode(), f"-march={architecture}")


@pytest.mark.parametrize("emitter", ["native", "viper"])
def test_native_driver_is_simulated_from_its_source_and_sent_compiled(tmp_path, emitter):
    compiled = write_native_driver(tmp_path, emitter)
    with pytest.raises(UserError, match="quick.py, line 1: .*mpy-cross.* keep both files"):
        load(tmp_path)

    (tmp_path / "lib/quick.mpy").write_bytes(compiled)

    assert load(tmp_path).bundle.endswith(compiled)
    assert output_of_app(tmp_path) == ["4"]


@pytest.mark.parametrize("architecture", ["xtensawin", "rv32imc"])
def test_edit_of_a_native_driver_is_sent_for_the_processor_of_its_mpy_file(tmp_path, architecture):
    edited = write_native_driver(tmp_path, result="3 * n", architecture=architecture)
    # It is written after the source, as `git clone` may do.
    outdated = write_native_driver(tmp_path / "earlier", architecture=architecture)
    (tmp_path / "lib/quick.mpy").write_bytes(outdated)

    assert load(tmp_path).bundle.endswith(edited)


def test_mpy_file_from_before_a_driver_had_native_code_is_refused(tmp_path):
    write_native_driver(tmp_path)
    (tmp_path / "lib/quick.mpy").write_bytes(build.compiled("quick.py", b"double = abs"))

    with pytest.raises(UserError, match="quick.py, line 1: .*mpy-cross.* keep both files"):
        load(tmp_path)


def test_error_in_an_edited_native_driver_is_reported(tmp_path):
    outdated = write_native_driver(tmp_path, "viper")
    (tmp_path / "lib/quick.mpy").write_bytes(outdated)
    source = tmp_path / "lib/quick.py"
    source.write_text(source.read_text().replace("2 * n", "n * 'text'"))

    with pytest.raises(UserError, match="quick.py.*ViperTypeError"):
        load(tmp_path)


def test_mpy_file_is_ignored_beside_a_source_without_native_code(tmp_path):
    bundle = load(write(tmp_path, FILES)).bundle

    write(tmp_path, {"lib/crc.py": "ONE = 'out of date'"}, compiled="lib/crc")

    assert load(tmp_path).bundle == bundle


def test_pointer_of_viper_asks_for_a_fake(tmp_path):
    compiled = write_native_driver(tmp_path, "viper", "ptr8(bytes(3))[n]")
    (tmp_path / "lib/quick.mpy").write_bytes(compiled)

    with pytest.raises(SimulationFailure, match="only boards can run `ptr8`: supply a fake"):
        output_of_app(tmp_path)


@pytest.mark.parametrize("has_source", [True, False])
def test_fake_replaces_a_native_driver(tmp_path, has_source):
    compiled = write_native_driver(tmp_path)
    (tmp_path / "lib/quick.mpy").write_bytes(compiled)
    if not has_source:
        (tmp_path / "lib/quick.py").unlink()

    def attach(board):
        board.modules["quick"] = SimpleNamespace(double=lambda n: "fake")

    assert output_of_app(tmp_path, attach) == ["fake"]


@pytest.mark.parametrize(
    "header, why",
    [
        (b"M\x06\x2b\x1f", None),  # xtensawin
        (b"M\x06\x2f\x1f", None),  # rv32imc
        # Version 6.1 is accepted here, because the minor version matters only for native code.
        (b"M\x06\x01\x1f", None),
        (b"M\x05\x02\x1f", "it has .mpy version 5.2, and boards need 6.3"),
        (b"M\x06\x2a\x1f", "it has .mpy version 6.2, and boards need 6.3"),
        (b"M\x06\x13\x1f", "it was compiled for another processor"),  # armv6m
        (b"M\x06\x00\x3f", "it was compiled for another processor"),
        (b"<html>", "it is not an .mpy file"),
        (b"", "it is not an .mpy file"),
    ],
)
def test_header_of_an_mpy_file_is_checked(tmp_path, header, why):
    write(tmp_path, {"a.py": "import driver\n" + MAIN})
    (tmp_path / "driver.mpy").write_bytes(header)

    # `why` is the expected error, or None for a valid header.
    if why is None:
        assert load(tmp_path).bundle.endswith(header)
    else:
        with pytest.raises(UserError, match=re.escape("driver.mpy: " + why)):
            load(tmp_path)


@pytest.mark.parametrize(
    "main, library, why",
    [
        (
            "import asyncio\nasync def main():\n    pass\nasyncio.run(main())\n",
            "",
            r"main.py, line 4: remove `asyncio.run\(main\(\)\)`",
        ),
        (MAIN + "try:\n    loop.run_forever()\nfinally:\n    pass\n", "", "line 4: remove `loop"),
        ("async def main():\n    pass\n", "", r"line 1: write `async def main\(cluster\):`"),
        (
            MAIN + "    from _thread import start_new_thread as go; go(print, ())\n",
            "",
            "main.py, line 3: a thread",
        ),
        (
            MAIN + "import p.x\n",
            "import _thread\n_thread.start_new_thread(f, ())",
            "line 2: a thread",
        ),
        (MAIN + "import aioespnow\n", "", "main.py, line 3: ESP-NOW belongs to the node"),
        (MAIN + "import p.x\n", "from _espnow import *\n", "x.py, line 1: ESP-NOW belongs"),
        (MAIN + "    print(t'{cluster}')\n", "", "line 3: boards have no template strings"),
        (MAIN + "import p.x\n", "def unused():\n    return t''\n", "x.py, line 2: .* no template"),
        (MAIN + "    zip('a', 'b', strict=True)\n", "", "does not take `strict=`: remove it"),
        (MAIN + "import json\njson.loads('1', parse_int=str)\n", "", "`parse_int=`: remove it"),
        (MAIN + "    int('f', base=16)\n", "", "`base=`: pass its arguments by position"),
        (MAIN + "    'a'.split(sep=',')\n", "", "`sep=`: pass its arguments by position"),
        (MAIN + "import p.y\n", "", "line 3: boards have no module p.y"),
        (MAIN + "from p import x\n", "import numpy\n", "x.py, line 1: boards have no module numpy"),
        (MAIN + "from . import p\n", "", "line 3: a relative import"),
        (MAIN + "import p.x\n", "@micropython.viper\ndef f():\n    pass\n", "x.py.*-march"),
        (
            MAIN + "import p.x\n",
            f"FONT = {'long' * 14000!r}\n",
            r"boards accept 52 KB: .* largest modules are .*x.py \(5\d\.\d KB\)",
        ),
    ],
    ids=lambda value: value[-30:],
)
def test_app_that_cannot_run_on_a_board_is_rejected_with_a_reason(tmp_path, main, library, why):
    with pytest.raises(UserError, match=why):
        load(write(tmp_path, {"main.py": main, "lib/p/x.py": library}))


def test_main_file_that_a_package_would_hide_is_rejected(tmp_path):
    with pytest.raises(UserError, match="lamp.py: the package of the same name"):
        load(write(tmp_path, {"lamp.py": MAIN, "lamp/parts.py": ""}))


@pytest.mark.parametrize(
    "before, after, is_warned",
    [
        ("if cluster.node.name == 'shed':", "", True),
        ("try:", "finally: pass", True),
        ("try:", "except OSError: pass", True),
        ("try:", "except (OSError, ImportError): pass", False),
        ("try:", "except: pass", False),
        ("if sys.platform == 'rp2':", "", False),
    ],
)
def test_missing_module_gets_a_warning_unless_the_app_expects_that(
    app_file, before, after, is_warned
):
    app = app_file(f"import sys\nasync def main(cluster):\n {before}\n  import fan\n {after}\n")

    _, warnings = modules.find_with_warnings(app)

    assert ("boards have no module fan" in str(warnings)) == is_warned
