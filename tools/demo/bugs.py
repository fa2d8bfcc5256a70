"""The demo with a broken node, for lessons. Its firmware has a bug that other systems once had.
Faults that make the bug visible happen again and again."""

import contextlib
import importlib
import sys
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from types import ModuleType

from raftnow.host_ui.client.link import Link, LinkError
from raftnow.host_ui.client.simulated import SimulationControl
from raftnow.tools.demo import world
from raftnow.tools.demo.demo import Demo
from raftnow.tools.demo.running_demo import DemoError
from raftnow.tools.sim.mutants import MutatedSources, read_catalogue

NODE = 3  # the broken one
CALM_S = 3  # the cluster works for this long before each try
BURST = 14  # changes that a client sends without waiting
WAIT_S = 10
MUTANTS = Path(__file__).with_name("bugs.txt")
# The broken node has its own copies of these packages.
COPIED = ("raftnow.raft.", "raftnow.firmware.", "raftnow.tools.sim.", "raftnow.tools.demo.")
SOON = {"election_min_ms": 150, "election_max_ms": 160}  # it campaigns before the others


@dataclass(frozen=True)
class Bug:
    """`says`: what the node does wrong. `property`: the rule of Raft that this breaks. `mutants`:
    the changes to the firmware, by their names in bugs.txt. `show(scene)` causes faults
    that make the bug visible. `settings`: of the node."""

    says: str
    property: str
    mutants: tuple[str, ...]
    show: Callable
    settings: dict = field(default_factory=dict)

    def node_class(self):
        """The class of a node with this bug."""
        texts = {}
        for mutant in read_catalogue(MUTANTS):
            if mutant.name in self.mutants:
                texts.update(mutant.texts())
        with _separate_imports(texts):
            return importlib.import_module(world.__name__).LiveNode


@contextlib.contextmanager
def _separate_imports(texts: dict[str, str]) -> Iterator[None]:
    """Import fresh copies of a simulated node's modules, with `texts` instead of those files."""
    hook = MutatedSources(texts)
    originals = _unload()
    sys.meta_path.insert(0, hook)
    try:
        yield
    finally:
        sys.meta_path.remove(hook)
        _unload()
        sys.modules.update(originals)
        for name, module in originals.items():
            parent, _, child = name.rpartition(".")
            setattr(sys.modules[parent], child, module)


def _unload() -> dict[str, ModuleType]:
    """Remove the modules of a simulated node from `sys.modules`, and return them."""
    names = [name for name in sys.modules if (name + ".").startswith(COPIED)]
    return {name: sys.modules.pop(name) for name in names}


class BugControls:
    """What a bug's `show` can do to the nodes of `cluster`; `link` is a client."""

    def __init__(self, cluster, link, ended):
        self.cluster = cluster
        self.simulated = SimulationControl(link)
        self.nodes = cluster.nodes
        self.link = link
        self._ended = ended

    def pause(self, seconds):
        self.link.run(self._ended.is_set, seconds)

    def other_leader(self):
        """Let a node lead that is not the broken one, and return it."""
        leader = self.link.wait_leader(WAIT_S)
        if leader == NODE:  # with its bug, it may never hand over
            self.simulated.kill(NODE)
            leader = self.link.wait_leader(WAIT_S, other_than=NODE)
            self.simulated.start(NODE)
        self.pause(0.5)  # until the viewer has asked all nodes for their state
        return leader

    def elected_leader(self):
        """Let another node lead that has the vote of the broken one, and return it. When it is
        elected, so few nodes have power that it needs that vote."""
        leader = self.other_leader()
        successor, *others = (node for node in self.nodes if node not in (NODE, leader))
        off = others[: (len(self.nodes) - 1) // 2]
        for node in off:
            self.simulated.kill(node)
        self.link.transfer(successor, WAIT_S)
        for node in off:
            self.simulated.start(node)
        return successor

    def write(self, node, value):
        self.link.set(node, 0, value, WAIT_S)

    def repair(self):
        """End whatever an earlier try has left: split groups, and nodes without power."""
        self.simulated.heal()
        state = self.simulated.state
        for node in [node for node, parts in state.nodes.items() if parts is None] if state else []:
            self.simulated.start(node)

    def restart(self):
        """Switch the broken node off and on."""
        self.simulated.kill(NODE)
        self.simulated.start(NODE)

    def halves(self, leader):
        """The nodes without the bug, in two groups, the one with `leader` first."""
        others = [node for node in self.nodes if node not in (NODE, leader)]
        half = (len(self.nodes) - 1) // 2
        return [leader] + others[: half - 1], others[half - 1 :]


def _leader_dies(scene):
    leader = scene.elected_leader()
    scene.pause(1)
    scene.simulated.kill(leader)
    scene.pause(2)
    scene.simulated.start(leader)


def _reboots(scene):
    scene.elected_leader()
    scene.pause(2.5)  # the viewer asks each node for its state every two seconds
    scene.restart()


def _loses_a_write(scene):
    """The broken node and a majority get a write. It restarts, and then forms a majority with the
    nodes that never got the write."""
    leader = scene.other_leader()
    with_it, without = scene.halves(leader)
    scene.simulated.part([with_it + [NODE], without])
    scene.write(leader, 34)
    scene.restart()
    scene.simulated.part([with_it, without + [NODE]])
    scene.link.wait_leader(WAIT_S, other_than=leader)
    scene.pause(1)


def _inherits_much(scene):
    """The leader hears only the broken node. It appends more entries than fit into a frame, and is
    cut off. Now only the broken node can get a majority, so it leads next. It sends its old
    entries to the others, frame by frame."""
    leader = scene.other_leader()
    others = [node for node in scene.nodes if node not in (leader, NODE)]
    with contextlib.ExitStack() as stack:
        links = [stack.enter_context(Link.to(scene.cluster)) for _ in range(2)]
        for link in links:
            link.wait_leader(WAIT_S)
            link.set(leader, 0, 1, WAIT_S)  # this opens its session
        scene.simulated.part([[leader, NODE], *([other] for other in others)])
        for _ in range(BURST):
            for link in links:
                link.client.set(leader, 0, "a long text" * 9, link.now_ms())
                link.flush()
        scene.pause(0.15)  # not longer, or the leader notices that it has no majority
        scene.simulated.part([[leader], [NODE, *others[1:]]])
        scene.link.wait_leader(WAIT_S, other_than=leader)
        scene.pause(1)


def _answers_alone(scene):
    """The broken node leads, and is cut off together with one follower. The others elect a new
    leader, which writes. Then a client reads through the follower that was cut off."""
    if scene.link.wait_leader(WAIT_S) != NODE:
        scene.link.transfer(NODE, WAIT_S)
    follower, *others = (node for node in scene.nodes if node != NODE)
    scene.write(NODE, 34)
    scene.simulated.part([[NODE, follower], others])
    scene.write(scene.link.wait_leader(WAIT_S, other_than=NODE), 35)
    scene.link.read(follower, 1)


def _writes(scene):
    scene.write(scene.other_leader(), 34)


BUGS = {
    "double-vote": Bug(
        "campaigns in a term in which it has voted for another node",
        "one vote per term",
        ("a node campaigns in a term in which it has already voted",),
        _leader_dies,
        SOON,
    ),
    "forget-vote": Bug(
        "does not save its vote to flash, and forgets it when it restarts",
        "one vote per term",
        ("the vote is not persisted",),
        _reboots,
    ),
    "lost-writes": Bug(
        "says that its log is on flash, but saves nothing",
        "leader completeness",
        ("entries are not persisted",),
        _loses_a_write,
    ),
    "old-commit": Bug(
        "commits entries of an old term by counting their copies",
        "commit rule",
        ("an old term is committed by counting",),
        _inherits_much,
        # So it sends one frame at a time; else it would send all of them at once.
        SOON | {"airtime_percent": 1, "rate": "far"},
    ),
    "stale-read": Bug(
        "goes on as leader when it is cut off, and answers reads without asking the others",
        "linearizable reads",
        ("a read needs no majority", "a leader without a quorum stays leader"),
        _answers_alone,
    ),
    "wrong-sum": Bug(
        "stores each integer one too high",
        "state machine safety",
        ("an integer is one too high",),
        _writes,
    ),
}


class BrokenDemo(Demo):
    """A Demo in which node NODE has the bug with the name `bug`, and shows it again and again."""

    def __init__(self, bug: str, nodes: int = 5, **options):
        if nodes < 5:
            raise DemoError("a bug needs five nodes or more, not %d: use --nodes 5" % nodes)
        self.bug = BUGS[bug]
        special = {NODE: (self.bug.node_class(), self.bug.settings)}
        super().__init__(nodes, special=special, **options)
        self._shown = threading.Event()
        self._showing = threading.Thread(target=self._show, daemon=True)

    def __enter__(self):
        super().__enter__()
        self._showing.start()
        return self

    def __exit__(self, *_):
        self._shown.set()
        self._showing.join(2 * WAIT_S)
        super().__exit__()

    def _show(self):
        with Link.to(self.cluster) as link:
            scene = BugControls(self.cluster, link, self._shown)
            while not self._shown.is_set():
                with contextlib.suppress(
                    LinkError
                ):  # the bug itself may stop the cluster: try again
                    scene.repair()
                    scene.pause(CALM_S)
                    self.bug.show(scene)
