"""Log entries in a frame.

    kind u8 | length u8 | [term u32] | data

`kind` has 0x80 set if the term follows. Else the term is that of the entry before; for the first
entry, that of the frame. `length` is that of the data.
"""

from struct import pack_into, unpack_from

from raftnow.raft.membership import is_configuration
from raftnow.raft.message import CONFIGURATION, COUNTER_LIMIT, METADATA, const

TYPE_CHECKING = False
if TYPE_CHECKING:
    from raftnow.raft.interfaces import Buffer, Entry

_OTHER_TERM = const(0x80)
_HEAD = const(2)


def size_of(entry: "Entry", term: int) -> int:
    """Bytes that `entry` takes in a frame, after one of `term`."""
    entry_term, _, data = entry
    size = _HEAD + len(data)
    return size if entry_term == term else size + 4


def write(entries: "list[Entry]", term: int, buf: bytearray | memoryview, at: int, end: int) -> int:
    """Write `entries` into `buf` from `at` on, in a frame of `term`; return where they end, -1 if
    they do not fit before `end`."""
    for entry_term, kind, data in entries:
        size = len(data)
        start = at + _HEAD
        is_other = entry_term != term
        if is_other:
            start += 4
        if start + size > end:
            return -1
        buf[at] = kind
        buf[at + 1] = size
        if is_other:
            term = entry_term
            buf[at] |= _OTHER_TERM
            pack_into("<I", buf, at + _HEAD, term)
        at = start + size
        buf[start:at] = data
    return at


def read(frame: "Buffer", at: int, end: int, term: int, entries: "list[Entry]") -> str | None:
    """Read the entries in `frame` from `at` to `end` into the list `entries`; return None, or why
    the frame is dropped: "body", or "field" for a number beyond 30 bits."""
    entries.clear()
    while at < end:
        if at + _HEAD > end:
            return "body"
        head = frame[at]
        size = frame[at + 1]
        at += _HEAD
        if head & _OTHER_TERM:
            if at + 4 > end:
                return "body"
            term = unpack_from("<I", frame, at)[0]
            if term >= COUNTER_LIMIT:
                return "field"
            at += 4
        if at + size > end:
            return "body"
        kind = head & 0x7F
        data = bytes(memoryview(frame)[at : at + size])
        if kind > METADATA or kind == CONFIGURATION and not is_configuration(data):
            return "body"
        entries.append((term, kind, data))
        at += size
    return None
