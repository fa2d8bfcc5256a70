"""Entries for a candidate whose log is too short (docs/protocol.md, entries for a candidate).

That candidate may be the only node that a majority hears: then Raft alone could never elect a
leader. So a node that refuses to vote for it sends it the entries that it lacks. That commits
nothing. It loses nothing either: whatever may be committed is in the longer log, too (§5.4.1).

The entries are taken between elections, by a follower or pre-candidate: never while votes are
being counted.
"""

from raftnow.raft.message import ACK, CANDIDATE, CATCH_UP, LEADER, NOBODY, SNAPSHOT
from raftnow.raft.replication import append_entries, fill_entries

TYPE_CHECKING = False
if TYPE_CHECKING:
    from raftnow.raft.core import Raft
    from raftnow.raft.message import Message


def send_catch_up(raft: "Raft", dst: int, last_index: int, last_term: int) -> None:
    """Send candidate `dst` entries that it lacks. Its log is shorter than ours, and may be equal up
    to `last_index` of `last_term`. Only after a long time without a leader: ordinary elections have
    failed then."""
    if raft.leader != NOBODY or raft.role == LEADER:
        return
    if raft.now_ms - raft.leader_contact_ms < 2 * raft.settings.election_max_ms:
        return
    agreed = raft.log.find_conflict_by_term(last_index, last_term)
    if not raft.log.base_index <= agreed < raft.log.last_index:
        return
    message = raft.outbox.add(CATCH_UP, dst, raft.term)
    message.last_index = raft.log.last_index
    message.last_term = raft.log.last_term
    fill_entries(raft, message, agreed, raft.log.last_index)


def on_catch_up(raft: "Raft", message: "Message") -> None:
    """Take over what a more up-to-date log holds beyond ours."""
    log = raft.log
    if message.dst != raft.id or message.term != raft.term or raft.leader != NOBODY:
        return
    if raft.role == CANDIDATE:
        # The entries may change the voters, and our votes were granted to the log without them.
        # They count only against the configuration with which we campaigned (thesis 4.1).
        return
    theirs = (message.last_term, message.last_index)
    if raft.role == LEADER or theirs <= (log.last_term, log.last_index):
        return
    if _contradicts(raft, message):
        # An honest node can send this: a leader has committed entries since, which it lacks. Some
        # other node of a majority has them (§5.4.2).
        return
    if log.term_at(message.prev_index) == message.prev_term:
        append_entries(raft, message.prev_index, message.entries)
        return
    agreed = log.find_conflict_by_term(message.prev_index, message.prev_term)
    agreed_term = log.term_at(agreed)
    if agreed_term is not None:  # else it is in our snapshot
        answer = raft.outbox.add(ACK, message.src, raft.term)
        # It names no AppendEntries. Should that node lead later, this must not count as an ack.
        answer.dst_epoch = answer.acked_seq = answer.flags = answer.overheard = 0
        answer.index = agreed
        answer.entry_term = agreed_term


def violates_protocol(raft: "Raft", message: "Message") -> bool:
    """True if an AppendEntries or InstallSnapshot of our term cannot come from its leader: we lead
    this term ourselves, or the sender lacks an entry that is committed here (§5.4)."""
    if raft.role == LEADER:
        return True
    if message.type == SNAPSHOT:
        term = message.last_term
        return term > message.term or _differs(raft, message.last_index, term)
    return _contradicts(raft, message)


def _contradicts(raft: "Raft", message: "Message") -> bool:
    """True if the sender's log lacks an entry that is committed here, or has terms in a wrong
    order."""
    index = message.prev_index
    term = message.prev_term
    if _differs(raft, index, term):
        return True
    for entry_term, _, _ in message.entries:
        index += 1
        if entry_term < term or _differs(raft, index, entry_term):
            return True
        term = entry_term
    return term > message.term


def _differs(raft: "Raft", index: int, term: int) -> bool:
    """True if no log with an entry of `term` at `index` can hold all that is committed here; terms
    never fall in a log."""
    log = raft.log
    if index > raft.commit_index:
        committed_term = log.term_at(raft.commit_index)
        assert committed_term is not None
        return term < committed_term
    return index >= log.base_index and term != log.term_at(index)
