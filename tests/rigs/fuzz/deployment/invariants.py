"""What must hold throughout a deployment run, in addition to the invariants of every run:

    trial rule         The app and the settings change only as the host asks, or by a rollback to
                       the previous ones before they are proven.
    needless restart   The firmware restarts a node only for its app, its settings, a repair or an
                       update. So a node that is merely alone keeps its app and the time of day.
    way back           Faulty firmware fails its trial, or returns to the firmware before it, or can
                       be replaced by radio (firmware.py, releases.py).
    one output         No two nodes have the output of one lock on at the same time.
    own files          An app starts with the files of its own version, and no others.

The usual invariants allow for a store that the run has damaged on purpose.
"""

from raftnow.firmware.frame_types import ADMIN_REQUEST
from raftnow.firmware.home_assistant import gateway_appointer
from raftnow.firmware.home_assistant.gateway import Gateway
from raftnow.firmware.node.admin import ADMIN_CONFIGURE, ADMIN_REPAIR, ADMIN_RUN
from raftnow.firmware.node.metadata import APP, ON_TRIAL, PREVIOUS_APP, PREVIOUS_SETTINGS, SETTINGS
from raftnow.raft.core import Raft
from raftnow.raft.wire.message import SNAPSHOT, Message
from raftnow.tools.sim.checks.invariants import Checks
from raftnow.tools.sim.checks.safety import Seen
from raftnow.tools.sim.observer import Observer
from raftnow.tools.sim.workloads.histories import check_linearizability, recording_replica
from tests.rigs.common.outputs import output_level
from tests.rigs.fuzz.deployment import apps
from tests.rigs.fuzz.deployment.deployment import Deployment, DeploymentNode

# The value of this key is always 1, except in a damaged store, which the operator must repair.
SERIAL = "serial"
DAMAGED = 2  # the value of SERIAL in a damaged store
_FIELDS = {ADMIN_RUN: APP, ADMIN_CONFIGURE: SETTINGS}


class _DeploymentChecks(Checks):
    """The usual checks, adapted to a deployment. They replace the world's present ones."""

    def __init__(self, invariants: Invariants) -> None:
        world = invariants.world
        self._world = world
        super().__init__(world, world.nodes[1].config)
        self._invariants = invariants
        self.counts = world.checks.counts
        for node in world.nodes.values():
            self.added(node)
        world.observers[world.observers.index(world.checks)] = self
        world.checks = self

    def have_majority(self, nodes: list[DeploymentNode]) -> bool:
        """Return True if `nodes` include a majority of the voters.

        That must hold for the committed configuration, and for any that is not yet committed.
        """
        intact = {node.durable.identity for node in nodes}
        configurations = [self.configuration]
        for node in nodes:
            # A node uses the latest configuration in its log, whether committed or not.
            if node.alive and node.raft.configuration_index > len(self.committed):
                configurations.append(node.raft.configuration)
        return all(len(intact.intersection(c.voters)) >= c.majority for c in configurations)

    def record_commit(self, node_id: int, raft: Raft, seen: Seen, index: int) -> None:
        """Check a commit as usual, and also any change of the app or settings that it makes."""
        before = self.metadata
        super().record_commit(node_id, raft, seen, index)
        for field in APP, SETTINGS:
            if self.metadata[field] != before[field]:
                self._invariants.check_change(field, before, self.metadata[field])

    def fail(self, name: str, template: str, *facts: object) -> None:
        """Raise a Violation of the property `name`, unless the run itself has caused it.

        If the run has damaged a node's store, that store may differ from the others, and the node
        may report corruption. So may a node that has copied the store before the damage was
        detected. A node may also report corruption if its repair was requested.
        """
        if name in ("store", "no false alarm"):
            node_id = facts[0]
            assert isinstance(node_id, int)
            if name == "store" and node_id in self._invariants.exposed:
                self._invariants.damaged.add(node_id)
            if node_id in self._invariants.damaged:
                return
            if name == "no false alarm" and node_id in self._invariants.repairing:
                return
        super().fail(name, template, *facts)


class Invariants(Observer[DeploymentNode]):
    """The checker of `deployment`, which has not begun to run.

    Attributes:
        requests: (APP or SETTINGS, number) of each change that the host has asked for.
        changes: (APP or SETTINGS, number) of each change that was committed.
        permitted: The requests that may still take effect.
        damaged: The ids of the nodes whose store was damaged, until they discard it.
        exposed: The ids of the nodes whose last snapshot came from a damaged store.
        repairing: The ids of the nodes that were told to discard their store, damaged or not.
    """

    def __init__(self, deployment: Deployment) -> None:
        self.world = deployment.world
        self.requests: list[tuple[int, int]] = []
        self.changes: list[tuple[int, int]] = []
        self.permitted: set[tuple[int, int]] = set()
        self.damaged: set[int] = set()
        self.exposed: set[int] = set()
        self.repairing: set[int] = set()
        self.checks = _DeploymentChecks(self)
        # This observer comes first, because it tells `checks` what the run itself has caused.
        self.world.observers.insert(0, self)

    def check_change(self, field: int, before: tuple, number: int) -> None:
        """Check that a change of the app or of the settings is legitimate.

        The change must either have been requested, or be a rollback during a trial.

        `field` is APP or SETTINGS, and `number` is its new value. `before` is the metadata before
        the change.
        """
        self.changes.append((field, number))
        # During a trial, `previous_field` holds the number to roll back to, with the flag ON_TRIAL.
        previous_field = PREVIOUS_APP if field == APP else PREVIOUS_SETTINGS
        is_rollback = before[previous_field] == (number | ON_TRIAL)
        if (field, number) not in self.permitted and not is_rollback:
            what = "app" if field == APP else "settings"
            facts = f"the nodes replace the {what} {before[field]} by {number}, unasked"
            raise self.world.violation("trial rule", facts)
        self.permitted.discard((field, number))

    def check_history(self) -> None:
        """Check that the history is linearizable, but for reads of a store damaged on purpose."""
        self.world.history.readings = [
            read
            for read in self.world.history.readings
            if (read.values or {}).get(SERIAL) != DAMAGED
        ]
        check_linearizability(self.world)

    def booted(self, node: DeploymentNode) -> None:
        """If `node` has a gateway, record its requests."""
        if gateway := node.running.replica.find(Gateway):
            gateway.replica = recording_replica(self.world, node)
            gateway.writer.replica = gateway.replica

    def stepped(self, node: DeploymentNode) -> None:
        if node.config.gateway and node.service(Gateway).own_report == gateway_appointer.FAILED:
            raise self.world.violation("no node fails", f"the gateway of node {node.id} raises")

    def wiping(self, node: DeploymentNode) -> None:
        self.damaged.discard(node.id)
        self.exposed.discard(node.id)
        self.repairing.discard(node.id)

    def accepted(self, node: DeploymentNode, frame: bytes, message: Message) -> None:
        """Record the frames that permit damage, a repair, or a change of the app or settings."""
        if message.type == SNAPSHOT:
            self.exposed.discard(node.id)
            if message.src in self.damaged:
                self.exposed.add(node.id)
        if message.type != ADMIN_REQUEST:
            return
        if message.operation == ADMIN_REPAIR and message.argument == node.id:
            self.repairing.add(node.id)
        if field := _FIELDS.get(message.operation):
            request = (field, message.argument)
            self.requests.append(request)
            # Permit the switch, unless the cluster already uses the requested app or settings.
            if message.argument != self.checks.metadata[field]:
                self.permitted.add(request)

    def holders(self, lock: str) -> list[DeploymentNode]:
        """Return the nodes that have the output of `lock` on."""
        return [node for node in self.world.nodes.values() if output_level(node, apps.LOCKS[lock])]

    def output_changed(self, node: DeploymentNode) -> None:
        """For each lock, check that at most one node has the lock's output switched on."""
        for lock in apps.LOCKS:
            holders = [holder.id for holder in self.holders(lock)]
            is_sole_holder = holders == [node.id]
            if is_sole_holder:
                self.checks.counts["locks"] += 1
            if len(holders) > 1:
                # Defer the violation. If it were raised here, the app could catch it.
                facts = f"nodes {holders} switch on the {lock}"
                self.world.after(0, self.checks.fail, "one output", facts)
