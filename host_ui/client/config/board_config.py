"""The fields of a board's config, and of the tables in cluster.toml from which it is made.

Each is a dict, because it is written as JSON or TOML. cluster_schema.py says what the settings
mean, and the firmware's `Config` checks their values.
"""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, NotRequired, TypedDict

if TYPE_CHECKING:
    from raftnow.firmware.config.gateway import EntityEntry


class BoardSettings(TypedDict, total=False):
    """The settings in which a board's section may overrule [settings]."""

    txpower: int
    led: int
    led_low: bool
    button: int


class SharedSettings(BoardSettings, total=False):
    """The table [settings]."""

    cpu_mhz: int
    watchdog_s: int
    relay: bool
    app_wifi: bool
    long_timeouts: bool
    bytes_max: int
    ephemeral_s: int
    planned_voters: int


class OwnSettings(BoardSettings, total=False):
    """The section of a node's board."""

    name: str
    vote: bool


class CreatedWith(TypedDict, total=False):
    """The table [state.created_with]."""

    bytes_max: int
    planned_voters: int


class Declaration(TypedDict, total=False):
    """An entry of [gateway.entities]. It may also have the other options of its component."""

    component: str
    exclude: bool
    ttl: int
    device_class: str
    unit_of_measurement: str
    options: list[str]


class Network(TypedDict, total=False):
    """How the gateway reaches the router, the broker and the time server."""

    wifi: str
    wifi_password: str
    broker: str
    port: int
    user: str
    password: str
    ntp_server: str


class GatewayTable(Network, total=False):
    """The table [gateway]."""

    nodes: list[int]
    entities: dict[str, Declaration]


class GatewayConfig(Network, total=False):
    """That table as a node gets it (firmware.config.gateway.GatewaySettings)."""

    names: dict[str, str]
    entities: "dict[str, EntityEntry]"


class GatewayPart(TypedDict, total=False):
    """The part of a node's config that concerns the gateway."""

    gateway_nodes: list[int]
    gateway: GatewayConfig  # only on a node that may be the gateway


class NodeSettings(SharedSettings, OwnSettings, GatewayPart):
    """All that the user sets for one node. A node reports this on request."""

    rate: str
    timezone: str


class Digests(TypedDict):
    """Two hashes by which a host recognizes a node's settings (node_settings.digests)."""

    digest: int
    usb_digest: int


class NodeConfig(NodeSettings, Digests):
    """The config file of a node."""

    role: str
    id: int
    cluster: str
    cluster_id: int
    secret: str  # in hexadecimal
    voters: list[int]  # empty on a node that joins later
    channel: int
    revision: int
    zone_rules: str  # in hexadecimal


class CollectorConfig(BoardSettings):
    """The config file of a collector."""

    role: str
    channel: int
    rate: str
    cluster: str
    cluster_id: int
    discovery_key: str  # in hexadecimal
    link: str
    ssid: str
    password: str | None
    udp_host: str
    udp_port: int
    cpu_mhz: NotRequired[int]


def without(table: Mapping[str, object], name: str) -> dict[str, Any]:
    """Return the other fields of a parsed `table`, from which to build a similar record."""
    return {key: value for key, value in table.items() if key != name}
