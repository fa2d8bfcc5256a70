"""boot.py and main.py on the official image, where searching the files slows each import down."""

import json
import re

import pytest

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.paths import ROOT
from raftnow.tools import build
from raftnow.tools.flasher import installation
from raftnow.tools.image import firmware
from tests.rigs.chip.interpreter import STUB_HARDWARE, OfficialInterpreter, with_firmware

pytestmark = [pytest.mark.slow, pytest.mark.needs("images")]

STAND_INS = STUB_HARDWARE, ROOT / "tools" / "sim" / "hardware" / "memory_flash.py"
INPUT_AT = 0x20000000
INPUT_BYTES = 8192
APP = """\
print("the app begins")
__import__("mine")
async def main(cluster):
    __import__("sys").modules["raftnow.firmware.board.board_runner"].stopper.send_ctrl_c()
"""
BOARD = f"""\
import asyncio, micropython, os, sys, uctypes
from memory_flash import MemoryFlash
from stub_hardware import Fake, StubESPNow, nothing, put_files, put_modules

class Radio(StubESPNow):
    any = send = nothing
    def stats(self):
        return 0, 0, 0, 0, 0

def stat(path):
    if path.endswith(".py"):
        print("searches", path)
    return files.stat(path)

disk, journal = MemoryFlash(16), MemoryFlash(16)
contents, is_button_held = eval(uctypes.bytes_at({INPUT_AT}, {INPUT_BYTES}))
put_files(disk, contents)
put_modules(bytes(6), journal, Radio, nothing)
sys.modules["machine"].Pin = Fake(IN=0, PULL_UP=0, value=lambda: not is_button_held)
os.umount("/")
files = os.VfsLfs2(disk)
os.mount(Fake(files, stat=stat), "/")
micropython.kbd_intr(3)
sys.path.append("/lib")
for name in "boot.py", "main.py":
    exec(open(name).read())
    print("after", name, sys.path)
"""


def test_imports_search_the_file_system_only_for_the_app_and_the_repl(tmp_path):
    (tmp_path / "app.py").write_text(APP)
    flashed = installation.compiled_app(tmp_path / "app.py")
    sources = {path.name: path.read_bytes() for path in STAND_INS}
    frozen = firmware.app_modules(installation.modules_of(flashed))
    image = with_firmware(sources | {"start.py": BOARD.encode()}, frozen)
    files = {name: path.read_text() for name, path in build.start_files().items()}
    files[installation.CONFIG] = json.dumps(ClusterConfig.create("alone", [1]).node_config(1))
    files["mine.py"] = "print('a module from a file')"

    for app, is_button_held, searched in (
        # The flashed app is frozen into the image, so no file is searched for.
        (flashed, False, []),
        # Here the app is a plain source file. It is the only file that is searched for.
        ({"app.py": APP}, False, ["app.py"]),
        # Holding the button starts safe mode.
        (flashed, True, []),
    ):
        board_input = repr((files | app, is_button_held)).encode()
        heap_bytes = 1 << 20
        with OfficialInterpreter(image, heap_bytes) as board:
            board.put(INPUT_AT, board_input.ljust(INPUT_BYTES))
            output = board.run("start")

        before_the_app, _, _ = output.partition("the app begins")
        assert re.findall(r"searches (\S+)", before_the_app) == searched
        assert ("safe mode" if is_button_held else "a module from a file") in output
        # `sys.path` is printed after boot.py and after main.py. Each of them must restore it,
        # because mpremote runs only boot.py.
        assert output.count(".py ['', '.frozen', '/lib']") == 2
