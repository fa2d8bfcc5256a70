"""Formats the report of `status.collect` as text."""

from collections.abc import Callable, Iterator

from raftnow.client.observer.state.node_state import APP_ERROR
from raftnow.client.status import home_assistant
from raftnow.client.status.firmware import FirmwareReport
from raftnow.client.text.advice import command_line
from raftnow.client.text.node_names import node_names
from raftnow.client.text.printing import duration_text, node_label, printable, table
from raftnow.tools import build
from raftnow.tools.admin.health_probe import unchecked_text
from raftnow.tools.admin.hidden_keys import NO_ENTRY
from raftnow.tools.admin.node_time import KnownTime, UnknownTime
from raftnow.tools.admin.status.facts import Node
from raftnow.tools.admin.status.report import UNKNOWN, Report

CLOCK_TOLERANCE_S = 3  # A smaller difference from this host's clock is not worth mentioning.


def lines(status: Report) -> Iterator[str]:
    """Format the result of `collect` as lines of text."""
    if status["state"] == UNKNOWN:
        # The counts and the table would show missing answers as facts.
        yield f"{UNKNOWN}: the cluster may be healthy, degraded or down"
        if status["dropped_frames"]:  # A sound link drops some too, so other reports omit this.
            yield (
                f"the USB link dropped {status['dropped_frames']} overheard frames, because it is"
                " slower than the radio"
            )
        yield from _problem_lines(status)
        return

    yield _headline(status)
    if status["promotion_candidates"]:
        labels = " or ".join(
            _label(status["nodes"], node_id) for node_id in status["promotion_candidates"]
        )
        yield (
            f"a learner is about to be promoted to voter: {labels}, once it has kept up for a"
            " minute"
        )
    if status["critical_voters"]:
        labels = ", ".join(
            _label(status["nodes"], node_id) for node_id in status["critical_voters"]
        )
        yield f"without {labels}, no voter is known to have a majority in its range"

    gateway = status.get("gateway")
    # A gateway's problem appears among the problems below.
    if gateway and not gateway["message"]:
        yield home_assistant.format_active(gateway, _names(status["nodes"]).get(gateway["active"]))
    if status.get("has_gateway_without_entry"):
        yield NO_ENTRY
    if status["time"] and status["time"]["unix_s"] is not None:  # Otherwise it is a problem.
        yield time_line(status["time"], _names(status["nodes"]))
    yield from _firmware_lines(status)
    if status["host_link"]:
        yield f"seen through {status['host_link']}"
    if remark := status.get("unused_collector"):
        yield remark

    if status["nodes"]:
        yield ""
        rows = [_cells(node, status["nodes"]) for node in status["nodes"]]
        headings = list(rows[0])
        yield from table([headings, *(list(row.values()) for row in rows)], str.rjust)

    if status["locks"] or status["ephemeral_keys"]:
        yield ""
    for name, holder in status["locks"].items():
        yield f"{_label(status['nodes'], holder)} holds the lock {printable(name)}"
    for owner in sorted(set(status["ephemeral_keys"].values())):
        keys = ", ".join(key for key, node in status["ephemeral_keys"].items() if node == owner)
        yield f"ephemeral keys of {_label(status['nodes'], owner)}: {printable(keys)}"
    yield from _problem_lines(status)


def _firmware_lines(status: Report) -> Iterator[str]:
    nodes = status["nodes"]
    reports = {node.id: node.firmware for node in nodes if node.firmware}

    def having(is_meant: Callable[[FirmwareReport], bool]) -> str:
        ids = [node for node, report in reports.items() if is_meant(report)]
        return node_names(ids, len(nodes), _names(nodes)) if ids else ""

    if digests := dict.fromkeys(report.digest for report in reports.values()):
        groups = (
            f"{printable(digest)} on {having(lambda report, of=digest: report.digest == of)}"
            for digest in digests
        )
        yield "firmware " + "; ".join(groups)
    if labels := having(lambda report: report.is_on_trial):
        yield f"new firmware is on trial on {labels}"
    if labels := having(lambda report: report.is_rolled_back):
        yield f"the last update by radio was rolled back on {labels}"
    if gone_back := status.get("gone_back"):
        yield (
            f"this raftnow's firmware kept failing on {node_names(gone_back, 0, _names(nodes))}"
            f" after its trial. Do not send it again: see {command_line('logs')}, and report it"
        )
    elif others := status["other_firmware"]:
        remedy = f"plug them in and run {command_line('update --all')}"
        if having(lambda report: report.slots > 1 and report.digest != build.firmware_digest()):
            remedy = f"run {command_line('update --radio')}, or {remedy}"
        yield (
            f"not known to run this raftnow's firmware: {', '.join(others)}."
            f" To give it to them, {remedy}"
        )


def _problem_lines(status: Report) -> Iterator[str]:
    if status["problems"]:
        yield ""
    for problem in status["problems"]:
        yield f"! {problem['message']}: {problem['hint']}"


def _headline(status: Report) -> str:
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
        text += f" but only {status['voters_following']} are known to follow it"
    tolerance = status["fault_tolerance"]
    text += f", tolerates {tolerance} more {'failure' if tolerance == 1 else 'failures'}"
    if status["unchecked"]:
        text += f"; {unchecked_text(len(status['unchecked']))}"
    return text


def time_line(node_time: KnownTime | UnknownTime, names: dict[int, str]) -> str:
    """Format the time of day as one sentence. `names` is {node id: name}."""
    if "is_needed" in node_time:
        return f"the time of day is unknown: set it with {command_line('time set')}"

    source = node_time["source"]
    if source == "host":
        source = "a host"
    elif source == "app":
        node_id = node_time["node"] or 0
        source = "the app of " + node_label(node_id, names.get(node_id))
    age = duration_text(node_time["age_s"])
    text = f"the time is {node_time['local']}, set by {source} {age} ago"

    difference_s = abs(node_time["ahead_s"])
    if difference_s > CLOCK_TOLERANCE_S:
        side = "ahead of" if node_time["ahead_s"] > 0 else "behind"
        text += f", and {duration_text(difference_s)} {side} this host's"
    return text


def _cells(node: Node, nodes: list[Node]) -> dict[str, str]:
    """Return the table's row for `node`, as {column heading: cell}."""
    uptime = None if node.uptime_s is None else duration_text(node.uptime_s)
    last_seen_s = None if node.last_seen_ms is None else node.last_seen_ms / 1000
    cells = {
        "node": f"{node.id} {node.label}" if node.name else str(node.id),
        "member": _cell(node.member),
        "role": _cell(node.role),
        "applied": _cell(node.applied_index),
        "up": _cell(uptime),
        "free heap": _cell(node.free_kb, "{} KB"),
        "min free": _cell(node.lowest_free_kb, "{} KB"),
        "signal": _cell(node.leader_rssi, "{} dBm"),
        "loss": _cell(node.loss, "{:.0%}"),
        "last seen": _cell(last_seen_s, "{:.1f} s ago"),
    }
    if node.app_error and not node.unreachable and node.role is not None:
        cells["role"] += " " + APP_ERROR
    if node.relay_node:
        cells["signal"] = "via " + _label(nodes, node.relay_node)
    return cells


def _cell(value: object, template: str = "{}") -> str:
    return "-" if value is None else template.format(value)


def _names(nodes: list[Node]) -> dict[int, str]:
    return {node.id: node.name or "" for node in nodes}


def _label(nodes: list[Node], node_id: int) -> str:
    return node_label(node_id, _names(nodes).get(node_id))
