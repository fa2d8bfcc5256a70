"""Describes how two sets of settings differ, and lists the nodes that have them."""

import json
from collections.abc import Iterable, Iterator, Mapping

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.config.home_assistant import decode_entry
from raftnow.client.text.node_names import node_names

_SECRETS = ("gateway.wifi_password", "gateway.password", "collector_password")
_ABSENT = "(not set)"


def labels(cluster: ClusterConfig, nodes: Iterable[int], count: int = 0) -> str:
    """Return the names of `nodes` for a message.

    If `count`, the size of the cluster, is given and no node is left out, return "all nodes".
    """
    return node_names(nodes, count, cluster.names)


def describe_changes(old: Mapping[str, object], new: Mapping[str, object]) -> list[str]:
    """Describe each difference between two boards' settings. No password is shown."""
    return [text for _, text in describe_differences(flatten(old), flatten(new))]


def flatten(table: Mapping[str, object], prefix: str = "") -> dict[str, object]:
    """Flatten nested settings into {name: value}, with dotted names such as "gateway.wifi"."""
    flat = {}
    for name, value in table.items():
        if isinstance(value, dict) and value:
            if prefix + name == "gateway.entities":
                # Each entity is stored in an encoded form. Decoded, its options get names too.
                value = {key: decode_entry(entry) for key, entry in value.items()}
            flat |= flatten(value, prefix + name + ".")
        elif prefix:
            flat[prefix + name] = value
        else:
            # A top-level setting. Use the cluster file's name for it: a node's "gateway_nodes" is
            # "gateway.nodes" there.
            flat[name.replace("gateway_", "gateway.")] = value
    return flat


def describe_differences(
    old: Mapping[str, object], new: Mapping[str, object]
) -> Iterator[tuple[str, str]]:
    """Yield (name, description) for each setting that differs. No password is shown."""

    def format_value(values: Mapping[str, object], name: str) -> str:
        return json.dumps(values[name], ensure_ascii=False) if name in values else _ABSENT

    for name in sorted(old.keys() | new.keys()):
        if old.get(name) == new.get(name):
            continue
        if name in _SECRETS:
            change = "changed" if name in new else "removed"
            yield name, f"{name}: {change}"
        else:
            yield name, f"{name}: {format_value(old, name)} -> {format_value(new, name)}"
