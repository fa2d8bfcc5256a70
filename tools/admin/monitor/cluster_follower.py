"""One link to a cluster, and all that the monitor learns through it. It writes nothing."""

from typing import NamedTuple

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.connection.link import Link
from raftnow.client.observer.state import observe
from raftnow.client.observer.state.events import COMMIT
from raftnow.client.observer.state.model import Model
from raftnow.client.observer.state.stores import Store
from raftnow.client.operations.confirmation import GAP_MS
from raftnow.client.protocol.client import ReceivedFrame
from raftnow.tools.admin.history.database import Writer
from raftnow.tools.admin.monitor.agreement import Agreement
from raftnow.tools.admin.monitor.crash_logs import CrashLogs
from raftnow.tools.admin.monitor.event_finder import EventFinder, Observation
from raftnow.tools.admin.monitor.store_follower import Change, StoreFollower
from raftnow.tools.admin.monitor.time_setter import TimeSetter


class Step(NamedTuple):
    """What one step has found, at `now_ms` on the link's clock."""

    now_ms: int
    observations: list[Observation]
    changes: list[Change]
    store: Store | None  # None unless a quorum has just confirmed it
    valid_ms: int  # for how much longer that confirmation counts
    is_newly_confirmed: bool  # True about once a second
    withholds_time: bool  # as in TimeSetter


class ClusterFollower:
    """Follows `cluster`, and compares it with the facts in `file`. Raises UserError.

    With `sets_time`, it also gives the cluster the time of day when that has none.
    """

    def __init__(self, cluster: ClusterConfig, file: Writer, sets_time: bool) -> None:
        self._model = Model()
        self._agreement = Agreement(self._model)
        self.link = Link.to(cluster, self._on_frame)
        self.store_follower = StoreFollower(
            self.link, self._model, self._agreement, cluster.bytes_max
        )
        self.finder = EventFinder(cluster, self.link, self._model, file)
        self._crash_logs = CrashLogs(self.link, self._model, file, self.finder)
        self._time_setter = TimeSetter(self.link, file) if sets_time else None
        self._event_count = 0  # of the model, at the last step

    def close(self) -> None:
        self.link.close()

    def _on_frame(self, received: ReceivedFrame) -> None:
        observe.apply_frame(self._model, received)
        self._agreement.take(received)

    def silence_ms(self) -> int:
        """Return for how long no node has been heard."""
        return self.link.now_ms() - self._model.heard_ms

    def step(self, at_ms: int) -> Step:
        """Poll the link, without blocking. `at_ms` is the file's time."""
        model, follower, finder = self._model, self.store_follower, self.finder
        self.link.poll()
        now_ms = self.link.now_ms()
        model.tick(now_ms)
        pushes = self._take_commits()
        last_confirmed_ms = follower.confirmed_ms
        changes = follower.step(now_ms)
        store = follower.store if follower.is_confirmed(now_ms) else None

        seen = [finder.cluster()] if model.members else []
        seen += finder.nodes(at_ms, store.lock_holders if store else None)
        seen += pushes
        if store:
            seen += finder.locks(store.lock_holders)
        leaders = dict(model.leaders)
        # A read also tells of a leader that is out of this host's range.
        if leadership := follower.confirmation.leadership:
            term, leader = leadership
            leaders[term] = leader
        seen += finder.leaders(leaders)
        seen += self._crash_logs.step(is_gap=store is None)
        if self._time_setter:
            seen += self._time_setter.step()

        valid_ms = (follower.confirmed_ms or 0) + GAP_MS - now_ms
        is_newly_confirmed = follower.confirmed_ms != last_confirmed_ms
        withholds_time = bool(self._time_setter and self._time_setter.is_withholding)
        return Step(now_ms, seen, changes, store, valid_ms, is_newly_confirmed, withholds_time)

    def _take_commits(self) -> list[Observation]:
        """Date the commits that were overheard since the last step, and return the pushes."""
        model = self._model
        pushes: list[Observation] = []
        for event in model.events_after(self._event_count):
            if event.kind == COMMIT:
                self.store_follower.commit_ms[event.index] = event.at_ms
                if event.brief and event.index in model.metadata_labels:
                    pushes += self.finder.push(event.index, event.brief)
        self._event_count = model.event_count
        return pushes
