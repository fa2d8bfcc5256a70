"""The replicated log: (term, kind, data) tuples at base_index + 1..last_index.

Entries up to `base_index` are in a snapshot (§7); `base_term` is the term of that entry, for the
consistency check of the one behind it. Before the first entry, both are 0. Entries up to
`durable_index` are on flash. `size` is the bytes of all data in the log.
"""

from raftnow.raft.message import COUNTER_LIMIT

TYPE_CHECKING = False
if TYPE_CHECKING:
    from raftnow.raft.interfaces import Entry


class Log:
    """Entries in memory. A wrong index is a bug of ours: assertions check them.

    Invariants: `base_index <= durable_index <= last_index`; terms never fall from one entry to the
    next, beginning with `base_term`.
    """

    def __init__(self) -> None:
        self._entries: list[Entry] = []
        self.base_index = 0
        self.base_term = 0
        self.last_index = 0  # no property: every frame asks for it several times
        self.durable_index = 0
        self.size = 0

    @property
    def last_term(self) -> int:
        if not self._entries:
            return self.base_term
        term, _, _ = self._entries[-1]
        return term

    def term_at(self, index: int) -> int | None:
        """Term of the entry at `index`; None if it is not there, or in the snapshot."""
        if index == self.base_index:
            return self.base_term
        if not self.base_index < index <= self.last_index:
            return None
        term, _, _ = self._entries[index - self.base_index - 1]
        return term

    def entry(self, index: int) -> "Entry":
        """The entry at `index`, where `base_index < index <= last_index`."""
        assert index > self.base_index
        return self._entries[index - self.base_index - 1]

    def is_exhausted(self) -> bool:
        """True if all 2**30 indexes are used: people have to start a new cluster from a backup."""
        return self.last_index + 1 >= COUNTER_LIMIT

    def append(self, entry: "Entry") -> int:
        """Append one (term, kind, data); return its index."""
        _, _, data = entry
        self._entries.append(entry)
        self.size += len(data)
        self.last_index += 1
        return self.last_index

    def saved(self) -> None:
        """All entries are durable now."""
        self.durable_index = self.last_index

    def truncate(self, index: int) -> None:
        """Forget the entries from `index` on."""
        assert index > self.base_index
        while self.last_index >= index:
            _, _, data = self._entries.pop()
            self.size -= len(data)
            self.last_index -= 1
        self.durable_index = min(self.durable_index, index - 1)

    def compact(self, index: int) -> None:
        """Forget the entries up to `index`: a snapshot holds what they did (§7)."""
        term = self.term_at(index)
        assert term is not None
        for _, _, data in self._entries[: index - self.base_index]:
            self.size -= len(data)
        self._entries = self._entries[index - self.base_index :]
        self.base_index = index
        self.base_term = term
        self.durable_index = max(self.durable_index, index)

    def restart(self, index: int, term: int) -> None:
        """Go on, without entries, behind a snapshot that ends at `index` with an entry of `term`
        (§7)."""
        self._entries = []
        self.size = 0
        self.base_index = self.last_index = self.durable_index = index
        self.base_term = term

    def is_up_to_date(self, last_index: int, last_term: int) -> bool:
        """True if a log with this last entry is at least as up to date as ours (§5.4.1)."""
        if last_term != self.last_term:
            return last_term > self.last_term
        return last_index >= self.last_index

    def find_conflict_by_term(self, index: int, term: int) -> int:
        """The highest index <= `index` whose term is <= `term`: up to there two logs may be equal.

        Both sides of a retransmission use it, so each round trip skips whole terms (§5.3, last
        paragraph). A result below `base_index` means that only the snapshot can help.
        """
        index = min(index, self.last_index)
        while index >= self.base_index and self.term_at(index) > term:
            index -= 1
        return index
