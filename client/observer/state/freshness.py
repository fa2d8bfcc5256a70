"""Notices when the store that a viewer shows has fallen behind the cluster's.

A node that answers may still be stale: it may be in a minority, or unable to reach the leader. The
newest known store is current as of a time only if it has everything that was committed by then. A
leader reports its commit index in each AppendEntries, and steps down if it loses its quorum. While
no leader is in range, a linearizable read through another node gives the commit index instead.
"""

from raftnow.client.connection.link import Link
from raftnow.client.observer.state.model import Model
from raftnow.client.protocol import queries
from raftnow.client.protocol.requests import DONE, ReadRequest
from raftnow.raft.wire.message import LINEARIZABLE

BEHIND_MS = 5000
# While no leader is in range, reads are this far apart.
ASK_MS = 1000
WARNING = (
    f"the values may be out of date: no quorum has confirmed them for over {BEHIND_MS // 1000} s"
)


class Freshness:
    """Tracks how old the newest store of a live Model may be. Call `tick` regularly.

    Attributes:
        is_behind: True if that store may lack a write that was committed BEHIND_MS ago.
    """

    def __init__(self) -> None:
        self.is_behind = False
        # The store is known to contain every write that was committed before this time.
        self._current_as_of_ms: int | None = None
        # (a past time, the commit index at that time). `tick` waits for the store to reach that
        # index.
        self._goal: tuple[int, int] | None = None
        self._reading: ReadRequest[object] | None = None

    def tick(self, link: Link, model: Model, now_ms: int) -> None:
        """Compare the newest store of `model` with what is committed, and update `is_behind`."""
        newest = model.newest_store()
        if newest is None:
            # No values are shown, so none can be out of date.
            self.is_behind = False
            self._current_as_of_ms = None
            return
        if self._current_as_of_ms is None:  # A store has just appeared. Its age counts from now.
            self._current_as_of_ms = now_ms

        # The goal is a past commit index and its time. Once the store reaches that index, it is
        # current as of that time. Comparing with the newest commit index would not work, because
        # under constant writes the store might never catch up.
        if self._goal is None:
            self._goal = self._newest_commit(model)
        if self._goal is not None:
            goal_ms, goal_index = self._goal
            if newest.index >= goal_index:
                self._current_as_of_ms = max(self._current_as_of_ms, goal_ms)
                self._goal = None  # The next tick chooses a new goal.

        # Without the leader's frames, only a read can tell the commit index.
        if model.leader() is None:
            self._read_commit_index(link, model, now_ms)
        self.is_behind = now_ms - self._current_as_of_ms >= BEHIND_MS

    def _newest_commit(self, model: Model) -> tuple[int, int] | None:
        """Return the latest known (time, commit index at that time), or None."""
        commits = []
        # There are two sources: the leader's last AppendEntries, and this host's last read.
        if model.beat_ms is not None and model.commit_index is not None:
            commits.append((model.beat_ms, model.commit_index))
        if self._reading is not None and self._reading.state == DONE:
            commits.append((self._reading.started_ms, self._reading.applied_index))
        return max(commits, default=None)

    def _read_commit_index(self, link: Link, model: Model, now_ms: int) -> None:
        """Start a linearizable read if one is due. Ask the node with the highest applied index."""
        nodes = [node for node in model.nodes.values() if not node.unreachable]
        is_due = self._reading is None or now_ms >= self._reading.started_ms + ASK_MS
        if not nodes or not is_due:
            return

        # Prefer another node if the last read has failed or is still unanswered.
        failed_id = 0  # No node has this id.
        if self._reading is not None and self._reading.state != DONE:
            link.client.cancel(self._reading, now_ms)
            failed_id = self._reading.node
        node = max(nodes, key=lambda node: (node.node_id != failed_id, node.applied_index or 0))
        # The read asks for MEMBERS, but only the log index in the answer matters.
        self._reading = link.client.read(node.node_id, link.now_ms(), LINEARIZABLE, queries.MEMBERS)
