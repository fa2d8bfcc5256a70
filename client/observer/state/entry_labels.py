"""Short labels of log entries, for the log, the marks and the events."""

from collections.abc import Iterator, Mapping
from functools import lru_cache

from raftnow.client.text.printing import node_label, printable
from raftnow.client.text.store_text import commands_of, key_label, shorten, ttl_text
from raftnow.firmware.store.encoding import LEASE_SIZE, LOCK, RESERVED, TTL_OF, decode_value
from raftnow.firmware.store.kvstore import ADD, EXPECT, OWNER_ID_AT, WITH_TTL, parse
from raftnow.firmware.store.text import format_text
from raftnow.raft.wire.configuration import decode
from raftnow.raft.wire.message import CONFIGURATION, LEARNER, METADATA, NOOP, OPEN_SESSION, VOTER

LETTERS_MAX = 24
_OWN_LABELS = {
    NOOP: "new leader",
    CONFIGURATION: "members",
    OPEN_SESSION: "session",
    METADATA: "cluster settings",
}


@lru_cache(maxsize=256)
def entry_label(kind: int, data: bytes) -> str:
    """Return what a user has written, like `lamp = true`, or else a name such as `new leader`."""
    return written_text(kind, data) or _OWN_LABELS.get(kind, "internal")


def written_text(kind: int, data: bytes) -> str:
    """Return an entry's first change, and how many more it has. "" for an internal entry."""
    changes = list(_changes(kind, data))
    if not changes:
        return ""
    first = shorten(printable(changes[0]), LETTERS_MAX)
    if len(changes) == 1:
        return first
    others = "1 more key" if len(changes) == 2 else f"{len(changes) - 1} more keys"
    return f"{first} and {others}"


def condition_text(
    kind: int, data: bytes, names: Mapping[int, str], is_refused: bool = False
) -> str:
    """Return a remark on an entry's first command, or "". `names` are those of the nodes.

    That is the new holder of a lock, or else the condition, like `if it was 1`, or else its TTL.
    A condition that a key is missing, or on its TTL timer, is shown only if `is_refused` is set.
    """
    command = next(commands_of(kind, data), b"")
    clauses = parse(command) or ()
    for op, key, encoded in clauses:
        if op != EXPECT and (holder := _holder(key, decode_value(encoded), names)):
            return f"for {holder}"

    expected = [(key, decode_value(encoded)) for op, key, encoded in clauses if op == EXPECT]
    if not is_refused:
        expected = [
            (key, value) for key, value in expected if value is not None and key[:1] != TTL_OF
        ]
    if not expected:
        has_ttl = clauses and command[0] == WITH_TTL
        return f"expires in {ttl_text(command[1 : 1 + LEASE_SIZE])}" if has_ttl else ""
    (key, value), *others = expected
    if holder := _holder(key, value, names):
        text = f"{holder} holds {key[1:].decode(errors='replace')}"
    elif key >= RESERVED:
        text = "free" if value is None else "unchanged"
    else:
        changed = next((key for op, key, _ in clauses if op != EXPECT), None)
        subject = "it" if key == changed else key_label(key.decode(errors="replace"))
        text = f"{subject} was {'missing' if value is None else format_text(value)}"
    return f"if {shorten(printable(text), LETTERS_MAX)}" + (", …" if others else "")


def _holder(key: bytes, value: object, names: Mapping[int, str]) -> str:
    """Return the node that `value` makes the holder of `key`, or "" if that is not a lock."""
    if key[:1] == LOCK and isinstance(value, bytes) and len(value) > OWNER_ID_AT:
        return node_label(value[OWNER_ID_AT], names.get(value[OWNER_ID_AT]))
    return ""


def members_label(data: bytes) -> str:
    """Describe a configuration entry, like `voters 1 2 3, learner 4`."""
    members = decode(data).members
    words = []
    for word, wanted in (("voters", VOTER), ("learner", LEARNER)):
        if ids := [str(member) for member, _, role, _ in members if role == wanted]:
            words.append(" ".join([word, *ids]))
    return ", ".join(words)


def _clauses(kind: int, data: bytes) -> Iterator[tuple[int, bytes, bytes]]:
    """Yield (operation, key, encoded value) for each clause of the commands in a log entry."""
    for command in commands_of(kind, data):
        yield from parse(command) or ()


def _changes(kind: int, data: bytes) -> Iterator[str]:
    """Yield a short description of each change in an entry, except for internal changes."""
    for op, key, encoded in _clauses(kind, data):
        if op == EXPECT:
            continue
        value = decode_value(encoded)
        # A key's first byte tells its kind. Of the reserved kinds, users see locks and expiries.
        if key >= RESERVED:
            name = key[1:].decode(errors="replace")
            if key[:1] == LOCK:
                yield f"{'lock' if value else 'unlock'} {name}"
            elif key[:1] == TTL_OF and value is None:
                yield f"{key_label(name)} has expired"
            continue
        name = key_label(key.decode(errors="replace"))
        if value is None:
            yield f"delete {name}"
        else:
            operator = "+=" if op == ADD else "="
            yield f"{name} {operator} {format_text(value)}"
