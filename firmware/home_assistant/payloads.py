"""What the payload of a command means, and whether the key's entry allows it.

A gateway loads this module for each command, and then unloads it, to save heap.
"""

import json

from raftnow.firmware.home_assistant.entries import entry_of
from raftnow.firmware.home_assistant.mqtt import key_of, level
from raftnow.firmware.store.encoding import KEY_MAX_BYTES, VALUE_MAX_BYTES, is_decimal
from raftnow.firmware.store.kvstore import update_command
from raftnow.firmware.store.text import parse_text
from raftnow.raft.wire.message import const

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

    from raftnow.firmware.config.gateway import EntityEntry
    from raftnow.firmware.interfaces import Value
    from raftnow.firmware.node.replica import Replica

    # Returns (section, component, value) of a key, as Home Assistant shows it.
    EntityOf = Callable[[str], tuple[object, str | None, object]]

# The host gives this command template to a `time` that has none of its own.
HOUR_AND_MINUTE = const("{{(value|string)[:5]}}")


def parse_payload(
    replica: Replica,
    entities: dict[str, EntityEntry],
    entity_of: EntityOf,
    name: str,
    text: str | None,
) -> tuple[bytes, bool]:
    """Return (the store's command that sets a key to `text`, whether the key is a slider).

    `name` is the key, escaped.

    Raises:
        ValueError: The command is not valid. The message is for the user.
    """
    if text is None:  # The key or the value is too long, or not UTF-8.
        template = "a key has at most %d bytes, and a value %d, in UTF-8"
        raise ValueError(template % (KEY_MAX_BYTES, VALUE_MAX_BYTES))
    key = key_of(name)
    entry = entry_of(key, entities)
    current = _example(replica, entities, key)
    if "exclude" in entry:
        raise ValueError("the key has no entry in cluster.toml, or is excluded")
    # An entry has "like" if some entity sets the key, even if the key's own entity does not.
    component = entity_of(key)[1] or entry.get("component")
    is_sensor = component in ("", "sensor", "binary_sensor") or "cmd_t" in entry.get("omit", "")
    if is_sensor and "like" not in entry:
        raise ValueError("the key is a read-only sensor: cluster.toml makes it no control")
    if not text and not isinstance(current, str):
        raise ValueError("the value is empty")
    changes = {key: parse_text(text, current)}

    # Several entities may set one key. It takes what any of them allows.
    problems = []
    if not is_sensor:
        kind = component or ("text" if type(changes[key]) in (str, bytes) else "number")
        problems.append(_broken_limit(kind, options_of(entry), text))
    for user, option, options in _users_of(key, entities):
        problems.append(_broken_limit(option, options, text))
        if option == "pct_cmd_t":
            # Home Assistant sends only a fan's speed. For 0 %, that is one below the lowest.
            is_on = float(text) > float(options.get("speed_range_min", 1)) - 1
            payload = options.get("pl_on", "ON") if is_on else options.get("pl_off", "OFF")
            changes[user] = parse_text(str(payload), _example(replica, entities, user))
            if not is_on:
                changes.pop(key, None)  # A later "on" resumes at the last speed.
    if problems and all(problems):
        raise ValueError(problems[0])

    command = update_command(changes)
    if "ttl" in entry:
        from raftnow.firmware.services.expiry import Expiry

        command = replica.find_or_add(Expiry).expiring(command, entry["ttl"])
    # A number without a component is a part of another entity, such as a light's brightness.
    is_slider = type(current) in (int, float) and entry.get("component", "") in ("", "number")
    return command, is_slider


def _example(replica: Replica, entities: dict[str, EntityEntry], key: str) -> Value | None:
    """Return a value of the type that `key` must keep: its own, or its entry's "like"."""
    value = replica.state_machine.get(key)
    return entry_of(key, entities).get("like") if value is None else value


def _users_of(key: str, entities: dict[str, EntityEntry]) -> list[tuple[str, str, Any]]:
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


def options_of(entry: EntityEntry) -> dict[str, Any]:
    """Return the options for Home Assistant in `entry`, under their abbreviated names."""
    return json.loads("{" + entry.get("options", ",}")[1:])


def _broken_limit(kind: str, options: dict[str, Any], text: str) -> str:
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
