"""The fields of the report, and their JSON form."""

import json
from dataclasses import asdict

from raftnow.tools.admin import Problem
from raftnow.tools.admin.status.facts import Findings, Node

HEALTHY = "healthy"
DEGRADED = "degraded"  # available, but with problems
DOWN = "down"  # No node confirms a leader, so there are no writes.
UNKNOWN = "unknown"  # The link to the cluster is too slow to tell.

# A node that this host has never heard has no measurements, but only these fields.
_FIELDS_OF_UNHEARD_NODE = ("id", "member", "silent", "role", "doubt", "restarts", "name")


class Report(Findings):
    """What `raftnow status --json` prints."""

    state: str  # HEALTHY, DEGRADED, DOWN or UNKNOWN
    leader: int | None
    term: int | None
    commit_index: int | None
    voters: int
    voters_reachable: int
    voters_following: int
    may_fail: int  # This many nodes may fail, whichever they are.
    # If their range lets fewer voters fail than their number suggests: some whose failure would be
    # too much.
    bottleneck: list[int]
    unchecked: list[int]  # These may be silent, and have given no proof.
    next_voters: list[int]  # One of these learners is about to get a vote.
    nodes: list[Node]
    locks: dict[str, int]  # the id of each lock's holder
    ephemeral_keys: dict[str, int]  # the id of each key's owner
    problems: list[Problem]


def to_json(report: Report) -> str:
    """Return `report` as one line of JSON."""
    nodes = []
    for node in report["nodes"]:
        fields = asdict(node) | {"flash": node.flash.as_json() if node.flash else None}
        if node.last_seen_ms is None:
            fields = {name: fields[name] for name in _FIELDS_OF_UNHEARD_NODE}
        nodes.append(fields)
    return json.dumps({**report, "nodes": nodes})
