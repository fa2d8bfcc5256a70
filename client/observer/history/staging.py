"""What a scenario can ask of a view, on which the simulator and the viewer must agree."""

FLIGHT_MS = 20  # how long a frame is in flight: the `latency` of the scenarios
# A lesson's header lists what to show besides roles and terms. These are the choices.
TOPICS = {
    "store": "each node's store",
    "log": "each node's log",
    "terms": "each entry's term instead of what it writes",
    "members": "the members that the entries list",
    "votes": "each node's vote",
    "timers": "each node's election timer",
    "progress": "each follower's match index and next index, and why an entry is not committed",
    "previous": "on each AppendEntries, the index and term of the entry that it must follow",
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
