"""Formatting of frames, as one line or field by field, and searching for frames in a timeline."""

from collections.abc import Callable, Iterator
from typing import NamedTuple

from raftnow.client.observer.state.entry_labels import entry_label
from raftnow.client.observer.timeline.filter import Filter
from raftnow.client.observer.timeline.recording import Item
from raftnow.client.observer.timeline.timeline import Timeline
from raftnow.client.protocol.client import ReceivedFrame
from raftnow.client.text.admin_names import ADMIN_TEXTS, ALL_RESULT_TEXTS, PART_TEXTS
from raftnow.client.text.names import ROLE_NAMES, TYPE_NAMES
from raftnow.client.text.store_text import entry_text
from raftnow.firmware.frame_types import ADMIN_REQUEST, FIELDS, HELLO, WITH_BYTES
from raftnow.raft.wire.framing import HEADER_FIELDS
from raftnow.raft.wire.message import (
    ACK,
    APPEND,
    CATCH_UP,
    EVERYONE,
    FIRST_CLIENT_ID,
    GRANTED,
    NOBODY,
    PRE_VOTE,
    RESULT,
    SNAPSHOT,
    SNAPSHOT_ACK,
    SUCCESS,
    TRANSFER,
    VOTE,
    VOTE_REQUEST,
    WITH_ENTRIES,
    Message,
)

# The first three header fields are left out: the version, the type and the cluster's hash.
_HEADER = [name for name, _, _ in HEADER_FIELDS[3:]]
_BODIES = dict.fromkeys(name for fields in FIELDS.values() for name, _, _ in fields)
_ENTRIES_MAX = 3  # in a pop-up
_HELLO_STATES = dict(enumerate(("new", "ready", "joined", "lost")))
# The field names that `fields` returns, for filters and tables.
NAMES = [
    "type",
    "node",
    "from",
    "to",
    "way",
    "dropped",
    "rssi_dbm",
    "mac",
    "bytes",
    *_HEADER,
    *_BODIES,
    "entry",
    "entries",
    "changes",
    "data",
]
type FieldValue = int | str | list[int] | None


class PaperMessage(NamedTuple):
    """A message in the words of the Raft paper's Figure 2: its `name`, and its `fields` by name."""

    name: str
    fields: dict[str, int | str]


def member_name(member: int) -> str:
    """Format a sender or destination id."""
    if member == EVERYONE:
        return "all"
    if member >= FIRST_CLIENT_ID:
        return f"client {member}"
    return "nobody" if member == NOBODY else str(member)


def fields(received: ReceivedFrame) -> dict[str, FieldValue]:
    """Return {one of NAMES: value} for a frame's fields and its reception metadata."""
    values: dict[str, FieldValue] = {
        "way": "sent" if received.ours else "received",
        "dropped": received.reason or "no",
        "bytes": len(received.frame),
        "rssi_dbm": received.rssi,
        "mac": None if received.mac is None else received.mac.hex(":"),
    }
    message = received.message
    if message is None:  # The frame was dropped, so only its raw bytes are known.
        return values | {"data": received.frame.hex()}

    body = [name for name, _, _ in FIELDS[message.type]]
    for name in _HEADER + body:
        values[name] = getattr(message, name)
    values |= {"from": message.src, "to": message.dst, "node": [message.src, message.dst]}
    values["type"] = " ".join(dict.fromkeys([TYPE_NAMES[message.type], kind_of(message)]))

    if message.type in WITH_ENTRIES:
        entries = message.entries
        # "entry" lists the log indexes, "entries" the raw entries, and "changes" their meaning.
        values["entry"] = [message.prev_index + 1 + offset for offset in range(len(entries))]
        values["entries"] = " ".join(f"{term}:{kind}:{data.hex()}" for term, kind, data in entries)
        values["changes"] = "; ".join(entry_text(kind, data) for _, kind, data in entries)
    elif message.type in WITH_BYTES:
        values["data"] = message.data.hex()
    return values


def format_frame(received: ReceivedFrame) -> str:
    """Format a frame as one line: sender, destination, type and the main fields."""
    if received.message is None:
        return f"dropped: {received.reason} ({len(received.frame)} bytes)"
    return format_message(received.message).replace("->", "→", 1)


def columns_of(received: ReceivedFrame) -> tuple[str, ...]:
    """Return a frame's sender, receiver, type, term, size in bytes, and summary."""
    message = received.message
    size = str(len(received.frame))
    if message is None:
        return "", "", "dropped", "", size, received.reason or ""
    ends = member_name(message.src), member_name(message.dst)
    return *ends, kind_of(message), str(message.term), size, _summary(message)


def _summary(message: Message) -> str:
    """Return what the message writes, if anything, and its main fields."""
    details = _details(message).lstrip(",: ")
    if message.type == ACK and message.flags & SUCCESS:
        return f"has the log up to {details}"
    if message.type in WITH_ENTRIES and message.entries:
        labels = "; ".join(entry_label(kind, data) for _, kind, data in message.entries)
        return f"{labels} · {details}"
    return details


def format_message(message: Message) -> str:
    """Format a message as one line of ASCII, like `2 -> 1  term 3  Ack 7`."""
    sender = member_name(message.src)
    addressee = member_name(message.dst)
    return f"{sender} -> {addressee}  term {message.term}  {kind_of(message)}{_details(message)}"


def kind_of(message: Message) -> str:
    """Name the message's type. AppendEntries is "Append", or "Heartbeat" if it has no entries."""
    if message.type == APPEND:
        return "Append" if message.entries else "Heartbeat"
    if message.type == ACK:
        return "Ack" if message.flags & SUCCESS else "Refusal"
    name = TYPE_NAMES[message.type]
    if message.type in (VOTE_REQUEST, VOTE) and message.flags & PRE_VOTE:
        return name.replace("Vote", "PreVote")
    return name


def _append_details(message: Message) -> str:
    """Describe an AppendEntries, like ` 5..7 after 4 of term 2, commit 3`."""
    first = message.prev_index + 1
    last = message.prev_index + len(message.entries)
    if not message.entries:
        entries = ""
    elif first == last:
        entries = f" {first}"
    else:
        entries = f" {first}..{last}"

    previous = f"{message.prev_index} of term {message.prev_term}"
    return f"{entries} after {previous}, commit {message.commit_index}"


def _details(message: Message) -> str:
    """Format the message's main fields. This text is shown after the message's type."""
    if message.type == APPEND:
        return _append_details(message)
    if message.type == ACK:
        if message.flags & SUCCESS:
            return f" {message.index}"
        return f", same log at most up to {message.index} of term {message.entry_term}"
    if message.type == VOTE_REQUEST:
        log = f", log ends at {message.last_index} of term {message.last_term}"
        return f"{log}, asked by the leader" if message.flags & TRANSFER else log
    if message.type == VOTE:
        return ": yes" if message.flags & GRANTED else ": no"
    if message.type == RESULT:
        return ": " + ALL_RESULT_TEXTS.get(message.code, f"code {message.code}")
    if message.type == CATCH_UP:
        last = message.prev_index + len(message.entries)
        return f" {message.prev_index + 1}..{last} after term {message.prev_term}"
    if message.type == SNAPSHOT:
        last = message.offset + len(message.data)
        return f" up to {message.last_index}, {message.offset + 1}..{last} of {message.total} bytes"
    if message.type == SNAPSHOT_ACK:
        return f" up to {message.last_index}, has {message.offset} bytes"
    if message.type == HELLO:
        return ": " + _HELLO_STATES.get(message.state, f"state {message.state}")
    return ""


def in_papers_words(message: Message) -> PaperMessage:
    """Return the name and the fields that a message has in Figure 2 of the Raft paper."""
    values: dict[str, int | str] = {"term": message.term}
    if message.type == APPEND:
        entries = [f"{entry_label(*entry)} (term {term})" for term, *entry in message.entries]
        entries[_ENTRIES_MAX:] = ["…"] if entries[_ENTRIES_MAX:] else []
        values |= {
            "leaderId": message.src,
            "prevLogIndex": message.prev_index,
            "prevLogTerm": message.prev_term,
            "entries": ", ".join(entries) or "none: a heartbeat",
            "leaderCommit": message.commit_index,
        }
        return PaperMessage("AppendEntries", values)
    if message.type == ACK:
        values["success"] = bool(message.flags & SUCCESS)
        return PaperMessage("Reply to AppendEntries", values)
    if message.type not in (VOTE_REQUEST, VOTE):
        return PaperMessage(kind_of(message) + _details(message), values)
    name = "RequestVote (pre-vote)" if message.flags & PRE_VOTE else "RequestVote"
    if message.type == VOTE:
        values["voteGranted"] = bool(message.flags & GRANTED)
        return PaperMessage(f"Reply to {name}", values)
    values |= {
        "candidateId": message.src,
        "lastLogIndex": message.last_index,
        "lastLogTerm": message.last_term,
    }
    return PaperMessage(name, values)


def explain_fields(received: ReceivedFrame) -> Iterator[tuple[str, str, str]]:
    """Yield (name, formatted value, meaning) for each field of a frame, the header's last."""
    message = received.message
    if message is None:
        yield "dropped", received.reason or "", "why this frame is ignored"
        return

    # A decoded Message has no attributes for the header's version and cluster.
    _version_field, type_field, _cluster_field, *other_header_fields = HEADER_FIELDS
    if message.type in WITH_ENTRIES:
        for index, (term, kind, data) in enumerate(message.entries, message.prev_index + 1):
            yield f"entry {index}", entry_text(kind, data), f"of term {term}"
    for name, _, meaning in (*FIELDS[message.type], type_field, *other_header_fields):
        yield name, _field_text(message, name), meaning
    if message.type in WITH_BYTES:
        yield "data", message.data.hex(" "), f"{len(message.data)} bytes"


def _field_text(message: Message, name: str) -> str:
    """Format the field `name`: its number, followed by the number's meaning if it has one."""
    value = getattr(message, name)
    if name == "operation" and message.type == ADMIN_REQUEST:
        return f"{value}  {ADMIN_TEXTS.get(value, 'unknown request')}"
    if name == "part":
        return f"{value}  {PART_TEXTS.get(value, 'unknown part')}"
    if name == "type":
        return f"{value}  {TYPE_NAMES[value]}"
    if name in ("src", "dst", "vote", "leader", "argument"):
        # A node's id needs no explanation. Higher ids mean a client, or all nodes.
        return f"{value}  {member_name(value)}" if value >= FIRST_CLIENT_ID else str(value)
    if name == "role" and value < len(ROLE_NAMES):
        return f"{value}  {ROLE_NAMES[value]}"
    if name == "code":
        return f"{value}  {ALL_RESULT_TEXTS.get(value, 'unknown code')}"
    return str(value)


class Search:
    """An incremental search for the newest `most` frames in `timeline` that match `filter`."""

    def __init__(self, timeline: Timeline, filter: Filter, most: int = 500) -> None:
        # Pairs of an item number and a ReceivedFrame, with the newest first.
        self.found = []
        self.timeline = timeline
        self.filter = filter
        self.most = most
        # The number of the newest item that has been searched.
        self._newest_searched = None
        # Yields the older items, which have not been searched yet.
        self._unsearched = iter(())
        self._oldest_searched = 0

    @property
    def share(self) -> float:
        """How much of the timeline up to the last `number` has been searched, from 0 to 1."""
        evicted = self.timeline.checkpoints[0].number
        left = max(0, self._oldest_searched - 1 - evicted)
        return 1 - left / max(1, (self._newest_searched or 0) - evicted)

    @property
    def is_done(self) -> bool:
        return len(self.found) == self.most or self.share == 1

    def go(self, number: int, has_time: Callable[[], bool]) -> None:
        """Update `found` with the matches up to item `number`, while `has_time()` is true."""
        searched = self._newest_searched  # the `number` of the previous call, if there was one
        if searched is not None and searched <= number <= searched + self.most:
            # `number` has advanced only a little, so the matches found so far are kept.
            self._add_newer(searched, number)
        else:
            # The first call, or `number` has moved back or far ahead. Start a new search.
            self.found = []
            self._unsearched = self.timeline.items_back_from(number)
            self._oldest_searched = number + 1
        self._newest_searched = number
        self._add_older(has_time)

    def _add_newer(self, searched: int, newest: int) -> None:
        """Add the matches after item number `searched`, up to item number `newest`."""
        new = []
        for number, item in self.timeline.items_back_from(newest):
            if number <= searched:
                break
            if self._matches(item):
                new.append((number, item))
        # `found` begins with the newest match, and holds at most `most` matches.
        self.found[:0] = new
        del self.found[self.most :]

    def _add_older(self, has_time: Callable[[], bool]) -> None:
        """Search further back, until there are enough matches or `has_time()` is false."""
        while len(self.found) < self.most and has_time():
            numbered_item = next(self._unsearched, None)
            if numbered_item is None:
                break
            self._oldest_searched, item = numbered_item
            if self._matches(item):
                self.found.append(numbered_item)

    def _matches(self, item: Item) -> bool:
        if not isinstance(item, ReceivedFrame):
            return False
        if not self.filter:
            return True
        # Fields are only decoded if the filter needs them.
        text = f"{format_frame(item)} {columns_of(item)[-1]}"
        return self.filter.matches(text, lambda name: fields(item).get(name))
