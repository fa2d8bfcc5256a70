"""The soak test: clients and random faults on virtual boards, then a final check."""

import select
import time
from contextlib import ExitStack
from pathlib import Path
from random import Random, SystemRandom

from raftnow.firmware.node.admin import MEMBERS
from raftnow.host_ui.client.link import Link, LinkError, clock_ms
from raftnow.host_ui.client.requests import DONE
from raftnow.raft.message import APPEND, COMMITTED, LEASE, LINEARIZABLE, STALE, VOTER
from raftnow.tools.build import DATA, ROOT
from raftnow.tools.sim.checks.linearizability import NotLinearizable, check
from rigs.virtual.cluster import VirtualCluster
from rigs.virtual.soak.clients import Notes, SoakClient, now_us
from rigs.virtual.soak.nemesis import Nemesis, schedule

NODES = 5
# The collector accepts four clients: these, and the nemesis.
LINKS = 3
CLIENTS_A_LINK = 3
HISTORY = DATA / "soak" / "history.txt"
SETTLE_S = 60  # for a leader, all voters, a write and equal stores after the last fault
DRAIN_S = 30  # time for pending requests to finish after the last fault
STEP_S = 0.01
# Flash operations take time, so that power cuts can interrupt them. They are faster than on a real
# chip, because a bug that allows two leaders does so only briefly, and writes must fit in that
# time.
FLASH: dict = {"program_us": 200, "erase_us": 4000}
# Short enough that removed and demoted nodes are voters again before the next faults.
SETTINGS = {"promote_ms": 2000}


def run(
    minutes: float,
    seed: int | None = None,
    on_progress=print,
    nodes: int = NODES,
    calm: bool = False,
    history: Path = HISTORY,
    root: Path = ROOT,
) -> dict:
    """Run a soak test.

    Args:
        minutes: The duration.
        seed: The random seed, or None to pick one.
        on_progress: Called with each line of progress.
        nodes: The number of nodes.
        calm: Inject no faults, and fail if the leader changes.
        history: The file to which the operation history is written.
        root: The source tree with the firmware.

    Returns:
        A JSON-serializable report. `ok` is true if the history is linearizable and `wrong`, the
        list of other failures, is empty.

    Raises:
        VirtualBoardError: The cluster could not be started.
        LinkError: The cluster is unreachable, or elected no first leader.
    """
    if seed is None:
        seed = SystemRandom().randrange(1_000_000)
    on_progress("seed %d" % seed)
    history.parent.mkdir(parents=True, exist_ok=True)
    applied_log = history.resolve().with_name("applied.txt")
    applied_log.write_text("")
    options: dict = {"applied_log": str(applied_log), **({} if calm else FLASH)}
    with (
        VirtualCluster("soak", nodes, root=root, seed=seed, settings=SETTINGS, **options) as demo,
        ExitStack() as links,
    ):
        events = [] if calm else schedule(seed, minutes * 60)
        soak = _Soak(demo, events, seed, on_progress, links)
        try:
            soak.run(minutes * 60)
            wrong = soak.settle()
        finally:
            # Save the history even if the run was interrupted.
            soak.notes.load_applied(applied_log)
            history.write_text(str(soak.notes.history))
    changes = len(soak.leaders) - 1
    if calm and changes:
        wrong.append("the leader changed %d times, though there were no faults" % changes)
    writes = soak.notes.history.writes
    operations = len(writes) + len(soak.notes.history.reads)
    for line in [*wrong, "checking %d operations" % operations]:
        on_progress(line)
    try:
        check(soak.notes.history)
        is_linearizable = True
    except NotLinearizable as error:
        on_progress(f"not linearizable: {error}")
        is_linearizable = False
    return {
        "ok": is_linearizable and not wrong,
        "linearizable": is_linearizable,
        "operations": operations,
        "minutes": minutes,
        "seed": seed,
        "changes_committed": sum(write.code == COMMITTED for write in writes),
        "wrong": wrong,
        "leader_changes": changes,
        "faults": dict(sorted(soak.nemesis.done.items())),
        "history": str(history),
    }


class _Soak:
    def __init__(self, demo, events, seed, on_progress, links):
        self.notes = Notes()
        self.leaders = {}  # term -> nodes that sent Append in that term
        self._nodes = demo.cluster.nodes
        self._voters = len(demo.cluster.first_voters)
        self._open = lambda: links.enter_context(Link.to(demo.cluster, self._on_frame))
        self._watch = self._open()
        self._watch.wait_leader(SETTLE_S)
        rng = Random("%d/nemesis" % seed)
        self.nemesis = Nemesis(demo, self._watch, events, rng, on_progress)
        self._links = [self._open() for _ in range(LINKS)]
        self._clients = []
        for number, link in enumerate(self._links * CLIENTS_A_LINK, 1):
            rng = Random("%d/%d" % (seed, number))
            self._clients.append(
                SoakClient("client%d" % number, link, self._nodes, rng, self.notes)
            )

    def run(self, seconds):
        """Inject faults and send requests for `seconds`, then drain the pending requests."""
        begin_s = time.monotonic()
        while (next_s := self.nemesis.next_s) is not None:
            self._step_until(begin_s + next_s)
            if self.nemesis.is_healed:
                self._count_series()
                begin_s = time.monotonic() - next_s
            self.nemesis.step()
        self._step_until(begin_s + seconds)
        self.nemesis.heal()
        before = [(client, client.commits) for client in self._clients]
        end_s = time.monotonic() + SETTLE_S
        self._step_until(end_s, lambda: all(client.commits > count for client, count in before))
        for client in self._clients:
            client.is_active = False
        self._step_until(time.monotonic() + DRAIN_S, lambda: all(c.idle for c in self._clients))
        for client in self._clients:
            client.end()
        for link in [self._watch, *self._links]:
            link.close()

    def _count_series(self):
        """Commit a write that nothing overwrites, so that every later read shows if it is lost."""
        end_s = time.monotonic() + SETTLE_S
        while time.monotonic() < end_s:
            called_us = now_us()
            command = self._watch.client.ask("add", None, "series", (1,), clock_ms())
            while not command.finished:
                self._step()
            self.notes.changed("nemesis", called_us, command)
            if command.state == DONE:
                return

    def _step_until(self, end_s, is_over=lambda: False):
        while time.monotonic() < end_s and not is_over():
            self._step()

    def _step(self):
        links = [self._watch, *self._links]
        select.select(links, [], [], STEP_S)
        for link in links:
            link.poll()
            link.client.finished()
        for client in self._clients:
            client.step()

    def _on_frame(self, received):
        message = received.message
        if message is not None and message.type == APPEND and not received.ours:
            self.leaders.setdefault(message.term, set()).add(message.src)

    def settle(self):
        """Check that the healed cluster recovers, and return a message for each failure.

        All voters must be back, a write must commit, and all stores must be equal.
        """
        wrong = [
            "nodes %s all led in term %d" % (sorted(leaders), term)
            for term, leaders in self.leaders.items()
            if len(leaders) > 1
        ]
        # A new link has no state from before the cluster was healed.
        self._watch = self._open()
        end_s = time.monotonic() + SETTLE_S
        for demand, failure in (
            (self._all_vote, "not all nodes vote again"),
            (self._write, "no write is committed"),
            (self._equal, "the nodes have different stores"),
        ):
            try:
                while not demand():
                    if time.monotonic() > end_s:
                        raise LinkError(failure)
            except LinkError as error:
                wrong.append("%d s after the last fault: %s" % (SETTLE_S, error))
                break
        resets = self.nemesis.resets()
        if resets:
            text = "nodes have crashed and restarted %d times: read crash.log and console.log"
            wrong.append(text % resets)
        return wrong

    def _all_vote(self):
        reading = self._watch.read(self._watch.wait_leader(SETTLE_S), 5, part=MEMBERS)
        voters = sum(role == VOTER for _, _, role, _ in reading.values or ())
        return voters == self._voters

    def _write(self):
        called_us = now_us()
        value = self.notes.new_value()
        command = self._watch.set(None, 0, value, 15)
        self.notes.changed("final", called_us, command)
        return command.state == DONE

    def _equal(self):
        """Return whether the reads of every level through every node all agree."""
        stores = []
        for node in self._nodes:
            for level in (LINEARIZABLE, LEASE, STALE):
                called_us = now_us()
                reading = self._watch.read(node, 5, level)
                self.notes.read("final", called_us, reading)
                stores.append(reading.values)
        return None not in stores and all(values == stores[0] for values in stores)
