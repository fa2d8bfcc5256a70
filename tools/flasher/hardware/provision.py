"""Provisioning of a board's files: the boot files, the config and the user's app."""

import contextlib
import json
import logging
import re
from collections.abc import Collection, Mapping
from hashlib import sha256
from typing import Any

from raftnow.client.config.node_settings import json_for_board
from raftnow.client.status.console import log_crash_log
from raftnow.client.usb.port_record import Port
from raftnow.firmware.apps import app_files
from raftnow.firmware.board import crashes
from raftnow.firmware.flash import nvs
from raftnow.tools.flasher import BoardError
from raftnow.tools.flasher.hardware.serial import CodeFailed, FlashFull, SerialBoard
from raftnow.tools.flasher.installation import (
    APP,
    APP_SOURCE,
    BOOT_LOG,
    CONFIG,
    DIGEST_BYTES,
    PUSHED,
    RESERVE,
    BoardIdentity,
    Files,
    modules_of,
    start_files,
)
from raftnow.tools.flasher.interfaces import Repl
from raftnow.tools.image import images, partitions
from raftnow.tools.image.firmware import BLANK_MAIN

_log = logging.getLogger(__name__)

_LOGS = (BOOT_LOG, "/" + crashes.OLD_LOG, "/" + crashes.LOG)
_UP = ", up"  # A board prints this once the firmware is running.
_UP_S = 10
# A stopped program no longer feeds its watchdog, which only a reset can disable.
_WATCHDOG_MS = 86_400_000
# The boot.py that MicroPython creates on a blank board (ports/esp32/modules/inisetup.py).
_BLANK_BOOT = b"""\
# This file is executed on every boot (including wake-boot from deepsleep)
#import esp
#esp.osdebug(None)
#import webrepl
#webrepl.start()
"""
# The SHA-256 of each start file that a release installs, this one included. Never remove one.
_RELEASED_START_FILES = {
    "46a1c3e7233125a47cdd040fb5b69437f26f892ffa0fce98ab2e5082644e3643",  # boot.py, before 0.1.0
    "303117034b95acfd6fc1fc89c0b41c4f13df28b36dc51ca1cc4369d2919f9ebe",  # boot.py
    "1d4215d00703cf0903b7fa344ee0ab300d116ff510810a2892ddad002e02c5de",  # main.py
}
# A script that runs on a board, and prints the fields of BoardIdentity as a JSON list, after its
# length: native USB can drop output. The running application has a header of 24 bytes, segments
# with a header of 8 bytes each, padding to 16 bytes that includes a checksum, and then its SHA-256
# (esptool's manual, "Firmware Image Format"). For `otadata`, see firmware/flash/otadata.py.
_IDENTIFY = f"""
import binascii, esp32, json, machine, network, os
machine.WDT(timeout={_WATCHDOG_MS})
raft = esp32.Partition.find(esp32.Partition.TYPE_DATA, label="raft")
has_journal = bool(raft) and raft[0].info()[:4] == {partitions.JOURNAL[:4]!r}
is_damaged = has_journal and os.statvfs("/")[0] == 0
try:
    import raftnow
    is_ours = ".frozen" in raftnow.__path__ and has_journal and not is_damaged
except ImportError:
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
try:
    import official_inisetup  # Only tools.image.firmware makes this module.
    is_own_build = False
except ImportError:
    is_own_build = True
def read(at, size):
    data = bytearray(size)
    esp32.Partition(esp32.Partition.RUNNING).readblocks(at // 4096, data, at % 4096)
    return data
head = read(0, 16)
digest = b""
is_settled = True
for otadata in esp32.Partition.find(esp32.Partition.TYPE_DATA, label="otadata"):
    slots = esp32.Partition.BOOT, esp32.Partition.RUNNING
    is_settled = len(set([esp32.Partition(slot).info() for slot in slots])) == 1
    state = bytearray(4)
    for record in 0, 1:
        otadata.readblocks(record, state, 24)
        is_settled &= state != bytes([1, 0, 0, 0])
if is_ours and head[0] == {images.MAGIC} and is_settled:
    end = 24
    for _ in range(head[1]):
        end += 8 + int.from_bytes(read(end + 4, 4), "little")
    digest = read(end // 16 * 16 + 16, {DIGEST_BYTES})
text = json.dumps([
    binascii.hexlify(network.WLAN(network.STA_IF).config("mac")).decode(),
    os.uname().machine,
    is_ours,
    number("joined") == 1,
    head[12],
    any(region[0] > 1000000 for region in esp32.idf_heap_info(esp32.HEAP_DATA)),
    frozen,
    number({nvs.APP!r}),
    number({nvs.SETTINGS!r}),
    number("channel"),
    binascii.hexlify(digest).decode(),
    is_own_build,
    is_damaged,
])
print(len(text), text)
"""


class NotIdentified(BoardError):
    """A REPL answers, but not as that of MicroPython on an ESP32 does."""


def identify(board: Repl) -> BoardIdentity:
    """Ask a board for its identity, and keep its watchdog from firing while it is stopped."""
    try:
        length, _, text = board.run(_IDENTIFY).strip().partition(" ")
        identity = BoardIdentity(*json.loads(text))
        if int(length) == len(text) and re.fullmatch("[0-9a-f]{12}", identity.mac):
            _log_identity(board.port, identity)
            return identity
    except ValueError, TypeError:
        pass
    except CodeFailed as error:
        if error.exception != "ImportError":
            raise
    raise NotIdentified(f"the board at {board.port} did not identify itself: run this again")


def _log_identity(port: str, identity: BoardIdentity) -> None:
    firmware = "our firmware" if identity.is_ours else "other firmware"
    damage = ", and damaged files" if identity.is_damaged else ""
    _log.info("%s: MicroPython answers on an %r, with %s%s", port, identity.model, firmware, damage)


def config_of(board: Repl) -> dict[str, Any]:
    """Return the board's config, or {} if the file is missing or invalid.

    Raise BoardError if reading from the board fails.
    """
    return _read_json_object(board, CONFIG) if CONFIG in board.files() else {}


def pushed_settings(board: Repl) -> dict[int, dict[str, Any]]:
    """Return {number: values} of the settings that were pushed to a board."""
    matches = [re.fullmatch(PUSHED + r"/(\d+)\.json", path) for path in board.files()]
    return {int(match[1]): _read_json_object(board, match[0]) for match in matches if match}


def _read_json_object(board: Repl, path: str) -> dict[str, Any]:
    """Return the JSON object in the board's file `path`, or {} if the file holds no valid one."""
    try:
        values = json.loads(board.read(path))
    except ValueError:
        return {}
    is_valid = isinstance(values, dict) and all(
        isinstance(values.get(name, 0), int) for name in ("id", "revision", "token_base")
    )
    return values if is_valid else {}


def app_on(board: Repl) -> Files:
    """Return a board's flashed app as {path on the board: data}, or {} if there is none."""
    return {APP: board.read(APP)} if APP in board.files() else {}


def own_scripts(board: Repl, paths: Collection[str]) -> Files:
    """Return those of the board's `paths` that flashing replaces, and that may be a user's work."""
    changed = [
        path
        for path, data in start_files().items()
        if path in paths and not board.holds(path, data)
    ]
    scripts = {path: board.read(path) for path in (*changed, APP_SOURCE) if path in paths}
    return {path: data for path, data in scripts.items() if not _is_stock(data)}


def _is_stock(script: bytes) -> bool:
    """Return whether MicroPython or a release of raftnow has put `script` on a board."""
    script = script.replace(b"\r\n", b"\n")  # On Windows, git converts the line endings.
    is_blank = script in (_BLANK_BOOT, BLANK_MAIN.encode())
    return is_blank or sha256(script).hexdigest() in _RELEASED_START_FILES


def pushed_modules(board: Repl, number: int) -> dict[str, bytes]:
    """Return {module path: .mpy data} of the pushed app `number`, or {} if it is missing."""
    path = f"{PUSHED}/{number}"
    if path not in board.files():
        return {}
    return modules_of({APP: board.read(path)})


def logs(port: Port) -> dict[str, str]:
    """Return the crash logs of the board at `port`, as {path: text}.

    This restarts the board, and waits for it to come up.
    """
    with SerialBoard(port) as board:
        present = board.files()
        texts = {
            path: board.read(path).decode(errors="replace") for path in _LOGS if path in present
        }
        log_crash_log(port.name, "\n".join(texts.values()))
        restart(board)
    if "KeyboardInterrupt" in texts.get(BOOT_LOG, ""):
        del texts[BOOT_LOG]  # A command has interrupted boot.py, which is not a crash.
    return texts


def restart(board: Repl) -> None:
    """Restart a board, and wait a few seconds for its firmware. A crash raises no error."""
    board.restart()
    with contextlib.suppress(BoardError):
        board.wait_for(_UP, _UP_S)


def provision(board: Repl, files: Files, config: Mapping[str, object]) -> int:
    """Write `files` and `config` to a board, and return the number of files that changed.

    The config is written last, because the firmware does not start without one.
    """
    present = board.files()
    sent = 0
    for path, data in (files | {CONFIG: json_for_board(config)}).items():
        if path not in present or not board.holds(path, data):
            _write(board, path, data)
            sent += 1
    return sent


def _write(board: Repl, path: str, data: bytes) -> None:
    """Write a file. If an app has filled the flash, use the space that the firmware reserves."""
    try:
        board.write(path, data)
    except FlashFull:
        for placeholder in board.files():
            if placeholder.startswith(RESERVE):
                board.delete(placeholder)
        board.write(path, data)
