"""Formats the report of `status.collect` as text."""

from collections.abc import Iterator
from datetime import timedelta

from raftnow.host_ui.client.status import home_assistant
from raftnow.host_ui.client.text.printing import node_label, printable
from raftnow.host_ui.model.state.node_state import APP_ERROR
from raftnow.tools.cluster import table

CLOCK_TOLERANCE_S = 3  # A smaller difference from this host's clock is not worth mentioning.


def lines(status: dict) -> Iterator[str]:
    """Format the result of `collect` as lines of text."""
    yield _headline(status)
    if status["next_voters"]:
        labels = " or ".join(_label(status["nodes"], node_id) for node_id in status["next_voters"])
        yield f"a learner is about to get its vote: {labels}, once it has kept up for a minute"
    if status["bottleneck"]:
        labels = ", ".join(_label(status["nodes"], node_id) for node_id in status["bottleneck"])
        yield f"without {labels}, no voter would have a majority in its range"

    gateway = status.get("gateway")
    # "what" describes the gateway's problem. If there is one, it appears among the problems below.
    if gateway and not gateway["what"]:
        yield home_assistant.format_active(gateway, _names(status["nodes"]).get(gateway["active"]))
    if status.get("time"):
        yield time_line(status["time"], _names(status["nodes"]))
    if status.get("via"):
        yield f"seen through {status['via']}"
    if status.get("dropped_frames"):
        yield (
            f"the USB link dropped {status['dropped_frames']} overheard frames, for which it is"
            " too slow"
        )

    if status["nodes"]:
        yield ""
        rows = [_row(node, status["nodes"]) for node in status["nodes"]]
        yield from table([list(_COLUMNS), *rows])

    if status["locks"] or status["ephemeral_keys"]:
        yield ""
    for name, holder in status["locks"].items():
        yield f"{_label(status['nodes'], holder)} holds the lock {printable(name)}"
    for owner in sorted(set(status["ephemeral_keys"].values())):
        keys = ", ".join(key for key, node in status["ephemeral_keys"].items() if node == owner)
        yield f"ephemeral keys of {_label(status['nodes'], owner)}: {printable(keys)}"

    if status["problems"]:
        yield ""
    for problem in status["problems"]:
        yield f"! {problem['what']}: {problem['do']}"


def _headline(status: dict) -> str:
    leader = status["leader"]
    leadership = "no leader" if leader is None else f"{_label(status['nodes'], leader)} leads"
    term = status["term"] or "-"
    text = (
        f"{status['state']}: {leadership}, term {term},"
        f" {status['voters_reachable']} of {status['voters']} voters reachable"
    )
    if leader is None:
        return text

    if status["voters_following"] < status["voters_reachable"]:
        text += f" but only {status['voters_following']} follow it"
    return f"{text}, {status['may_fail']} more may fail"


def time_line(node_time: dict, names: dict[int, str]) -> str:
    """Format the result of `ask_time` as one sentence. `names` is {node id: name}."""
    if node_time["unix_s"] is None:
        return "the time of day is unknown: 'raftnow time set' sets it"

    source = node_time["source"]
    if source == "host":
        source = "a host"
    elif source == "app":
        source = "the app of " + node_label(node_time["node"] or 0, names.get(node_time["node"]))
    age = timedelta(seconds=round(node_time["age_s"]))
    text = f"the time is {node_time['local']}, set by {source} {age} ago"

    difference_s = abs(node_time["ahead_s"])
    if difference_s > CLOCK_TOLERANCE_S:
        side = "ahead of" if node_time["ahead_s"] > 0 else "behind"
        text += f", and {timedelta(seconds=difference_s)} {side} this host's"
    return text


# Each column heading maps to a field of a node's status and the function that formats the field.
_COLUMNS = {
    "node": ("id", str),
    "member": ("member", str),
    "role": ("role", str),
    "applied": ("applied_index", str),
    "up": ("uptime_s", lambda seconds: timedelta(seconds=seconds)),
    "free": ("free_kb", "{} KB".format),
    "lowest": ("lowest_free_kb", "{} KB".format),
    "signal": ("leader_rssi", "{} dBm".format),
    "lost": ("loss", "{:.0%}".format),
    "last seen": ("last_seen_ms", lambda ms: f"{ms / 1000:.1f} s ago"),
}


def _row(node: dict, nodes: list[dict]) -> list:
    """Return the cells of the table's row for `node`."""
    cells = {}
    for heading, (field, formatter) in _COLUMNS.items():
        value = node.get(field)
        cells[heading] = "-" if value is None else formatter(value)

    if node["name"]:
        cells["node"] += " " + _label(nodes, node["id"])
    app_error = node.get("app")
    if app_error and not node["silent"] and node["role"] is not None:
        cells["role"] += " " + APP_ERROR
    if node.get("via"):
        cells["signal"] = "via " + _label(nodes, node["via"])
    return list(cells.values())


def _names(nodes: list[dict]) -> dict[int, str]:
    return {node["id"]: node["name"] or "" for node in nodes}


def _label(nodes: list[dict], node_id: int) -> str:
    return node_label(node_id, _names(nodes).get(node_id))
