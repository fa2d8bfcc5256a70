"""Faults that you can cause, in the same words for the window, the command line and schedules.

    mute 3 for 10 s            deafen 3 30%            cut 1 to 3
    partition 1 2 / 3 4 5      pause 3 2000 ms         reboot 3
    step-down 3                time-out 3 4            transfer 3
    add 3      remove 3        kill 3      start 3     heal

Scenarios of the simulator write -> and | instead of `to` and `/`. `kill` and `start` only work on
simulated nodes. All others work on real boards, too: a node causes the fault itself
(firmware/faults.py), and ends it when its time is over.
"""

import re
from contextlib import suppress
from dataclasses import dataclass
from math import inf

from raftnow.firmware.admin import ADMIN_PROMOTE, ADMIN_REMOVE, ADMIN_TRANSFER
from raftnow.firmware.faults import (
    DEAFEN,
    HEAL,
    LASTS_MAX_S,
    MUTE,
    PAUSE,
    REBOOT,
    STEP_DOWN,
    TIME_OUT,
)
from raftnow.raft.message import FIRST_CLIENT_ID

LASTS_S = 60
PAUSE_MS = 2000
PAUSE_MAX_MS = 10_000  # after longer, the node's watchdog would restart it
# Kind: (what happens, the fault that a node causes; None: the leader or the power switch does it)
KINDS = {
    "mute": ("nobody hears the node", MUTE),
    "deafen": ("the node hears nobody", DEAFEN),
    "cut": ("what the first node sends does not reach the second", DEAFEN),
    "partition": ("nodes hear only the nodes of their own group", DEAFEN),
    "pause": ("the node stops working for this time", PAUSE),
    "reboot": ("the board restarts", REBOOT),
    "step-down": ("the leader steps down", STEP_DOWN),
    "time-out": ("the node's election timer runs out", TIME_OUT),
    "heal": ("all faults end", HEAL),
    "transfer": ("the node becomes the leader", None),
    "add": ("the node becomes a voter", None),
    "remove": ("the node is removed from the members", None),
    "kill": ("a simulated node loses its power", None),
    "start": ("a simulated node gets its power back", None),
}
# The fault that a node causes: its kind.
FAULT_TEXTS = {what: kind for kind, (_, what) in reversed(KINDS.items()) if what is not None}
ADMIN_OPERATIONS = {"transfer": ADMIN_TRANSFER, "add": ADMIN_PROMOTE, "remove": ADMIN_REMOVE}
POWER = ("kill", "start")
LASTING = ("mute", "deafen", "cut", "partition")
TIMED = ("pause", "time-out")  # these take milliseconds
_TOKEN = re.compile(
    r"\s*(?:(->|to\b|\||/)|for\s+(\d{1,9})\s*s?\b|(\d{1,9})\s*(%|ms\b)|(\d{1,9})(?=\s|$|\||-|/))"
)


class FaultError(ValueError):
    """This fault is not possible; the text says what is."""


@dataclass(frozen=True, slots=True)
class Fault:
    """`kind`: one of KINDS. `groups` of nodes: one; two for cut, two or more for partition.

    `amount`: percent of the frames that are lost, or ms. `lasts_s`: it ends after so many seconds;
    None: after LASTS_S, but a node that was killed stays off. Raises FaultError.
    """

    kind: str
    groups: tuple = ()
    amount: int = 0
    lasts_s: int | None = None

    def __post_init__(self):
        if self.lasts_s is None and self.kind in LASTING:
            object.__setattr__(self, "lasts_s", LASTS_S)
        wrong = self._wrong()
        if wrong:
            raise FaultError("%s: %s" % (self.kind, wrong))

    def _wrong(self):
        if self.kind not in KINDS:
            return "there is no such fault, only %s" % ", ".join(KINDS)
        nodes = self.nodes
        for node in nodes:
            if not 0 < node < FIRST_CLIENT_ID:
                what = "there is no node %d, only 1 to %d; a time has a unit, like 500 ms"
                return what % (node, FIRST_CLIENT_ID - 1)
        if len(set(nodes)) != len(nodes):
            return "name each node only once"
        wanted = {"cut": 2, "heal": len(self.groups), "partition": max(2, len(self.groups))}
        if len(self.groups) != wanted.get(self.kind, 1) or not all(self.groups):
            return {
                "cut": "say which way, like: cut 1 to 3",
                "partition": "say who hears whom, like: partition 1 2 / 3 4 5",
            }.get(self.kind, "say which node")
        if self.kind in LASTING and not 0 <= self.amount <= 100:
            return "choose 0 to 100 % of the frames"
        if self.kind == "pause" and not 0 < self.amount <= PAUSE_MAX_MS:
            return "choose 1 to %d ms" % PAUSE_MAX_MS
        if self.kind == "time-out" and not 0 <= self.amount <= 0xFFFF:
            return "choose 0 to %d ms" % 0xFFFF
        if self.lasts_s is None:
            return None
        if self.kind not in (*LASTING, "kill"):
            return "it has no duration: leave out the time"
        if not 0 < self.lasts_s <= LASTS_MAX_S:
            return "choose 1 to %d seconds" % LASTS_MAX_S
        return None

    @property
    def nodes(self):
        return tuple(node for group in self.groups for node in group)

    @property
    def lasts_ms(self) -> float:
        """How long it lasts; inf: until somebody ends it."""
        return inf if self.lasts_s is None else 1000 * self.lasts_s

    def ends(self, other: "Fault") -> bool:
        """True if `other` ends when this fault begins."""
        if self.kind == "partition":
            return other.kind == "partition"
        is_about_all = not self.nodes or set(other.nodes) <= set(self.nodes)
        enders = ("start",) if other.kind == "kill" else ("heal", "reboot")
        return self.kind in enders and is_about_all

    def __str__(self):
        between = " to " if self.kind == "cut" else " / "
        words = [self.kind, between.join(" ".join(map(str, group)) for group in self.groups)]
        if self.kind in LASTING and self.amount != 100:
            words.append("%d%%" % self.amount)
        elif self.kind in TIMED and self.amount:
            words.append("%d ms" % self.amount)
        if self.lasts_s != (LASTS_S if self.kind in LASTING else None):
            words.append("for %d s" % self.lasts_s)
        return " ".join(word for word in words if word)


def parse(text):
    """The Fault that `text` names. Raises FaultError."""
    kind, _, rest = text.strip().partition(" ")
    groups, amount, lasts_s = [[]], None, None
    at = 0
    rest = rest.rstrip()
    while at < len(rest):
        found = _TOKEN.match(rest, at)
        if found is None:
            raise FaultError("%s: cannot read '%s'" % (kind, rest[at:].strip()))
        between, lasts, number, unit, node = found.groups()
        if between:
            groups.append([])
        elif lasts and kind == "pause":
            amount = 1000 * int(lasts)
        elif lasts:
            lasts_s = int(lasts)
        elif number:
            if kind not in (LASTING if unit == "%" else TIMED):
                raise FaultError("%s: leave out '%s %s'" % (kind, number, unit))
            amount = int(number)
        else:
            groups[-1].append(int(node))
        at = found.end()
    if amount is None:
        amount = 100 if kind in LASTING else PAUSE_MS if kind == "pause" else 0
    groups = tuple(map(tuple, groups)) if groups != [[]] else ()
    return Fault(kind, groups, amount, lasts_s)


def examples(node, others):
    """Yield a Fault of each kind, done to node `node`; `others`: ids of the rest of the nodes."""
    others_of = {"cut": others[:1], "partition": others}
    for kind in KINDS:
        words = [kind] if kind == "heal" else [kind, node]
        if kind in others_of:
            words += ["/", *others_of[kind]]
        with suppress(FaultError):  # there is only one node
            yield parse(" ".join(map(str, words)))


class FaultInjector:
    """Causes faults in the cluster of `client` (host_ui.client.client.Client). `power` switches
    nodes off and on: it has kill(node), kill(node, seconds) and start(node). None: it cannot."""

    def __init__(self, client, power=None):
        self.client = client
        self._power = power

    def do(self, fault, now_ms):
        """Begin `fault`; return the Commands that are under way. Raises FaultError."""
        kind = fault.kind
        if kind in POWER:
            if not self._power:
                raise FaultError(
                    "%s works on simulated nodes only: pull the plug of a real one" % kind
                )
            lasts = () if fault.lasts_s is None else (fault.lasts_s,)
            for node in fault.nodes:
                getattr(self._power, kind)(node, *lasts)
            return []
        if kind in ADMIN_OPERATIONS:
            if self.client.leader is None:
                raise FaultError("%s: this needs a leader, and none is heard" % kind)
            leader = self.client.leader[1]
            return [
                self.client.admin_request(leader, ADMIN_OPERATIONS[kind], b, now_ms)
                for b in fault.nodes
            ]
        lasts_s = fault.lasts_s or LASTS_S  # the frame has this field for every fault
        return [
            self.client.fault(
                node_id, KINDS[kind][1], now_ms, fault.amount, lasts_s, others, str(fault)
            )
            for node_id, others in self._targets(fault)
        ]

    def _targets(self, fault):
        """[(node that causes the fault, the nodes that it no longer hears)]."""
        everybody = sorted(self.client.nodes)
        if fault.kind == "cut":
            return [(node, fault.groups[0]) for node in fault.groups[1]]
        if fault.kind == "partition":
            # A named node that is silent now may come back while the partition lasts.
            known = sorted({*everybody, *fault.nodes})
            apart = [tuple(b for b in known if b not in group) for group in fault.groups]
            return [
                (node, others)
                for group, others in zip(fault.groups, apart, strict=True)
                for node in group
                if others
            ]
        if fault.kind == "heal" and not fault.nodes:
            return [(node, ()) for node in everybody]
        return [(node, ()) for node in fault.nodes]
