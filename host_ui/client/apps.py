"""Deployment of an app to all nodes by radio. The receiving side is firmware.services.deploy."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from struct import calcsize, unpack_from
from typing import TYPE_CHECKING

from raftnow.firmware.config.values import FAR
from raftnow.firmware.frame_types import APP_CHUNK_MAX
from raftnow.firmware.node.admin import APP_STATUS
from raftnow.firmware.node.airtime import airtime_us
from raftnow.firmware.services.apps import HEAD
from raftnow.firmware.services.deploy import SPARE_KB
from raftnow.firmware.storage.app_files import AppFile, AppFileSystem, count_chunks
from raftnow.host_ui.client.printing import node_label
from raftnow.host_ui.client.requests import Reading
from raftnow.raft.message import STALE

if TYPE_CHECKING:
    from raftnow.host_ui.client.client import Client

AIRTIME_SHARE = 0.1
ASK_EVERY = 4  # chunks between two status reads, each from one node
STEP_MS = 500  # back-off while another client is deploying an app
ROUNDS_MAX = 200  # retransmission rounds; even a poor radio link needs far fewer
TRIES = 3  # attempts to reach a majority: the radio may be busy for a while


def node_names(nodes: Iterable[int], count: int, names: Mapping[int, str]) -> str:
    """Name `nodes` for a message: "node 3", "nodes 1, 2", or "all nodes" if there are `count`.

    Those that are in `names`, {node id: name}, are called by their name: "shed, node 3".
    """
    ids = sorted(nodes)
    if len(ids) == count > 1:
        return "all nodes"
    if len(ids) == 1 or any(map(names.get, ids)):
        return ", ".join(node_label(node, names.get(node)) for node in ids)
    return "nodes " + ", ".join(map(str, ids))


def app_error_texts(app_errors: Mapping[int, str | None], names: Mapping[int, str]) -> list[str]:
    """Format the app errors of nodes as lines, grouping the nodes that report the same error."""
    nodes: dict[str, list[int]] = {}
    for node, app_error in app_errors.items():
        if app_error:
            nodes.setdefault(app_error, []).append(node)
    return ["%s: %s" % (node_names(nodes[text], len(app_errors), names), text) for text in nodes]


def read_modules(app: AppFile) -> dict[str, bytes]:
    """Return {name: contents} of the modules in an app's file, the one with `main` first.

    Raises:
        ValueError, IndexError: The file is damaged.
    """
    folder, buffer = AppFileSystem(app), bytearray(app.total)
    return {
        name: bytes(buffer[: folder.open("/%s.mpy" % name, "rb").readinto(buffer)])
        for name in folder.names
    }


@dataclass(slots=True, frozen=True)
class AppStatus:
    """A node's report on its apps. Apps are identified by number; 0 means no app."""

    running_app: int
    desired_app: int  # the cluster's current app, as far as this node knows
    before: int  # the rollback target; equal to `desired_app` if there is none
    incoming_app: int  # the app that was last sent to the node
    missing: frozenset[int]  # offsets of the chunks of `incoming_app` that the node still needs
    free_kb: int  # free flash if an app did not fit, otherwise 0
    since_s: int
    name: str  # file name of the running app; empty if there is none
    error: str = ""  # error of the running app; empty if there is none
    failed: str = ""  # error of a newer app that caused a rollback to this one

    @property
    def app_error(self) -> str:
        """The error to show to the user; empty if there is none."""
        if self.desired_app and not self.running_app and not self.error:
            return "does not run the cluster's app, which it has not received yet"
        if not self.failed:
            return self.error
        text = "the new app failed (%s), so the nodes went back to %s"
        text %= (self.failed, self.name or "none")
        return "%s, which fails too (%s)" % (text, self.error) if self.error else text

    def share(self, size: int) -> float | None:
        """Return the received fraction of an incoming `size`-byte app; None if complete."""
        missing = sum(offset < size for offset in self.missing)
        return 1 - missing / count_chunks(size) if missing else None

    @classmethod
    def read(cls, data: bytes) -> AppStatus:
        """Decode a node's response. Raises ValueError if it is too short."""
        size = calcsize(HEAD)
        if len(data) < size:
            raise ValueError("the app status is too short")
        running_app, desired_app, before, incoming_app, since_s, free_kb, length = unpack_from(
            HEAD, data
        )
        bits = int.from_bytes(data[size : size + length], "little")
        missing = frozenset(APP_CHUNK_MAX * n for n in range(bits.bit_length()) if bits >> n & 1)
        module, _, errors = data[size + length :].decode(errors="replace").partition("\n")
        error, _, failed = errors.partition("\n")
        name = module and module + ".py"
        return cls(
            running_app,
            desired_app,
            before,
            incoming_app,
            missing,
            free_kb,
            since_s,
            name,
            error,
            failed,
        )


class Push:
    """The transfer of an app to a set of nodes. Call `step` until it returns True.

    Args:
        client: The client that sends the chunks.
        number: The number that identifies the app.
        bundle: The app's files, packed.
        nodes: The ids of the target nodes.
        what: What messages call the bundle.

    Attributes:
        holds: The nodes that have the complete app.
        silent: The nodes that do not respond.
        problem: An error message if the transfer failed, otherwise empty.
    """

    def __init__(
        self, client: Client, number: int, bundle: bytes, nodes: list[int], what: str = "the app"
    ):
        self._what = what
        self.holds: list[int] = []
        self.silent: list[int] = []
        self.problem = ""
        self._client = client
        self._number = number
        self._bundle = bundle
        self._nodes = nodes
        self._count = len(nodes)
        self._tries = 1
        self._readings: list[Reading] = []
        self._missing: list[int] = []
        self._rounds = 0
        self._due_ms = 0

    def step(self, now_ms: int) -> bool:
        """Send the next chunk or status read that is due. Return True when the transfer is over."""
        if self._missing:
            if now_ms >= self._due_ms:
                offset = self._missing.pop(0)
                length = self._client.send_app_chunk(self._number, self._bundle, offset, now_ms)
                self._due_ms = now_ms + airtime_us(length, FAR) / 1000 / AIRTIME_SHARE
                turn, rest = divmod(len(self._missing), ASK_EVERY)
                if not rest:  # the response reports progress, also to other viewers
                    node = self._nodes[turn % len(self._nodes)]
                    self._client.read(node, now_ms, STALE, APP_STATUS)
        elif not self._readings:
            self._readings = [
                self._client.read(node, now_ms, STALE, APP_STATUS) for node in self._nodes
            ]
        elif all(reading.finished for reading in self._readings):
            return self._take_answers(now_ms) or bool(self.problem)
        return False

    def _take_answers(self, now_ms):
        """Collect the chunks that the nodes still need. Return True when the transfer is over."""
        needed_kb = len(self._bundle) // 1024 + SPARE_KB
        wanted = set()
        has_turn = not self._rounds
        self.holds = []
        for reading in self._readings:
            node, running = reading.node, reading.values_as(AppStatus)
            if running is None:
                self._nodes.remove(node)
                if reading.reason:
                    self.silent.append(node)
                else:
                    self._count -= 1  # a client that acts as a node runs no apps
                continue
            # The first chunk announces the app. The node may already have the other chunks.
            missing = running.missing if running.incoming_app == self._number else {0}
            has_turn = has_turn or running.incoming_app == self._number
            wanted |= missing
            if not missing:
                self.holds.append(node)
            elif (
                self._rounds
                and running.incoming_app != self._number
                and 0 < running.free_kb < needed_kb
            ):
                text = "%s has only %d KB free: delete files there ('mpremote fs rm')"
                self.problem = text % (self._client.label(node), running.free_kb)
            elif self._rounds == ROUNDS_MAX:
                text = "%s did not receive all of it: is it in range?"
                self.problem = text % self._client.label(node)
        self._readings = []
        if not wanted and self.silent and 2 * len(self.holds) <= self._count:
            return self._try_again()
        self._missing = sorted(offset for offset in wanted if offset < len(self._bundle))
        self._rounds += 1
        if not has_turn:
            self._due_ms = now_ms + STEP_MS
        return not self._missing

    def _try_again(self):
        """Retry the silent nodes, which may have missed the request. Return True to give up."""
        if self._tries == TRIES:
            text = "only %d of %d nodes have %s, and %s do not answer: are they on?"
            missing = node_names(self.silent, 0, self._client.names)
            self.problem = text % (len(self.holds), self._count, self._what, missing)
            return True
        self._tries += 1
        self._nodes += self.silent
        self.silent = []
        return False
