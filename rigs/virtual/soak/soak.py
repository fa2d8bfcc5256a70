"""The soak test: clients and random faults on virtual boards, then a final check."""

import select
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from random import Random, SystemRandom

from raftnow.firmware.node.admin import MEMBERS
from raftnow.host_ui.client.connection.link import Link, LinkError, clock_ms
from raftnow.host_ui.client.protocol.client import ReceivedFrame
from raftnow.host_ui.client.protocol.requests import DONE
from raftnow.raft.message import APPEND, COMMITTED, LEASE, LINEARIZABLE, STALE, VOTER
from raftnow.tools.build import DATA, ROOT
from raftnow.tools.sim.checks.linearizability import NotLinearizable, check
from rigs.virtual.cluster import VirtualCluster
from rigs.virtual.soak.clients import Notes, SoakClient, now_us
from rigs.virtual.soak.nemesis import Nemesis, schedule

NODES = 5
# The collector accepts four links, and the nemesis needs one of them.
LINKS = 3
CLIENTS_A_LINK = 3
HISTORY = DATA / "soak" / "history.txt"
# After the last fault, the cluster has this long to recover: see `_Soak.settle`.
SETTLE_S = 60
# After the last fault, pending requests get this long to finish.
DRAIN_S = 30
STEP_S = 0.01
# Flash operations must take some time, or no power cut could interrupt one. But they are faster
# here than on a real chip. A bug may allow two leaders for just a moment, and a write must finish
# within that moment to expose the bug.
FLASH: dict = {"program_us": 200, "erase_us": 4000}
# `promote_ms` is so short that removed and demoted nodes are voters again before the next faults.
SETTINGS = {"promote_ms": 2000}


def run(
    minutes: float,
    seed: int | None = None,
    on_progress: Callable[[str], object] = print,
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
    on_progress(f"seed {seed}")
    history.parent.mkdir(parents=True, exist_ok=True)
    applied_log = history.resolve().with_name("applied.txt")
    applied_log.write_text("")
    options: dict = {"applied_log": str(applied_log)}
    if not calm:
        options |= FLASH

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

    # `soak.leaders` has one item for each term that had a leader. The first election does not count
    # as a change of leader.
    changes = len(soak.leaders) - 1
    if calm and changes:
        wrong.append(f"the leader changed {changes} times, though there were no faults")
    writes = soak.notes.history.writes
    operations = len(writes) + len(soak.notes.history.reads)
    for line in [*wrong, f"checking {operations} operations"]:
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
        "changes_committed": len([write for write in writes if write.code == COMMITTED]),
        "wrong": wrong,
        "leader_changes": changes,
        "faults": dict(sorted(soak.nemesis.done.items())),
        "history": str(history),
    }


class _Soak:
    """The clients and the nemesis of one soak test. `links` closes the links that it opens."""

    def __init__(
        self,
        demo: VirtualCluster,
        events: list[tuple[float, str]],
        seed: int,
        on_progress: Callable[[str], object],
        links: ExitStack,
    ) -> None:
        self.notes = Notes()
        # This maps each term to the nodes that sent Append in that term.
        self.leaders = {}
        self._nodes = demo.cluster.nodes
        self._voters = len(demo.cluster.first_voters)
        self._open_link = lambda: links.enter_context(Link.to(demo.cluster, self._on_frame))
        self._control_link = self._open_link()
        self._control_link.wait_leader(SETTLE_S)
        rng = Random(f"{seed}/nemesis")
        self.nemesis = Nemesis(demo, self._control_link, events, rng, on_progress)
        self._links = [self._open_link() for _ in range(LINKS)]
        self._clients = []
        for number, link in enumerate(self._links * CLIENTS_A_LINK, 1):
            rng = Random(f"{seed}/{number}")
            self._clients.append(SoakClient(f"client{number}", link, self._nodes, rng, self.notes))

    def run(self, seconds: float) -> None:
        """Inject faults and send requests for `seconds`, then drain the pending requests."""
        begin_s = time.monotonic()
        while (next_s := self.nemesis.next_s) is not None:
            self._step_until(begin_s + next_s)
            if self.nemesis.is_healed:
                # The next event begins a new series of faults.
                self._commit_marker()
                # Delay the rest of the schedule by the duration of this write.
                begin_s = time.monotonic() - next_s
            self.nemesis.step()
        self._step_until(begin_s + seconds)

        self.nemesis.heal()
        # Continue until each client has committed a write in the healed cluster.
        before = [(client, client.commits) for client in self._clients]
        end_s = time.monotonic() + SETTLE_S
        self._step_until(end_s, lambda: all(client.commits > count for client, count in before))

        # Send no new requests, and let the pending ones finish.
        for client in self._clients:
            client.is_active = False
        self._step_until(time.monotonic() + DRAIN_S, lambda: all(c.is_idle for c in self._clients))
        for client in self._clients:
            client.end()
        for link in [self._control_link, *self._links]:
            link.close()

    def _commit_marker(self) -> None:
        """Increment the key "series" before a series of faults begins.

        No client overwrites this key, so any later read reveals a lost increment.
        """
        end_s = time.monotonic() + SETTLE_S
        while time.monotonic() < end_s:
            called_us = now_us()
            command = self._control_link.client.ask("add", None, "series", (1,), clock_ms())
            while not command.finished:
                self._step()
            self.notes.record_write("nemesis", called_us, command)
            if command.state == DONE:
                return

    def _step_until(self, end_s: float, is_over: Callable[[], bool] = lambda: False) -> None:
        while time.monotonic() < end_s and not is_over():
            self._step()

    def _step(self) -> None:
        """Wait briefly for frames, process them, and let each client act."""
        links = [self._control_link, *self._links]
        select.select(links, [], [], STEP_S)
        for link in links:
            link.poll()
            # Empty the list of finished requests, because each client watches its own request.
            link.client.finished()
        for client in self._clients:
            client.step()

    def _on_frame(self, received: ReceivedFrame) -> None:
        """Record the sender of each Append as a leader of that term."""
        message = received.message
        if message is not None and message.type == APPEND and not received.ours:
            self.leaders.setdefault(message.term, set()).add(message.src)

    def settle(self) -> list[str]:
        """Check that the healed cluster recovers, and return a message for each failure.

        All voters must be back, a write must commit, and all stores must be equal. It is also a
        failure if, during the run, a term had two leaders or a node crashed.
        """
        failures = [
            f"nodes {sorted(leaders)} all led in term {term}"
            for term, leaders in self.leaders.items()
            if len(leaders) > 1
        ]

        # Use a new link, so that nothing seen before the healing affects the checks.
        self._control_link = self._open_link()
        end_s = time.monotonic() + SETTLE_S
        for condition, failure in (
            (self._are_voters_back, "not all nodes vote again"),
            (self._try_write, "no write is committed"),
            (self._are_stores_equal, "the nodes have different stores"),
        ):
            try:
                while not condition():
                    if time.monotonic() > end_s:
                        raise LinkError(failure)
            except LinkError as error:
                failures.append(f"{SETTLE_S} s after the last fault: {error}")
                break

        resets = self.nemesis.resets()
        if resets:
            failures.append(
                f"nodes have crashed and restarted {resets} times: read crash.log and console.log"
            )
        return failures

    def _are_voters_back(self) -> bool:
        leader = self._control_link.wait_leader(SETTLE_S)
        reading = self._control_link.read(leader, timeout_s=5, part=MEMBERS)
        roles = [role for _, _, role, _ in reading.values_as(tuple) or ()]
        return roles.count(VOTER) == self._voters

    def _try_write(self) -> bool:
        called_us = now_us()
        value = self.notes.new_value()
        command = self._control_link.set(node=None, key=0, value=value, timeout_s=15)
        self.notes.record_write("final", called_us, command)
        return command.state == DONE

    def _are_stores_equal(self) -> bool:
        """Read the store from every node at every consistency level. Return True if all agree."""
        stores = []
        for node in self._nodes:
            for level in (LINEARIZABLE, LEASE, STALE):
                called_us = now_us()
                reading = self._control_link.read(node, timeout_s=5, level=level)
                self.notes.record_read("final", called_us, reading)
                stores.append(reading.values)
        all_have_answered = None not in stores
        return all_have_answered and all(values == stores[0] for values in stores)
