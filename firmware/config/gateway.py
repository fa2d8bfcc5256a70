"""The settings of the MQTT gateway."""

from raftnow.firmware.config.values import ConfigError, pop_int, pop_string

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any, TypedDict

    from raftnow.firmware.interfaces import Value

    class EntityEntry(TypedDict, total=False):
        """How Home Assistant shows a key. See `GatewaySettings.entities`."""

        exclude: bool
        component: str
        sensor: bool
        like: Value
        ttl: int
        omit: str
        options: str


class GatewaySettings:
    """The validated settings of the `gateway` table.

    Attributes:
        cluster_name: The cluster's name.
        wifi, wifi_password: The SSID and password of the router's network.
        broker, port: The broker's name or IP address, which the host checks, and its port.
        user, password: The credentials for the broker.
        ntp_server: The name or IP address of the time server, or "" for none. The host checks it.
        names: {node id as a string: name} of the nodes that have a name.
        entities: {key, or prefix followed by "*": entry}. Only the host checks them
            (client.config.home_assistant). A key without one is hidden. Each field is optional:

            exclude    present if the key is hidden
            component  the type of its entity, or "" for none. By default, the value decides
            sensor     present if that entity is unavailable without the key
            like       an example value, whose type a new key gets. If False, a missing key is off
            ttl        the seconds after which a write expires
            omit       the names of the gateway's own options to leave out, separated by spaces
            options    the end of the discovery message, as JSON text: a dict takes far more heap
    """

    # No methods: one would keep this module and the validators loaded, which costs 700 bytes of
    # heap.
    cluster_name: str
    wifi: str
    wifi_password: str
    broker: str
    port: int
    user: str
    password: str
    ntp_server: str
    names: dict[str, str]
    entities: dict[str, EntityEntry]


def parse_gateway(values: dict[str, Any], cluster_name: str) -> GatewaySettings:
    """Validate the `gateway` table.

    Raises:
        ConfigError: A setting is missing, invalid or unknown.
    """
    settings = GatewaySettings()
    settings.cluster_name = cluster_name
    if not isinstance(values, dict):
        raise ConfigError("gateway must be a table")
    values = dict(values)
    settings.wifi = pop_string(values, "wifi", 1, 32)
    settings.wifi_password = pop_string(values, "wifi_password", 8, 63, "")

    settings.broker = pop_string(values, "broker", 1, 63)
    settings.port = pop_int(values, "port", 1, 65535, 1883)
    if settings.port == 8883:
        raise ConfigError("port 8883 needs TLS, for which boards lack the memory: use 1883")
    settings.user = pop_string(values, "user", 1, 64, "")
    settings.password = pop_string(values, "password", 1, 64, "")

    settings.ntp_server = pop_string(values, "ntp_server", 0, 63, "pool.ntp.org")
    settings.names = values.pop("names", {})
    settings.entities = values.pop("entities", {})
    for name in values:  # All known settings have been popped by now.
        raise ConfigError("unknown setting %r of gateway" % name)
    return settings
