"""Membership changes, one voter at a time (thesis 4).

A configuration is a log entry, and takes effect as soon as it is appended, committed or not (thesis
4.1). Only one voter changes at a time, so every majority of the old voters overlaps every majority
of the new ones. A leader starts a change only after it has committed an entry of its own term
(Ongaro 2015). Otherwise two leaders could change the same configuration into two new ones with
disjoint majorities.
"""

from raftnow.raft.wire.configuration import NODES_MAX, VOTERS_MAX
from raftnow.raft.wire.message import CONFIGURATION, FIRST_CLIENT_ID, LEADER, NOBODY, REMOVED, const

TYPE_CHECKING = False
if TYPE_CHECKING:
    from raftnow.raft.state.node import RaftState


_INCARNATION_MAX = const(0xFFFF)


class ChangePending(Exception):
    """The membership cannot change yet.

    Another change or a leadership transfer is in progress, or no entry of this term is committed.
    """


class MayNotVote(ValueError):
    """The node has the setting `vote = false`, or this leader does not know its setting yet."""


def is_settled(raft: RaftState) -> bool:
    """Return True if both the newest configuration and an entry of this term are committed.

    Without the second condition, a node that is catching up could mistake an old configuration for
    the current one.
    """
    index = raft.commit_index
    return index >= raft.configuration_index and raft.log.term_at(index) == raft.term


def may_change(raft: RaftState) -> bool:
    """Return True if the leader may start a membership change (thesis 4.1, Ongaro 2015)."""
    is_transferring = raft.leadership.transfer_to != NOBODY
    return not is_transferring and not raft.log.is_exhausted() and is_settled(raft)


def change(raft: RaftState, member: int, incarnation: int, role: int, chip_id: int) -> int:
    """Append a configuration in which one member is changed or added. Leader only.

    Args:
        raft: The leader.
        member: The member's id.
        incarnation: Its incarnation.
        role: VOTER, LEARNER or REMOVED.
        chip_id: Its 30-bit chip id, or 0 if that is unknown.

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

    new = raft.configuration.changed(member, incarnation, role, chip_id)
    if len(new.voters) + len(new.learners) > NODES_MAX:
        raise ValueError("a cluster has at most %d nodes: remove one first" % NODES_MAX)

    # Check the change to the set of voters.
    added = [v for v in new.voters if v not in raft.configuration.voters]
    removed = [v for v in raft.configuration.voters if v not in new.voters]
    if len(added) + len(removed) > 1:
        raise ValueError("one voter at a time: node %d can only rejoin as a learner" % member)
    if len(new.voters) > VOTERS_MAX:
        raise ValueError("at most %d nodes vote: remove a voter first" % VOTERS_MAX)
    if added and may_vote(raft, added[0]) is None and raft.is_recently_active(added[0]):
        # Wait for the node's first ack, which says whether it may vote.
        raise ChangePending()
    if added and not may_vote(raft, added[0]):
        raise MayNotVote("node %d has vote = false, or has not answered this leader" % member)

    # Check that the new voters will be able to commit entries.
    reachable = [v for v in new.voters if v == raft.identity or has_acked_recently(raft, v)]
    if len(reachable) < new.majority:
        raise ValueError(
            "the change would leave %d voters, of which only %d are reachable"
            % (len(new.voters), len(reachable))
        )
    behind = [
        v for v in reachable if v != raft.identity and raft.leadership.followers[v].is_behind()
    ]
    if len(reachable) - len(behind) < new.majority:
        # The new majority would depend on a voter that is behind and might never catch up.
        raise ChangePending()

    raft.send_within(0)
    return raft.append_as_leader(CONFIGURATION, new.encode())


def may_vote(raft: RaftState, peer: int) -> bool | None:
    """Return `may_vote` of identity `peer`, or None if this leader does not know it."""
    if peer == raft.identity:
        return raft.may_vote
    return raft.leadership.followers[peer].may_vote if peer in raft.leadership.followers else None


def has_acked_recently(raft: RaftState, peer: int) -> bool:
    """Return True if identity `peer` has recently acked this leader in its current term."""
    follower = raft.leadership.followers.get(peer)
    if follower is None or not follower.acked_seq:
        return False  # It is not our follower, or has not acked yet.
    # Allow a learner twice the time, because it is asked for an ack half as often as a voter.
    if peer in raft.configuration.learners:
        return raft.now_ms - follower.last_contact_ms < 2 * raft.settings.election_max_ms
    return raft.is_recently_active(peer)


def change_role(raft: RaftState, member: int, role: int) -> int:
    """Change the role of the existing member with id `member`. Leader only.

    Returns:
        The log index of the new configuration.

    Raises:
        ChangePending: As for `change`.
        ValueError: As for `change`, or the node is not a member or already has that role.
    """
    incarnation, current_role, chip_id = raft.configuration.find(member)
    if current_role == REMOVED or current_role == role:
        raise ValueError("node %d is not a member, or already has that role" % member)
    return change(raft, member, incarnation, role, chip_id)
