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
from raftnow.client.operations.confirmation import GAP_MS, Confirmation
from raftnow.client.text.store_text import Key, Value, commands_of, is_same
from raftnow.firmware.store.kvstore import KeyValueStore
from raftnow.tools.admin.history.database import SPAN_MS, Writer
from raftnow.tools.admin.monitor.agreement import Agreement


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
        # Nodes may apply an entry before the leader announces its commit. The leader of the newest
        # term has every committed entry (§5.4).
        entry = model.entry(index, model.committed_term(index) or model.term or 0)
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
        confirmation: Tells up to when `store` has all that was committed.
        had_gap: Whether that confirmation was too old when the last step began.
        commit_ms: {index: when its commit was overheard}. The caller adds to it.
    """

    def __init__(self, link: Link, model: Model, agreement: Agreement, bytes_max: int) -> None:
        self.store: Store | None = None
        self.confirmation = Confirmation(link)
        self.had_gap = True
        self.commit_ms: dict[int, int] = {}
        self._model = model
        self._agreement = agreement
        self._bytes_max = bytes_max

    @property
    def confirmed_ms(self) -> int | None:
        return self.confirmation.confirmed_ms

    def is_confirmed(self, now_ms: int) -> bool:
        return self.confirmed_ms is not None and now_ms - self.confirmed_ms <= GAP_MS

    def step(self, now_ms: int) -> list[Change]:
        """Advance `store`, and return the changes that lead to it. After a gap, there are none."""
        before = self.store
        self.had_gap = not self.is_confirmed(now_ms)
        after = self._agreement.newest_store(before.index if before else -1) or before
        self.confirmation.step(after.index if after else -1)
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
