"""What became of a write after its client had stopped waiting, as far as the logs show it."""

from struct import pack
from typing import NamedTuple

from raftnow.client.observer.state.model import Model
from raftnow.client.protocol.requests import DONE, STATE_REJECTED, Command
from raftnow.raft.wire.message import SESSION_COMMAND


class WriteEnd(NamedTuple):
    """The `text` for the user, and the `state` of a Command that it amounts to."""

    state: str
    text: str
    is_committed: bool = False  # True also if the store has then rejected it


def end_of(write: Command, model: Model) -> WriteEnd | None:
    """Return the end of an indeterminate `write`, or None while `model` does not show it.

    A write that was rolled back can be sent again, so no text says "never".
    """
    if model.committed is None:
        return None
    copies = _copies(write, model)
    for index, term in copies:
        if model.is_committed(index, term):
            if refusal := model.refusals.get(index):
                return WriteEnd(STATE_REJECTED, f"rejected late, as entry {index}: {refusal}", True)
            return WriteEnd(DONE, f"committed late, as entry {index}", True)

    # An entry whose frame this host has missed may be one more copy.
    later = range(write.after_index + 1, model.committed.last + 1)
    if not all(model.entry(index, model.committed_term(index) or 0) for index in later):
        return None
    # Terms never decrease along a log, so an entry cannot follow a committed one of a later term.
    _, last_term = model.committed.runs[-1]
    if not copies or not all(model.is_overruled(i, term) or term < last_term for i, term in copies):
        return None
    index, term = copies[-1]
    if any(node.log and node.log.term_at(index) == term for node in model.nodes.values()):
        return WriteEnd(
            STATE_REJECTED, f"a newer leader lacks entry {index}, and will roll it back"
        )
    return WriteEnd(STATE_REJECTED, f"entry {index} was rolled back, and has changed nothing")


def _copies(write: Command, model: Model) -> list[tuple[int, int]]:
    """Return (index, term) of each entry that is known to hold `write`, the oldest first."""
    copies = {(write.log_index, write.log_term)} if write.log_index else set()
    name = pack("<II", write.session, write.sequence)  # raft.state.sessions has the format.
    for place in model.checker.entries.keys() | model.reported_entries.keys():
        kind, data = model.entry(*place) or (None, b"")
        # A host puts each write into an entry of its own.
        if kind == SESSION_COMMAND and data.startswith(name):
            copies.add(place)
    return sorted(copies)
