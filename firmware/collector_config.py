"""The settings that only a collector has: how it reaches the host, and how it finds the cluster."""

from binascii import unhexlify

from raftnow.firmware.config_values import ConfigError, pop_choice, pop_int, pop_string
from raftnow.raft.auth import cluster_hash, network_name
from raftnow.raft.message import const

_GENERATIONS = const(8)  # after more recoveries of the cluster, this config is too old
LINKS = ("access point", "station", "serial")


class CollectorSettings:
    """`link`: one of LINKS; `ssid`, `password`: of the network that it makes or joins; `clusters`:
    the hashes of the cluster's network names, oldest generation first; `discovery_key`: 32 bytes,
    for finding the nodes and recognising clients (raft.auth); `secret_number`; `udp_host`,
    `udp_port`: where it listens.

    Removes the settings that it knows from `values`. Raises ConfigError.
    """

    def __init__(self, values):
        self.link = pop_choice(values, "link", LINKS)
        if self.link == "station" and "ssid" not in values:
            raise ConfigError("ssid is missing: the name of the router's network")
        self.ssid = pop_string(values, "ssid", 1, 32, "raftnow")
        self.password = pop_string(values, "password", 8, 63, "")
        name = pop_string(values, "cluster", 1, 40, "")
        if not name:
            raise ConfigError("cluster is missing: the name of the cluster")
        network_names = [network_name(name, 1 + i) for i in range(_GENERATIONS)]
        self.clusters = tuple([cluster_hash(each) for each in network_names])
        try:
            self.discovery_key = unhexlify(values.pop("discovery_key", ""))
        except (ValueError, TypeError):
            self.discovery_key = b""
        if len(self.discovery_key) != 32:
            raise ConfigError("discovery_key is 32 bytes in hexadecimal digits")
        self.secret_number = pop_int(values, "secret_number", 0, 15, 0)
        self.udp_host = pop_string(values, "udp_host", 1, 63, "0.0.0.0")
        if " " in self.udp_host:
            raise ConfigError("udp_host is the address to listen at, like 0.0.0.0")
        self.udp_port = pop_int(values, "udp_port", 1, 65535, 5310)
