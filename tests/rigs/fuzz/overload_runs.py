"""The fuzz runs in which a large cluster is overloaded, while groups of nodes lose power.

The leader, a majority and all links stay healthy. So only a wrong order of work can keep the
cluster from serving (docs/design/protocol.md, "Priorities"):

    lock retention   See tests/rigs/common/lock_retention.py.
    service          The leader stays. No write or read fails on a node that has caught up, unless
                     the load is in excess of what the leader can serve. Among 20 nodes with
                     readers, the first write after a restart may time out.
    liveness         A node that returns catches up, even with erased flash, whatever the load.
"""

from collections.abc import Callable
from random import Random

from raftnow.firmware.api.lock import default_ttl_ms
from raftnow.firmware.store.encoding import VALUE_MAX_BYTES
from raftnow.firmware.store.kvstore import set_command
from raftnow.firmware.store.results import RESULT_TEXTS
from raftnow.raft.wire.message import BUSY, COMMITTED, INDETERMINATE, id_of
from raftnow.tools.sim.node import SimulatedNode
from raftnow.tools.sim.observer import Proposal, SimulatedRead
from raftnow.tools.sim.workloads.holders import Holder
from raftnow.tools.sim.workloads.liveness import LIVENESS_MS
from raftnow.tools.sim.world import World
from tests.rigs.fuzz.healthy_runs import HealthyRun

SERVICE = "service"

_KINDS = ("writers", "readers", "long_values", "excess", "outages", "wipes")
# The whole cluster has at most this many writing tasks, and as many reading tasks. With long
# values, the limit is half as high.
_TASKS_MAX = 8
_EXCESS_TASKS_MAX = 40
_LONG_KEYS = 30  # enough keys to nearly fill the store, if each value has the maximum length
# The time between two changes of the load lies in this range.
_LOAD_S = (2, 10)
# The (shortest, longest) duration of an outage. The pause between outages has the same range.
_OUTAGE_S = (1, 6)
_CONTENDERS = 3
_CROWD = 20  # Among this many nodes, reads may take the turns of a first write.
_POLL_MS = 50
_RESULT_POLL_MS = 10

_Request = Proposal | SimulatedRead
_Call = Callable[[SimulatedNode], _Request]


class Overload(HealthyRun):
    """The load and the faults of one run. The arguments are those of RandomFaults.

    Raises:
        ValueError: `only` names an unknown kind.
    """

    def __init__(self, world: World, seconds: float, only: str = "") -> None:
        random = Random(f"{world.seed}/overload")
        super().__init__(world, seconds, random)
        # Incremented by `_change_load`. A task ends when it sees the number change.
        self._load_number = 0
        self._writes = 0
        # The nodes that are off or have yet to catch up.
        self._away: set[int] = set()
        # {(node id, its boot count): when its first write of that boot has ended}
        self._first_result_us: dict[tuple[int, int], int] = {}
        self.kinds = [kind for kind in _KINDS if random.random() < 0.7]
        self._restrict(only, _KINDS)
        world.links.radio()

    def _begin(self) -> None:
        """Start the contenders for the lock, the load, and the outages."""
        world = self._world
        for node in self._random.sample(world.alive(), _CONTENDERS):
            ttl_ms = default_ttl_ms(node.raft.settings)
            world.holders.append(Holder(world, node, (ttl_ms,)))
        self._change_load()
        if "outages" in self.kinds:
            self._later(1000 * self._random.uniform(*_OUTAGE_S), self._begin_outage)

    # The load: tasks that repeat a call without a pause, as long as their node is healthy.

    def _change_load(self) -> None:
        """Replace all writing and reading tasks with a new random set."""
        random = self._random
        self._load_number += 1
        tasks_max = _EXCESS_TASKS_MAX if "excess" in self.kinds else _TASKS_MAX
        if "long_values" in self.kinds:
            tasks_max //= 2

        for kind, call in (("writers", self._write), ("readers", self._read)):
            nodes = random.sample(self._world.alive(), random.randint(1, len(self._world.alive())))
            tasks_per_node = random.choice((1, 2, 8))
            # Skip only after the random draws, so that omitting a kind does not shift later draws.
            if kind not in self.kinds:
                continue
            for node in (nodes * tasks_per_node)[:tasks_max]:
                self._repeat(call, node, self._load_number)
        self._later(1000 * random.uniform(*_LOAD_S), self._change_load)

    def _repeat(self, call: _Call, node: SimulatedNode, load_number: int) -> None:
        """Make a task's next call, unless its node is away or its load has been replaced."""
        if load_number != self._load_number or node.id in self._away:
            return
        request = call(node)
        self._later(
            _RESULT_POLL_MS, self._await_result, request, call, node, load_number, node.boots
        )

    def _write(self, node: SimulatedNode) -> Proposal:
        self._writes += 1
        if "long_values" in self.kinds:
            key = self._writes % _LONG_KEYS
            value = str(self._writes).zfill(VALUE_MAX_BYTES)
            return self._world.propose(node.id, set_command(key, value))
        return self._world.propose(node.id, set_command(self._writes % 250, self._writes))

    def _read(self, node: SimulatedNode) -> SimulatedRead:
        return self._world.read(node.id)

    def _await_result(
        self, request: _Request, call: _Call, node: SimulatedNode, load_number: int, boots: int
    ) -> None:
        """Poll `request` until it has a result, check the result, and make the task's next call.

        `boots` is the node's boot count at the time of the request. A restart ends the task.
        """
        world = self._world
        newest_leader_term = max(world.checks.leaders)
        if newest_leader_term != self._term:
            world.checks.fail(SERVICE, "the leader of term %d is replaced", self._term)
        if not node.alive or node.boots != boots:
            return

        is_pending = not request.code
        # A read that returns BUSY has not failed, because the app API would retry it. Under
        # "excess" load, any request may fail.
        is_busy_read = request.code == BUSY and call == self._read
        if not is_pending and call == self._write:
            self._first_result_us.setdefault((node.id, boots), world.now_us)
        if is_pending:
            self._later(
                _RESULT_POLL_MS, self._await_result, request, call, node, load_number, boots
            )
        elif request.code == COMMITTED or is_busy_read or "excess" in self.kinds:
            self._repeat(call, node, load_number)
        elif call == self._write and self._may_time_out(request, node):
            self._repeat(call, node, load_number)
        else:
            what = "a write" if call == self._write else "a read"
            text = RESULT_TEXTS[request.code]
            world.checks.fail(SERVICE, "%s of node %d fails: %s", what, node.id, text)

    def _may_time_out(self, write: _Request, node: SimulatedNode) -> bool:
        """Return True if `write` has timed out within the limit that protocol.md states."""
        is_first = write.at_us < self._first_result_us[node.id, node.boots]
        is_crowded = len(self._world.nodes) >= _CROWD and "readers" in self.kinds
        # BUSY is the timeout of a write that still waits for its session.
        return write.code in (INDETERMINATE, BUSY) and node.boots > 1 and is_first and is_crowded

    # Outages.

    def _begin_outage(self) -> None:
        """Cut the power of random nodes, but keep the leader and a majority running."""
        world = self._world
        random = self._random
        leader = world.nodes[id_of(world.checks.leaders[self._term])]
        configuration = leader.raft.configuration
        others = [peer for peer in configuration.voters if peer != leader.raft.identity]
        tolerated_failures = len(configuration.voters) - configuration.majority
        dispensable_voters = random.sample(others, tolerated_failures)
        candidates = [id_of(peer) for peer in (*dispensable_voters, *configuration.learners)]
        self._away = set(random.sample(candidates, random.randint(1, len(candidates))))
        for node_id in sorted(self._away):
            world.crash(node_id)
            is_learner = world.nodes[node_id].durable.identity in configuration.learners
            if "wipes" in self.kinds and is_learner and random.random() < 0.2:
                world.wipe(node_id)
        self._later(1000 * random.uniform(*_OUTAGE_S), self._end_outage, leader)

    def _end_outage(self, leader: SimulatedNode) -> None:
        for node_id in sorted(self._away):
            self._world.restart(node_id)
        self._await_return(leader, self._world.now_ms + LIVENESS_MS)

    def _await_return(self, leader: SimulatedNode, deadline_ms: float) -> None:
        """Poll until each restarted node has caught up, and then schedule the next outage.

        A node must come within two entries of the leader's commit index by `deadline_ms`.
        """
        world = self._world
        for node_id in sorted(self._away):
            node = world.nodes[node_id]
            if node.alive and node.raft.applied_index >= leader.raft.commit_index - 2:
                self._away.remove(node_id)
        all_have_caught_up = not self._away
        if all_have_caught_up:
            self._later(1000 * self._random.uniform(*_OUTAGE_S), self._begin_outage)
        elif world.now_ms < deadline_ms:
            self._later(_POLL_MS, self._await_return, leader, deadline_ms)
        else:
            template = "nodes %s have not caught up %d ms after their return"
            world.checks.fail("liveness", template, sorted(self._away), LIVENESS_MS)
