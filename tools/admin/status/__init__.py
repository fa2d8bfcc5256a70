"""The `raftnow status` report: the leader, each node's state, and problems with advice.

facts.py     gathers the facts from the nodes
checks.py    finds the problems in them, and so says why a cluster is "degraded"
report.py    defines the report, and formats it as JSON
printing.py  formats the report as text
"""

import logging

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.connection.link import Link, LinkError
from raftnow.client.connection.tasks import complete
from raftnow.tools.admin.fault_tolerance import fewest_fatal_failures
from raftnow.tools.admin.status import checks
from raftnow.tools.admin.status.facts import LISTEN_S, Facts, gather, without_link
from raftnow.tools.admin.status.printing import lines as lines
from raftnow.tools.admin.status.report import DEGRADED, DOWN, HEALTHY, UNKNOWN, Report
from raftnow.tools.admin.status.report import to_json as to_json

_log = logging.getLogger(__name__)

EXIT_CODES = {HEALTHY: 0, DOWN: 1, UNKNOWN: 1, DEGRADED: 3}
# The other fields of a node may contain the user's data.
_LOGGED = "member", "role", "uptime_s", "restarts", "lowest_free_kb", "leader_rssi", "loss"


def collect(cluster: ClusterConfig, seconds: float = LISTEN_S) -> Report:
    """Block for `check`."""
    return complete(check(cluster, seconds))


async def check(
    cluster: ClusterConfig, seconds: float = LISTEN_S, beside: Link | None = None
) -> Report:
    """Collect the status of a cluster.

    Args:
        cluster: Its cluster file.
        seconds: How long to wait for every node to report.
        beside: A link that the caller polls. Without one, this opens its own.

    Raises:
        LinkError: The cluster is unreachable from this host.
    """
    report = summarize(await gather(cluster, seconds, beside))
    for node in report["nodes"]:
        metrics = {name: getattr(node, name) for name in _LOGGED}
        _log.info("status: node %d %s, %s", node.id, node.probe_failure or "works", metrics)
    is_demo = "switched_off" in report
    may_be_off = report["voters_reachable"] <= report["voters"] // 2
    is_alarming = report.get("crashes") or (report["state"] == DOWN and not (is_demo or may_be_off))
    _log.log(logging.WARNING if is_alarming else logging.INFO, "status: %s", report["state"])
    return report


def of_link_error(cluster: ClusterConfig, error: LinkError) -> Report:
    """Return the report on a cluster for which `collect` has raised `error`. It is "unknown"."""
    return summarize(without_link(cluster, error))


def summarize(facts: Facts) -> Report:
    """Run the checks on `facts`, and return the report."""
    model, leader, voters = facts.model, facts.leader, facts.voters
    problems = checks.problems(facts)
    unverified = {node.id for node in facts.nodes if node.probe_failure}
    passed = {node.id for node in facts.nodes} - unverified
    unchecked = set(facts.found["may_be_offline"]) - passed
    if problems and any(checks.link(facts)):
        state = UNKNOWN
    elif leader is None:
        state = DOWN
    elif problems or unverified - unchecked:
        state = DEGRADED
    else:
        state = HEALTHY
    following = [node.id for node in voters.following] if leader else []
    verified = [node_id for node_id in following if node_id not in unverified]
    fatal = fewest_fatal_failures(verified, voters.majority, facts.found.get("missing_links", ()))
    is_limited_by_range = len(fatal) <= len(verified) - voters.majority
    return {
        "state": state,
        "leader": leader,
        "term": model.term,
        "commit_index": model.commit_index,
        "voters": len(voters.all),
        "voters_reachable": len(voters.reachable),
        "voters_following": len(following),
        "fault_tolerance": max(0, len(fatal) - 1),
        "critical_voters": list(fatal) if is_limited_by_range else [],
        "unchecked": sorted(unchecked),
        "promotion_candidates": _promotion_candidates(facts),
        "nodes": facts.nodes,
        "has_store": model.newest_store() is not None,
        "locks": model.lock_holders(),
        "ephemeral_keys": model.ephemeral_owners(),
        "problems": problems,
        **facts.found,
    }


def _promotion_candidates(facts: Facts) -> list[int]:
    """Return the promotable learners, if the number of voters is even (firmware.node.voters)."""
    if facts.leader is None or len(facts.voters.all) % 2:
        return []
    learners = [node for node in facts.nodes if node.member == "learner" and not node.unreachable]
    unfit = *facts.found["never_vote"], *facts.found["diverged"]
    return [node.id for node in learners if node.read_confirmed and node.id not in unfit]
