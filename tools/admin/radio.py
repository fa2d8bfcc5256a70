"""The `raftnow radio` report: link quality between nodes, channel utilization, and advice."""

import json
import math
from collections.abc import Callable, Collection, Iterable, Iterator
from typing import NamedTuple, TypedDict

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.connection.link import Link
from raftnow.client.connection.tasks import complete
from raftnow.client.operations.members import current_members
from raftnow.client.protocol import queries
from raftnow.client.protocol.client import ReceivedFrame
from raftnow.client.status.counters import Neighbour
from raftnow.client.text.printing import node_label, table
from raftnow.firmware.config.values import FARTHEST
from raftnow.firmware.frame_types import RELAY_REQUEST
from raftnow.firmware.node import neighbours
from raftnow.firmware.node.airtime import airtime_us
from raftnow.firmware.services.channels import SCAN_MS
from raftnow.raft.wire.message import STALE
from raftnow.tools.admin.health_probe import may_be_offline
from raftnow.tools.rates import MBITS, RATES

LISTEN_S = 10
READ_S = 3
# A link's loss rate is reported only if it is based on at least this many frames.
FRAMES_MIN = 20
LOSS_HIGH = 0.1
# If a link is stronger than this and still loses frames, distance is not the cause.
LOUD_DBM = -70
# A link's RSSI should exceed the rate's minimum by this margin, because the signal varies as people
# and doors move.
SPARE_DB = 10
# The report warns if the cluster uses more than this share of the airtime. A cluster's budget is
# 30 % (raft.settings).
AIRTIME_HIGH = 0.25
SEPARATE_CHANNELS = (1, 6, 11)  # Wi-Fi channels that do not overlap.

type Neighbours = dict[int, Neighbour]  # by sender
type Names = Iterable[tuple[int, str]]  # (node id, name)


class Quality(NamedTuple):
    """How well one node receives another directly."""

    sender: int
    receiver: int
    rssi: int  # in dBm
    loss: float | None  # None if the receiver has counted too few of the sender's frames


class Measurement(NamedTuple):
    """The result of `measure_links`."""

    links: list[Quality]
    unreachable: list[int]  # the nodes that do not respond to this host
    distant: list[int]  # those of them whose frames still reach other nodes


class Report(TypedDict):
    """What `raftnow radio --json` prints."""

    channel: int | None
    airtime: float  # the fraction of time for which the cluster occupied the channel
    nodes: list[int]
    links: list[Quality]
    rate: str  # the configured rate
    fastest_rate: str | None  # the fastest rate that all `links` support, if there are any
    relays: list[tuple[int, int]]  # (node, its relay node) for each node that needs one
    names: list[tuple[int, str]]  # (node, name) for each named node
    unreachable: list[int]
    advice: list[str]


def listen(cluster: ClusterConfig, seconds: float = LISTEN_S) -> Report:
    """Measure the radio links of `cluster` for `seconds`.

    Raises:
        LinkError: The cluster is unreachable.
    """
    used_us = 0
    relays = {}

    def on_frame(received: ReceivedFrame) -> None:
        """Add up the airtime, and note which relay node each node asks for."""
        nonlocal used_us
        used_us += airtime_us(len(received.frame), cluster.rate)
        if received.message is not None and received.message.type == RELAY_REQUEST:
            relays[received.message.src] = received.message.via

    with Link.to(cluster, on_frame) as link:
        members = complete(current_members(link))
        nodes = list(members)
        offline_allowed = may_be_offline(link, members)
        used_us = 0  # Discard the airtime that `on_frame` has added up so far.
        since_ms = link.now_ms()
        links, unreachable, distant = complete(measure_links(link, nodes, seconds))
        missing = [node for node in unreachable if node not in offline_allowed]
        airtime = used_us / 1000 / (link.now_ms() - since_ms)
        channel = link.client.subscription.channel
        names = sorted((node, name) for node, name in link.client.names.items() if name)

    return {
        "channel": channel,
        "airtime": round(airtime, 4),
        "nodes": nodes,
        "links": links,
        "rate": cluster.rate,
        "fastest_rate": allowed_rate(links),
        "relays": sorted(relays.items()),
        "names": names,
        "unreachable": unreachable,
        "advice": [
            *_isolation_advice(links, set(nodes).difference(unreachable), names),
            *advice(links, missing, airtime, channel, names, distant),
        ],
    }


def _isolation_advice(links: list[Quality], answering: set[int], names: Names) -> Iterator[str]:
    """Yield a line for each node that has no incoming link, or no outgoing link."""
    if len(answering) < 2:
        return
    senders = {sender for sender, *_ in links}
    receivers = {receiver for _, receiver, *_ in links}
    for node in sorted(answering - (senders & receivers)):
        yield f"{_labeller(names)(node)} has no link with the reachable nodes: move it closer"


async def measure_links(link: Link, nodes: list[int], seconds: float) -> Measurement:
    """Measure the links between `nodes` for `seconds`."""
    # The differences between two readings of a node's frame counters give the loss rates.
    tables_before = {node: await _read_neighbours(link, node) for node in nodes}
    await _keep_counting(link, nodes, seconds)
    tables_after = {node: await _read_neighbours(link, node) for node in nodes}

    # A follower misses a frame whenever it looks for a collector on another channel.
    expected_misses = math.ceil(1000 * seconds / SCAN_MS)
    links: list[Quality] = []
    for receiver in nodes:
        tables = tables_before[receiver], tables_after[receiver]
        links += _link_qualities(receiver, *tables, nodes, expected_misses)
    unreachable = [node for node in nodes if tables_after[node] is None]
    heard = {each.sender for each in links if each.loss is not None}
    # A node is distant if it has answered neither of the host's two requests, although other nodes
    # receive its frames. Such a node works, but is out of the host's range.
    distant = [node for node in unreachable if tables_before[node] is None and node in heard]
    return Measurement(links, unreachable, distant)


async def _keep_counting(link: Link, nodes: list[int], seconds: float) -> None:
    """Wait for `seconds`. Keep querying the nodes, or they stop counting frames."""
    rounds = math.ceil(seconds / (neighbours.LISTEN_MS / 1000 / 2))
    for number in range(rounds):
        for node in nodes if number else ():
            link.client.read(node, link.now_ms(), STALE, queries.NEIGHBOURS)
        await link.sleep(seconds / rounds)


def _labeller(names: Names) -> Callable[[int], str]:
    """Return a function that gives a node's label."""
    return lambda node: node_label(node, dict(names).get(node))


async def _read_neighbours(link: Link, node: int) -> Neighbours | None:
    """Return the neighbour table of `node`, or None if the node does not answer."""
    return await link.query(node, queries.NEIGHBOURS, READ_S)


def _link_qualities(
    receiver: int,
    before: Neighbours | None,
    after: Neighbours | None,
    nodes: list[int],
    expected_misses: int,
) -> Iterator[Quality]:
    """Yield the quality of each link to `receiver`, from two readings of its neighbour table.

    Up to `expected_misses` missed frames of each sender do not count as lost.
    """
    for sender, (rssi, received, missed) in (after or {}).items():
        # `received` is 0 if only relayed copies of the sender's frames have arrived.
        if sender not in nodes or not received:
            continue

        _, received_before, missed_before = (before or {}).get(sender, (0, 0, 0))
        if received < received_before:
            # The receiver has restarted, or has halved its counters. So the two readings cannot be
            # compared, and the loss is computed from the second reading alone.
            received_before = 0
            missed_before = 0
        received -= received_before
        missed = max(0, missed - missed_before)
        if not received:
            continue  # The direct link has been lost since an earlier measurement.

        sent = received + missed
        loss = round(max(0, missed - expected_misses) / sent, 3) if sent >= FRAMES_MIN else None
        yield Quality(sender, receiver, rssi, loss)


def allowed_rate(links: list[Quality]) -> str | None:
    """Return the fastest rate that works on every link, because any node may become leader."""
    if not links:
        return None
    weakest_dbm = min(each.rssi for each in links)
    # MBITS lists the fastest rate first. `dbm` is the weakest signal at which a rate works.
    usable = (rate for rate, mbits in MBITS.items() if weakest_dbm - SPARE_DB >= RATES[mbits].dbm)
    return next(usable, FARTHEST)


def advice(
    links: list[Quality],
    unreachable: list[int],
    airtime: float,
    channel: int | None,
    names: Names = (),
    distant: Collection[int] = (),
) -> Iterator[str]:
    """Yield one line of advice for each problem. Measurement explains the lists of nodes."""
    label = _labeller(names)
    for node in unreachable:
        if node in distant:
            yield (
                f"{label(node)} reaches the others, but is out of this host's range:"
                " connect through a board closer to it"
            )
        else:
            yield f"{label(node)} is unreachable: switch it on, or move it closer"

    lossy = [each for each in links if each.loss and each.loss > LOSS_HIGH]
    lossy_but_strong = [each for each in lossy if each.rssi > LOUD_DBM]
    # If most lossy links have a strong signal, the cause is interference rather than distance.
    if len(lossy_but_strong) > len(lossy) / 2:
        yield _interference_advice(channel)
    for sender, to, rssi, loss in lossy:
        if loss and rssi <= LOUD_DBM:
            yield (
                f"{label(to)} misses {round(100 * loss)} % of the frames from {label(sender)}"
                f" ({rssi} dBm): move them closer"
            )
    if airtime > AIRTIME_HIGH:
        yield f"the cluster uses {int(100 * airtime)} % of the channel: change values less often"


def _interference_advice(channel: int | None) -> str:
    # Nearby channels overlap, so suggest only channels that are more than three away.
    clear = [other for other in SEPARATE_CHANNELS if channel is None or abs(other - channel) > 3]
    choice = " or ".join(map(str, clear))
    current = "-" if channel is None else channel
    return (
        "frames are lost despite a strong signal, which indicates interference on channel"
        f" {current}: move to channel {choice}"
    )


def to_json(report: Report) -> str:
    """Return `report` as one line of JSON."""
    return json.dumps({**report, "links": [link._asdict() for link in report["links"]]})


def lines(report: Report) -> Iterator[str]:
    """Format the result of `listen`, with a row per receiver and a column per sender."""
    channel = report["channel"] or "-"
    yield f"radio channel {channel}: the cluster uses {100 * report['airtime']:.1f} % of it"
    fastest = f"'{report['fastest_rate']}'" if report["fastest_rate"] else "unknown"
    yield f"the fastest rate that works here is {fastest}; the file sets '{report['rate']}'"
    yield ""

    quality = {(each.sender, each.receiver): each for each in report["links"]}
    label = _labeller(report["names"])
    rows = [["", *map(label, report["nodes"])]]
    for to in report["nodes"]:
        cells = [
            _format_cell(quality.get((sender, to)), sender == to) for sender in report["nodes"]
        ]
        rows.append(["received by " + label(to), *cells])
    yield from table(rows, str.rjust)
    yield ""

    for far, via in report["relays"]:
        yield f"{label(far)} has no good link to the leader, and is relayed through {label(via)}"
    yield from _conclusion(report)


def _conclusion(report: Report) -> Iterator[str]:
    """Yield the last lines of the report. A link is good only if its loss was measured."""
    possible = math.perm(len(report["nodes"]), 2)
    measured = len([each for each in report["links"] if each.loss is not None])
    unmeasured = possible - measured
    if not possible:
        yield "a single node has no links to measure"
    if unmeasured:
        yield (
            f"not measured: {unmeasured} of {possible} links, which have carried too few frames."
            " If their nodes are in range, listen for longer with --seconds"
        )

    if report["advice"]:
        yield from report["advice"]
    elif measured:
        which = "the other" if unmeasured else "all"
        kind = "direct links" if report["relays"] else "links"
        yield f"{which} {kind} are good"


def _format_cell(quality: Quality | None, is_itself: bool) -> str:
    """Format a link for the table. `is_itself` is True on the diagonal."""
    if quality is None:
        return "" if is_itself else "-"
    percent = "" if quality.loss is None else f"{round(100 * quality.loss)}%"
    return f"{quality.rssi} dBm {percent:>3}"
