"""The names and types in cluster.toml, with errors that say how to correct a mistake.

Ranges are not checked here: the firmware's `Config` does that, on the host as on a board.
"""

import difflib
import inspect
import json
import re
from collections.abc import Iterable
from typing import Any, NamedTuple, TypeVar

from raftnow.firmware.config import ConfigError, parse_secret
from raftnow.raft.settings import Settings


class _Table(NamedTuple):
    """The schema of one TOML table. `where` describes its position, for error messages."""

    where: str
    types: dict[str, type]
    required: tuple[str, ...] = ()


def _types(expected: type, names: str) -> dict[str, type]:
    return dict.fromkeys(names.split(), expected)


_TOP = _Table(
    "at the top of the file (before any [section])",
    _types(str, "name secret next_secret rate host link ssid password")
    | _types(int, "channel port generation secret_number")
    | _types(dict, "settings gateway boards")
    | {"nodes": list, "faults": bool},
    required=("name", "secret", "nodes"),
)
_SETTINGS = _Table(
    "under [settings]",
    _types(int, "button led watchdog_s cpu_mhz txpower bytes_max ephemeral_s")
    | _types(bool, "led_low relay")
    | {
        name: type(one.default)
        for name, one in inspect.signature(Settings).parameters.items()
        if name != "vote"  # that belongs to a single board
    },
)
_GATEWAY = _Table(
    "under [gateway]",
    _types(str, "wifi wifi_password broker user password") | {"port": int, "entities": dict},
)
_BOARD = _Table(
    "under [boards.<MAC address>]",
    _types(str, "role name")
    | _types(int, "id incarnation secret_number")
    | _types(bool, "is_ready was_erased vote"),
    required=("role", "id"),
)
_TABLES = (_TOP, _SETTINGS, _GATEWAY, _BOARD)

_T = TypeVar("_T")
_TYPE_NAMES = {
    str: "a string in quotes",
    int: "an integer, without quotes or a decimal point",
    bool: "true or false, without quotes",
    list: "a list, like [1, 2, 3]",
    dict: "a table: a [section] header, followed by its settings",
}
# The firmware's errors start with a config.json name. These names differ in cluster.toml.
_NAMES_IN_FILE = {
    "cluster": "name",
    "udp_host": "host",
    "udp_port": "port",
    "voters": "nodes",
    "id": "an id in nodes or [boards]",
}


def check(values: dict[str, Any]) -> None:
    """Check the names and types of a parsed cluster file.

    Raises:
        ConfigError: For the first mistake. It quotes no value, which might be a secret.
    """
    _check_table(values, _TOP)
    for name in ("secret", "next_secret"):
        if values.get(name) or name == "secret":
            parse_secret(name, values[name])
    for node in values["nodes"]:
        _check_type("each id in nodes", node, int)
    _check_table(values.get("settings", {}), _SETTINGS)
    gateway = values.get("gateway", {})
    _check_table(gateway, _GATEWAY)
    for key, options in gateway.get("entities", {}).items():
        _check_options(key, options)
    for chip, board in values.get("boards", {}).items():
        _check_type("%r in [boards]" % chip, board, dict)
        where = "under [boards.%s]" % repr(chip)[1:-1]
        _check_table(board, _BOARD._replace(where=where))


def explain(error: ValueError) -> str:
    """Return the message of a firmware `Config` error, using the names of the cluster file."""
    pattern = r"^(%s)( in voters)?\b" % "|".join(_NAMES_IN_FILE)
    return re.sub(pattern, lambda name: _NAMES_IN_FILE[name[1]], str(error))


def _check_table(values: dict[str, Any], table: _Table) -> None:
    for name, value in values.items():
        if name not in table.types:
            raise ConfigError(_advice_for_unknown(name, table))
        _check_type("%r %s" % (name, table.where), value, table.types[name])
    for name in table.required:
        if name not in values:
            raise ConfigError("%r is missing: write it %s" % (name, table.where))


def _check_type(what: str, value: object, expected: type[_T]) -> _T:
    if type(value) is not expected:  # not isinstance(): a bool is an int
        raise ConfigError("%s must be %s" % (what, _TYPE_NAMES[expected]))
    return value


def _check_options(key: str, options: object) -> None:
    """Check that an entity's options can be sent to Home Assistant: JSON lacks some TOML types."""
    what = "%r in [gateway.entities]" % key
    for name, value in _check_type(what, options, dict).items():
        try:
            json.dumps(value, allow_nan=False)
        except (TypeError, ValueError):
            text = "%r of %s holds a date, a time, nan or inf: put that in quotes"
            raise ConfigError(text % (name, what)) from None


def _advice_for_unknown(name: str, table: _Table) -> str:
    """Suggest a fix for an unknown name, which may be misspelt or placed in the wrong table."""
    for other in _TABLES:
        if name in other.types:
            return "write %r %s" % (name, other.where)
    if name in vars(Settings()):
        return "%r is computed from other settings: remove it" % name
    unknown = "unknown setting %r" % name
    similar = _closest(name, (known for other in _TABLES for known in other.types))
    if similar is None:
        names = ", ".join(sorted(table.types))
        return "%s %s: remove it, or use one of %s" % (unknown, table.where, names)
    if similar in table.types:
        return "%s: did you mean %r?" % (unknown, similar)
    where = next(other.where for other in _TABLES if similar in other.types)
    return "%s: did you mean %r? Write it %s" % (unknown, similar, where)


def _closest(name: str, known: Iterable[str]) -> str | None:
    return next(iter(difflib.get_close_matches(name.lower(), known, n=1)), None)
