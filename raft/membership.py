"""Who belongs to the cluster (thesis 4). A member is (id, incarnation), a voter or a learner.

    configuration   id u8, role u8 (0 removed, 1 learner, 2 voter), incarnation u16, chip u32 (0 if
                    not known); for each id that was ever used, ids ascending

A configuration is an entry of the log, and counts from the moment it is there, committed or not
(thesis 4.1). One voter changes at a time: then each majority of the old voters shares a member with
each majority of the new ones. A leader begins a change only after it has committed an entry of its
own term (Ongaro 2015). Else two leaders could each change the same old configuration, to new ones
without a common member.

A node whose flash was erased has forgotten its votes. It joins as a new member, with the same id
and the next incarnation. So the configuration keeps the highest incarnation that each id ever had,
also of removed nodes, and the chip that it was given to: a second node with that id is noticed.
"""

from struct import pack_into, unpack_from

from raftnow.raft import member_timers
from raftnow.raft.message import (
    CONFIGURATION,
    COUNTER_LIMIT,
    FIRST_CLIENT_ID,
    LEADER,
    LEARNER,
    NOBODY,
    REMOVED,
    VOTER,
    const,
    identity,
)

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable

    from raftnow.raft.core import Raft
    from raftnow.raft.interfaces import Member
    from raftnow.raft.state import RaftState

# Positions in a member.
_ID = const(0)
_INCARNATION = const(1)
_ROLE = const(2)

_SIZE = const(8)
_INCARNATION_MAX = const(0xFFFF)
MEMBERS_MAX = const(22)  # ids ever used: more do not fit into one entry
VOTERS_MAX = const(7)  # seven survive the loss of three, and each one more would slow down writes


class ChangePending(Exception):
    """Another change is under way, or this leader has not committed an entry of its term yet."""


class Configuration:
    """Immutable. `members`: (id, incarnation, role, chip), ids ascending; `identities`: of all
    these, in that order; `voters`, `learners`: identities; `majority`: how many voters make one.

    Invariant: each id occurs once, so `voters` and `learners` are disjoint.
    """

    def __init__(self, members: "Iterable[Member]" = ()) -> None:
        self.members = tuple(sorted(members))
        self.identities = tuple([identity(m[_ID], m[_INCARNATION]) for m in self.members])
        self.voters = self._with_role(VOTER)
        self.learners = self._with_role(LEARNER)
        self.majority = len(self.voters) // 2 + 1

    def _with_role(self, role: int) -> tuple[int, ...]:
        return tuple([identity(m[_ID], m[_INCARNATION]) for m in self.members if m[_ROLE] == role])

    def contains(self, peer: int) -> bool:
        """True if identity `peer` is a voter or a learner."""
        return peer in self.voters or peer in self.learners

    def slot(self, peer: int) -> int | None:
        """The slot of identity `peer` in `members`; None if it is neither voter nor learner."""
        return self.identities.index(peer) if self.contains(peer) else None

    def find(self, member: int) -> tuple[int, int, int]:
        """(incarnation, role, chip) that id `member` had last; (0, REMOVED, 0) if it was never
        used."""
        for found, incarnation, role, chip in self.members:
            if found == member:
                return incarnation, role, chip
        return 0, REMOVED, 0

    def changed(self, member: int, incarnation: int, role: int, chip: int) -> "Configuration":
        """A Configuration with one member changed or added."""
        others = [m for m in self.members if m[_ID] != member]
        others.append((member, incarnation, role, chip))
        return Configuration(others)

    def with_chips(self, chips: dict[int, int]) -> "Configuration":
        """A Configuration with the chips that were not known: {id: chip}."""
        members = []
        for member, incarnation, role, chip in self.members:
            members.append((member, incarnation, role, chip or chips.get(member, 0)))
        return Configuration(members)

    def encode(self) -> bytes:
        """The data of a CONFIGURATION entry."""
        data = bytearray(_SIZE * len(self.members))
        for i, (member, incarnation, role, chip) in enumerate(self.members):
            pack_into("<BBHI", data, _SIZE * i, member, role, incarnation, chip)
        return bytes(data)


def decode(data: bytes) -> Configuration:
    """The Configuration in `data`, as `encode` makes it. Raises ValueError if there is none."""
    members = []
    before = NOBODY
    for at in range(0, len(data) - _SIZE + 1, _SIZE):
        member, role, incarnation, chip = unpack_from("<BBHI", data, at)
        if not before < member < FIRST_CLIENT_ID or role > VOTER or chip >= COUNTER_LIMIT:
            break
        members.append((member, incarnation, role, chip))
        before = member
    if len(members) * _SIZE != len(data):
        raise ValueError("not a configuration: wrong at member %d" % (len(members) + 1))
    return Configuration(members)


def is_configuration(data: bytes) -> bool:
    """True if `decode` takes `data`."""
    try:
        decode(data)
    except ValueError:
        return False
    return True


def find_newest(raft: "RaftState", index: int) -> tuple[int, Configuration]:
    """(index, Configuration) of the newest one at or below `index`: in the log, else the one that
    the snapshot holds, else the first one."""
    log = raft.log
    while index > raft.snapshot.index:
        _, kind, data = log.entry(index)
        if kind == CONFIGURATION:
            return index, decode(data)
        index -= 1
    assert raft.snapshot.configuration is not None
    return raft.snapshot.index, raft.snapshot.configuration


def may_campaign(raft: "Raft") -> bool:
    """True if this node is a voter, or was one until a removal that is not committed yet: it may
    hold entries that the others lack (thesis 4.2.2). False if terms or indexes are used up."""
    if raft.term + 1 >= COUNTER_LIMIT or raft.log.is_exhausted():
        return False
    if raft.identity in raft.configuration.voters:
        return True
    if raft.commit_index >= raft.configuration_index:
        return False
    _, previous = find_newest(raft, raft.configuration_index - 1)
    return raft.identity in previous.voters


def count(raft: "Raft", identities: list[int]) -> int:
    """How many of `identities` are voters, each once."""
    voters = raft.configuration.voters
    return sum([1 for voter in voters if voter in identities])


def is_settled(raft: "Raft") -> bool:
    """True if the configuration is committed, and so is an entry of this term. On a node that
    still catches up, the newest committed configuration may be an old one."""
    index = raft.commit_index
    return index >= raft.configuration_index and raft.log.term_at(index) == raft.term


def may_change(raft: "Raft") -> bool:
    """True if a change can begin: no other is under way, and an entry of this term is committed."""
    return raft.transfer_to == NOBODY and not raft.log.is_exhausted() and is_settled(raft)


def change(raft: "Raft", member: int, incarnation: int, role: int, chip: int) -> int:
    """Leader: append the configuration with one member changed; return its index.

    Raises ChangePending. Raises ValueError, with a sentence for people, if there can be no such
    member, or if fewer voters than a majority could be reached after the change: then nothing would
    be committed any more.
    """
    assert raft.role == LEADER
    if not NOBODY < member < FIRST_CLIENT_ID:
        raise ValueError("nodes have the ids 1 to %d, not %d" % (FIRST_CLIENT_ID - 1, member))
    if incarnation > _INCARNATION_MAX:
        raise ValueError("node %d was let in too often: give it another id" % member)
    if not may_change(raft):
        raise ChangePending()
    new = raft.configuration.changed(member, incarnation, role, chip)
    if len(new.members) > MEMBERS_MAX:
        raise ValueError("a cluster has at most %d ids, those of removed nodes too" % MEMBERS_MAX)
    added = [v for v in new.voters if v not in raft.configuration.voters]
    removed = [v for v in raft.configuration.voters if v not in new.voters]
    if len(added) + len(removed) > 1:
        raise ValueError("one voter at a time: node %d can only rejoin as a learner" % member)
    reachable = [v for v in new.voters if v == raft.identity or _has_acked_recently(raft, v)]
    if len(new.voters) > VOTERS_MAX:
        raise ValueError("at most %d nodes vote: remove a voter first" % VOTERS_MAX)
    if len(reachable) < new.majority:
        raise ValueError(
            "of the %d voters that there would be only %d are reachable"
            % (len(new.voters), len(reachable))
        )
    raft.schedule_send(0)
    return raft.append_as_leader(CONFIGURATION, new.encode())


def _has_acked_recently(raft: "Raft", peer: int) -> bool:
    """True if `peer` has recently answered this leader in its term."""
    return raft.is_recently_active(peer) and raft.followers[peer].acked_seq > 0


def change_role(raft: "Raft", member: int, role: int) -> int:
    """Leader: give `member` (id) another role, as a person asks. Raises as `change`, and ValueError
    if it is no member or has that role already."""
    incarnation, present, chip = raft.configuration.find(member)
    if present == REMOVED or present == role:
        raise ValueError("node %d is not a member, or already has that role" % member)
    return change(raft, member, incarnation, role, chip)


# What a leader changes by itself.


def adjust_voters(raft: "Raft") -> None:
    """Leader, with each heartbeat: bring the voters to their planned number, one change at a time.

    While there are too few voters, a learner that has kept up for `promote_ms` becomes one. If
    their number is odd, that waits for two such learners: an even number survives no more losses
    than the odd one before it. A voter that was silent for `remove_ms` is removed if a learner is
    ready. An even number of voters is made odd as soon as a learner is ready, even beyond the plan.
    Both timers continue across changes of leader (raft.member_timers).
    """
    configuration = raft.configuration
    if not configuration.learners or not may_change(raft):
        return
    ready = []
    for peer in configuration.learners:
        if _is_ready(raft, peer):
            ready.append(peer)
    if not ready:
        return
    remove_ms = raft.settings.remove_ms
    for peer in configuration.voters:
        if peer != raft.identity and member_timers.is_silent_for(raft, peer, remove_ms):
            _try_change_role(raft, peer, REMOVED)
            return
    voters = len(configuration.voters)
    if voters % 2 == 0 or voters < raft.settings.planned_voters and len(ready) > 1:
        _try_change_role(raft, ready[0], VOTER)


def _is_ready(raft: "Raft", peer: int) -> bool:
    since_ms = raft.followers[peer].caught_up_ms
    if since_ms is None or not _has_acked_recently(raft, peer):
        return False
    return raft.now_ms - since_ms >= raft.settings.promote_ms


def _try_change_role(raft: "Raft", peer: int, role: int) -> None:
    try:
        change_role(raft, peer & 0xFF, role)
    except ValueError:
        pass  # too few voters are heard now; the next heartbeat tries again
