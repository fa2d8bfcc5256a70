"""Replies to a RequestVote, which voters send in consecutive time slots.

`raft.election` decides the vote. It then waits for its slot like an ack (`raft.broadcast.acks`).
"""

from raftnow.raft.wire.message import NOBODY, VOTE

TYPE_CHECKING = False
if TYPE_CHECKING:
    from raftnow.raft.state.node import RaftState
    from raftnow.raft.wire.message import Message


def schedule_vote(raft: RaftState, request: Message, flags: int) -> None:
    """Schedule the reply to a RequestVote in this voter's time slot.

    Simultaneous votes would collide. The candidate and the previous leader get no slot. The vote is
    cancelled if an AppendEntries from the new leader arrives first.

    Args:
        raft: The voter.
        request: The RequestVote.
        flags: The flags of the Vote frame: GRANTED and PRE_VOTE.
    """
    ack_state = raft.ack_state
    voters = raft.configuration.voters
    # The previous leader is this term's leader if we know one, or else that of an earlier term.
    previous_leader = ack_state.last_leader if ack_state.leader == NOBODY else ack_state.leader
    # Count the voters that reply before us. `request.count` decides which voter goes first.
    position = 0
    for slot in range(request.count, request.count + len(voters)):
        peer = voters[slot % len(voters)]
        if peer == raft.identity:
            break
        if peer != request.sender and peer != previous_leader:
            position += 1
    ack_state.cancel_reply()
    ack_state.vote = (request.src, request.incarnation, flags)
    ack_state.wait_ms = position * raft.settings.slot_ms


def send_vote(raft: RaftState) -> None:
    """Queue the scheduled reply, whose time slot has begun."""
    assert raft.ack_state.vote is not None
    candidate, incarnation, flags = raft.ack_state.vote
    answer = raft.outbox.add(VOTE, candidate, raft.term)
    answer.dst_incarnation = incarnation
    answer.flags = flags
    raft.ack_state.cancel_reply()
