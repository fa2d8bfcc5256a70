"""The transfer of an app, or of settings, to the nodes by radio."""

from raftnow.host_ui.client.errors import UserError
from raftnow.host_ui.client.link import Link
from raftnow.host_ui.client.push import Push
from raftnow.tools.app.packing import PackedApp

PUSH_S = 120


def send(link: Link, app: PackedApp, nodes: list[int], what: str = "the app") -> list[int]:
    """Send `app` to `nodes` without activating it. `what` names it in messages.

    Returns:
        The ids of the nodes that now have the app.

    Raises:
        UserError: The push timed out, or did not reach a majority.
    """
    pushed = Push(link.client, app.number, app.bundle, nodes, what)
    if not link.run(lambda: pushed.step(link.now_ms()), PUSH_S):
        text = "the nodes did not receive %s within %d s; nothing has changed: try again"
        raise UserError(text % (what, PUSH_S))
    if pushed.problem:
        raise UserError("nothing has changed: " + pushed.problem)
    return pushed.holds
