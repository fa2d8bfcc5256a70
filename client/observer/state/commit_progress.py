"""Whether the leaders get their entries committed, as their AppendEntries show.

Acks alone do not tell. If only long frames are lost, a leader stays in office but commits nothing.
"""

from dataclasses import dataclass

from raftnow.raft.wire.message import Message


@dataclass(slots=True)
class CommitProgress:
    """How long the entry after `commit_index` has waited. An election does not end its wait."""

    # These three describe the newest AppendEntries.
    term: int = 0
    commit_index: int = 0
    seen_ms: int = 0
    # The wait began between these two times. They are far apart if this host was not listening.
    earliest_ms: int | None = None  # None if it began before the first frame
    latest_ms: int | None = None  # None if no entry waits

    def take(self, append: Message, commit_index: int, now_ms: int) -> None:
        """Record an AppendEntries of the acting leader, and what is committed by now."""
        last_index = max(append.durable_index, append.prev_index + len(append.entries))
        if commit_index >= last_index:
            self.earliest_ms = now_ms
            self.latest_ms = None
        elif append.term == self.term and commit_index > self.commit_index:
            self.earliest_ms = self.seen_ms
            self.latest_ms = now_ms
        elif self.latest_ms is None:
            self.latest_ms = now_ms
        self.term = append.term
        self.commit_index = commit_index
        self.seen_ms = now_ms

    def is_stuck_since(self, since_ms: float) -> bool:
        """Return True if an entry is known to have waited since `since_ms`."""
        return self.latest_ms is not None and self.latest_ms <= since_ms

    def may_be_stuck_since(self, since_ms: float) -> bool:
        """Return True unless the frames rule out that an entry has waited since `since_ms`."""
        return self.earliest_ms is None or self.earliest_ms <= since_ms
