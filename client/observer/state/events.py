"""Cluster events."""

from dataclasses import dataclass

# Kinds of events.
ROLE = "role"
ELECTION = "election"
COMMIT = "commit"
REFUSAL = "refusal"  # The store has rejected a committed entry.
REJECTION = "rejection"  # A node has rejected a RequestVote or an AppendEntries.
ROLLBACK = "rollback"
REBOOT = "reboot"
SILENT = "unreachable"
BACK = "back"
# A `FAILURE` event reports an error in a node's app, or warns that memory is low.
FAILURE = "app"
FAULT = "fault"  # A fault was injected, or a simulated node has lost power.
ALARM = "alarm"
# A `NOTE` event comes from this host. It reports a command's result, for example.
NOTE = "note"

FIELDS = ("type", "node")  # A user can filter events by these fields.


@dataclass(slots=True, frozen=True)
class Event:
    """Something that has happened. `node` is None if it concerns no particular node.

    Attributes:
        text: The full description, with indexes and terms.
        is_detail: True if only a user who asks for details should see the event.
        brief: The description in a user's words, if that differs from `text`.
        index: The log index of a COMMIT, otherwise 0.
    """

    at_ms: int
    kind: str
    node: int | None
    text: str
    is_detail: bool = False
    brief: str = ""
    index: int = 0

    @property
    def words(self) -> str:
        """What a list of events shows."""
        return self.brief or self.text

    def field(self, name: str) -> object:
        """Return the value of one of FIELDS, for `Filter.matches`."""
        return self.kind if name == "type" else self.node
