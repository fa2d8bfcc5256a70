"""What a board has as files: what starts the firmware, the config, an app of its owner's.

The firmware's modules are no files: they are frozen into MicroPython (tools/boards/firmware.py).
"""

import contextlib
import hashlib
import json
import re
from typing import NamedTuple

from raftnow.tools.boards import BoardError, partitions, source
from raftnow.tools.boards.serial import SerialBoard

CONFIG = "/config.json"
_APP, _SOURCE = "/app.mpy", "/app.py"
_LOGS = ("/boot.log", "/crash.old", "/crash.log")
_UP, _UP_S = ", up", 10  # what a board says when it takes part

_IDENTIFY = """
import binascii, esp32, json, network, os
raft = esp32.Partition.find(esp32.Partition.TYPE_DATA, label="raft")
try:
    import raftnow
    is_ours = ".frozen" in raftnow.__path__ and raft[0].info()[:4] == %r
    is_ours = is_ours and os.statvfs("/")[0] > 0
except (ImportError, IndexError):
    is_ours = False
def number(name):
    try:
        return esp32.NVS("raftnow").get_i32(name)
    except OSError:
        return 0
head = bytearray(16)
esp32.Partition(esp32.Partition.RUNNING).readblocks(0, head, 0)
print(json.dumps([
    binascii.hexlify(network.WLAN(network.STA_IF).config("mac")).decode(),
    os.uname().machine,
    is_ours,
    number("joined") == 1,
    number("patch"),
    head[12] if head[0] == 0xE9 else None,
]))
""" % (partitions.JOURNAL[:4],)
_END = """
import binascii, esp32
end = bytearray(32)
esp32.Partition(esp32.Partition.RUNNING).readblocks(%d, end, %d)
print(binascii.hexlify(end).decode())
"""
# The order is that of what a restart in between may find: without a config, nothing runs.
_FORGET = """
import os, esp32
for name in os.listdir("/"):
    if name == "config.json" or name.startswith("program."):
        os.remove("/" + name)
block = bytearray(4096)
for p in esp32.Partition.find(esp32.Partition.TYPE_DATA, label="raft"):
    for n in range(p.ioctl(4, 0)):
        p.readblocks(n, block)
        if block != b"\\xff" * 4096:
            p.ioctl(6, n)
nvs = esp32.NVS("raftnow")
for name in ("joined", "program", "patch", "good patch"):
    try:
        nvs.erase_key(name)
    except OSError:
        pass
nvs.commit()
"""


class BoardIdentity(NamedTuple):
    """What MicroPython says of its board."""

    chip: str  # its Wi-Fi MAC in hexadecimal digits
    machine: str  # that MicroPython was built for
    is_ours: bool = True  # it has our firmware, our partition table, and a mounted file system
    has_joined: bool = True  # it has had a journal since its flash was erased
    patch: int = 0  # the changes to our firmware that came by radio; below 0: they are void
    number: int | None = None  # of the kind of chip; None: a virtual board


def identify(board):
    """The BoardIdentity of a tools.boards.serial.SerialBoard."""
    try:
        identity = BoardIdentity(*json.loads(board.run(_IDENTIFY)))
        if re.fullmatch("[0-9a-f]{12}", identity.chip):
            return identity
    except (ValueError, TypeError):
        pass
    raise BoardError("the board at %s does not say which one it is: run this again" % board.port)


def runs(board, application):
    """True if the board runs this application, which ends with its SHA-256."""
    return board.run(_END % divmod(len(application) - 32, 4096)).strip() == application[-32:].hex()


def config_of(board):
    """What is in the board's config file; {} if there is none. BoardError if nobody can tell."""
    if CONFIG not in board.files():
        return {}
    try:
        values = json.loads(board.read(CONFIG))
    except ValueError:
        return {}
    return values if isinstance(values, dict) else {}


def forget(board):
    """Make a board new to every cluster: no config, no journal, no mark that it has joined one."""
    board.run(_FORGET)


def compiled_app(path):
    """{path on the board: bytes} of the app in the file `path`, compiled: a board lacks the
    memory for that. BoardError names the line of a mistake, or says that it is too long."""
    module = source.compiled(path, _SOURCE[1:])
    source.check_app_size(path.name, len(module))
    return {_APP: module}


def logs(port):
    """{path: text}: what the board at `port` has noted of its crashes. It restarts, and is up again
    when this returns."""
    with SerialBoard(port) as board:
        there = board.files()
        noted = {path: board.read(path).decode(errors="replace") for path in _LOGS if path in there}
        board.restart()
        with contextlib.suppress(BoardError):  # it may crash again
            board.wait_for(_UP, _UP_S)
        return noted


def provision(board, files, config):
    """Put `files` and `config` on a board; returns how many it did not have. The config comes last:
    without one, nothing runs."""
    there = board.files()
    sent = 0
    for path, data in (files | {CONFIG: json.dumps(config).encode()}).items():
        if there.get(path) != hashlib.sha256(data).hexdigest():
            board.write(path, data)
            sent += 1
    if _APP in files and _SOURCE in there:
        board.delete(_SOURCE)  # MicroPython would take it first
    return sent
