"""Detection of a running demo, and the paths of its files, for commands that connect to it."""

import socket
from pathlib import Path

from raftnow.collector import protocol
from raftnow.host_ui.client.cluster_config import ClusterConfig, ClusterError
from raftnow.host_ui.client.errors import UserError
from raftnow.raft.auth import cluster_hash
from raftnow.tools.build import DATA

CLUSTER_FILE = DATA / "demo" / "cluster.toml"
RECORDINGS = DATA / "recordings"
HOST = "127.0.0.1"
ANSWER_S = 1


class DemoError(UserError):
    """The demo cannot run. The message says what to do."""


def is_running(cluster_file: Path) -> bool:
    """Return whether a demo answers at the address in `cluster_file`."""
    try:
        cluster = ClusterConfig.load(cluster_file)
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
            probe.settimeout(ANSWER_S)
            probe.connect((cluster.host, cluster.port))
            probe.send(protocol.find(cluster_hash(cluster.network_name), bytes(protocol.NAME_SIZE)))
            return protocol.kind_of(probe.recv(protocol.DATAGRAM_MAX)) == protocol.PROVE
    except (ClusterError, OSError):  # there is no such file, or nothing answers at the port
        return False
