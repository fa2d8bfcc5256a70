"""Events of the cluster in words, and the marks for frames in the topology view. No Qt."""

from dataclasses import dataclass

# Kinds of events.
ROLE = "role"
ELECTION = "election"
COMMIT = "commit"
REBOOT = "reboot"
SILENT = "silent"
BACK = "back"
FAILURE = "app"  # a problem of a node's app
ALARM = "alarm"
NOTE = "note"  # from this host: the result of a command, or a fault that somebody caused


@dataclass(slots=True, frozen=True)
class Event:
    """One event: its `kind`, its node (None: no node in particular), and a sentence."""

    at_ms: int
    kind: str
    node: int | None
    text: str


@dataclass(slots=True, frozen=True)
class Mark:
    """A frame that the topology view shows; `dst` None: it is for all nodes."""

    at_ms: int
    type: int
    src: int
    dst: int | None
    seq: int
    term: int
    loaded: bool  # AppendEntries: has entries; Ack: confirms new ones; Vote: yes
    ours: bool
