"""Provisioning of a board's files: the boot files, the config and the user's app.

The firmware's modules are not files: they are frozen into MicroPython (tools/image/firmware.py).
The app's modules are frozen too, and are also kept in one file. That file tells the firmware what
to run, and tells the next `raftnow flash` what to freeze into the new image.
"""

import contextlib
import hashlib
import io
import json
import re
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NamedTuple

from raftnow.firmware.apps import app_files, settings_files
from raftnow.firmware.flash import nvs
from raftnow.firmware.flash.records import APP_FOLDER
from raftnow.host_ui.client.config.node_settings import json_for_board
from raftnow.host_ui.client.status.app_status import read_modules
from raftnow.host_ui.client.usb.ports import Port
from raftnow.tools import build
from raftnow.tools.app import chips, packing
from raftnow.tools.boards import BoardError
from raftnow.tools.boards.serial import SerialBoard
from raftnow.tools.image import images, partitions

CONFIG = "/" + settings_files.FLASHED
APP_SOURCE = "/app.py"
_APP = "/" + app_files.FLASHED
_PUSHED = "/" + APP_FOLDER
_LOGS = ("/raftnow-boot.log", "/raftnow-logs/crash.old", "/raftnow-logs/crash.log")
_UP = ", up"  # A board prints this once the firmware is running.
_UP_S = 10
_DIGEST_BYTES = 32
_BLOCK_BYTES = 4096

# A script that runs on a board, and prints the fields of BoardIdentity as a JSON list.
_IDENTIFY = f"""
import binascii, esp32, json, network, os
raft = esp32.Partition.find(esp32.Partition.TYPE_DATA, label="raft")
try:
    import raftnow
    is_ours = ".frozen" in raftnow.__path__ and raft[0].info()[:4] == {partitions.JOURNAL[:4]!r}
    is_ours = is_ours and os.statvfs("/")[0] > 0
except (ImportError, IndexError):
    is_ours = False
def number(name):
    try:
        return esp32.NVS("raftnow").get_i32(name)
    except OSError:
        return 0
try:
    frozen = " ".join(__import__({app_files.FROZEN!r}).DIGESTS)
except ImportError:
    frozen = ""
head = bytearray(16)
esp32.Partition(esp32.Partition.RUNNING).readblocks(0, head, 0)
print(json.dumps([
    binascii.hexlify(network.WLAN(network.STA_IF).config("mac")).decode(),
    os.uname().machine,
    is_ours,
    number("joined") == 1,
    head[12],
    any(region[0] > 1000000 for region in esp32.idf_heap_info(esp32.HEAP_DATA)),
    frozen,
    number({nvs.APP!r}),
]))
"""
# A script that prints the 32 bytes at (block, offset) of the running application.
_READ_DIGEST = """
import binascii, esp32
end = bytearray(32)
esp32.Partition(esp32.Partition.RUNNING).readblocks(%d, end, %d)
print(binascii.hexlify(end).decode())
"""
# Deletes top-level files and folders. To choose which, replace %s with a test of the path, such as
# "== '/app.py'".
_DELETE = """
import os
def delete(folder, is_chosen):
    for name in os.listdir(folder or "/"):
        path = folder + "/" + name
        if is_chosen(path):
            if os.stat(path)[0] & 0x4000:
                delete(path, bool)
            os.remove(path)
delete("", lambda path: path %s)
"""
# A script that erases the used blocks of the journal. Ioctl 4 counts blocks, and 6 erases a block.
_ERASE_JOURNAL = """
import esp32
block = bytearray(4096)
for p in esp32.Partition.find(esp32.Partition.TYPE_DATA, label="raft"):
    for n in range(p.ioctl(4, 0)):
        p.readblocks(n, block)
        if block != b"\\xff" * 4096:
            p.ioctl(6, n)
"""
_ERASE_INTEGERS = """
import esp32
nvs = esp32.NVS("raftnow")
for name in %r:
    try:
        nvs.erase_key(name)
    except OSError:
        pass
nvs.commit()
"""
_PUSHED_KEYS = nvs.APP, nvs.GOOD_APP, nvs.SETTINGS, nvs.PREVIOUS_SETTINGS, nvs.TRIAL

Files = dict[str, bytes]  # {path on the board: data}


class BoardIdentity(NamedTuple):
    """A board's identity and state, as reported by MicroPython."""

    chip: str  # the Wi-Fi MAC in hex
    # The hardware for which MicroPython was built.
    machine: str
    # Whether the board has the raftnow firmware and partition table, and a mounted file system.
    is_ours: bool = True
    # Whether the board has had a journal since its flash was erased.
    has_joined: bool = True
    # The chip model, as in images.Kind.
    number: int = -1
    has_psram: bool = False
    # The digests of the app's frozen modules, separated by spaces.
    frozen: str = ""
    # If the board runs a pushed app, `pushed_app` is that app's number.
    pushed_app: int = 0

    @property
    def kind(self) -> images.Kind | None:
        """The chip model, or None if we have no image for it."""
        return images.BY_NUMBER.get(self.number)

    @property
    def model(self) -> str:
        """The name of the chip for `chips.model`, or "" if it is unknown."""
        if self.kind is None:
            return ""
        if self.has_psram:
            return self.kind.name + chips.WITH_PSRAM
        return self.kind.name


def identify(board: SerialBoard) -> BoardIdentity:
    """Ask a board for its identity."""
    try:
        identity = BoardIdentity(*json.loads(board.run(_IDENTIFY)))
        if re.fullmatch("[0-9a-f]{12}", identity.chip):
            return identity
    except (ValueError, TypeError):
        pass
    raise BoardError(f"the board at {board.port} did not identify itself: run this again")


def is_running_image(board: SerialBoard, application: bytes) -> bool:
    """Return whether the board runs `application`, by comparing the trailing SHA-256."""
    block, offset = divmod(len(application) - _DIGEST_BYTES, _BLOCK_BYTES)
    digest_on_board = board.run(_READ_DIGEST % (block, offset)).strip()
    return digest_on_board == application[-_DIGEST_BYTES:].hex()


def config_of(board: SerialBoard) -> dict:
    """Return the board's config, or {} if the file is missing or invalid.

    Raise BoardError if reading from the board fails.
    """
    return _read_json_object(board, CONFIG) if CONFIG in board.files() else {}


def pushed_revision(board: SerialBoard) -> int:
    """Return the highest revision of the settings that were pushed to a board, or 0."""
    paths = [path for path in board.files() if re.fullmatch(_PUSHED + r"/\d+\.json", path)]
    return max((_read_json_object(board, path).get("revision", 0) for path in paths), default=0)


def _read_json_object(board: SerialBoard, path: str) -> dict:
    """Return the JSON object in the board's file `path`, or {} if the file holds none."""
    try:
        values = json.loads(board.read(path))
    except ValueError:
        return {}
    return values if isinstance(values, dict) else {}


def forget(board: SerialBoard) -> None:
    """Wipe a board's cluster state: config, apps, pushed settings, journal and "joined" flag."""
    # Delete the config first, so that the firmware does not start on a half-wiped board.
    board.run(_deletion_script(path_test=f"== {CONFIG!r}"))
    delete_apps = _deletion_script(path_test=f"in {[_APP, _PUSHED]!r}")
    board.run(delete_apps + _ERASE_JOURNAL)
    erase_integers(board, "joined", nvs.DIVERGED, *_PUSHED_KEYS)


def wipe(board: SerialBoard) -> None:
    """Like `forget`, but also delete the apps' own files and the logs. Only the firmware stays."""
    # The config goes last, so that a run after an interruption knows whose files these are.
    kept = [*build.start_files(), CONFIG]
    board.run(_deletion_script(path_test=f"not in {kept!r}"))
    forget(board)


def delete_files(board: SerialBoard) -> None:
    """Delete all files except the config, so that an app leaves no code or settings behind."""
    board.run(_deletion_script(path_test=f"!= {CONFIG!r}"))
    erase_integers(board, *_PUSHED_KEYS)


def _deletion_script(path_test: str) -> str:
    """Return board code that deletes the files and folders in "/" whose paths pass `path_test`.

    `path_test` is a comparison without its left side, such as "== '/config.json'".
    """
    return _DELETE % path_test


def erase_integers(board: SerialBoard, *names: str) -> None:
    """Erase persistent integers of the firmware (firmware.flash.nvs)."""
    board.run(_ERASE_INTEGERS % (names,))


def compiled_app(path: Path) -> Files:
    """Compile the app in the file or folder `path`. A board has too little memory to compile.

    Returns:
        {path on the board: data}. The whole app is one file, so that it is replaced atomically.

    Raises:
        BoardError: The app is too large, or has an error. The message names the line.
    """
    return {_APP: app_files.file_data(packing.load(path).bundle)}


def app_on(board: SerialBoard) -> Files:
    """Return a board's flashed app as {path on the board: data}, or {} if there is none."""
    has_app = board.run(f"import os; print({app_files.FLASHED!r} in os.listdir('/'))")
    return {_APP: board.read(_APP)} if has_app.strip() == "True" else {}


def pushed_modules(board: SerialBoard, number: int) -> dict[str, bytes]:
    """Return {module path: .mpy data} of the pushed app `number`, or {} if it is missing."""
    path = f"{_PUSHED}/{number}"
    if path not in board.files():
        return {}
    return modules_of({_APP: board.read(path)})


def modules_of(app: Files) -> dict[str, bytes]:
    """Return {module path: .mpy data} of a `compiled_app`, or {} if it is empty or damaged."""
    # The firmware's loader reads the app from this stand-in for a board's file system.
    files: Any = SimpleNamespace(open=lambda name, mode: io.BytesIO(app.get(_APP, b"")))
    try:
        # The number 0 selects the flashed app.
        return read_modules(app_files.load(files, 0))
    except app_files.READ_ERRORS:
        return {}


def logs(port: Port) -> dict[str, str]:
    """Return the crash logs of the board at `port`, as {path: text}.

    This restarts the board, and waits for it to come up.
    """
    with SerialBoard(port) as board:
        present = board.files()
        texts = {
            path: board.read(path).decode(errors="replace") for path in _LOGS if path in present
        }
        restart(board)
        return texts


def restart(board: SerialBoard) -> None:
    """Restart a board, and wait a few seconds for its firmware. A crash is no error."""
    board.restart()
    with contextlib.suppress(BoardError):
        board.wait_for(_UP, _UP_S)


def provision(board: SerialBoard, files: Files, config: dict) -> int:
    """Write `files` and `config` to a board, and return the number of files that changed.

    The config is written last, because the firmware does not start without one.
    """
    digests_on_board = board.files()
    sent = 0
    for path, data in (files | {CONFIG: json_for_board(config)}).items():
        if digests_on_board.get(path) != hashlib.sha256(data).hexdigest():
            board.write(path, data)
            sent += 1
    if _APP in files and APP_SOURCE in digests_on_board:
        # A leftover source file would run instead of the new app.
        board.delete(APP_SOURCE)
    return sent
