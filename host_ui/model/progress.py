"""A write that a user has typed, and its progress until all nodes have applied it."""

from raftnow.host_ui.client import requests
from raftnow.host_ui.client.link import Link
from raftnow.host_ui.client.store_text import Key, read_values
from raftnow.host_ui.model.model import Model


def write(
    link: Link, model: Model, what: str, key: Key, *texts: str, node: int | None = None
) -> requests.Command:
    """Start a write whose operands the user has typed as `texts`.

    `what` names the operation, such as "set". Raises ValueError, like `read_values`.
    """
    newest = model.newest_store()
    current_value = newest.values.get(key) if newest else None
    values = read_values(what, current_value, *texts, needs_string=link.needs_string(key))
    return link.client.ask(what, node, key, values, link.now_ms())


def steps(command: requests.Command, model: Model) -> list[tuple[str, bool]]:
    """Return the stages that a write goes through, as (label, whether `command` has reached it)."""
    index = command.log_index
    term = command.log_term
    nodes = model.nodes.values()
    voters = [node for node in nodes if node.votes]

    # Count the voters that have saved the entry and the nodes that have applied it. The index is 0
    # while the write is not known to be in the log.
    on_flash = 0
    applied = 0
    if index:
        holders = model.holders(index, term)
        on_flash = len([node for node in voters if node.node_id in holders])
        applied = len([node for node in nodes if (node.last_applied or 0) >= index])

    committed = command.state == requests.DONE or model.is_committed(index, term)
    return [
        ("in the leader's log", bool(index)),
        (f"saved by {on_flash} of {len(voters)} voters", on_flash > len(voters) // 2),
        ("committed", committed),
        (f"applied by {applied} of {len(nodes)}", committed and applied >= len(nodes)),
    ]
