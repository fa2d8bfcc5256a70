"""Node names in what a user types, resolved by the names that the nodes announce."""

from collections.abc import Callable, Mapping

from raftnow.client.connection.link import Link
from raftnow.client.text.node_names import parse_node

# How long `with_names` waits for the nodes to announce their names.
NAMES_S = 2


async def with_names[T](link: Link, read: Callable[[Mapping[int, str]], T]) -> T:
    """Parse user input that may contain node names, and return the result.

    The parser `read` is called with {node id: name}, and raises ValueError for an unknown name.
    This function first tries the names that the nodes announce, and waits up to NAMES_S for them.
    The names in the cluster file may be outdated, so they are the last resort.

    Raises:
        ValueError: From `read`.
        LinkError: A name is unknown, and no real node answers. The message includes a diagnosis.
    """

    def announced_names() -> dict[int, str]:
        """Return {node id: name} of only the nodes that have answered this client."""
        return {node: link.client.names.get(node, "") for node in link.client.nodes}

    def can_parse() -> bool:
        try:
            read(announced_names())
        except ValueError:
            return False
        return True

    if can_parse():
        return read(announced_names())
    await link.wait_connected()
    if await link.until(can_parse, NAMES_S):
        return read(announced_names())
    if not link.transport.is_simulated:  # A demo can start a node while all are off.
        await link.wait_node(timeout_s=0)  # Raises LinkError if no node has answered at all.
    return read(link.client.names)


async def resolve_node(link: Link, node: str | int) -> int:
    """Return the id of a node, given by its id or name. Raises as `with_names` does."""
    return await with_names(link, lambda names: parse_node(node, names))
