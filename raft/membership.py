"""Who belongs to the cluster (thesis 4). A member is (id, incarnation), a voter or a learner.

    configuration   id u8, role u8 (0 removed, 1 learner, 2 voter), incarnation u16, chip u32 (0 if
                    not known); for each id that was ever used, ids ascending

A configuration is an entry of the log, and counts from the moment it is there, committed or not
(thesis 4.1). One voter changes at a time: then each majority of the old voters shares a member with
each majority of the new ones. A leader begins a change only after it has committed an entry of its
own term (Ongaro 2015). Else two leaders could each change the same old configuration, to new ones
without a common member.

A board whose flash was erased has forgotten its votes. It joins as a new member, with the same id
and the next incarnation. So the configuration keeps the highest incarnation that each id ever had,
also of removed boards, and the chip that it was given to: a second board with that id is noticed.
"""

from struct import pack_into, unpack_from

from raftnow.raft import member_timers
from raftnow.raft.message import (
    CONFIGURATION,
    COUNTER_LIMIT,
    FIRST_PC,
    LEADER,
    LEARNER,
    NOBODY,
    REMOVED,
    VOTER,
    const,
    identity,
)

_SIZE = const(8)
_INCARNATION_MAX = const(0xFFFF)
MEMBERS_MAX = const(22)  # ids ever used: more do not fit into one entry
VOTERS_MAX = const(7)  # seven survive the loss of three, and each one more would slow down writes


class NotNow(Exception):
    """Another change is under way, or this leader has not committed an entry of its term yet."""


class Configuration:
    """Immutable. `members`: (id, incarnation, role, chip), ids ascending; `identities`: of all
    these, in that order; `voters`, `learners`: identities; `majority`: how many voters make one."""

    def __init__(self, members=()):
        self.members = tuple(sorted(members))
        self.identities = tuple([identity(m[0], m[1]) for m in self.members])
        self.voters = tuple([identity(m[0], m[1]) for m in self.members if m[2] == VOTER])
        self.learners = tuple([identity(m[0], m[1]) for m in self.members if m[2] == LEARNER])
        self.majority = len(self.voters) // 2 + 1

    def holds(self, who):
        """True if identity `who` is a voter or a learner."""
        return who in self.voters or who in self.learners

    def place(self, who):
        """The place of identity `who` in `members`; None if it is neither voter nor learner."""
        return self.identities.index(who) if self.holds(who) else None

    def find(self, member):
        """(incarnation, role, chip) that id `member` had last; (0, REMOVED, 0) if it was never
        used."""
        for found in self.members:
            if found[0] == member:
                return found[1:]
        return 0, REMOVED, 0

    def changed(self, member, incarnation, role, chip):
        """A Configuration with one member changed or added."""
        others = [m for m in self.members if m[0] != member]
        others.append((member, incarnation, role, chip))
        return Configuration(others)

    def with_chips(self, chips):
        """A Configuration with the chips that were not known: {id: chip}."""
        return Configuration([m[:3] + (m[3] or chips.get(m[0], 0),) for m in self.members])

    def encode(self):
        data = bytearray(_SIZE * len(self.members))
        for i, (member, incarnation, role, chip) in enumerate(self.members):
            pack_into("<BBHI", data, _SIZE * i, member, role, incarnation, chip)
        return bytes(data)


def decode(data):
    """The Configuration in `data`, as `encode` makes it. Raises ValueError if there is none."""
    members = []
    before = NOBODY
    for at in range(0, len(data) - _SIZE + 1, _SIZE):
        member, role, incarnation, chip = unpack_from("<BBHI", data, at)
        if not before < member < FIRST_PC or role > VOTER or chip >= COUNTER_LIMIT:
            break
        members.append((member, incarnation, role, chip))
        before = member
    if len(members) * _SIZE != len(data):
        raise ValueError("not a configuration: wrong at member %d" % (len(members) + 1))
    return Configuration(members)


def is_configuration(data):
    """True if `decode` takes `data`."""
    try:
        decode(data)
    except ValueError:
        return False
    return True


def find_newest(raft, index):
    """(index, Configuration) of the newest one at or below `index`: in the log, else the one that
    the snapshot holds, else the first one."""
    log = raft.log
    while index > raft.snapshot.index:
        kind, data = log.entry(index)[1:]
        if kind == CONFIGURATION:
            return index, decode(data)
        index -= 1
    return raft.snapshot.index, raft.snapshot.configuration


def may_stand(raft):
    """True if this board is a voter, or was one until a removal that is not committed yet: it may
    hold entries that the others lack (thesis 4.2.2). False if terms or indexes are used up."""
    if raft.term + 1 >= COUNTER_LIMIT or raft.log.is_at_end():
        return False
    if raft.identity in raft.configuration.voters:
        return True
    if raft.commit_index >= raft.configuration_index:
        return False
    return raft.identity in find_newest(raft, raft.configuration_index - 1)[1].voters


def count(raft, identities):
    """How many of `identities` are voters, each once."""
    voters = raft.configuration.voters
    return sum([1 for voter in voters if voter in identities])


def is_settled(raft):
    """True if the configuration is committed, and so is an entry of this term. On a board that
    still catches up, the newest committed configuration may be an old one."""
    index = raft.commit_index
    return index >= raft.configuration_index and raft.log.term_at(index) == raft.term


def may_change(raft):
    """True if a change can begin: no other is under way, and an entry of this term is committed."""
    return raft.transfer_to == NOBODY and not raft.log.is_at_end() and is_settled(raft)


def change(raft, member, incarnation, role, chip):
    """Leader: append the configuration with one member changed; return its index.

    Raises NotNow. Raises ValueError, with a sentence for people, if there can be no such member, or
    if fewer voters than a majority could be reached after the change: then nothing would be
    committed any more.
    """
    assert raft.role == LEADER
    if not NOBODY < member < FIRST_PC:
        raise ValueError("boards have the ids 1 to %d, not %d" % (FIRST_PC - 1, member))
    if incarnation > _INCARNATION_MAX:
        raise ValueError("board %d was let in too often: give it another id" % member)
    if not may_change(raft):
        raise NotNow()
    new = raft.configuration.changed(member, incarnation, role, chip)
    if len(new.members) > MEMBERS_MAX:
        raise ValueError("a cluster has at most %d ids, those of removed boards too" % MEMBERS_MAX)
    added = [v for v in new.voters if v not in raft.configuration.voters]
    removed = [v for v in raft.configuration.voters if v not in new.voters]
    if len(added) + len(removed) > 1:
        raise ValueError("one voter at a time: node %d can only rejoin as a learner" % member)
    heard = [v for v in new.voters if v == raft.identity or _answers(raft, v)]
    if len(new.voters) > VOTERS_MAX:
        raise ValueError("at most %d nodes vote: remove a voter first" % VOTERS_MAX)
    if len(heard) < new.majority:
        raise ValueError(
            "of the %d voters that there would be only %d are heard" % (len(new.voters), len(heard))
        )
    raft.send_in(0)
    return raft.append_own(CONFIGURATION, new.encode())


def _answers(raft, who):
    """True if `who` has recently answered this leader in its term."""
    return raft.heard_recently(who) and raft.followers[who].heard_seq > 0


def order(raft, member, role):
    """Leader: give `member` (id) another role, as a person asks. Raises as `change`, and ValueError
    if it is no member or has that role already."""
    incarnation, present, chip = raft.configuration.find(member)
    if present == REMOVED or present == role:
        raise ValueError("node %d is not a member, or already has that role" % member)
    return change(raft, member, incarnation, role, chip)


# What a leader changes by itself.


def adjust_voters(raft):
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
    for who in configuration.learners:
        if _is_ready(raft, who):
            ready.append(who)
    if not ready:
        return
    for who in configuration.voters:
        if who != raft.identity and member_timers.is_silent_for(raft, who, raft.settings.remove_ms):
            _try(raft, who, REMOVED)
            return
    voters = len(configuration.voters)
    if voters % 2 == 0 or voters < raft.settings.planned_voters and len(ready) > 1:
        _try(raft, ready[0], VOTER)


def _is_ready(raft, who):
    since_ms = raft.followers[who].caught_up_ms
    if since_ms is None or not _answers(raft, who):
        return False
    return raft.now_ms - since_ms >= raft.settings.promote_ms


def _try(raft, who, role):
    try:
        order(raft, who & 0xFF, role)
    except ValueError:
        pass  # too few voters are heard now; the next heartbeat tries again
