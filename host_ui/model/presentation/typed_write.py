"""A write that a user has typed."""

from raftnow.host_ui.client.connection.link import Link
from raftnow.host_ui.client.protocol import requests
from raftnow.host_ui.client.text.store_text import Key, read_values
from raftnow.host_ui.model.state.model import Model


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
