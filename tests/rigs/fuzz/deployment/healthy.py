"""What must hold at the end of a deployment run, on links without loss:

    healthy   If `raftnow status` says "healthy", the cluster does its job within 30 s.

Each job is checked by one function in CHECKS, right after such a report.
"""

from collections.abc import Callable
from random import Random
from typing import NamedTuple

from raftnow.firmware.store.kvstore import delete_command
from raftnow.raft.wire.message import COMMITTED
from raftnow.tools.admin.status import Report
from raftnow.tools.sim.world import CLUSTER
from tests.rigs.common.outputs import output_level
from tests.rigs.fuzz.deployment import apps
from tests.rigs.fuzz.deployment.deployment import Deployment
from tests.rigs.fuzz.deployment.invariants import Invariants

STORE_IS_FULL = "the store is full"
_LIMIT_MS = 30_000
_POLL_MS = 100
_RETRY_MS = 1000


class Claim(NamedTuple):
    """A `report` of `status.collect` that calls `deployment` healthy. `note` logs an event."""

    deployment: Deployment
    invariants: Invariants
    report: Report
    note: Callable[[str], object]

    def demand(self, what: str, is_done: Callable[[], object], poll_ms: int = _POLL_MS) -> None:
        """Run until `is_done()` is true, or raise Violation after 30 s."""
        world = self.deployment.world
        end_ms = world.now_ms + _LIMIT_MS
        while not is_done():
            if world.now_ms >= end_ms:
                facts = f"'raftnow status' says healthy, but there is no {what} within 30 s"
                raise world.violation("healthy", facts)
            world.run(poll_ms)


def free_lock_is_entered(claim: Claim) -> None:
    """Let the holder of each lock leave it, and then wait for it again. Others may be stuck."""
    if "locks" not in claim.deployment.features:
        return
    for lock in apps.LOCKS:
        _pass_on(claim, lock)


def _pass_on(claim: Claim, lock: str) -> None:
    deployment = claim.deployment
    claim.demand(f"holder of the {lock}", lambda: claim.invariants.holders(lock))
    [holder] = claim.invariants.holders(lock)
    # An app gets stuck only while it holds no lock.
    standbys = [node for node in deployment.nodes() if node is not holder]
    stuck = standbys if "stuck_standby" in deployment.features else []
    for node in stuck:
        node.set_input(apps.IS_STUCK, True)
    deployment.world.run(apps.STUCK_WITHIN_MS if stuck else 0)

    claim.note(f"node {holder.id} leaves the {lock}")
    holder.set_input(apps.MUST_LEAVE, True)
    claim.demand("end of the holder's body", lambda: not output_level(holder, apps.LOCKS[lock]))
    deployment.world.run(_RETRY_MS)  # The standbys get the first try.
    holder.set_input(apps.MUST_LEAVE, False)
    claim.demand(f"holder of the free {lock}", lambda: claim.invariants.holders(lock))

    for node in stuck:
        node.set_input(apps.IS_STUCK, False)


def command_reaches_the_store(claim: Claim) -> None:
    """If there is a gateway, send it one valid command through the broker."""
    if "gateway" not in claim.deployment.features:
        return
    world = claim.deployment.world
    goal = int(world.now_ms)
    claim.deployment.wifi.broker.publish_qos_1(f"raftnow/{CLUSTER}/store/goal/set", str(goal))
    claim.demand("write of the broker's command", lambda: world.checks.store.get("goal") == goal)


def write_survives_the_promised_failures(claim: Claim) -> None:
    """Cut the power of as many random nodes as may fail. They stay off, so this check is last."""
    world = claim.deployment.world
    nodes = claim.deployment.nodes()
    victims = Random(f"{world.seed}/victims").sample(nodes, claim.report["fault_tolerance"])
    claim.note(f"nodes {[node.id for node in victims]} lose power, as many as may fail")
    for node in victims:
        node.kill()
    writes = []

    def is_written() -> bool:
        """Let each remaining node try once more. A delete works even in a full store."""
        for node in nodes:
            writes.append(world.propose(node.id, delete_command("nothing")))
        return any(write.code == COMMITTED for write in writes)

    claim.demand("committed write", is_written, _RETRY_MS)


CHECKS = [command_reaches_the_store, free_lock_is_entered, write_survives_the_promised_failures]


def _claims_to_work(report: Report) -> bool:
    """Return True if the cluster is healthy, apart from a full store, in which CHECKS work too."""
    return all(problem["message"].startswith(STORE_IS_FULL) for problem in report["problems"])


def check_all(
    deployment: Deployment,
    invariants: Invariants,
    ask_status: Callable[[], Report | None],
    note: Callable[[str], object],
) -> None:
    """Run each of CHECKS for which a new report from `ask_status()` says "healthy"."""
    deployment.has_weak_links = False
    for check in CHECKS:
        voters = invariants.checks.configuration.voters
        report = ask_status()
        # A report says nothing about voters that the leader has chosen meanwhile.
        is_outdated = invariants.checks.configuration.voters != voters
        if report and _claims_to_work(report) and not is_outdated:
            check(Claim(deployment, invariants, report, note))
