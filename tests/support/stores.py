"""The copies of the nodes' stores that a client's reads and background polls have left."""

from raftnow.client.text.store_text import contents, store_of


def stores_read_by(client):
    """Return {node: (applied index, {key: value})}, the last store read from each node."""
    return {
        node_id: (node.known[0], contents(store_of(node.mirror.snapshot())))
        for node_id, node in sorted(client.nodes.items())
        if node.mirror
    }
