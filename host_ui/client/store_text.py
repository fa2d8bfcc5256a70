"""The store (raft/kvstore.py) for people: keys, values and commands as text."""

import json
import re

from raftnow.firmware.gateway.entities import typed
from raftnow.host_ui.client.printing import printable
from raftnow.raft.kvstore import (
    ADD,
    CAS,
    KeyValueStore,
    add_command,
    cas_command,
    delete_command,
    parse,
    set_command,
)
from raftnow.raft.message import (
    COMMAND,
    CONFIGURATION,
    METADATA,
    NOOP,
    OPEN_SESSION,
    SESSION_COMMAND,
)
from raftnow.raft.sessions import commands_offset

Key = int | str  # its number or name
Value = int | str | None  # None: nothing is there

# The changes of a key, and the function that makes the command.
CHANGES = {"set": set_command, "add": add_command, "cas": cas_command, "delete": delete_command}
# Entries that do not come from a client, in words.
OWN_ENTRIES = {
    NOOP: "the first entry of a new leader",
    CONFIGURATION: "the members of the cluster",
    OPEN_SESSION: "a client opens a session",
    METADATA: "cluster metadata: the channel, the app, which node serves the broker",
}
_NOTHING = "nothing"


# The contents.


def store_of(data: bytes) -> KeyValueStore:
    """The store of the snapshot `data`, of any size. Raises ValueError."""
    store = KeyValueStore(0xFFFF)
    store.restore(data)
    return store


def contents(store: KeyValueStore) -> dict[Key, Value]:
    """{key: value}, in order: first the keys with a number, then those with a name."""
    return {key: store.values[key] for key in store.keys()}


# Commands.


def commands_of(kind, data):
    """The commands of the state machine in an entry of the log."""
    if kind == COMMAND:
        yield data
    at = commands_offset(data)
    while kind == SESSION_COMMAND and at < len(data):
        yield data[at + 1 : at + 1 + data[at]]
        at += 1 + data[at]


def parsed_command(command: bytes) -> tuple[str, Key, tuple] | None:
    """(one of CHANGES, key, values) of a command; None if it is damaged."""
    parts = parse(command)
    if parts is None:
        return None
    op, key, expected, value, _ = parts
    if op == CAS:
        return "cas", key, (expected, value)
    if value is None:
        return "delete", key, ()
    return "add" if op == ADD else "set", key, (value,)


def command_text(command: bytes) -> str:
    """A command in words, or its bytes if it is damaged."""
    spelled = parsed_command(command)
    if spelled is None:
        return "command " + bytes(command).hex()
    what, key, values = spelled
    if what == "add":
        return "add %d to %s" % (*values, key_text(key))
    text = "delete %s" % key_text(key)
    if values and values[-1] is not None:
        text = "set %s to %s" % (key_text(key), value_text(values[-1]))
    return text + (" if it is %s" % value_text(values[0]) if what == "cas" else "")


def entry_text(kind: int, data: bytes) -> str:
    """An entry of the log in words."""
    commands = ", ".join(map(command_text, commands_of(kind, data)))
    return commands or OWN_ENTRIES.get(kind, "kind %d" % kind)


# What people type and read.


def read_key(text: str) -> Key:
    """The key that a person has typed. Raises ValueError."""
    key = int(text) if re.fullmatch("[0-9]+", text) else text
    delete_command(key)
    return key


def read_values(what: str, present: Value, *texts: str) -> list[Value]:
    """The values of a change (one of CHANGES) from `texts` that a person or another client has
    written. The key holds `present`, and keeps its type. In a missing key, digits become a
    number. Raises ValueError."""
    names = ("expected value", "value")[-len(texts) :]
    return [_read(what, present, *one) for one in zip(names, texts, strict=False)]


def _read(what, present, name, text):
    if isinstance(present, str) and what != "add":
        return text
    if text == _NOTHING and what != "add":
        return None
    try:
        return typed(0 if what == "add" else present, text)
    except ValueError:
        if present is None and what != "add":
            return text  # signs that look like digits: ²
        why = "%s must be an integer%s, not “%s”%s"
        there, mend = "", ""
        if what != "add":
            there, mend = ", as there is one (%d)" % present, ": for a string, delete the key first"
        raise ValueError(why % (name, there, text, mend)) from None


def value_text(value: Value) -> str:
    """A value, or the name of a key, in a sentence: 34, "on", nothing."""
    if value is None:
        return _NOTHING
    return printable(json.dumps(value, ensure_ascii=False))


def key_text(key: Key) -> str:
    """A key in a sentence."""
    return "key %d" % key if isinstance(key, int) else value_text(key)


def change_text(key: Key, before: Value, after: Value) -> str:
    """How a key has changed, in words."""
    if before == after:
        return "the key had this value already"
    return "%s: %s → %s" % (key_text(key), value_text(before), value_text(after))


def shortened(text: str, most: int = 18) -> str:
    """`text`, cut to `most` characters."""
    return text if len(text) <= most else text[: most - 1] + "…"


def read_integer(text, name):
    """The number in `text`; `name` is for the error message. Raises ValueError."""
    try:
        return int(text)
    except ValueError:
        raise ValueError("%s must be an integer, not “%s”" % (name, text)) from None
