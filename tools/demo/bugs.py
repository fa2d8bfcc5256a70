"""A demo with one deliberately buggy node, for teaching.

The bugs are ones that other systems have had. The demo repeatedly injects faults that expose them.
"""

import contextlib
import importlib
import sys
import threading
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from types import ModuleType
from typing import Any, Self

from raftnow.host_ui.client.config.cluster_config import ClusterConfig
from raftnow.host_ui.client.connection.link import Link, LinkError
from raftnow.host_ui.client.operations import admin
from raftnow.host_ui.client.operations.simulation_control import SimulationControl
from raftnow.tools.demo.demo import Demo
from raftnow.tools.demo.live import NodeOverride
from raftnow.tools.demo.node import DemoNode
from raftnow.tools.demo.running_demo import DemoError
from raftnow.tools.sim.faults.mutants import MutatedSources, read_catalogue

NODE = 3  # id of the buggy node
CALM_S = 3  # fault-free time before each attempt
# A client sends this many writes without waiting for their results.
BURST = 14
KEY = 0  # All writes go to this key.
WAIT_S = 10
MUTANTS = Path(__file__).with_name("bugs.txt")
# The buggy node imports its own copies of these packages.
COPIED = ("raftnow.raft.", "raftnow.firmware.", "raftnow.tools.sim.")
COPIED += ("raftnow.tools.board_sim.", "raftnow.tools.demo.")
# With these timeouts, the buggy node campaigns before the others.
SHORT_TIMEOUTS = {"election_min_ms": 150, "election_max_ms": 160}


@dataclass(frozen=True)
class Bug:
    """A bug, and how to expose it.

    Attributes:
        says: What the node does wrong, as shown to the user.
        property: The Raft invariant that it violates.
        mutants: The firmware patches, by their names in bugs.txt.
        show: Called with a BugControls to inject the faults that expose the bug.
        settings: Configuration overrides for the node.
    """

    says: str
    property: str
    mutants: tuple[str, ...]
    show: Callable[["BugControls"], None]
    settings: Mapping[str, int | str] = field(default_factory=dict)

    def node_overrides(self) -> dict[int, NodeOverride]:
        """Return the `node_overrides` with which LiveCluster puts the bug into node NODE."""
        return {NODE: NodeOverride(self.node_class(), self.settings)}

    def node_class(self) -> type[DemoNode]:
        """Return a kind of node whose firmware has this bug."""
        texts = {}
        for mutant in read_catalogue(MUTANTS):
            if mutant.name in self.mutants:
                texts.update(mutant.texts())
        with _separate_imports(texts):
            return importlib.import_module(DemoNode.__module__).DemoNode


@contextlib.contextmanager
def _separate_imports(texts: dict[str, str]) -> Iterator[None]:
    """Within this context, imports create fresh copies of a simulated node's modules.

    `texts` replaces the source code of some of them. The original modules are restored at the end.
    """
    hook = MutatedSources(texts)
    originals = _unload()
    sys.meta_path.insert(0, hook)
    try:
        yield
    finally:
        sys.meta_path.remove(hook)
        _unload()
        sys.modules.update(originals)
        # Importing the copies has also rebound attributes of parent packages. Restore those too.
        for name, module in originals.items():
            parent, _, child = name.rpartition(".")
            setattr(sys.modules[parent], child, module)


def _unload() -> dict[str, ModuleType]:
    """Remove the modules of a simulated node from `sys.modules`, and return them."""
    names = [name for name in sys.modules if (name + ".").startswith(COPIED)]
    return {name: sys.modules.pop(name) for name in names}


class BugControls:
    """The operations with which `Bug.show` drives `cluster`, through the client `link`."""

    def __init__(self, cluster: ClusterConfig, link: Link, ended: threading.Event) -> None:
        self.cluster = cluster
        self.simulated = SimulationControl(link)
        self.nodes = cluster.nodes
        self.link = link
        self._ended = ended

    def pause(self, seconds: float) -> None:
        """Keep the link running for `seconds`, or until the demo ends."""
        self.link.run(self._ended.is_set, seconds)

    def ensure_bug_free_leader(self) -> int:
        """Ensure that a node other than the buggy one is leader, and return its id."""
        leader = self.link.wait_leader(WAIT_S)
        if leader == NODE:
            # The bug may prevent a leadership transfer, so cut the node's power instead.
            self.simulated.kill(NODE)
            leader = self.link.wait_leader(WAIT_S, other_than=NODE)
            self.simulated.start(NODE)
        # The pause lets the viewer poll the state of all nodes.
        self.pause(0.5)
        return leader

    def elect_with_buggy_vote(self) -> int:
        """Elect a new leader with the buggy node's vote, and return its id.

        Some nodes are powered off during the election, so the candidate needs that vote to win.
        """
        leader = self.ensure_bug_free_leader()
        successor, *others = (node for node in self.nodes if node not in (NODE, leader))
        largest_minority = (len(self.nodes) - 1) // 2
        off = others[:largest_minority]
        for node in off:
            self.simulated.kill(node)
        admin.transfer(self.link, successor, WAIT_S)
        for node in off:
            self.simulated.start(node)
        return successor

    def write(self, node: int, value: int) -> None:
        self.link.set(node, KEY, value, WAIT_S)

    def repair(self) -> None:
        """Undo the faults of the previous attempt: heal partitions, and switch all nodes on."""
        self.simulated.heal()
        state = self.simulated.state
        if not state:
            return  # The demo has not yet reported which nodes are off.
        off = [node for node, is_on in state.power.items() if not is_on]
        for node in off:
            self.simulated.start(node)

    def restart_buggy_node(self) -> None:
        """Power-cycle the buggy node."""
        self.simulated.kill(NODE)
        self.simulated.start(NODE)

    def halves(self, leader: int) -> tuple[list[int], list[int]]:
        """Split all nodes except the buggy one into two halves. The first half has `leader`."""
        others = [node for node in self.nodes if node not in (NODE, leader)]
        bug_free = [leader, *others]
        half = len(bug_free) // 2
        return bug_free[:half], bug_free[half:]


def _kill_leader(controls: BugControls) -> None:
    """Force an election after the buggy node has voted.

    First elect a leader with the buggy node's vote. Then cut that leader's power for two seconds.
    """
    leader = controls.elect_with_buggy_vote()
    controls.pause(1)
    controls.simulated.kill(leader)
    controls.pause(2)
    controls.simulated.start(leader)


def _restart_after_vote(controls: BugControls) -> None:
    """Restart the buggy node after it has voted."""
    controls.elect_with_buggy_vote()
    controls.pause(2.5)  # The viewer polls each node's state every two seconds.
    controls.restart_buggy_node()


def _lose_write(controls: BugControls) -> None:
    """Commit a write on a bare majority that includes the buggy node.

    That node then restarts, and forms a majority with the nodes that never received the write.
    """
    leader = controls.ensure_bug_free_leader()
    with_write, without_write = controls.halves(leader)
    controls.simulated.part([with_write + [NODE], without_write])
    controls.write(leader, value=34)
    controls.restart_buggy_node()
    controls.simulated.part([with_write, without_write + [NODE]])
    controls.link.wait_leader(WAIT_S, other_than=leader)
    controls.pause(1)


def _elect_with_old_entries(controls: BugControls) -> None:
    """Make the buggy node a leader that has to replicate many entries of an earlier term.

    The old leader reaches only the buggy node, and appends more entries than fit in one frame.
    Then the old leader is isolated, and a bare majority remains. The buggy node has the longest log
    there, so only it can win the election. As leader, it sends the old entries frame by frame.
    """
    leader = controls.ensure_bug_free_leader()
    others = [node for node in controls.nodes if node not in (leader, NODE)]
    with contextlib.ExitStack() as stack:
        links = [stack.enter_context(Link.to(controls.cluster)) for _ in range(2)]
        for link in links:
            link.wait_leader(WAIT_S)
            link.set(leader, KEY, 1, WAIT_S)  # The first write opens the client's session.

        each_alone = [[other] for other in others]
        controls.simulated.part([[leader, NODE], *each_alone])
        for _ in range(BURST):
            for link in links:
                link.client.set(leader, KEY, "a long text" * 9, link.now_ms())
                link.transport.flush()
        # Keep the pause short, or the leader would notice that it has lost its quorum.
        controls.pause(0.15)
        # Isolate the leader. Isolate `others[0]` too, by leaving it out of both groups. Now no
        # candidate can win without the buggy node's vote.
        controls.simulated.part([[leader], [NODE, *others[1:]]])
        controls.link.wait_leader(WAIT_S, other_than=leader)
        controls.pause(1)


def _read_from_stale_leader(controls: BugControls) -> None:
    """Read from a stale leader.

    The buggy node leads, and is partitioned off with one follower. The others elect a new leader
    and commit a write. A client then reads through the partitioned follower.
    """
    if controls.link.wait_leader(WAIT_S) != NODE:
        admin.transfer(controls.link, NODE, WAIT_S)
    follower, *others = (node for node in controls.nodes if node != NODE)
    controls.write(NODE, value=34)
    controls.simulated.part([[NODE, follower], others])
    new_leader = controls.link.wait_leader(WAIT_S, other_than=NODE)
    controls.write(new_leader, value=35)
    controls.link.read(follower, timeout_s=1)


def _write_once(controls: BugControls) -> None:
    leader = controls.ensure_bug_free_leader()
    controls.write(leader, value=34)


BUGS = {
    "double-vote": Bug(
        "campaigns in a term in which it has voted for another node",
        "one vote per term",
        ("a node campaigns in a term in which it has already voted",),
        _kill_leader,
        SHORT_TIMEOUTS,
    ),
    "forget-vote": Bug(
        "does not save its vote to flash, and forgets it when it restarts",
        "one vote per term",
        ("the vote is not persisted",),
        _restart_after_vote,
    ),
    "lost-writes": Bug(
        "reports its log as durable, but never writes it to flash",
        "leader completeness",
        ("entries are not persisted",),
        _lose_write,
    ),
    "old-commit": Bug(
        "commits entries of an old term by counting their copies",
        "commit rule",
        ("an old term is committed by counting",),
        _elect_with_old_entries,
        # A tiny airtime budget makes the node send its entries frame by frame, not all at once.
        SHORT_TIMEOUTS | {"airtime_percent": 1, "rate": "far"},
    ),
    "stale-read": Bug(
        "stays leader when it is partitioned off, and answers reads without a quorum",
        "linearizable reads",
        ("a read needs no majority", "a leader without a quorum stays leader"),
        _read_from_stale_leader,
    ),
    "wrong-sum": Bug(
        "stores each integer one too high",
        "state machine safety",
        ("an integer is one too high",),
        _write_once,
    ),
}


class BrokenDemo(Demo):
    """A Demo in which node NODE has `bug`, a key of BUGS, and repeatedly exposes it."""

    def __init__(self, bug: str, nodes: int = 5, **options: Any) -> None:
        if nodes < 5:
            raise DemoError(f"a bug needs five nodes or more, not {nodes}: use --nodes 5")
        self.bug = BUGS[bug]
        super().__init__(nodes, node_overrides=self.bug.node_overrides(), **options)
        self._stop_faults = threading.Event()
        self._fault_thread = threading.Thread(target=self._inject_faults, daemon=True)

    def __enter__(self) -> Self:
        super().__enter__()
        self._fault_thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop_faults.set()
        self._fault_thread.join(2 * WAIT_S)
        super().__exit__()

    def _inject_faults(self) -> None:
        """Inject the faults that expose the bug again and again, until the demo ends."""
        with Link.to(self.cluster) as link:
            controls = BugControls(self.cluster, link, self._stop_faults)
            while not self._stop_faults.is_set():
                # The bug itself may stall the cluster: try again.
                with contextlib.suppress(LinkError):
                    controls.repair()
                    controls.pause(CALM_S)
                    self.bug.show(controls)
