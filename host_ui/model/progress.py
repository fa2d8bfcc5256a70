"""A write that a user has typed, and its progress until all nodes have applied it."""

from raftnow.host_ui.client import requests
from raftnow.host_ui.client.link import Link
from raftnow.host_ui.client.store_text import Key, read_values
from raftnow.host_ui.model.model import Model


def write(
    link: Link, model: Model, what: str, key: Key, *texts: str, node: int | None = None
) -> requests.Command:
    """Start a write whose operands are typed. See `read_values`, which raises ValueError."""
    newest = model.newest_store()
    present = newest and newest.values.get(key)
    values = read_values(what, present, *texts, needs_string=link.needs_string(key))
    return link.client.ask(what, node, key, values, link.now_ms())


def steps(command: requests.Command, model: Model) -> list[tuple[str, bool]]:
    """Return the stages in order, each as (label, whether `model` shows that it was reached)."""
    index = command.log_index
    term = command.log_term
    nodes = model.nodes.values()
    voters = sum(node.votes for node in nodes)
    holders = model.holders(index, term) if index else ()
    on_flash = sum(node.votes for node in nodes if node.node_id in holders)
    applied = sum(1 for node in nodes if index and (node.last_applied or 0) >= index)
    committed = command.state == requests.DONE or model.is_committed(index, term)
    return [
        ("in the leader's log", bool(index)),
        ("saved by %d of %d voters" % (on_flash, voters), on_flash > voters // 2),
        ("committed", committed),
        ("applied by %d of %d" % (applied, len(nodes)), committed and applied >= len(nodes)),
    ]
