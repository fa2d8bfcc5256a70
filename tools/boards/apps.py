"""Checking and bundling of a user's app, and its push to the nodes by radio."""

import ast
import hashlib
import io
import re
from pathlib import Path
from typing import NamedTuple

from raftnow.firmware.apps.app_files import APP_CHUNK_MAX, APP_CHUNKS_MAX, number_of
from raftnow.host_ui.client.apps import Push
from raftnow.host_ui.client.link import Link
from raftnow.tools import build
from raftnow.tools.boards import BoardError
from raftnow.tools.boards.source import check_app_size, compiled

PUSH_S = 120
SOURCE_MAX = APP_CHUNKS_MAX * APP_CHUNK_MAX
# The modules built into MicroPython on an ESP32.
MODULES = """
    aioespnow apa106 array asyncio binascii bluetooth btree builtins cmath collections cryptolib
    deflate dht ds18x20 errno esp esp32 espnow framebuf gc hashlib heapq io json machine math
    micropython mip neopixel network ntptime onewire os platform random re requests select socket
    ssl struct sys time tls uctypes umqtt upysh urequests vfs webrepl websocket _thread
"""


class PackedApp(NamedTuple):
    """An app that is ready to be pushed.

    Attributes:
        name: The name of its main file.
        bundle: All its modules, concatenated after a header line.
        number: Its identifier on the nodes, derived from the bundle's hash.
    """

    name: str
    bundle: bytes
    number: int


def load(path: Path, is_source: bool = False) -> PackedApp:
    """Check and bundle an app.

    Args:
        path: A Python file, or a folder of files of which exactly one defines `main`.
        is_source: Bundle source code, for simulated nodes. The app must still compile for boards.

    Raises:
        BoardError: A board could not run the app. The message names the file and line.
    """
    files = sorted(path.glob("*.py")) if path.is_dir() else [path]
    for file in files:
        if not re.fullmatch(r"[\w-]+\.py", file.name):
            raise BoardError("%s: rename it: use letters and digits, and .py at the end" % file)
        if _is_importable(file.stem, ()):
            raise BoardError("%s: boards already have a module of this name: rename yours" % file)
    modules = {f.stem: compiled(f, f.name) for f in files}
    trees = {file.stem: ast.parse(file.read_bytes()) for file in files}
    first = [name for name, tree in trees.items() if _has_main(tree)]
    if len(first) != 1:
        what = "no" if not first else "more than one"
        raise BoardError("%s has %s 'async def main(cluster)'" % (path, what))
    for file in files:
        _check_imports(file, trees[file.stem], modules)
    names = sorted(modules, key=lambda name: (name != first[0], name))
    app = pack(first[0] + ".py", {name: modules[name] for name in names})
    check_app_size(app.name, len(app.bundle))
    if not is_source:
        return app
    sources = {file.stem: file.read_bytes() for file in files}
    app = pack(app.name, {name: sources[name] for name in names})
    size = len(app.bundle)
    if size > SOURCE_MAX:
        text = "%s: it has %.1f KB, and simulated nodes accept %d KB: make it smaller"
        raise BoardError(text % (app.name, size / 1024, SOURCE_MAX // 1024))
    return app


def pack(name: str, modules: dict[str, bytes]) -> PackedApp:
    """Bundle `modules`, given as {module name: .mpy data}.

    Raises:
        BoardError: There are too many modules for the header to fit in one chunk.
    """
    head = " ".join("%s %d" % (module, len(data)) for module, data in modules.items())
    bundle = head.encode() + b"\n" + b"".join(modules.values())
    if len(head) >= APP_CHUNK_MAX:
        raise BoardError("%s: it has too many files: merge some of them" % name)
    return PackedApp(name, bundle, number_of(hashlib.sha256(bundle).digest()))


def unpack(app: PackedApp) -> dict[str, bytes]:
    """Return the modules that were passed to `pack`."""
    bundle = io.BytesIO(app.bundle)
    head = bundle.readline().decode().split()
    return {name: bundle.read(int(size)) for name, size in zip(head[::2], head[1::2], strict=True)}


def push(link: Link, app: PackedApp, nodes: list[int]) -> list[int]:
    """Send `app` to `nodes` without activating it.

    Returns:
        The ids of the nodes that now have the app.

    Raises:
        BoardError: The push timed out, or did not reach a majority.
    """
    pushed = Push(link.client, app.number, app.bundle, nodes)
    if not link.run(lambda: pushed.step(link.now_ms()), PUSH_S):
        text = "the nodes did not receive the app within %d s; nothing has changed: try again"
        raise BoardError(text % PUSH_S)
    if pushed.problem:
        raise BoardError("nothing has changed: " + pushed.problem)
    return pushed.holds


def _has_main(tree):
    return any(isinstance(node, ast.AsyncFunctionDef) and node.name == "main" for node in tree.body)


def _check_imports(file, tree, modules):
    """Raise BoardError if an import outside a `try` names a module that boards lack."""
    may_fail = {
        part for node in ast.walk(tree) if isinstance(node, ast.Try) for part in ast.walk(node)
    }
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            names = [alias.name for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            names = [node.module or "."]
        else:
            continue
        for name in names:
            if node not in may_fail and not _is_importable(name, modules):
                text = (
                    "%s, line %d: boards have no module %s: if it is yours, push a folder with both"
                )
                raise BoardError(text % (file, node.lineno, name))


def _is_importable(name, modules):
    top = name.split(".")[0]
    if top == "raftnow":
        path = "/" + name.replace(".", "/")
        return not {path + ".py", path + "/__init__.py"}.isdisjoint(build.firmware_files())
    return top in modules or top.removeprefix("u") in MODULES.split() or top in MODULES.split()
