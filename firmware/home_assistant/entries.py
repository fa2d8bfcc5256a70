"""What the entries of the gateway's settings (firmware.config.gateway) mean for a key."""

import json

from raftnow.firmware.home_assistant.mqtt import level
from raftnow.firmware.store.encoding import TEST_PREFIX, is_decimal
from raftnow.raft.wire.message import const

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

    from raftnow.firmware.config.gateway import EntityEntry

# The host gives this command template to a `time` that has none of its own.
HOUR_AND_MINUTE = const("{{(value|string)[:5]}}")


def entry_of(key: str, entities: "dict[str, EntityEntry]") -> "EntityEntry":
    """Return the settings of `key`: its own entry, or the longest match such as "shed/*".

    A key without either is excluded.
    """
    if key.startswith(TEST_PREFIX):
        return {"exclude": True}
    longest_prefix = ""
    for name in entities:
        if len(name) > len(longest_prefix) and name[-1] == "*" and key.startswith(name[:-1]):
            longest_prefix = name
    return entities.get(key, entities.get(longest_prefix, {"exclude": True}))


def users_of(key: str, entities: "dict[str, EntityEntry]") -> "list[tuple[str, str, Any]]":
    """Return (its name, the option that names `key`, its options) of each entity that sets `key`.

    Those are entities of several keys, such as a climate. The key's own entity is not among them.
    """
    users = []
    topic = ""
    for name, entry in entities.items():
        text = entry.get("options", "")
        if '/set"' in text:
            topic = topic or '":' + _as_host_json("~/store/%s/set" % level(key))
            # The text has `"option":"topic"` once for each option that names the key.
            for before in text.split(topic)[:-1]:
                users.append((name, before[before.rfind('"') + 1 :], options_of(entry)))
    return users


def options_of(entry: "EntityEntry") -> "dict[str, Any]":
    """Return the options for Home Assistant in `entry`, under their abbreviated names."""
    return json.loads("{" + entry.get("options", ",}")[1:])


def broken_limit(kind: str, options: "dict[str, Any]", text: str) -> str:
    """Return why an entity with these `options` does not allow the payload `text`, or "".

    `kind` is the component of the key's own entity, or else the option that names the key.
    """
    if options.get("cmd_tpl", HOUR_AND_MINUTE) != HOUR_AND_MINUTE:
        return ""  # The limits apply to the value that went into the user's template.
    if kind == "time":
        fields = text.split(":")
        is_valid = len(fields) in (2, 3) and fields[0] < "24"
        for field in fields:
            is_valid = is_valid and len(field) == 2 and is_decimal(field) and field < "60"
        return "" if is_valid else "must be a time like 06:30"

    if kind in ("select", "mode_cmd_t"):
        choices = options.get("ops" if kind == "select" else "modes")
        # The text takes the same way as the choices, which MicroPython may decode differently.
        if choices is None or json.loads(_as_host_json(text)) in choices:
            return ""
        return "must be one of the " + ("options" if kind == "select" else "modes")

    suffix = "_temp" if kind == "temp_cmd_t" else ""
    lowest = options.get("min" + suffix)
    highest = options.get("max" + suffix)
    if kind not in ("number", "text", "temp_cmd_t") or (lowest is None and highest is None):
        return ""
    try:
        size = len(text) if kind == "text" else float(text)
    except ValueError:
        return "must be a number"
    template = "must have %s %s characters" if kind == "text" else "must be %s %s"
    # The comparisons are negated, so that nan fails them.
    if lowest is not None and not size >= float(lowest):
        return template % ("at least", lowest)
    if highest is not None and not size <= float(highest):
        return template % ("at most", highest)
    return ""


def _as_host_json(text: str) -> str:
    """Encode `text` as the host does in an entry's options."""
    # The host's JSON is ASCII, with UTF-16 escapes. MicroPython's is not, and it joins no pairs.
    encoded = json.dumps(text)
    if len(encoded.encode()) == len(encoded):
        return encoded
    escaped = ""
    for code in map(ord, encoded):
        if code > 0xFFFF:
            escaped += "\\u%04x\\u%04x" % (0xD7C0 + (code >> 10), 0xDC00 + (code & 0x3FF))
        else:
            escaped += chr(code) if code < 0x80 else "\\u%04x" % code
    return escaped
