"""Sends changed modules of the firmware to all nodes by radio: `raftnow update --radio`. On the
nodes, firmware.apps.patches loads them."""

from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from raftnow.firmware.admin import ADMIN_PATCH, ADMIN_RESTART, FIRMWARE
from raftnow.firmware.apps import patches
from raftnow.host_ui.client.link import Link
from raftnow.host_ui.client.requests import STATE_REJECTED
from raftnow.raft.message import STALE
from raftnow.tools import build
from raftnow.tools.boards import BoardError
from raftnow.tools.boards.apps import PackedApp, pack, push
from raftnow.tools.boards.source import check_size
from raftnow.tools.boards.update import rolling

# A patch may use 15 KB of heap. Our modules need 1.1 times their size there on average, and at most
# 1.5 times if they have more than 1 KB.
SIZE_MAX = 10 * 1024
ANSWER_S = 10
_HASH_SIZE = 4
_INSTEAD = "plug the boards in, and run 'raftnow update --all'"
_CABLE = "%s: " + _INSTEAD


class Firmware(NamedTuple):
    """Of a node: number of the `patch` that is in place, `hashes` of the sources of the rest."""

    patch: int
    hashes: bytes


def update(link: Link, on_progress: Callable[[str], None], root: Path = build.ROOT) -> None:
    """Make all nodes run the sources in `root`. `on_progress(text)` is called at each step. Raises
    BoardError if that needs USB, or if a node does not come back with the patch."""
    nodes = {node: found for node in link.present() if (found := read_firmware(link, node))}
    hashes = {firmware.hashes for firmware in nodes.values()}
    if len(hashes) != 1:
        raise BoardError(_CABLE % "not all boards have the same firmware")
    patch = make(hashes.pop(), root)
    waiting = [node for node, firmware in nodes.items() if firmware.patch != patch.number]
    if not waiting:
        on_progress("all nodes that answer have this firmware")
    elif patch.number:
        on_progress("%s: %.1f KB for %d nodes" % (patch.name, len(patch.bundle) / 1024, len(nodes)))
    else:
        on_progress("back to the firmware that came by cable")
    if patch.number:
        push(link, patch, list(nodes))
    # Also if no node needs it: a user may have requested another patch, and then pressed Ctrl-C.
    link.admin_request(ADMIN_PATCH, patch.number, ANSWER_S)
    leader = link.wait_leader(ANSWER_S)
    for node in sorted(waiting, key=lambda node: node == leader):
        try:
            rolling(link, [_RadioTarget(link, node, patch.number)], on_progress)
            if read_firmware(link, node) != (patch.number, nodes[node].hashes):
                text = "node %d fails with this, and runs without it: 'raftnow logs' says why"
                raise BoardError(text % node)
        except BoardError:
            # the other nodes do not get it
            link.admin_request(ADMIN_PATCH, nodes[node].patch, ANSWER_S)
            raise


def read_firmware(link: Link, node: int) -> Firmware | None:
    """The Firmware of node `node`; None if it does not answer."""
    told = link.read(node, ANSWER_S, STALE, FIRMWARE).values_as(bytes)
    return (
        Firmware(int.from_bytes(told[:_HASH_SIZE], "little"), told[_HASH_SIZE:]) if told else None
    )


def make(hashes: bytes, root: Path = build.ROOT) -> PackedApp:
    """What nodes whose firmware has these `hashes` lack of the sources in `root`; its number is 0
    if they lack nothing. Raises BoardError if that takes a cable."""
    known = {hashes[at : at + _HASH_SIZE] for at in range(0, len(hashes), _HASH_SIZE)}
    changed = [
        path[1:].removeprefix("raftnow/")
        for path, one in build.source_hashes(root).items()
        if one not in known
    ]
    if not changed:
        return PackedApp("", b"", 0)
    modules = {patches.firmware_name(hashes): b""}
    needed = needed_at_start(root)
    for path in changed:
        if path in needed or not path.startswith(("firmware/", "raft/")):
            raise BoardError(_CABLE % ("%s cannot be changed by radio" % path))
        try:
            source = (root / path).read_bytes()
            modules[path.removesuffix(".py")] = build.compiled("raftnow/" + path, source)
        except ValueError as error:
            raise BoardError("%s cannot be compiled: %s" % (path, error))
    try:
        patch = pack(", ".join(changed), modules)
    except BoardError as error:
        raise BoardError(_CABLE % error)
    check_size(patch.name, len(patch.bundle), SIZE_MAX, _INSTEAD)
    return patch


def needed_at_start(root: Path) -> set[str]:
    """The source files that boards load before a patch."""
    needed = set()
    pending = ["boot.py"]
    while pending:
        file = pending.pop()
        if file in needed or not (root / file).is_file():
            continue
        needed.add(file)
        for name in build.runtime_imports((root / file).read_text(encoding="utf-8")):
            package, *parts = name.split(".")
            while package == "raftnow" and parts:  # the module, and the packages that contain it
                pending += ["/".join(parts) + ".py", "/".join(parts) + "/__init__.py"]
                parts.pop()
    return needed


class _RadioTarget:
    """A node for tools.boards.update.rolling."""

    def __init__(self, link, node, number):
        self.node = node
        self._link = link
        self._number = number

    def install(self):
        client = self._link.client
        command = client.admin_request(self.node, ADMIN_RESTART, self._number, self._link.now_ms())
        self._link.run(lambda: command.finished, ANSWER_S)
        if command.state == STATE_REJECTED:
            raise BoardError(command.text)
        return self.node
