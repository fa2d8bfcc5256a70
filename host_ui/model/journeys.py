"""Spreads the frames of a write or an election over time, so that the eye can follow them.

A write takes a few milliseconds, so its frames would all seem to fly at once. Instead, a mark
leaves a node only when the marks before it have arrived there: first the write travels to the
leader, then the entry to the followers, and then their acks travel back.
"""

from raftnow.host_ui.model.events import Mark
from raftnow.raft.message import RESULT

# A mark, which shows a frame in flight, travels for this long. A real frame arrives in about a
# millisecond.
HOP_MS = 550
# A mark is not shown if it would have to wait longer than this. The limit is long enough for a
# write through a follower: its result waits for four earlier marks, or more with a relay node.
DELAY_MAX_MS = 5 * HOP_MS


class Journeys:
    """Decides when the marks of a view without details leave their senders."""

    def __init__(self) -> None:
        # This maps each route to the time in ms when its latest mark arrives. A route is (frame
        # type, sender, addressee). The addressee of a broadcast is None.
        self._arrivals: dict[tuple[int, int, int | None], int] = {}

    def schedule(self, mark: Mark) -> int | None:
        """Return by how many ms to delay `mark`, or None to leave it out.

        Call this once for each mark, in order. To keep the view calm, routine frames such as
        heartbeats are left out. A mark is also left out if another mark with the same type, sender
        and addressee is still moving.
        """
        if not mark.is_notable:
            return None
        # Keep only the marks that are still waiting or moving.
        self._arrivals = {route: ms for route, ms in self._arrivals.items() if ms > mark.at_ms}
        route = (mark.type, mark.src, mark.dst)
        if route in self._arrivals:
            return None

        # Show causes before effects: a mark does not leave a node until all marks on their way to
        # that node have arrived.
        leaves_ms = mark.at_ms
        for (_, sender, addressee), arrives_ms in self._arrivals.items():
            is_incoming = sender != mark.src and addressee in (mark.src, None)  # None: a broadcast
            # A result waits for all marks, so that it is not shown before the acks that led to it.
            if is_incoming or mark.type == RESULT:
                leaves_ms = max(leaves_ms, arrives_ms)
        if leaves_ms - mark.at_ms > DELAY_MAX_MS:
            return None

        self._arrivals[route] = leaves_ms + HOP_MS
        return leaves_ms - mark.at_ms
