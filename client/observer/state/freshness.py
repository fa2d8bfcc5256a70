"""Notices when the store that a viewer shows has fallen behind the cluster's."""

from raftnow.client.connection.link import Link
from raftnow.client.observer.state.model import Model
from raftnow.client.operations.confirmation import GAP_MS, Confirmation

WARNING = f"the values may be out of date: no quorum has confirmed them for over {GAP_MS // 1000} s"


class Freshness:
    """Tracks how old the newest store of a live Model may be. Call `tick` regularly.

    Attributes:
        is_behind: True if that store may lack a write that was committed GAP_MS ago.
    """

    def __init__(self) -> None:
        self.is_behind = False
        self._confirmation: Confirmation | None = None
        self._shown_ms = 0  # since when there is a store

    def tick(self, link: Link, model: Model, now_ms: int) -> None:
        """Compare the newest store of `model` with what is committed, and update `is_behind`."""
        newest = model.newest_store()
        if newest is None:  # No values are shown, so none can be out of date.
            self.is_behind = False
            self._confirmation = None
            return
        if self._confirmation is None:
            self._confirmation = Confirmation(link)
            self._shown_ms = now_ms
        # A leader reports its commit index in each AppendEntries, and steps down without a quorum.
        overheard = None
        if model.leader() and model.beat_ms is not None and model.commit_index is not None:
            overheard = model.beat_ms, model.commit_index
        self._confirmation.step(newest.index, overheard)
        current_ms = max(self._shown_ms, self._confirmation.confirmed_ms or 0)
        self.is_behind = now_ms - current_ms >= GAP_MS
