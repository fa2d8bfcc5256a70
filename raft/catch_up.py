"""Log catch-up for a lagging candidate (docs/design/protocol.md, "Entries for a candidate").

On a radio network, a node with an outdated log may be the only one that can reach a majority. Plain
Raft then never elects a leader. So a node that denies such a candidate a pre-vote also sends it the
missing entries. This commits nothing. It also loses nothing: every entry that may be committed is
in the more up-to-date log too (§5.4.1).

Only a follower or pre-candidate accepts these entries, never a candidate that is counting votes.
"""

from raftnow.raft.message import ACK, CANDIDATE, CATCH_UP, LEADER, NOBODY, SNAPSHOT
from raftnow.raft.replication import append_entries, fill_entries

TYPE_CHECKING = False
if TYPE_CHECKING:
    from raftnow.raft.core import Raft
    from raftnow.raft.message import Message


def send_catch_up(raft: "Raft", dst: int, last_index: int, last_term: int) -> None:
    """Send missing entries to a candidate whose log is behind ours.

    Nothing is sent until there has been no leader for two maximum election timeouts, which shows
    that ordinary elections have failed.

    Args:
        raft: The sender.
        dst: The candidate's id.
        last_index: The highest index at which the candidate's log may match ours.
        last_term: The term of the candidate's entry at that index.
    """
    if raft.leader != NOBODY or raft.role == LEADER:
        return
    if raft.now_ms - raft.leader_contact_ms < 2 * raft.settings.election_max_ms:
        return
    hint_index = raft.log.find_conflict_by_term(last_index, last_term)
    if not raft.log.base_index <= hint_index < raft.log.last_index:
        return  # The missing entries have been compacted, or there are none.
    message = raft.outbox.add(CATCH_UP, dst, raft.term)
    message.last_index = raft.log.last_index
    message.last_term = raft.log.last_term
    fill_entries(raft, message, hint_index, raft.log.last_index)


def on_catch_up(raft: "Raft", message: "Message") -> None:
    """Handle a CatchUp frame: accept its entries if the sender's log is more up to date."""
    log = raft.log
    if message.dst != raft.id or message.term != raft.term or raft.leader != NOBODY:
        return  # The frame is for another node or another term, or we already have a leader.
    if raft.role == CANDIDATE:
        # A candidate ignores the entries, because they may change the set of voters. It must count
        # its votes with the configuration that it had when the election began (thesis 4.1).
        return

    senders_last = (message.last_term, message.last_index)
    if raft.role == LEADER or senders_last <= (log.last_term, log.last_index):
        return
    if _has_invalid_entries(raft, message):
        # Ignore the frame, but do not treat it as a fault: the sender may just lack entries that a
        # leader has committed since.
        return

    if log.term_at(message.prev_index) == message.prev_term:
        append_entries(raft, message.prev_index, message.entries)
        return

    # The consistency check failed. Tell the sender up to which index the logs may match.
    hint_index = log.find_conflict_by_term(message.prev_index, message.prev_term)
    hint_term = log.term_at(hint_index)
    if hint_term is not None:  # The term is None if the entry has been compacted.
        answer = raft.outbox.add(ACK, message.src, raft.term)
        # These zeros match no AppendEntries. So the receiver cannot count this reply as an ack,
        # even if it has become the leader meanwhile.
        answer.dst_epoch = 0
        answer.acked_seq = 0
        answer.flags = 0
        answer.index = hint_index
        answer.entry_term = hint_term


def violates_protocol(raft: "Raft", message: "Message") -> bool:
    """Return True if an AppendEntries or InstallSnapshot of our term cannot be from its leader.

    That is the case if we are the leader of this term (Election Safety), or if the sender lacks an
    entry that we have committed (Leader Completeness, §5.4).
    """
    if raft.role == LEADER:
        return True
    if message.type == SNAPSHOT:
        term = message.last_term
        return term > message.term or _lacks_committed(raft, message.last_index, term)
    return _has_invalid_entries(raft, message)


def _has_invalid_entries(raft: "Raft", message: "Message") -> bool:
    """Return True if the sender's log conflicts with a committed entry, or has misordered terms."""
    index = message.prev_index
    term = message.prev_term
    if _lacks_committed(raft, index, term):
        return True
    for entry_term, _, _ in message.entries:
        index += 1
        if entry_term < term or _lacks_committed(raft, index, entry_term):
            return True
        term = entry_term
    return term > message.term


def _lacks_committed(raft: "Raft", index: int, term: int) -> bool:
    """Return True if another log, which has `term` at `index`, conflicts with committed entries.

    There are two cases. After our commit index, `term` must be at least the term of our last
    committed entry, because terms never decrease along a log. Up to our commit index, `term` must
    equal the term of our own entry. If we have compacted that entry, we assume no conflict.
    """
    log = raft.log
    if index > raft.commit_index:
        committed_term = log.term_at(raft.commit_index)
        assert committed_term is not None
        return term < committed_term
    return index >= log.base_index and term != log.term_at(index)
