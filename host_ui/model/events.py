"""Cluster events, and frame marks for the topology view."""

from dataclasses import dataclass

# Kinds of events.
ROLE = "role"
ELECTION = "election"
COMMIT = "commit"
REBOOT = "reboot"
SILENT = "silent"
BACK = "back"
# A `FAILURE` event reports an error in a node's app, or warns that memory is low.
FAILURE = "app"
ALARM = "alarm"
# A `NOTE` event comes from this host. It reports a command's result or an injected fault.
NOTE = "note"

FIELDS = ("type", "node")  # A user can filter events by these fields.


@dataclass(slots=True, frozen=True)
class Event:
    """Something that has happened. `node` is None if it concerns no particular node.

    The viewer and the demo page show an event that `is_detail` only to a user who asks for details.
    """

    at_ms: int
    kind: str
    node: int | None
    text: str
    is_detail: bool = False

    def field(self, name: str) -> object:
        """Return the value of one of FIELDS, for `Filter.matches`."""
        return self.kind if name == "type" else self.node


@dataclass(slots=True, frozen=True)
class Mark:
    """A frame as the topology view shows it. `dst` is None for a broadcast."""

    at_ms: int
    type: int
    src: int
    dst: int | None
    seq: int
    term: int
    # `is_notable` is False for routine frames: a heartbeat, an ack that reports no progress, a
    # RESULT that only says ACCEPTED, and the frames of a pre-vote.
    is_notable: bool
    # For a relayed frame, `author` is the node that originally sent it.
    author: int | None = None
