"""The LED shows what a board does: each state has a pattern that repeats every two seconds."""

from raftnow.raft import message as codes
from raftnow.raft.message import const

STEP_MS = const(125)
STEPS = const(16)

# In each pattern, a bit for each step, the lowest one first.
_LEADS = const(0xFFFF)
_FOLLOWS = const(0x0001)
_CAMPAIGNS = const(0x5555)
_ALONE = const(0x0005)
PATTERNS = (
    ("leads", _LEADS),
    ("follows a leader", _FOLLOWS),
    ("seeks votes", _CAMPAIGNS),
    ("hears no leader, or is no member", _ALONE),
)


def pattern_of(raft, is_participating):
    """The pattern for a `raft.core.Raft`; `is_participating`: False if it may not vote or follow
    yet."""
    if not is_participating or raft.configuration.find(raft.id)[1] not in (
        codes.VOTER,
        codes.LEARNER,
    ):
        return _ALONE
    if raft.role == codes.LEADER:
        return _LEADS
    if raft.role != codes.FOLLOWER:
        return _CAMPAIGNS
    return _ALONE if raft.leader == codes.NOBODY else _FOLLOWS


def is_on(pattern, now_ms):
    """True if `pattern` has the LED on at `now_ms`."""
    return pattern >> now_ms // STEP_MS % STEPS & 1 == 1


class Led:
    """`switch(on)` switches the LED."""

    def __init__(self, switch):
        self._switch = switch
        self._step = -1
        self._on = None

    def show(self, raft, joining, now_ms):
        """Show the state of `raft` and `joining` (a firmware.membership.join.Joining), if it is
        time. Call this often."""
        step = now_ms // STEP_MS
        if step == self._step:
            return
        self._step = step
        on = is_on(pattern_of(raft, joining.is_participating()), now_ms)
        if on != self._on:
            self._on = on
            self._switch(on)

    def off(self):
        """Switch it off for good."""
        self._switch(False)
