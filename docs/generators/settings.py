"""The reference of cluster.toml: its schema, with the defaults and limits that the code applies."""

import contextlib
import dataclasses
import inspect
import json
from collections.abc import Callable, Container
from unittest import mock

from docs.generators.markup import table
from raftnow.client.config import cluster_schema as schema
from raftnow.client.config.cluster_config import BoardEntry, ClusterConfig
from raftnow.firmware import config
from raftnow.firmware.config import collector as collector_config
from raftnow.firmware.config import gateway
from raftnow.firmware.config import values as config_values
from raftnow.raft.settings import Settings

_TYPE_NAMES = {str: "string", int: "integer", bool: "boolean", list: "list", dict: "table"}
# These tables have a heading on the page, and so need no row.
_SECTIONS = ("settings", "gateway", "boards", "state")
# {setting's name: (valid values, default)}. The default is None if the setting has none.
_Checks = dict[str, tuple[str, object]]


def parts() -> dict[str, str]:
    """Return {name: Markdown} for the generated parts of docs/reference/cluster-toml.md."""
    # To learn each setting's limits and default, watch the firmware validate a sample cluster.
    cluster = ClusterConfig.create("garden", [1])
    node_checks = _record_checks(lambda: cluster.firmware_config(1))
    collector_checks = _record_checks(lambda: config.Config(dict(cluster.collector_config())))
    del collector_checks["udp_host"]  # A board gets another address than that in the file.
    names = schema.COLLECTOR_NAMES_IN_FILE
    collector_checks = {names.get(name, name): each for name, each in collector_checks.items()}
    gateway_checks = _record_checks(
        lambda: gateway.parse_gateway({"wifi": "a", "broker": "10.0.0.1"}, "")
    )
    core_defaults = {
        name: each.default for name, each in inspect.signature(Settings).parameters.items()
    }
    # The default of `button` depends on the chip, so the table must not show a single value.
    defaults = core_defaults | _defaults_from_checks(node_checks) | {"button": None}

    return {
        "top": _table(
            schema.TOP, collector_checks | node_checks, _field_defaults(ClusterConfig), _SECTIONS
        ),
        "settings": _table(schema.SETTINGS, node_checks, defaults),
        "gateway": _table(schema.GATEWAY, gateway_checks, _defaults_from_checks(gateway_checks)),
        "board": _board_part(node_checks),
        "state": _table(
            schema.STATE, collector_checks | node_checks, _field_defaults(ClusterConfig), _SECTIONS
        ),
        "board_state": _table(schema.BOARD_STATE, node_checks, _field_defaults(BoardEntry)),
    }


def _board_part(checks: _Checks) -> str:
    """Return the settings of one board. Those that [settings] describes are only named."""
    shared = [name for name in schema.BOARD.settings if name in schema.SETTINGS.settings]
    names = ", ".join(f"`{name}`" for name in shared)
    own = _table(schema.BOARD, checks, _field_defaults(BoardEntry), shared)
    return f"A node's section can override {names} from `[settings]`, and also takes:\n\n{own}"


def _table(
    section: schema.Section,
    checks: _Checks,
    defaults: dict[str, object],
    omitted: Container[str] = (),
) -> str:
    """Return the Markdown table of the settings in `section`, except for those in `omitted`."""
    rows = []
    for name, (kind, meaning) in section.settings.items():
        if name in omitted:
            continue

        # Show the range or the choices that the firmware accepts, or else only the type.
        if name in checks and kind is not bool:
            values, _ = checks[name]
        else:
            values = _TYPE_NAMES[kind]

        default = defaults.get(name, "")
        if default not in (None, "") and name not in section.required:
            meaning += f" Default: `{json.dumps(default)}`."
        if name in section.required:
            meaning += " Required."
        rows.append((f"`{name}`", values, meaning))
    return table(("setting", "values", "meaning"), rows)


def _field_defaults(kind: type) -> dict[str, object]:
    """Return {field: default} for the fields of a dataclass that default to an int or a str."""
    fields = dataclasses.fields(kind)
    return {field.name: field.default for field in fields if isinstance(field.default, int | str)}


def _defaults_from_checks(checks: _Checks) -> dict[str, object]:
    return {name: default for name, (_, default) in checks.items()}


def _record_checks(validate: Callable[[], object]) -> _Checks:
    """Call `validate`, and return {setting: (valid values, default)} for what it checks."""
    checks: _Checks = {}

    def pop_int(values: dict, name: str, least: int, most: int, default: int | None = None) -> int:
        checks[name] = f"{least} to {most}", default
        return config_values.pop_int(values, name, least, most, default)

    def pop_string(
        values: dict, name: str, least: int, most: int, default: str | None = None
    ) -> str:
        checks[name] = f"string of {least} to {most} bytes", default
        return config_values.pop_string(values, name, least, most, default)

    def pop_choice(values: dict, name: str, choices: tuple) -> object:
        allowed = ", ".join(f"`{json.dumps(each)}`" for each in choices)
        default = choices[0]
        checks[name] = allowed, default
        return config_values.pop_choice(values, name, choices)

    # While `validate` runs, the three spies above replace the firmware's functions.
    with contextlib.ExitStack() as patches:
        for module in config, collector_config, gateway:
            for spy in pop_int, pop_string, pop_choice:
                patches.enter_context(mock.patch.object(module, spy.__name__, spy, create=True))
        validate()
    return checks
