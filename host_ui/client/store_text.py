"""Parsing and formatting of the store's keys, values and commands (firmware/store/kvstore.py)."""

import json
import re

from raftnow.firmware.gateway.entities import typed
from raftnow.firmware.store.kvstore import (
    ADD,
    CAS,
    KeyValueStore,
    add_command,
    cas_command,
    delete_command,
    parse,
    set_command,
)
from raftnow.host_ui.client.printing import printable
from raftnow.raft.message import (
    COMMAND,
    CONFIGURATION,
    METADATA,
    NOOP,
    OPEN_SESSION,
    SESSION_COMMAND,
)
from raftnow.raft.sessions import commands_offset

Key = int | str  # a number or a name
Value = int | str | None  # None if the key does not exist

# {operation: the function that encodes its command}
CHANGES = {"set": set_command, "add": add_command, "cas": cas_command, "delete": delete_command}
# Descriptions of the log entries that carry no client command.
OWN_ENTRIES = {
    NOOP: "the first entry of a new leader",
    CONFIGURATION: "the members of the cluster",
    OPEN_SESSION: "a client opens a session",
    METADATA: "cluster metadata: the channel, the app, the active gateway",
}
_NOTHING = "nothing"


# Contents.


def store_of(data: bytes) -> KeyValueStore:
    """Restore a store of any size from snapshot data. Raises ValueError if that is corrupt."""
    store = KeyValueStore(0xFFFF)
    store.restore(data)
    return store


def contents(store: KeyValueStore) -> dict[Key, Value]:
    """Return {key: value} in order: numeric keys first, then named keys."""
    return {key: store.values[key] for key in store.keys()}


# Commands.


def commands_of(kind, data):
    """Yield the state machine commands in a log entry."""
    if kind == COMMAND:
        yield data
    at = commands_offset(data)
    while kind == SESSION_COMMAND and at < len(data):
        yield data[at + 1 : at + 1 + data[at]]
        at += 1 + data[at]


def parsed_command(command: bytes) -> tuple[str, Key, tuple] | None:
    """Decode a command into (one of CHANGES, key, values); None if it is malformed."""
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
    """Describe a command, or show it in hexadecimal if it is malformed."""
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
    """Describe a log entry."""
    commands = ", ".join(map(command_text, commands_of(kind, data)))
    return commands or OWN_ENTRIES.get(kind, "kind %d" % kind)


# User input and output.


def read_key(text: str) -> Key:
    """Parse a key typed by the user. Raises ValueError if it is invalid."""
    key = int(text) if re.fullmatch("[0-9]+", text) else text
    delete_command(key)
    return key


def read_values(what: str, present: Value, *texts: str) -> list[Value]:
    """Parse the operands of a write from text.

    A key keeps the type of its current value. For a missing key, digits are parsed as an integer.

    Args:
        what: The operation, one of CHANGES.
        present: The key's current value.
        texts: The value, preceded by the expected value for a cas.

    Raises:
        ValueError: If an integer is required and the text is not one.
    """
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
            return text  # characters that only look like digits, such as ²
        why = "%s must be an integer%s, not “%s”%s"
        reason, hint = "", ""
        if what != "add":
            reason = ", like the current value (%d)" % present
            hint = ": for a string, delete the key first"
        raise ValueError(why % (name, reason, text, hint)) from None


def value_text(value: Value) -> str:
    """Format a value or a key's name for a message: 34, "on", nothing."""
    if value is None:
        return _NOTHING
    return printable(json.dumps(value, ensure_ascii=False))


def key_text(key: Key) -> str:
    """Format a key for a message."""
    return "key %d" % key if isinstance(key, int) else value_text(key)


def change_text(key: Key, before: Value, after: Value) -> str:
    """Describe how a key's value has changed."""
    if before == after:
        return "the key had this value already"
    return "%s: %s → %s" % (key_text(key), value_text(before), value_text(after))


def shortened(text: str, most: int = 18) -> str:
    """Truncate `text` to `most` characters, with an ellipsis."""
    return text if len(text) <= most else text[: most - 1] + "…"


def read_integer(text, name):
    """Parse an integer. Raises ValueError with a message that refers to it as `name`."""
    try:
        return int(text)
    except ValueError:
        raise ValueError("%s must be an integer, not “%s”" % (name, text)) from None
