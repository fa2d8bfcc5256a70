"""Pushes of settings into a simulated cluster, and what must hold once they have ended."""

from raftnow.client.config.node_settings import bundle_of
from raftnow.firmware.apps.settings_rollout import TRIAL_BOOTS_MAX, TRIAL_MS, TURN_MS
from raftnow.firmware.flash import nvs
from raftnow.firmware.node.admin import ADMIN_CONFIGURE, ADMIN_FAILS
from raftnow.firmware.node.metadata import ON_TRIAL, PREVIOUS_SETTINGS, SETTINGS, TURN
from raftnow.tools.sim.node import SimulatedNode
from raftnow.tools.sim.workloads.liveness import LIVENESS_MS, demand
from raftnow.tools.sim.world import World

# With these settings, a node fails its trial at once.
INVALID = {"txpower": 99}
_TRIAL_END_MS = 125_000 + LIVENESS_MS
# Covers the slowest case: nobody receives the frames of a sole voter. The newest settings fail
# after one trial, and the voter returns to the previous settings. If it never confirmed them, they
# take up to TRIAL_BOOTS_MAX more trials to fail.
_SETTLED_MS = TURN_MS + (1 + TRIAL_BOOTS_MAX) * TRIAL_MS + LIVENESS_MS


def marks_of(revision: int) -> dict:
    """Return the settings by which `revision_of` recognises `revision`."""
    return {"revision": revision, "ephemeral_s": 10 + revision, "name": f"push {revision}"}


def push_settings(world: World, revision: int, own: dict[int, dict] | None = None) -> None:
    """Push each node's initial settings, marked with `revision`.

    `own` is {node id: settings to override on that node}.
    """
    if own is None:
        own = {}
    configs = {
        node.id: node.first_settings | marks_of(revision) | own.get(node.id, {})
        for node in world.nodes.values()
    }
    world.admin.push(bundle_of(configs), ADMIN_CONFIGURE)


def revision_of(node: SimulatedNode) -> int:
    """Return the revision with which `node` has booted.

    Raises:
        Violation: The node has only a part of that revision's settings (see `marks_of`).
    """
    config = node.config
    revision = node.config.stamp[0]
    is_pushed = revision > 0
    has_pushed_lease = config.ephemeral_s == 10 + revision
    has_pushed_name = config.name == f"push {revision}"
    # Pushed settings must have both marks, and the initial settings neither.
    if has_pushed_lease != is_pushed or has_pushed_name != is_pushed:
        facts = f"node {node.id} has only a part of revision {revision}"
        raise node.world.violation("settings change as a whole", facts)
    return revision


def demand_equal_settings(world: World) -> None:
    """Run until all nodes have the cluster's settings, and none is on trial. Raises Violation.

    A node is excused if the cluster's settings have failed on it for good. That means that the
    cluster can no longer roll them back, and that the node will not try them again.
    """

    def is_settled(node: SimulatedNode) -> bool:
        if not node.alive or not node.running.replica.is_current():
            return False

        metadata = node.running.replica.metadata()
        numbers = node.identity.numbers
        trial = numbers.get(nvs.TRIAL)
        may_roll_back = metadata[PREVIOUS_SETTINGS] & ON_TRIAL
        may_try_again = numbers.get(nvs.TRIAL_BOOTS)

        # `trial` is n while this node tries settings number n, and -n once they have failed.
        has_failed = trial != 0 and metadata[SETTINGS] == -trial
        is_excused = has_failed and not may_roll_back and not may_try_again

        has_settings = node.config.pushed == metadata[SETTINGS]
        is_on_trial = trial > 0
        # The nodes take turns to restart. The low byte says whose turn it is, or is 0 for nobody.
        node_in_turn = metadata[TURN] & 0xFF
        return (has_settings or is_excused) and not is_on_trial and not node_in_turn

    def are_settled() -> bool:
        return all(map(is_settled, world.nodes.values())) and world.checks.all_equal()

    demand(world, are_settled, "the same settings on all nodes", _SETTLED_MS)
    for node in world.nodes.values():
        # Raises if the node mixes two revisions.
        revision_of(node)


def demand_no_rollback(world: World, field: int) -> None:
    """Check that a push is not rolled back after its trial, even if all nodes report its failure.

    `field` is APP or SETTINGS, and selects the kind of push.

    Raises:
        Violation: The trial does not end, or the cluster rolls back after it.
    """

    def pushes() -> set[tuple[int, ...]]:
        """Return the pairs of (current push, previous push) that the live nodes have."""
        return {node.running.replica.metadata()[field : field + 2] for node in world.alive()}

    def is_proven() -> bool:
        if not world.leader() or len(pushes()) != 1:
            return False
        [(_, previous)] = pushes()
        # During the trial, the flag ON_TRIAL is set in the number of the previous push.
        return previous < ON_TRIAL

    demand(world, is_proven, "the end of the trial", _TRIAL_END_MS)
    [(current, previous)] = pushes()

    for node in world.alive():
        send = node.running.replica.send_admin
        world.admin.touch(node.id, lambda raft, send=send: send(raft.leader, ADMIN_FAILS, current))
    world.run(500)

    # A rollback turns (current, previous) into (previous, previous), so it is visible only if
    # `current` differs from `previous`.
    rolled_back = previous, previous
    if current != previous and rolled_back in pushes():
        raise world.violation("trial rule", "the nodes have rolled back a push that was proven")
