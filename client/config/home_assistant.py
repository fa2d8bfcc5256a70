"""Home Assistant's components: what an entry of `entities` in cluster.toml means for a gateway.

A gateway knows only the default entity of each type of value. `expand` gives it everything else, in
the form that firmware.config.gateway describes. A test checks the tables here against Home
Assistant's own.
"""

import difflib
import json
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

from raftnow.client.config.board_config import Declaration, without
from raftnow.firmware.config import ConfigError
from raftnow.firmware.home_assistant.entries import entry_of
from raftnow.firmware.home_assistant.mqtt import level
from raftnow.firmware.home_assistant.payloads import HOUR_AND_MINUTE, options_of
from raftnow.firmware.services.expiry import with_ttl
from raftnow.firmware.store.encoding import encode_key, is_decimal

if TYPE_CHECKING:
    from raftnow.firmware.config.gateway import EntityEntry


class EntityError(ConfigError):
    """A mistake in an entry. `path` is the entry's name, then the faulty option, if any."""

    def __init__(self, problem: str, *path: str) -> None:
        where = " of ".join(map(repr, reversed(path)))
        super().__init__(f"{where} in [gateway.entities] {problem}")
        self.path = path


class Role(NamedTuple):
    """How an entity uses a key.

    Attributes:
        like: A value of the type that the entity gives a new key; None if it never sets the key.
        state: The option that names the MQTT topic from which the entity reads the key, or "".
        commands: The options that name the MQTT topic on which the entity sets the key.
        options: The other options that the role needs.
    """

    like: bool | int | str | None
    state: str = "stat_t"
    commands: tuple[str, ...] = ("cmd_t",)
    options: Mapping[str, object] = {}


class Component(NamedTuple):
    """An entity type.

    Attributes:
        options: The options of Home Assistant that a user may give, besides COMMON_OPTIONS.
        own: The role of the key that has the entry's name, if any.
        keys: {option that names a key: its role}. A role that uses "cmd_t" replaces `own`.
        required: The options that must be given.
    """

    options: str
    own: Role | None
    keys: Mapping[str, Role] = {}
    required: tuple[str, ...] = ()


# Templates and options for MQTT discovery messages. The options have Home Assistant's abbreviated
# names: "pl" is payload, "stat" is state, "tpl" is template, and "t" is topic.
_ON_OFF = "{{'ON' if value|bool(value|float(0)) else 'OFF'}}"
_OR_UNKNOWN = "{{value or None}}"  # The topic of a missing key is empty.
_OR_ZERO = "{{value or 0}}"
_SWITCH = {"val_tpl": _ON_OFF}
_LIGHT = Role(False, options={"stat_val_tpl": _ON_OFF})
_OPENS = _SWITCH | {"pl_open": "ON", "pl_cls": "OFF", "stat_open": "ON", "stat_clsd": "OFF"}
_LOCKS = _SWITCH | {"pl_lock": "ON", "pl_unlk": "OFF", "stat_locked": "ON", "stat_unlocked": "OFF"}
_SLIDES = {"pos_tpl": _OR_ZERO, "pl_open": "100", "pl_cls": "0", "pl_stop": None}
# The options of a climate entity. That entity uses the same template, "val_tpl", for all of its
# topics.
_HEATS = {"modes": ["off", "heat"], "val_tpl": _OR_UNKNOWN}
# Home Assistant sends a time with seconds, and reads one with or without them.
_HOUR_AND_MINUTE = {"cmd_tpl": HOUR_AND_MINUTE, "val_tpl": _OR_UNKNOWN}
_TEMPLATES = " command_template value_template optimistic"

_OWN_OPTIONS = ("component", "exclude", "ttl")  # These are for the gateway, not for Home Assistant.
# A sensor's entry may have these, but they are dropped. They take each message for a new reading,
# whereas a gateway publishes a value when it changes, and again at each resync.
_DROPPED_OPTIONS = ("expire_after", "force_update", "off_delay")
# Home Assistant accepts these for a control, but creates no sensor that has one of them.
_ONLY_FOR_CONTROLS = (
    ("entity_category", "config"),
    ("device_class", "outlet"),
    ("device_class", "switch"),
)
COMMON_OPTIONS = (
    "name icon device entity_category entity_picture default_entity_id enabled_by_default"
    " visible_by_default"
)
COMPONENTS = {
    "binary_sensor": Component(
        "device_class payload_on payload_off value_template",
        Role(None, commands=(), options=_SWITCH),
    ),
    "button": Component("device_class payload_press command_template", Role(False, "")),
    "climate": Component(
        "modes min_temp max_temp temp_step precision temperature_unit optimistic",
        None,
        {
            "temperature": Role(0, "temp_stat_t", ("temp_cmd_t",)),
            "mode": Role("", "mode_stat_t", ("mode_cmd_t",), _HEATS),
            "current_temperature": Role(None, "curr_temp_t", ()),
            "current_humidity": Role(None, "curr_hum_t", ()),
            "action": Role(None, "act_t", ()),
        },
        ("temperature", "mode"),
    ),
    "cover": Component(
        "device_class optimistic",
        Role(False, options=_OPENS | {"pl_stop": None}),
        {"position": Role(0, "pos_t", ("set_pos_t", "cmd_t"), _SLIDES)},
    ),
    "event": Component("device_class", Role(None, "", (), {"evt_typ": ["press"]})),
    "fan": Component(
        "speed_range_min speed_range_max payload_on payload_off optimistic",
        _LIGHT,
        {"percentage": Role(0, "pct_stat_t", ("pct_cmd_t",), {"pct_val_tpl": _OR_ZERO})},
    ),
    "light": Component(
        "brightness_scale payload_on payload_off state_value_template optimistic",
        _LIGHT,
        {"brightness": Role(0, "bri_stat_t", ("bri_cmd_t",))},
    ),
    "lock": Component("optimistic", Role(False, options=_LOCKS)),
    "number": Component("device_class unit_of_measurement min max step mode" + _TEMPLATES, Role(0)),
    "select": Component(
        "options" + _TEMPLATES, Role("", options={"val_tpl": _OR_UNKNOWN}), required=("options",)
    ),
    "sensor": Component(
        "device_class unit_of_measurement state_class suggested_display_precision options"
        " value_template last_reset_value_template",
        Role(None, commands=()),
    ),
    "switch": Component(
        "device_class payload_on payload_off" + _TEMPLATES,
        Role(False, options=_SWITCH),
    ),
    "text": Component("min max mode pattern" + _TEMPLATES, Role("")),
    "time": Component(_TEMPLATES, Role("", options=_HOUR_AND_MINUTE)),
    "valve": Component(
        "device_class optimistic",
        Role(False, options=_OPENS),
        {"position": Role(0, options={"pos": True, "val_tpl": _OR_ZERO})},
    ),
}
# If a key's entry has no `component`, the type of its value selects one of these components.
_DEFAULT_COMPONENTS = ("number", "switch", "text")
# Options are abbreviated to save heap on the gateway. If the gateway or a Role has a default for an
# option, that option must be listed here. Defaults use short names, so a user's option replaces the
# default only if it is abbreviated too.
ABBREVIATIONS = {
    "command_template": "cmd_tpl",
    "device": "dev",
    "device_class": "dev_cla",
    "entity_category": "ent_cat",
    "icon": "ic",
    "options": "ops",
    "payload_off": "pl_off",
    "payload_on": "pl_on",
    "state_class": "stat_cla",
    "state_value_template": "stat_val_tpl",
    "suggested_display_precision": "sug_dsp_prc",
    "unit_of_measurement": "unit_of_meas",
    "value_template": "val_tpl",
}
# A gateway may set these options itself, unless an entry lists them in "omit".
_GATEWAY_DEFAULTS = ("name", "dev", "stat_t", "cmd_t", "min", "max", "step", "mode", "val_tpl")
# Maps a device class to its state class. It lists only the device classes whose state class is not
# "measurement".
_STATE_CLASSES = {
    **dict.fromkeys(("date", "enum", "timestamp", "uptime"), None),
    **dict.fromkeys(("energy", "gas", "reactive_energy", "volume", "water"), "total_increasing"),
    "monetary": "total",
    "wind_direction": "measurement_angle",
}


def expand(entities: Mapping[str, Declaration]) -> dict[str, EntityEntry]:
    """Check the table `entities` of a cluster file, and convert it to the gateway's format.

    Raises:
        EntityError: For the first mistake.
    """
    entities = {name: _without_dropped(declared) for name, declared in entities.items()}
    for name, declared in entities.items():
        _check_entry(name, declared)
    entries = {name: _gateway_entry(name, declared) for name, declared in entities.items()}

    for name, declared in entities.items():
        # An option can refer to another key, such as the one that holds a light's brightness. That
        # key needs an entry too.
        for option, role in _roles(declared).items():
            key = declared[option]
            if key not in entries:
                entries[key] = _inherited_entry(key, entries)
            if entries[key].get("exclude"):
                raise EntityError("names a key that is excluded", name, option)
            # An empty component means that the key is not an entity of its own.
            entries[key].setdefault("component", "")
            if role.like is not None:
                # `role.like` is a sample value that gives the key its type: 0 means an integer.
                # The key also inherits the entity's ttl.
                fields: EntityEntry = {"like": role.like}
                if "ttl" in declared:
                    fields["ttl"] = declared["ttl"]
                _merge_fields(entries[key], fields, name, option)
    return entries


def dropped_options(entities: Mapping[str, Declaration]) -> list[str]:
    """Return a warning for each entry of `entities` that has options which no gateway gets."""
    return [
        f"the entity {name!r} has options that misreport a sensor, so they are dropped:"
        f" {', '.join(sorted(dropped))}. Remove them, and let the app set an expiring key instead,"
        " as in cluster.set(key, value, ttl=60)"
        for name, declared in entities.items()
        if (dropped := declared.keys() - _without_dropped(declared).keys())
    ]


def refused_options(entities: Mapping[str, Declaration]) -> list[str]:
    """Return a warning for each option with which Home Assistant would refuse a sensor."""
    warnings = []
    for name, declared in entities.items():
        if declared.get("exclude"):
            continue
        if declared.get("component") in ("sensor", "binary_sensor"):
            cause, remedy = "is a sensor", "Remove that option"
        elif "component" not in declared and "ttl" not in declared:
            cause = "has no component, so a key that expires or is ephemeral becomes a sensor"
            remedy = "If there is such a key, add a component, or remove that option"
        else:
            continue
        warnings += [
            f"the entity {name!r} {cause}, which Home Assistant refuses with"
            f' {option} = "{value}". {remedy}'
            for option, value in _ONLY_FOR_CONTROLS
            if declared.get(option) == value
        ]
    return warnings


def _without_dropped(declared: Declaration) -> Declaration:
    """Return an entry, which has not been checked yet, without a sensor's _DROPPED_OPTIONS."""
    if isinstance(declared, dict) and declared.get("component") in ("sensor", "binary_sensor"):
        return Declaration(**without(declared, *_DROPPED_OPTIONS))
    return declared


def decode_entry(entry: EntityEntry) -> dict[str, Any]:
    """Undo `expand` for one entry: restore the cluster file's option names where possible."""
    names = {short: name for name, short in ABBREVIATIONS.items()}
    named = {names.get(name, name): value for name, value in options_of(entry).items()}
    own = {name: entry.get(name) for name in _OWN_OPTIONS if name in entry}
    return own | named


def collapse(entries: dict[str, EntityEntry]) -> dict[str, Declaration]:
    """Return a table `entities` for a cluster file, from a result of `expand`.

    An option that has its default value is left out. In rare cases, the result therefore does not
    expand to `entries` exactly.
    """
    keys = {level(key): key for key in entries}
    return {
        name: _declaration(entry, keys)
        for name, entry in entries.items()
        if entry.get("component") != ""  # `expand` has added that entry for another entity's key.
    }


def _declaration(entry: EntityEntry, keys: dict[str, str]) -> Declaration:
    """Return what the user has declared for a gateway's `entry`. `keys` is {topic level: key}."""
    declared = decode_entry(entry)
    if "component" not in declared:
        return Declaration(**declared)

    component = COMPONENTS[declared["component"]]
    roles = [component.own] if component.own else []
    for option, role in component.keys.items():
        if role.state in declared:
            declared[option] = keys[declared[role.state].rpartition("/")[2]]
            roles.append(role)

    names = {short: name for name, short in ABBREVIATIONS.items()}
    defaults = [
        (names.get(name, name), role.options[name]) for role in roles for name in role.options
    ]
    known = _option_names(declared["component"])
    chosen = {
        option: value
        for option, value in declared.items()
        if option in known and (option, value) not in defaults
    }
    return Declaration(**chosen)


def state_class(declared: Declaration) -> str | None:
    """Return a sensor's state class, or None. Home Assistant needs one to keep statistics."""
    device_class = declared.get("device_class")
    unit = declared.get("unit_of_measurement")
    kind = _STATE_CLASSES.get(str(device_class), "measurement")
    if not device_class and not unit:
        return None  # Nothing shows that the value is a number.
    if kind == "measurement_angle" and unit != "°":
        return None  # Home Assistant accepts this state class only for degrees.
    return kind


def _roles(declared: Declaration) -> dict[str, Role]:
    """Return {option: role} for each option whose value is a key, like a light's `brightness`."""
    if "component" not in declared or declared.get("exclude"):
        return {}
    return {
        name: role
        for name, role in COMPONENTS[declared["component"]].keys.items()
        if name in declared
    }


def _gateway_entry(name: str, declared: Declaration) -> EntityEntry:
    """Convert the user's options for the key or prefix `name` to a gateway's entry."""
    if declared.get("exclude"):
        return {"exclude": True}

    entry: EntityEntry = {}
    if "component" in declared:
        entry["component"] = declared["component"]
    if "ttl" in declared:
        entry["ttl"] = declared["ttl"]
    roles = _roles(declared)
    options = _options_for_named_keys(declared)

    # Find out which MQTT topics refer to the key `name` itself. By default these are the state
    # topic and the command topic, which Home Assistant abbreviates to "stat_t" and "cmd_t".
    own_topics = ("stat_t", "cmd_t")
    if "component" in declared:
        own_role = COMPONENTS[declared["component"]].own
        other_key_takes_commands = "cmd_t" in options  # such as a cover's `position`
        if own_role is None or other_key_takes_commands:
            own_topics = ()  # The entity uses only the keys given in its options.
        else:
            own_topics = (own_role.state, *own_role.commands)
            _add_own_key(name, declared, own_role, entry, options)

    # All remaining options are passed on to Home Assistant.
    for option in declared.keys() - roles.keys() - set(_OWN_OPTIONS):
        options[ABBREVIATIONS.get(option, option)] = declared[option]

    # The gateway adds default options of its own. "omit" lists the defaults that it must leave out,
    # because `options` replaces them or the entity does not use them.
    unused_topics = {"stat_t", "cmd_t"} - set(own_topics)
    omitted = (options.keys() | unused_topics) & set(_GATEWAY_DEFAULTS)
    if omitted:
        entry["omit"] = " ".join(sorted(omitted))
    if options:
        # The gateway joins these options to its own JSON object. They continue that object, so they
        # begin with a comma instead of an opening brace.
        entry["options"] = "," + json.dumps(options, separators=(",", ":"), sort_keys=True)[1:]
    return entry


def _options_for_named_keys(declared: Declaration) -> dict[str, object]:
    """Return the MQTT topics and templates for the other keys to which an entity refers."""
    options: dict[str, object] = {}
    for option, role in _roles(declared).items():
        key = declared[option]
        # A key can move between store/ and ephemeral/, so its topic has the wildcard "+". A numeric
        # key cannot use the wildcard, which would also match a topic like node/3.
        folder = "store" if is_decimal(key) else "+"
        options[role.state] = f"~/{folder}/{level(key)}"
        options |= dict.fromkeys(role.commands, f"~/store/{level(key)}/set")
        options |= role.options
    return options


def _add_own_key(
    name: str,
    declared: Declaration,
    own_role: Role,
    entry: EntityEntry,
    options: dict[str, object],
) -> None:
    """Fill in the gateway's `entry` and Home Assistant's `options` for an entity's own key.

    The own key is `name`, under which the user has declared the entity. `own_role` says how the
    entity's component uses that key.
    """
    component = declared.get("component")

    # The default options assume ON and OFF, so they do not apply if the user chooses the payloads.
    payloads = [declared[option] for option in declared if option.startswith("payload_")]
    if not payloads:
        options |= own_role.options

    # "like" holds a sample value. If Home Assistant creates the key, the key gets the same type.
    if own_role.like is not None and "command_template" not in declared:
        possible_values = payloads or declared.get("options")
        entry["like"] = _sample_value(possible_values) if possible_values else own_role.like

    if component == "event":
        # Events have a state topic ("stat_t") of their own.
        options["stat_t"] = f"~/store/{level(name)}/event"
    elif not own_role.commands:
        entry["sensor"] = True  # Home Assistant only reads this key.
    if component == "sensor" and state_class(declared):
        options["stat_cla"] = state_class(declared)


def _sample_value(words: Iterable[object]) -> bool | int | str:
    """Return False, 0 or "", as a sample of the type that can hold each of `words`.

    The gateway must be able to turn a stored value back into exactly the same word. So "7" may be
    stored as an int, but "07" stays a string.
    """
    texts = {str(word) for word in words}
    if texts <= {"ON", "OFF", "PRESS"}:
        return False
    if all(is_decimal(text) and str(int(text)) == text for text in texts):
        return 0
    return ""


def _inherited_entry(key: str, entries: dict[str, EntityEntry]) -> EntityEntry:
    """Return the entry that `key` inherits from a matching prefix, such as "shed/*"."""
    prefix_entry = entry_of(key, entries)
    if "component" in prefix_entry:
        return prefix_entry.copy()  # The prefix makes the key an entity of its own.
    return {"ttl": prefix_entry["ttl"]} if "ttl" in prefix_entry else {}


def _merge_fields(entry: EntityEntry, wanted: EntityEntry, name: str, option: str) -> None:
    """Add the fields `wanted` to a key's `entry`, which several entities may share.

    Raises:
        EntityError: If a field already has a different value. The error points to `option` of the
            entity `name`.
    """
    for field, value in wanted.items():
        current = entry[field] = entry.get(field, value)
        # The types are compared too, because False == 0.
        if current != value or isinstance(current, bool) != isinstance(value, bool):
            what = "type" if field == "like" else field  # "like" is a sample of the key's type.
            problem = f"names a key to which an entity gives another {what}: use another key"
            raise EntityError(problem, name, option)


def _check_entry(name: str, declared: Declaration) -> None:
    """Raise EntityError unless `declared` is a valid table for the key or prefix `name`."""
    if not isinstance(declared, dict):
        raise EntityError('must be a table, like { component = "switch" }', name)
    _check_key(name, name)  # `name` is both the key to check and the path of the error.
    if "*" in name[:-1]:
        raise EntityError('is not a prefix: write * only at the end, as in "temp/*"', name)
    if not isinstance(declared.get("exclude", False), bool):
        raise EntityError("must be true or false, without quotes", name, "exclude")

    choice = "one of " + ", ".join(COMPONENTS)
    if "component" in declared:
        if declared["component"] not in list(COMPONENTS):
            raise EntityError("must be " + choice, name, "component")
        _check_component(name, declared, COMPONENTS[declared["component"]])
    elif declared and not declared.get("exclude") and not name.endswith("*"):
        # The entry gives options for a single key, but no component.
        problem = "needs a component, so that its entity can exist before the key does: "
        raise EntityError(problem + choice, name)

    for option in declared:
        _check_option_name(name, declared, option)
        _check_option_value(name, option, declared[option])


def _check_key(key: str, *path: str) -> None:
    """Raise EntityError if `key` is not a valid key. `path` locates it in the cluster file."""
    try:
        encode_key(key)
    except ValueError as error:
        raise EntityError(f"is not a key: {error}", *path) from None


def _check_component(name: str, declared: Declaration, component: Component) -> None:
    """Raise EntityError if the options of the entity `name` do not suit its `component`."""
    kind = declared.get("component")
    roles = _roles(declared)
    for option in component.required:
        if option not in declared:
            example = '"a key"' if option in component.keys else '["a", "b"]'
            raise EntityError(f"is a {kind}, which needs {option} = {example}", name)
    if name.endswith("*") and (roles or kind == "event"):
        raise EntityError("uses particular keys, so it needs the full name, without *", name)
    for option in roles:
        if not isinstance(declared[option], str) or "*" in declared[option]:
            raise EntityError("must be the full name of a key, in quotes", name, option)
        _check_key(declared[option], name, option)

    is_read_only = component.own and not component.own.commands
    if "ttl" in declared and is_read_only:
        raise EntityError(
            f"applies to Home Assistant's writes, and a {kind} makes none: set it in the app",
            name,
            "ttl",
        )


def _option_names(component: str | None) -> set[str]:
    """Return the options that a user may give to an entity with this `component`, if any."""
    known = {*_OWN_OPTIONS, *COMMON_OPTIONS.split()}
    kinds = [component] if component else _DEFAULT_COMPONENTS
    for kind in kinds:
        known |= {*COMPONENTS[kind].options.split(), *COMPONENTS[kind].keys}
    return known


def _check_option_name(name: str, declared: Declaration, option: str) -> None:
    """Raise EntityError, with advice, if the entity `name` cannot have this `option`."""
    known = _option_names(declared.get("component"))
    if option not in known:
        advice = "use one of " + ", ".join(sorted(known))
        if option.endswith("_topic") or option == "qos":
            advice = "it is set by the gateway, so " + advice
        elif similar := difflib.get_close_matches(option, known, n=1):
            advice = f"did you mean {similar[0]!r}?"
        raise EntityError("is not an option: " + advice, name, option)


def _is_list_of_strings(value: object) -> bool:
    """Return True for a list of one or more strings."""
    return isinstance(value, list) and bool(value) and all(isinstance(item, str) for item in value)


def _check_option_value(name: str, option: str, value: Any) -> None:
    """Raise EntityError if `value` is invalid for this `option` of the entity `name`."""
    if option in ("options", "modes") and not _is_list_of_strings(value):
        raise EntityError('must be a list of strings, like ["off", "heat"]', name, option)
    try:
        json.dumps(value, allow_nan=False)
    except TypeError, ValueError:
        problem = "holds a date, a time, nan or inf: put that in quotes"
        raise EntityError(problem, name, option) from None
    if option == "ttl":
        try:
            with_ttl(b"", value, b"")  # Encoding an empty command validates the ttl.
        except (TypeError, ValueError) as error:
            raise EntityError(f"is wrong: {error}", name, option) from None
