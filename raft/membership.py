"""Cluster membership (thesis 4). A member is a pair (id, incarnation), and a voter or a learner.

    configuration   for each id, in ascending order: id u8, role u8 (0 removed,
                    1 learner, 2 voter), incarnation u16, chip u32 (0 if unknown)

A configuration is a log entry, and takes effect as soon as it is appended, committed or not (thesis
4.1). Only one voter changes at a time, so every majority of the old voters overlaps every majority
of the new ones. A leader starts a change only after it has committed an entry of its own term
(Ongaro 2015). Otherwise two leaders could change the same configuration into two new ones with
disjoint majorities.

A node whose flash was erased has forgotten its votes. It rejoins as a new member, with the same id
and the next incarnation. So the configuration records the highest incarnation of every id,
including removed ones. It also records the chip that received that incarnation, so that a duplicate
id is detected.

Once the configuration is full, it forgets a removed id to make room for each new id. The new id
may itself have been forgotten earlier, so it gets an incarnation above all recorded ones. No
forgotten incarnation exceeds the highest recorded one, so no identity is assigned twice.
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
    id_of,
    identity,
)

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable

    from raftnow.raft.core import Raft
    from raftnow.raft.interfaces import Member
    from raftnow.raft.state import RaftState

# Indexes into a Member tuple.
_ID = const(0)
_INCARNATION = const(1)
_ROLE = const(2)

_MEMBER_SIZE = const(8)  # bytes per member in an encoded configuration
_INCARNATION_MAX = const(0xFFFF)
# Voters and learners together. The benchmarks cover no larger cluster.
NODES_MAX = const(20)
# The most members that fit into one configuration entry. Removed nodes count too.
MEMBERS_MAX = const(22)
# Seven voters tolerate three failures. Each additional voter slows down writes.
VOTERS_MAX = const(7)
# About this many learners may send an extra ack for one frame.
_LEARNERS_AT_ONCE = const(3)


class ChangePending(Exception):
    """The membership cannot change yet.

    Another change or a leadership transfer is in progress, or no entry of this term is committed.
    """


class MayNotVote(ValueError):
    """The node has the setting `vote = false`, or this leader does not know its setting yet."""


class Configuration:
    """An immutable cluster configuration.

    Invariant: each id occurs once, so `voters` and `learners` are disjoint.

    Attributes:
        members: (id, incarnation, role, chip) tuples in ascending id order, including removed
            members. A member's position here is its slot, and its bit in an ack mask.
        identities: The identity of each of `members`, in the same order.
        voters: The identities of the voters.
        learners: The identities of the learners.
        voter_mask: The bit mask of the voters, by slot.
        majority: The number of voters that form a quorum.
    """

    def __init__(self, members: "Iterable[Member]" = ()) -> None:
        self.members = tuple(sorted(members))
        self.identities = tuple([identity(m[_ID], m[_INCARNATION]) for m in self.members])
        self.voters = self._with_role(VOTER)
        self.learners = self._with_role(LEARNER)
        self.voter_mask = sum([1 << self.identities.index(peer) for peer in self.voters])
        self.majority = len(self.voters) // 2 + 1

    def _with_role(self, role: int) -> tuple[int, ...]:
        return tuple([identity(m[_ID], m[_INCARNATION]) for m in self.members if m[_ROLE] == role])

    def contains(self, peer: int) -> bool:
        """Return True if identity `peer` is a voter or a learner."""
        return peer in self.voters or peer in self.learners

    def slot(self, peer: int) -> int | None:
        """Return the position of identity `peer` in `members`, or None unless `contains(peer)`."""
        return self.identities.index(peer) if self.contains(peer) else None

    def is_learners_turn(self, turn: int) -> bool:
        """Return True if it is a learner's turn to send an extra ack.

        Learners take turns, because their acks would overload the leader if all of them missed the
        same frame. `turn` is a count of frames or heartbeats, plus an offset that differs between
        learners.
        """
        # Split the learners into groups of about _LEARNERS_AT_ONCE. Each turn belongs to one group.
        return turn % (1 + len(self.learners) // _LEARNERS_AT_ONCE) == 0

    def find(self, member: int) -> tuple[int, int, int]:
        """Return (incarnation, role, chip) for id `member`, or (0, REMOVED, 0) if it is unused."""
        for node_id, incarnation, role, chip in self.members:
            if node_id == member:
                return incarnation, role, chip
        return 0, REMOVED, 0

    def role_of(self, member: int) -> int:
        """Return VOTER, LEARNER or REMOVED for id `member`. An unused id counts as REMOVED."""
        _, role, _ = self.find(member)
        return role

    def may_have_dropped(self, member: int) -> bool:
        """Return True if the id `member` is not recorded, but may have been used before.

        A full configuration drops the record of a removed member to make room for a new id.
        """
        incarnation, _, _ = self.find(member)
        return len(self.members) >= MEMBERS_MAX and incarnation == 0  # 0 means not recorded.

    def next_incarnation(self, member: int) -> int:
        """Return an incarnation that the id `member` has never had."""
        if self.may_have_dropped(member):
            # The id's last incarnation is unknown, so choose one that is higher than any member's.
            return 1 + max([m[_INCARNATION] for m in self.members])
        incarnation, _, _ = self.find(member)
        return incarnation + 1

    def changed(self, member: int, incarnation: int, role: int, chip: int) -> "Configuration":
        """Return a copy in which the member with id `member` is replaced or added."""
        others = [m for m in self.members if m[_ID] != member]
        if len(others) >= MEMBERS_MAX:
            # Make room by forgetting a removed node; REMOVED is the lowest role. There always is
            # such a node, because MEMBERS_MAX exceeds NODES_MAX.
            others.remove(min(others, key=lambda m: m[_ROLE]))
        return Configuration(others + [(member, incarnation, role, chip)])

    def with_chips(self, chips: dict[int, int]) -> "Configuration":
        """Return a copy in which unknown chip ids are filled in from `chips`, keyed by node id."""
        members = []
        for member, incarnation, role, chip in self.members:
            if chip == 0:
                chip = chips.get(member, 0)
            members.append((member, incarnation, role, chip))
        return Configuration(members)

    def encode(self) -> bytes:
        """Return the data of a CONFIGURATION entry."""
        data = bytearray(_MEMBER_SIZE * len(self.members))
        for i, (member, incarnation, role, chip) in enumerate(self.members):
            pack_into("<BBHI", data, _MEMBER_SIZE * i, member, role, incarnation, chip)
        return bytes(data)


def bit_count(mask: int) -> int:
    """Return the number of set bits in `mask`."""
    count = 0
    while mask:
        mask &= mask - 1  # Clear the lowest set bit.
        count += 1
    return count


def decode(data: bytes) -> Configuration:
    """Decode the data of a CONFIGURATION entry.

    Raises:
        ValueError: `data` is malformed.
    """
    members = []
    previous_id = NOBODY
    for at in range(0, len(data) - _MEMBER_SIZE + 1, _MEMBER_SIZE):
        member, role, incarnation, chip = unpack_from("<BBHI", data, at)
        if not previous_id < member < FIRST_CLIENT_ID or role > VOTER or chip >= COUNTER_LIMIT:
            break  # The member is invalid, so the length check below fails.
        members.append((member, incarnation, role, chip))
        previous_id = member
    if len(members) * _MEMBER_SIZE != len(data):
        raise ValueError("invalid configuration at member %d" % (len(members) + 1))
    return Configuration(members)


def is_configuration(data: bytes) -> bool:
    """Return True if `data` is a valid encoded configuration."""
    try:
        decode(data)
    except ValueError:
        return False
    return True


def find_newest(raft: "RaftState", index: int) -> tuple[int, Configuration]:
    """Find the configuration in effect at log index `index`.

    Returns:
        (entry index, configuration) of the newest CONFIGURATION entry at or below `index`. If the
        log has no such entry after the snapshot, the result is (the snapshot's index, its
        configuration). Before the first snapshot, that is (0, the initial configuration).
    """
    log = raft.log
    while index > raft.snapshot.index:
        _, kind, data = log.entry(index)
        if kind == CONFIGURATION:
            return index, decode(data)
        index -= 1
    assert raft.snapshot.configuration is not None
    return raft.snapshot.index, raft.snapshot.configuration


def may_campaign(raft: "Raft") -> bool:
    """Return True if this node may start an election.

    It must be a voter, or a former voter whose removal is not committed yet: such a node may hold
    entries that the others lack (thesis 4.2.2). No node campaigns once terms or indexes are
    exhausted.
    """
    if raft.term + 1 >= COUNTER_LIMIT or raft.log.is_exhausted():
        return False
    if raft.identity in raft.configuration.voters:
        return True
    if raft.commit_index >= raft.configuration_index:
        return False  # We are not a voter, and the configuration that says so is committed.
    # The newest configuration is uncommitted, so the voters of the previous one may campaign too.
    _, previous = find_newest(raft, raft.configuration_index - 1)
    return raft.identity in previous.voters


def count_voters(raft: "Raft", identities: list[int]) -> int:
    """Return the number of distinct voters among `identities`."""
    return len([voter for voter in raft.configuration.voters if voter in identities])


def is_settled(raft: "Raft") -> bool:
    """Return True if both the newest configuration and an entry of this term are committed.

    Without the second condition, a node that is catching up could mistake an old configuration for
    the current one.
    """
    index = raft.commit_index
    return index >= raft.configuration_index and raft.log.term_at(index) == raft.term


def may_change(raft: "Raft") -> bool:
    """Return True if the leader may start a membership change (thesis 4.1, Ongaro 2015)."""
    return raft.transfer_to == NOBODY and not raft.log.is_exhausted() and is_settled(raft)


def change(raft: "Raft", member: int, incarnation: int, role: int, chip: int) -> int:
    """Append a configuration in which one member is changed or added. Leader only.

    Args:
        raft: The leader.
        member: The member's id.
        incarnation: Its incarnation.
        role: VOTER, LEARNER or REMOVED.
        chip: Its 30-bit chip id, or 0 if that is unknown.

    Returns:
        The log index of the new configuration.

    Raises:
        ChangePending: `may_change` is False, a new voter has yet to ack, or the new majority lacks
            entries. Retry later.
        ValueError: The change exceeds a limit, affects more than one voter, or would leave no
            reachable majority, so that nothing could be committed. The message is suitable for end
            users.
        MayNotVote: The change would promote a node that has not confirmed that it may vote.
    """
    assert raft.role == LEADER
    if not NOBODY < member < FIRST_CLIENT_ID:
        raise ValueError("nodes have the ids 1 to %d, not %d" % (FIRST_CLIENT_ID - 1, member))
    if incarnation > _INCARNATION_MAX:
        raise ValueError("node %d has rejoined too often: give it another id" % member)
    if not may_change(raft):
        raise ChangePending()
    if raft.configuration.may_have_dropped(member):
        assert incarnation >= raft.configuration.next_incarnation(member)

    new = raft.configuration.changed(member, incarnation, role, chip)
    if len(new.voters) + len(new.learners) > NODES_MAX:
        raise ValueError("a cluster has at most %d nodes: remove one first" % NODES_MAX)

    # Check the change to the set of voters.
    added = [v for v in new.voters if v not in raft.configuration.voters]
    removed = [v for v in raft.configuration.voters if v not in new.voters]
    if len(added) + len(removed) > 1:
        raise ValueError("one voter at a time: node %d can only rejoin as a learner" % member)
    if len(new.voters) > VOTERS_MAX:
        raise ValueError("at most %d nodes vote: remove a voter first" % VOTERS_MAX)
    if added and _may_vote(raft, added[0]) is None and raft.is_recently_active(added[0]):
        # Wait for the node's first ack, which says whether it may vote.
        raise ChangePending()
    if added and not _may_vote(raft, added[0]):
        raise MayNotVote("node %d has vote = false, or has not answered this leader" % member)

    # Check that the new voters will be able to commit entries.
    reachable = [v for v in new.voters if v == raft.identity or has_acked_recently(raft, v)]
    if len(reachable) < new.majority:
        raise ValueError(
            "the change would leave %d voters, of which only %d are reachable"
            % (len(new.voters), len(reachable))
        )
    behind = [v for v in reachable if v != raft.identity and raft.followers[v].is_behind()]
    if len(reachable) - len(behind) < new.majority:
        # The new majority would depend on a voter that is behind and might never catch up.
        raise ChangePending()

    raft.send_within(0)
    return raft.append_as_leader(CONFIGURATION, new.encode())


def _may_vote(raft: "Raft", peer: int) -> bool | None:
    """Return `may_vote` of identity `peer`, or None if this leader does not know it."""
    if peer == raft.identity:
        return raft.may_vote
    return raft.followers[peer].may_vote if peer in raft.followers else None


def has_acked_recently(raft: "Raft", peer: int) -> bool:
    """Return True if identity `peer` has recently acked this leader in its current term."""
    follower = raft.followers.get(peer)
    if follower is None or not follower.acked_seq:
        return False  # It is not our follower, or has not acked yet.
    # Allow a learner twice the time, because it is asked for an ack half as often as a voter.
    if peer in raft.configuration.learners:
        return raft.now_ms - follower.last_contact_ms < 2 * raft.settings.election_max_ms
    return raft.is_recently_active(peer)


def change_role(raft: "Raft", member: int, role: int) -> int:
    """Change the role of the existing member with id `member`. Leader only.

    Returns:
        The log index of the new configuration.

    Raises:
        ChangePending: As for `change`.
        ValueError: As for `change`, or the node is not a member or already has that role.
    """
    incarnation, current_role, chip = raft.configuration.find(member)
    if current_role == REMOVED or current_role == role:
        raise ValueError("node %d is not a member, or already has that role" % member)
    return change(raft, member, incarnation, role, chip)


# Automatic membership changes.


def adjust_voters(raft: "Raft") -> None:
    """Move the number of voters towards `planned_voters`, one change at a time.

    The core never calls this: the firmware does, on the leader. A learner is ready if it may vote,
    and has been caught up for `promote_ms`. The first rule that applies is used:

    - Demote a voter that may no longer vote (`RaftState.may_vote`).
    - If a learner is ready, demote a voter that has been silent for `replace_ms`. It stays a
      member, so that it is reported as missing until a person removes it.
    - Exchange a voter that has needed a relay node for `replace_ms` (`_replace_far_voter`).
    - If the number of voters is even, or the demotion under the first rule has failed, promote a
      ready learner, even beyond `planned_voters`.
    - If the number is odd and below `planned_voters`, promote a learner, but only if a second one
      is ready to follow. Four voters tolerate no more failures than three.

    Voters behind relay nodes may need seconds for an election. So a learner in the leader's direct
    range is preferred, and the last rule promotes only such a learner.

    The timers for catching up and for silence survive leader changes (`raft.member_timers`).
    """
    configuration = raft.configuration
    needs_successor = False
    for peer in configuration.voters:
        if _may_vote(raft, peer) is False and may_change(raft):
            # Demote this voter, because it is no longer allowed to vote. If that works, we return
            # right after this loop, since a change is pending. If it fails, `needs_successor` tells
            # the code below to promote a learner first.
            needs_successor = True
            _try_change_role(raft, peer, LEARNER)

    if not may_change(raft):
        return
    ready = _ready_learners(raft)
    replace_ms = raft.settings.replace_ms
    for peer in configuration.voters:
        if ready and peer != raft.identity and member_timers.is_silent_for(raft, peer, replace_ms):
            _try_change_role(raft, peer, LEARNER)
            return

    for peer in configuration.voters:
        if peer != raft.identity and raft.now_ms - raft.followers[peer].last_direct_ms > replace_ms:
            _replace_far_voter(raft, peer, ready)
    if not ready or not may_change(raft):
        return

    voter_count = len(configuration.voters)
    may_grow = (
        voter_count < raft.settings.planned_voters
        and len(ready) > 1
        and _is_in_range(raft, ready[0])
    )
    if voter_count % 2 == 0 or needs_successor or may_grow:
        _try_change_role(raft, ready[0], VOTER)


def _replace_far_voter(raft: "Raft", far: int, ready: list[int]) -> None:
    """Take one step to exchange the voter `far`, which is out of range, for a learner in range.

    The failure of its relay node would cost two votes. The learner is promoted first, so that the
    cluster never tolerates fewer failures than before. Both must have stayed where they are for
    `replace_ms` of this term, or each new leader would move the votes to its own neighbours.
    """
    if not raft.is_recently_active(far):
        return  # It is silent, and not relayed.
    settings = raft.settings
    count = len(raft.configuration.voters)
    if count % 2 == 0:
        # One voter fewer tolerates as many failures. But first grow, if that is planned.
        if count > 2 and not (ready and count < settings.planned_voters):
            _try_change_role(raft, far, LEARNER)
        return

    for peer in ready:
        if raft.now_ms - raft.followers[peer].last_far_ms > settings.replace_ms:
            if count < VOTERS_MAX:
                _try_change_role(raft, peer, VOTER)
            else:
                _try_change_role(raft, far, LEARNER)  # There is no room for one more voter.
            return


def _ready_learners(raft: "Raft") -> list[int]:
    """Return the identities of the ready learners. Learners in direct range come first."""
    ready = []
    in_range_count = 0
    for peer in raft.configuration.learners:
        if not _is_promotable(raft, peer):
            continue
        if _is_in_range(raft, peer):
            ready.insert(in_range_count, peer)
            in_range_count += 1
        else:
            ready.append(peer)
    return ready


def _is_in_range(raft: "Raft", peer: int) -> bool:
    """Return True if we recently got a direct (not relayed) ack from identity `peer`."""
    return raft.now_ms - raft.followers[peer].last_direct_ms <= raft.settings.quorum_ms


def _is_promotable(raft: "Raft", peer: int) -> bool:
    """Return True if the learner with identity `peer` can be promoted (see `adjust_voters`)."""
    follower = raft.followers[peer]
    if not follower.may_vote or follower.caught_up_ms is None or follower.is_behind():
        return False  # It has not said that it may vote, or is not caught up.
    has_kept_up = raft.now_ms - follower.caught_up_ms >= raft.settings.promote_ms
    return has_kept_up and has_acked_recently(raft, peer)


def _try_change_role(raft: "Raft", peer: int, role: int) -> None:
    """Change the role of identity `peer`, or do nothing if the change is not possible now."""
    try:
        change_role(raft, id_of(peer), role)
    except (ChangePending, ValueError):
        pass  # Too few voters are reachable; a later heartbeat retries.
