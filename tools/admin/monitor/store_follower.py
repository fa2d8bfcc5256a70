"""Follows the store, and writes each change that is known to be true.

The link polls the nodes' stores. The changes between two of those come from the overheard entries.
A linearizable read every second confirms that the store is up to date.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from raftnow.client.connection.link import Link
from raftnow.client.observer.state.model import Model
from raftnow.client.observer.state.stores import Store
from raftnow.client.observer.state.trace_checker import KEPT
from raftnow.client.protocol import queries
from raftnow.client.protocol.requests import DONE, ReadRequest
from raftnow.client.text.store_text import Key, Value, commands_of, is_same
from raftnow.firmware.store.kvstore import KeyValueStore
from raftnow.raft.wire.message import LINEARIZABLE
from raftnow.tools.admin.history.database import SPAN_MS, Writer
from raftnow.tools.admin.monitor.agreement import Agreement

GAP_MS = 5000  # A longer time without a confirmation is a gap.
_ASK_MS = 1000  # between two reads
_ANSWER_MS = 2000  # After this long without an answer, another node is asked.


class Change(NamedTuple):
    """The step to `store` at `at_ms`. In `values`, which are the new ones, None is a deletion.

    If it `may_skip`, other changes may have come just before.
    """

    at_ms: int
    store: Store
    values: dict[Key, Value]
    may_skip: bool


def stores_up_to(
    model: Model, before: Store, after: Store, bytes_max: int
) -> Iterator[tuple[Store, bool]]:
    """Yield (store, whether changes before it may be missing) for those that follow `before`.

    An entry may be unknown, or be a repeat that the nodes have ignored. So the result of applying
    the entries counts only where a node has reported its digest. The last store is `after`.
    """
    replica = KeyValueStore(max(bytes_max, len(before.snapshot)))
    replica.restore([before.snapshot])
    first_index = max(before.index + 1, after.index - KEPT)  # The model has no older entries.
    may_skip = first_index > before.index + 1
    changed_keys: set[str] = set()  # since the last store that was yielded
    for index in range(first_index, after.index + 1):
        entry = model.entry(index, model.committed_term(index) or 0)
        if entry is None:
            may_skip = True
        for command in commands_of(*entry) if entry else ():
            revision = replica.revision
            replica.apply(command)
            keys = replica.changed_since(revision)
            if keys is None or not changed_keys.isdisjoint(keys):
                may_skip = True  # A value is overwritten before a digest has vouched for it.
            changed_keys.update(keys or ())

        reported = model.checker.states.get(index)
        if index < after.index and reported and reported.value == replica.digest():
            yield Store.read(index, replica.snapshot()), may_skip
            may_skip = False
            changed_keys.clear()
    yield after, may_skip or replica.snapshot() != after.snapshot


class StoreFollower:
    """Follows the store through `link`, whose frames reach `model` and `agreement`.

    Times are those of `link`.

    Attributes:
        store: The newest store that is known to be true, or None.
        confirmed_ms: `store` has all that was committed before this time, or None.
        had_gap: Whether that confirmation was too old when the last step began.
        commit_ms: {index: when its commit was overheard}. The caller adds to it.
        leadership: (term, leader) according to the last read, or None.
    """

    def __init__(self, link: Link, model: Model, agreement: Agreement, bytes_max: int) -> None:
        self.store: Store | None = None
        self.confirmed_ms: int | None = None
        self.had_gap = True
        self.commit_ms: dict[int, int] = {}
        self.leadership: tuple[int, int] | None = None
        self._link = link
        self._model = model
        self._agreement = agreement
        self._bytes_max = bytes_max
        self._reading: ReadRequest[object] | None = None
        self._failures = 0  # of reads; each makes the next go to another node

    def is_confirmed(self, now_ms: int) -> bool:
        return self.confirmed_ms is not None and now_ms - self.confirmed_ms <= GAP_MS

    def step(self, now_ms: int) -> list[Change]:
        """Advance `store`, and return the changes that lead to it. After a gap, there are none."""
        before = self.store
        self.had_gap = not self.is_confirmed(now_ms)
        after = self._agreement.newest_store(before.index if before else -1) or before
        self._confirm(after, now_ms)
        if after is None or not self.is_confirmed(now_ms):
            self.commit_ms.clear()
            return []

        changes = []
        if before is not None and after is not before and not self.had_gap:
            changes = list(self._changes(before, after, now_ms))
        self.store = after
        self.commit_ms = {index: ms for index, ms in self.commit_ms.items() if index > after.index}
        return changes

    def _changes(self, before: Store, after: Store, now_ms: int) -> Iterator[Change]:
        old = before.values
        for store, may_skip in stores_up_to(self._model, before, after, self._bytes_max):
            new = store.values
            keys = [key for key in old | new if not is_same(old.get(key), new.get(key))]
            if keys or may_skip:
                at_ms = self.commit_ms.get(store.index, now_ms)
                yield Change(at_ms, store, {key: new.get(key) for key in keys}, may_skip)
            old = new

    def _confirm(self, store: Store | None, now_ms: int) -> None:
        """Compare `store` with the index of the last read, and begin the next read when due."""
        client, reading = self._link.client, self._reading
        if reading and reading.state == DONE:
            self.leadership = reading.leadership
            if store is not None and store.index >= reading.applied_index:
                self.confirmed_ms = reading.started_ms
            elif now_ms - reading.started_ms < GAP_MS:
                return  # Under constant writes, the store might never reach a newer read's index.

        if reading and now_ms - reading.started_ms < (_ASK_MS if reading.finished else _ANSWER_MS):
            return
        if node := self._link.node_for_reads(self._failures):
            if reading and reading.state != DONE:
                client.cancel(reading, now_ms)
                self._failures += 1
            self._reading = client.read(node, now_ms, LINEARIZABLE, queries.MEMBERS)


def record(
    file: Writer, follower: StoreFollower, changes: Sequence[Change], now_ms: int, at_ms: int
) -> None:
    """Write the `changes` of the step of `follower` at `now_ms`, which is `at_ms` in the file.

    Raises:
        sqlite3.Error: The file cannot be written.
    """
    offset_ms = at_ms - now_ms
    store, confirmed_ms = follower.store, follower.confirmed_ms
    if store is None or confirmed_ms is None:
        return
    if file.span_ms is not None and follower.had_gap:
        file.end_span()
    if not follower.is_confirmed(now_ms):
        return

    if file.span_ms is None:
        file.begin_span(at_ms, store.values)
    else:
        for change in changes:
            file.change(change.at_ms + offset_ms, change.values, change.may_skip)
    file.confirm(confirmed_ms + offset_ms)
    if file.span_ms is not None and file.end_ms - file.span_ms >= SPAN_MS:
        file.begin_span(0, store.values)  # It gets the earliest time that is free.
