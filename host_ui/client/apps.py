"""Sends an app to all nodes by radio; for the nodes' side, see firmware/apps."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from struct import calcsize, unpack_from
from typing import TYPE_CHECKING

from raftnow.firmware.admin import APP_STATUS
from raftnow.firmware.apps.app_files import FREE_IN_APP_CHUNK, count_chunks
from raftnow.firmware.apps.current import HEAD
from raftnow.firmware.apps.deploy import SPARE_KB
from raftnow.firmware.radio.airtime import FAR, airtime_us
from raftnow.host_ui.client.requests import Reading
from raftnow.raft.message import STALE

if TYPE_CHECKING:
    from raftnow.host_ui.client.client import Client

AIRTIME_SHARE = 0.1
ASK_EVERY = 4  # chunks, before one node is asked how much it has
STEP_MS = 500  # how long to wait while another client sends an app
ROUNDS_MAX = 200  # how often missing chunks are sent again: a bad radio needs far fewer
TRIES = 3  # to get an answer from a majority: the radio may be busy for a while


def node_names(nodes: Iterable[int], count: int) -> str:
    """These nodes in words: "all nodes" if there are `count` of them."""
    names = [str(node) for node in sorted(nodes)]
    if len(names) == 1:
        return "node " + names[0]
    return "all nodes" if len(names) == count else "nodes " + ", ".join(names)


def complaint_texts(complaints: Mapping[int, str | None]) -> list[str]:
    """`complaints` of nodes about their app, as sentences: one for all nodes with the same
    complaint."""
    nodes: dict[str, list[int]] = {}
    for node, complaint in complaints.items():
        if complaint:
            nodes.setdefault(complaint, []).append(node)
    return ["%s: %s" % (node_names(nodes[text], len(complaints)), text) for text in nodes]


@dataclass(slots=True, frozen=True)
class AppStatus:
    """What a node says about its apps. Each app has a number; 0: no app."""

    runs: int
    shall_run: int  # the app of the cluster, as far as this node knows
    before: int  # the one before `shall_run`, to go back to; the same number if there is none
    coming: int  # the app that was last sent to the node
    missing: frozenset[int]  # offsets of the chunks of `coming` that the node still needs
    free_kb: int  # free flash if an app did not fit, else 0
    since_s: int
    name: str  # the file that runs; empty: none
    error: str = ""  # what is wrong with the app that runs; empty: nothing
    failed: str = ""  # why a newer app failed, after which the nodes went back to this one

    @property
    def complaint(self) -> str:
        """A problem that the user should know; empty: there is none."""
        if not self.failed:
            return self.error
        text = "the new app failed (%s), so the nodes went back to %s"
        text %= (self.failed, self.name or "none")
        return "%s, which fails too (%s)" % (text, self.error) if self.error else text

    def share(self, size: int) -> float | None:
        """How much of the next app, of `size` bytes, has arrived, 0 to 1; None: all of it."""
        missing = sum(offset < size for offset in self.missing)
        return 1 - missing / count_chunks(size) if missing else None

    @classmethod
    def read(cls, data: bytes) -> AppStatus:
        """Decode the answer of a node. Raises ValueError."""
        size = calcsize(HEAD)
        if len(data) < size:
            raise ValueError("too short for what a node says about its apps")
        runs, shall_run, before, coming, since_s, free_kb, length = unpack_from(HEAD, data)
        bits = int.from_bytes(data[size : size + length], "little")
        missing = frozenset(
            FREE_IN_APP_CHUNK * n for n in range(bits.bit_length()) if bits >> n & 1
        )
        module, _, errors = data[size + length :].decode(errors="replace").partition("\n")
        error, _, failed = errors.partition("\n")
        name = module and module + ".py"
        return cls(runs, shall_run, before, coming, missing, free_kb, since_s, name, error, failed)


class Push:
    """Sends `bundle`, the app `number`, to `nodes` (their ids). Call `step` until it returns
    True. Then `problem` is a sentence if it failed; else `holds` are the nodes that have the
    app. `silent`: those that do not answer."""

    def __init__(self, client: Client, number: int, bundle: bytes, nodes: list[int]):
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
        """Do what is due; True if all is done."""
        if self._missing:
            if now_ms >= self._due_ms:
                offset = self._missing.pop(0)
                length = self._client.send_app_chunk(self._number, self._bundle, offset, now_ms)
                self._due_ms = now_ms + airtime_us(length, FAR) / 1000 / AIRTIME_SHARE
                turn, rest = divmod(len(self._missing), ASK_EVERY)
                if not rest:  # its answer shows how far it is, also in other windows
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
        """See which chunks the nodes miss; True if all is done."""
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
                    self._count -= 1  # a client in the place of a node runs no apps
                continue
            # The first chunk says which app comes. The node may have the other chunks already.
            missing = running.missing if running.coming == self._number else {0}
            has_turn = has_turn or running.coming == self._number
            wanted |= missing
            if not missing:
                self.holds.append(node)
            elif (
                self._rounds and running.coming != self._number and 0 < running.free_kb < needed_kb
            ):
                text = "node %d has only %d KB free: delete files there ('mpremote fs rm')"
                self.problem = text % (node, running.free_kb)
            elif self._rounds == ROUNDS_MAX:
                self.problem = "node %d did not receive all of it: is it in range?" % node
        self._readings = []
        if not wanted and self.silent and 2 * len(self.holds) <= self._count:
            return self._try_again()
        self._missing = sorted(offset for offset in wanted if offset < len(self._bundle))
        self._rounds += 1
        if not has_turn:
            self._due_ms = now_ms + STEP_MS
        return not self._missing

    def _try_again(self):
        """Ask the silent nodes again: they may have missed the question. True: give up."""
        if self._tries == TRIES:
            text = "only %d of %d nodes have the app, and %s do not answer: are they on?"
            missing = node_names(self.silent, 0)
            self.problem = text % (len(self.holds), self._count, missing)
            return True
        self._tries += 1
        self._nodes += self.silent
        self.silent = []
        return False
