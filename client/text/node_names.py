"""How users refer to a node: by its id or by its name. `names` is always {node id: name}."""

import re
from collections.abc import Iterable, Mapping

from raftnow.client.text.printing import node_label, printable
from raftnow.raft.wire.message import FIRST_CLIENT_ID

# Matches the default names, such as node3.
DEFAULT_NAME = "node[0-9]{1,9}"


def check_node(node: int) -> None:
    """Raise ValueError, with a message for the user, if `node` is not a valid node id."""
    if not 1 <= node < FIRST_CLIENT_ID:
        raise ValueError(f"node {node} is outside 1..{FIRST_CLIENT_ID - 1}")


def parse_node(text: str | int, names: Mapping[int, str]) -> int:
    """Return the id of the node that `text` refers to: `3`, `node3`, `node 3` or its name.

    Raises:
        ValueError: The id is out of range, or not exactly one node has that name.
    """
    text = str(text).strip()
    matches = sorted(node for node, name in names.items() if name and name == text)
    if len(matches) > 1:
        raise ValueError(f"nodes {matches[0]} and {matches[1]} are both called {text!r}: use an id")
    if matches:
        return matches[0]

    is_default_name = re.fullmatch(DEFAULT_NAME, text)  # such as "node3"
    digits = text.removeprefix("node" if is_default_name else "node ")
    if re.fullmatch("-?[0-9]{1,9}", digits):
        check_node(int(digits))
        return int(digits)
    raise ValueError(f"node {text!r} is unknown: use an id{or_one_of(names)}")


def node_names(nodes: Iterable[int], count: int, names: Mapping[int, str]) -> str:
    """Name `nodes` for a message: "node 3", "nodes 1, 2", "shed, node 3" or "all nodes".

    Args:
        nodes: The ids of the nodes.
        count: The number of nodes in the cluster. With 0, the result is never "all nodes".
        names: {node id: name} of the nodes that have a name.
    """
    ids = sorted(nodes)
    if count > 1 and len(ids) == count:
        return "all nodes"
    if len(ids) == 1 or any(map(names.get, ids)):
        return ", ".join(node_label(node, names.get(node)) for node in ids)
    return "nodes " + ", ".join(map(str, ids))


def or_one_of(names: Mapping[int, str]) -> str:
    """Return text like ", or one of attic, shed" for an error message; "" without names."""
    known = ", ".join(printable(name) for _, name in sorted(names.items()) if name)
    return f", or one of {known}" if known else ""
