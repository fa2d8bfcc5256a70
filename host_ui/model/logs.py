"""A node's log as inferred from its frames: the term of each entry.

Terms never decrease along a log, so it is enough to store the index at which each term starts. Two
rules of §5.3 allow inferences beyond the frames. If two logs have an entry with the same index and
term, all preceding entries are identical too (Log Matching). And a follower deletes only entries
that conflict with its leader's.
"""

from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import dataclass

RUNS_MAX = 64


@dataclass(slots=True, frozen=True)
class ObservedLog:
    """The terms of the entries `first` to `last`, run-length encoded and immutable.

    Entry 0, of term 0, precedes the first real entry.

    Attributes:
        runs: (first index, term) of each term, in ascending order.
        last: The index of the last known entry.
    """

    runs: list[tuple[int, int]]
    last: int

    def __post_init__(self) -> None:
        starts = [run[0] for run in self.runs]
        if not starts or starts != sorted(set(starts)) or starts[-1] > self.last:
            raise ValueError("no log begins at %s and ends at %d" % (starts[:3], self.last))

    @classmethod
    def segment(cls, prev: int, prev_term: int, terms: Sequence[int] = ()) -> "ObservedLog":
        """Build the segment of an AppendEntries: entry `prev`, followed by entries of `terms`."""
        runs = [(prev, prev_term)]
        for index, term in enumerate(terms, prev + 1):
            if term != runs[-1][1]:
                runs.append((index, term))
        return cls(runs, prev + len(terms))

    @property
    def first(self) -> int:
        return self.runs[0][0]

    def term_at(self, index: int) -> int | None:
        """Return the term of the entry at `index`, or None if it is absent or unknown."""
        if not self.first <= index <= self.last:
            return None
        return self.runs[bisect_right(self.runs, index, key=lambda run: run[0]) - 1][1]

    def up_to(self, last: int) -> "ObservedLog | None":
        """Return this log truncated after index `last`, or None if nothing is left."""
        if last >= self.last:
            return self
        if last < self.first:
            return None
        return ObservedLog([run for run in self.runs if run[0] <= last], last)

    def with_segment(self, segment: "ObservedLog") -> "ObservedLog":
        """Return this log updated with the knowledge that it contains a leader's `segment`."""
        runs = list(segment.runs)
        last = segment.last
        start, term = runs[0]
        if start >= self.first and self.term_at(last) == runs[-1][1]:
            return self  # nothing new
        if self.term_at(start) == term:
            runs[:1] = [run for run in self.runs if run[0] <= start]
        elif self.last < start and self.term_at(self.last) == term:
            runs[:1] = self.runs  # all entries in between have the same term
        if self.last > last and self.term_at(last) == runs[-1][1]:
            runs += [run for run in self.runs if run[0] > last]
            last = self.last
        return ObservedLog(runs[-RUNS_MAX:], last)

    def ending(self, index: int, term: int) -> "ObservedLog":
        """Return this log updated with the knowledge that its last entry is `index`, of `term`."""
        log = self.with_segment(ObservedLog([(index, term)], index)).up_to(index)
        assert log is not None  # it contains `index`
        return log
