"""What became of a write after its client had stopped waiting, as far as the logs show it."""

from struct import pack
from typing import NamedTuple

from raftnow.client.observer.state.model import Model
from raftnow.client.observer.state.trace_checker import KEPT
from raftnow.client.protocol.requests import DONE, STATE_REJECTED, Command
from raftnow.client.protocol.requests import STATE_INDETERMINATE as UNKNOWN
from raftnow.raft.wire.message import SESSION_COMMAND

_ARRIVAL_MS = 1000  # By this long after its timeout, a write's last copy would show in a log.


class WriteEnd(NamedTuple):
    """The `text` for the user, and the `state` of a Command that it amounts to."""

    state: str
    text: str
    is_committed: bool = False  # also if the store has then rejected it


def end_of(write: Command, model: Model, known: WriteEnd | None) -> WriteEnd | None:
    """Return the end of an indeterminate `write`, or None while `model` does not show it.

    The model forgets old entries, so the end that was `known` before stays unless it shows another.
    A write that was rolled back can be sent again, so no text says "never".
    """
    if model.committed is None or (known and known.is_committed and known.state != UNKNOWN):
        return known
    copies = _copies(write, model)
    for index, term in copies:
        if model.is_committed(index, term):
            return _committed(index, model.refusals.get(index))
    if known and known.is_committed:
        return known

    # An entry whose frame this host has missed may be one more copy.
    later = range(write.after_index + 1, model.committed.last + 1)
    unchecked = later[-KEPT // 2 :] if known else later
    if not all(model.entry(index, model.committed_term(index) or 0) for index in unchecked):
        return None
    if not copies:
        text = "no leader has taken it: it is in no log, and has changed nothing"
        since_ms = write.started_ms + write.elapsed_ms + _ARRIVAL_MS
        return WriteEnd(STATE_REJECTED, text) if _are_all_committed(model, since_ms) else known
    # Terms never decrease along a log, so an entry cannot follow a committed one of a later term.
    _, last_term = model.committed.runs[-1]
    if not all(model.is_overruled(index, term) or term < last_term for index, term in copies):
        return None
    index, term = copies[-1]
    text = f"entry {index} was rolled back, and has changed nothing"
    if any(node.log and node.log.term_at(index) == term for node in model.nodes.values()):
        text = f"a newer leader lacks entry {index}, and will roll it back"
    return WriteEnd(STATE_REJECTED, text)


def _committed(index: int, refusal: str | None) -> WriteEnd:
    """`refusal` is as in `Model.refusals`, or None if the store's verdict is not known."""
    if refusal is None:
        return WriteEnd(UNKNOWN, f"committed late, as entry {index}: see the store", True)
    if refusal:
        return WriteEnd(STATE_REJECTED, f"rejected late, as entry {index}: {refusal}", True)
    return WriteEnd(DONE, f"committed late, as entry {index}", True)


def _are_all_committed(model: Model, since_ms: int) -> bool:
    """Return True if all members have been heard `since_ms`, and none has an uncommitted entry."""
    return model.members.keys() <= model.nodes.keys() and all(
        node.last_seen_ms >= since_ms
        and node.log
        and model.is_committed(node.log.last, node.log.term_at(node.log.last) or 0)
        for node in model.nodes.values()
    )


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
