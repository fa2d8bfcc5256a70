"""Cluster events for the event log, and frame marks for the topology view."""

from dataclasses import dataclass

# Kinds of events.
ROLE = "role"
ELECTION = "election"
COMMIT = "commit"
REBOOT = "reboot"
SILENT = "silent"
BACK = "back"
FAILURE = "app"  # an error in a node's app, or a warning that its memory is low
ALARM = "alarm"
NOTE = "note"  # added by this host: a command's result, or an injected fault


@dataclass(slots=True, frozen=True)
class Event:
    """One entry of the event log. `node` is None if it concerns no particular node."""

    at_ms: int
    kind: str
    node: int | None
    text: str


@dataclass(slots=True, frozen=True)
class Mark:
    """A frame as the topology view shows it. `dst` is None for a broadcast."""

    at_ms: int
    type: int
    src: int
    dst: int | None
    seq: int
    term: int
    loaded: bool  # AppendEntries: has entries; Ack: reports progress; Vote: granted
    ours: bool
    author: int | None = None  # for one hop of a relayed frame: the node that created the frame
