"""The members of a cluster, as a node reports them."""

from collections.abc import Iterable
from typing import NamedTuple

from raftnow.raft.wire.configuration import decode


class Member(NamedTuple):
    """One entry of the cluster's configuration."""

    id: int
    incarnation: int
    role: int  # VOTER, LEARNER or REMOVED (raft.wire.message)
    chip_id: int  # of its board


def decode_members(data: bytes) -> tuple[Member, ...]:
    """Decode the result of `Configuration.encode`. Raises ValueError if it is malformed."""
    return tuple(Member(*member) for member in decode(data).members)


def roles_of(members: Iterable[Member]) -> dict[int, int]:
    """Return {id: role}."""
    return {member.id: member.role for member in members}
