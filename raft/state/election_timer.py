"""The election timer (§5.2), with the promises and the votes that go with it."""

from raftnow.raft.wire.message import const

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

    from raftnow.raft.settings import Settings

# The election timeout is extended if the leader has recently been silent for longer than
# `election_min_ms`. Each further millisecond of silence adds this many milliseconds.
_SILENCE_FACTOR = const(3)
# The extension is at most this many times `election_max_ms`.
_EXTENSION_MAX = const(3)
# It shrinks steadily, and is gone after this time.
_DECAY_MS = const(10_000)


class Election:
    """The election timer, our promises not to vote, and the votes for our own campaign."""

    def __init__(self, settings: Settings, random_below: Callable[[int], int]) -> None:
        self._settings = settings
        self._random_below = random_below

        self.due_ms = 0  # The election timer expires at this time.
        # When we last received an AppendEntries or a snapshot chunk.
        self.leader_contact_ms = 0
        # A gap between the leader's frames has extended the election timeout by `_extension_ms`.
        self._extension_ms = 0
        self._extended_until_ms = 0
        # When we last delayed our campaign in favour of another candidate.
        self.deferred_ms = 0

        # We have promised a leader to grant no vote before this time. The leader's lease relies on
        # the promise, so this time never decreases.
        self.lease_granted_until_ms = 0
        # Grant no vote before this time, not even in a leadership transfer. This node may have
        # granted a lease before it restarted, and forgotten it.
        self.no_vote_until_ms = 0

        # The nodes with these identities have granted us a vote or a pre-vote. Each occurs once.
        self.granted: list[int] = []
        # Our vote requests carry these flags, which are PRE_VOTE, TRANSFER or 0.
        self.vote_flags = 0

    def reset_timer(self, now_ms: int) -> None:
        """Restart the timer with a random timeout, so that split votes are rare (§5.2).

        On a lossy link the timeout is extended, so that a healthy leader is not deposed. The
        extension grows with the gaps between the leader's frames, and decays with time. The
        timeout is never below `election_min_ms`, the duration of a lease grant (leader lease rule).
        """
        settings = self._settings
        # All voters share one range. With a range each, failover is a little faster, but the voter
        # with the shortest timeouts deposes healthy leaders twice as often.
        spread = settings.election_max_ms - settings.election_min_ms + 1
        extension_ms = self._extension_left_ms(now_ms) if now_ms < self._extended_until_ms else 0
        self.due_ms = now_ms + settings.election_min_ms + self._random_below(spread) + extension_ms

    def _extension_left_ms(self, now_ms: int) -> int:
        """Return what is left of the extension. It is negative once the extension has ended."""
        return self._extension_ms * (self._extended_until_ms - now_ms) // _DECAY_MS

    def note_leader_contact(self, is_same_leader: bool, lease_grant_ms: int, now_ms: int) -> None:
        """Promise the leader to grant no vote for `lease_grant_ms`, and reset the timer."""
        excess_ms = now_ms - self.leader_contact_ms - self._settings.election_min_ms
        if excess_ms > 0 and is_same_leader:
            limit_ms = _EXTENSION_MAX * self._settings.election_max_ms
            extension_ms = min(_SILENCE_FACTOR * excess_ms, limit_ms)
            if extension_ms >= self._extension_left_ms(now_ms):
                self._extension_ms = extension_ms
                self._extended_until_ms = now_ms + _DECAY_MS
        self.leader_contact_ms = now_ms
        self.lease_granted_until_ms = max(self.lease_granted_until_ms, now_ms + lease_grant_ms)
        self.reset_timer(now_ms)

    def defer(self, round_ms: int, now_ms: int) -> None:
        """Campaign 1.5 to 3 rounds of votes from now, so that another node can try first."""
        self.deferred_ms = now_ms
        delay_ms = 3 * round_ms // 2
        self.due_ms = now_ms + delay_ms + self._random_below(delay_ms)

    def begin_campaign(self, own_identity: int, vote_flags: int, now_ms: int) -> None:
        """Begin to count votes or pre-votes, starting with our own, and reset the timer."""
        self.vote_flags = vote_flags
        self.granted.clear()
        self.granted.append(own_identity)
        self.reset_timer(now_ms)
