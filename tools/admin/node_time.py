"""Asking the nodes for the time of day."""

import time
from collections.abc import Iterable
from datetime import UTC, datetime
from typing import TypedDict, final

from raftnow.client.config.time_of_day import NodeTime, zone_named
from raftnow.client.connection.link import Link
from raftnow.client.protocol import queries
from raftnow.client.protocol.requests import DONE
from raftnow.raft.wire.message import STALE

ANSWER_S = 3


@final
class KnownTime(TypedDict):
    """The time of day in `raftnow status --json`. It begins with the fields of NodeTime."""

    unix_s: float
    age_s: float
    source: str
    node: int | None
    local: str  # as text, in the cluster's time zone
    ahead_s: int  # the node's time minus this host's time


@final
class UnknownTime(TypedDict):
    """Takes the place of KnownTime if the node has no time of day."""

    unix_s: None
    is_needed: bool  # An app has asked for it.


async def ask(link: Link, nodes: Iterable[int]) -> NodeTime | bool | None:
    """Ask all `nodes` at once, and return the first time that arrives.

    If none of them has the time, return whether an app needs it. If none answers, return None.
    """
    readings = [link.client.read(node, link.now_ms(), STALE, queries.TIME) for node in nodes]

    def first_time() -> NodeTime | None:
        return next((each.values for each in readings if isinstance(each.values, NodeTime)), None)

    await link.until(
        lambda: first_time() or all(reading.finished for reading in readings), ANSWER_S
    )
    answers = [reading.values for reading in readings if reading.state == DONE]
    if not answers:
        return None
    return first_time() or any(answers)


def describe(answer: NodeTime | bool, zone: str) -> KnownTime | UnknownTime:
    """Describe an `answer` that `ask` has just returned, for the time zone named `zone`."""
    if not isinstance(answer, NodeTime):
        return UnknownTime(unix_s=None, is_needed=answer)

    moment = datetime.fromtimestamp(answer.unix_s, UTC).astimezone(zone_named(zone))
    return KnownTime(
        unix_s=answer.unix_s,
        age_s=answer.age_s,
        source=answer.source,
        node=answer.node,
        local=moment.strftime("%Y-%m-%d %H:%M:%S %Z"),
        ahead_s=round(answer.unix_s - time.time()),
    )
