"""The progress of a write, from the leader's log until all nodes have applied it."""

from raftnow.host_ui.client import requests
from raftnow.host_ui.model.model import Model


def steps(command: requests.Command, model: Model) -> list[tuple[str, bool]]:
    """Return the stages in order, each as (label, whether `model` shows that it was reached)."""
    index, term = command.log_index, command.log_term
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
