"""What a scenario can ask of a view, on which the simulator and the viewer must agree."""

from typing import NamedTuple

FLIGHT_MS = 20  # how long a frame is in flight: the `latency` of the scenarios
# A lesson's header lists what to show besides roles and terms. These are the choices.
TOPICS = {
    "store": "each node's store",
    "log": "each node's log",
    "terms": "each entry's term instead of what it writes",
    "members": "the members that the entries list, and what each list changes",
    "votes": "each node's vote",
    "timers": "each node's election timer",
    "progress": "each follower's match index, and why an entry is not committed",
    "previous": "on each AppendEntries, the index and term of the entry that it must follow",
    "next": "under each follower's log, the index from which the leader sends it entries",
    "basics": "a value on each card. Terms then need `votes`, and heartbeats need `timers`",
}
# From step to step, a lesson can `hide` and `reveal` these.
PARTS = {
    "others": "all nodes but the first",
    "roles": "who leads",
    "values": "the value on each card, whose place the vote then takes",
    "terms": "the terms of the nodes and of the entries",
    "timers": "the rings, and the heartbeats that only fill them",
    "counts": "the count of votes or acks",
    "client": "the client and its messages",
    "log": "the logs",
    "indexes": "the indexes of the entries",
}


class Group(NamedTuple):
    """A majority. It `is_fact` of the run, or else one of several that are possible."""

    nodes: frozenset[int]
    label: str
    is_fact: bool


class Figure(NamedTuple):
    """What one step of a lesson draws besides the run. Recordings do not store it.

    Attributes:
        groups: At most two majorities.
        compared: (node id, the label of its last entry).
        counted: The index of the entry whose acks the leader shows, or 0 for the usual one.
        summary: Rows of text that replace the nodes, each like `Heading: text`.
        prefix: The index up to which all logs are marked as equal, or 0.
    """

    groups: tuple[Group, ...] = ()
    compared: tuple[tuple[int, str], ...] = ()
    counted: int = 0
    summary: tuple[str, ...] = ()
    prefix: int = 0
