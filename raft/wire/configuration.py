"""A cluster's configuration. A member is a pair (id, incarnation), and a voter or a learner.

    configuration   for each id, in ascending order: id u8, role u8 (0 removed,
                    1 learner, 2 voter), incarnation u16, chip u32 (0 if unknown)

A node whose flash was erased has forgotten its votes. It rejoins as a new member, with the same id
and the next incarnation. So the configuration records the highest incarnation of every id,
including removed ones. It also records the chip that received that incarnation, so that a duplicate
id is detected.

Once the configuration is full, it forgets a removed id to make room for each new id. The new id
may itself have been forgotten earlier, so it gets an incarnation above all recorded ones. No
forgotten incarnation exceeds the highest recorded one, so no identity is assigned twice.
"""

from struct import pack_into, unpack_from

from raftnow.raft.wire.message import (
    COUNTER_LIMIT,
    FIRST_CLIENT_ID,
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

    from raftnow.raft.interfaces import Member

# Indexes into a Member tuple.
_ID = const(0)
_INCARNATION = const(1)
_ROLE = const(2)

_MEMBER_SIZE = const(8)  # bytes per member in an encoded configuration
# Voters and learners together. The benchmarks cover no larger cluster.
NODES_MAX = const(20)
# The most members that fit into one configuration entry. Removed nodes count too.
MEMBERS_MAX = const(22)
# Seven voters tolerate three failures. Each additional voter slows down writes.
VOTERS_MAX = const(7)
# About this many learners may send an extra ack for one frame.
_LEARNERS_AT_ONCE = const(3)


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

    def __init__(self, members: Iterable[Member] = ()) -> None:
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
        for node_id, incarnation, role, chip_id in self.members:
            if node_id == member:
                return incarnation, role, chip_id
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

    def changed(self, member: int, incarnation: int, role: int, chip_id: int) -> "Configuration":
        """Return a copy in which the member with id `member` is replaced or added."""
        others = [m for m in self.members if m[_ID] != member]
        if len(others) >= MEMBERS_MAX:
            # Make room by forgetting a removed node; REMOVED is the lowest role. There always is
            # such a node, because MEMBERS_MAX exceeds NODES_MAX.
            others.remove(min(others, key=lambda m: m[_ROLE]))
        return Configuration(others + [(member, incarnation, role, chip_id)])

    def with_chip_ids(self, chip_ids: dict[int, int]) -> "Configuration":
        """Return a copy in which unknown chip ids are filled in from `chip_ids`, by node id."""
        members = []
        for member, incarnation, role, chip_id in self.members:
            if chip_id == 0:
                chip_id = chip_ids.get(member, 0)
            members.append((member, incarnation, role, chip_id))
        return Configuration(members)

    def encode(self) -> bytes:
        """Return the data of a CONFIGURATION entry."""
        data = bytearray(_MEMBER_SIZE * len(self.members))
        for i, (member, incarnation, role, chip_id) in enumerate(self.members):
            pack_into("<BBHI", data, _MEMBER_SIZE * i, member, role, incarnation, chip_id)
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
        member, role, incarnation, chip_id = unpack_from("<BBHI", data, at)
        if not previous_id < member < FIRST_CLIENT_ID or role > VOTER or chip_id >= COUNTER_LIMIT:
            break  # The member is invalid, so the length check below fails.
        members.append((member, incarnation, role, chip_id))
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
