"""The `raftnow radio` report: link quality between nodes, channel utilization, and advice."""

from collections.abc import Callable, Collection, Iterable, Iterator

from raftnow.firmware.config.values import FARTHEST
from raftnow.firmware.frame_types import RELAY_REQUEST
from raftnow.firmware.node.admin import NEIGHBOURS
from raftnow.firmware.node.airtime import airtime_us
from raftnow.host_ui.client.client import ReceivedFrame
from raftnow.host_ui.client.cluster_config import ClusterConfig
from raftnow.host_ui.client.link import Link
from raftnow.host_ui.client.printing import node_label
from raftnow.raft.message import STALE
from raftnow.tools.cluster import table
from raftnow.tools.rates import MBITS, RATES

LISTEN_S = 10
READ_S = 3
FRAMES_MIN = 20  # with fewer frames, no loss rate is reported
LOSS_HIGH = 0.1
LOUD_DBM = -70  # above this RSSI, distance does not explain lost frames
SPARE_DB = 10  # fade margin, because people and doors move
AIRTIME_HIGH = 0.25  # the cluster's share of airtime; its budget is 30 % (raft.settings)

Quality = tuple[int, int, int, float | None]  # of a link: sender, receiver, RSSI in dBm, loss rate
Neighbours = dict[int, tuple[int, int, int]]  # {sender: (RSSI in dBm, frames received, and missed)}
Names = Iterable[tuple[int, str]]  # (node id, name)


def listen(cluster: ClusterConfig, seconds: float = LISTEN_S) -> dict:
    """Measure the radio links of `cluster` for `seconds`.

    Returns:
        A JSON-serializable dict. `links` lists (from, to, RSSI in dBm, loss rate). `airtime` is the
        fraction of time that the cluster occupied the channel. `rate` is the configured rate, and
        `allows` the fastest rate that all links support. `links` are direct ones, and `relays`
        lists (far node, the relay node that it uses). `names` lists (node, name) of named nodes.

    Raises:
        LinkError: The cluster is unreachable.
    """
    used_us = 0
    relays = {}

    def count(received: ReceivedFrame) -> None:
        nonlocal used_us
        used_us += airtime_us(len(received.frame), cluster.rate)
        if received.message is not None and received.message.type == RELAY_REQUEST:
            relays[received.message.src] = received.message.via

    with Link.to(cluster, count) as link:
        nodes = list(link.present())
        first = {node: _table(link, node) for node in nodes}
        used_us = 0
        since_ms = link.now_ms()
        link.run(lambda: False, seconds)
        airtime = used_us / 1000 / (link.now_ms() - since_ms)
        second = {node: _table(link, node) for node in nodes}
        channel = link.client.subscription.channel
        names = sorted(pair for pair in link.client.names.items() if pair[1])
    links = [item for to in nodes for item in _links(to, first[to], second[to], nodes)]
    silent = [node for node in nodes if second[node] is None]
    heard = {sender for sender, _, _, loss in links if loss is not None}
    distant = [node for node in silent if first[node] is None and node in heard]
    found = {"channel": channel, "airtime": round(airtime, 4), "nodes": nodes, "links": links}
    found |= {"rate": cluster.rate, "allows": allowed_rate(links), "relays": sorted(relays.items())}
    found |= {"names": names, "silent": silent}
    return found | {"advice": list(advice(links, silent, airtime, channel, names, distant))}


def _labeller(names: Names) -> Callable[[int], str]:
    """Return a function that gives a node's label."""
    return lambda node: node_label(node, dict(names).get(node))


def _table(link: Link, node: int) -> Neighbours | None:
    return link.read(node, READ_S, STALE, NEIGHBOURS).values_as(dict)


def _links(
    to: int, before: Neighbours | None, after: Neighbours | None, nodes: list[int]
) -> Iterator[Quality]:
    """Yield the quality of each link to node `to`, from two readings of its neighbour table."""
    for sender, (rssi, received, missed) in (after or {}).items():
        if sender not in nodes or not received:  # only copies of its frames have arrived
            continue
        _, received_before, missed_before = (before or {}).get(sender, (0, 0, 0))
        if received < received_before:  # the node has restarted, or its counter has wrapped
            received_before = 0
            missed_before = 0
        received -= received_before
        missed = max(0, missed - missed_before)
        if missed and not received:
            continue  # the link has been lost, and is relayed now
        loss = round(missed / (received + missed), 3) if received + missed >= FRAMES_MIN else None
        yield sender, to, rssi, loss


def allowed_rate(links: list[Quality]) -> str:
    """Return the fastest rate that works on every link, because any node may become leader."""
    weakest = min((rssi for _, _, rssi, _ in links), default=0)
    usable = (rate for rate, mbits in MBITS.items() if weakest - SPARE_DB >= RATES[mbits].dbm)
    return next(usable, FARTHEST)


def advice(
    links: list[Quality],
    silent: list[int],
    airtime: float,
    channel: int | None,
    names: Names = (),
    distant: Collection[int] = (),
) -> Iterator[str]:
    """Yield one line of advice for each problem. Other nodes receive the `distant` ones."""
    label = _labeller(names)
    for node in silent:
        if node in distant:
            text = "%s works, but is out of this host's range: watch through a board nearer to it"
        else:
            text = "%s does not answer: switch it on, or move it closer"
        yield text % label(node)
    bad = [(sender, to, dbm, loss) for sender, to, dbm, loss in links if loss and loss > LOSS_HIGH]
    strong = [item for item in bad if item[2] > LOUD_DBM]
    if len(strong) > len(bad) / 2:
        others = [str(item) for item in (1, 6, 11) if channel is None or abs(item - channel) > 3]
        yield "strong frames are lost to interference on channel {}: move to channel {}".format(
            "-" if channel is None else channel,
            " or ".join(others),
        )
    for sender, to, rssi, loss in bad:
        if rssi <= LOUD_DBM:
            text = "%s misses %d %% of the frames from %s (%d dBm): move them closer"
            yield text % (label(to), round(100 * loss), label(sender), rssi)
    if airtime > AIRTIME_HIGH:
        text = "the cluster uses %d %% of the channel: change values less often"
        yield text % (100 * airtime)


def lines(found: dict) -> Iterator[str]:
    """Format the result of `listen`, with a row per receiver and a column per sender."""
    yield "radio channel {}: the cluster uses {:.1f} % of it".format(
        found["channel"] or "-",
        100 * found["airtime"],
    )
    yield "the fastest rate that works here is '{allows}'; cluster.toml sets '{rate}'".format(
        **found
    )
    yield ""
    by = {(sender, to): (rssi, loss) for sender, to, rssi, loss in found["links"]}
    label = _labeller(found.get("names", ()))
    rows = [["", *map(label, found["nodes"])]]
    for to in found["nodes"]:
        cells = [_cell(by.get((sender, to)), sender == to) for sender in found["nodes"]]
        rows.append(["received by " + label(to), *cells])
    yield from table(rows)
    yield ""
    relays = found.get("relays", ())
    for far, via in relays:
        yield f"{label(far)} has no good link to the leader, and is served via {label(via)}"
    yield from found["advice"] or ["all direct links are good" if relays else "all links are good"]


def _cell(known: tuple[int, float | None] | None, is_itself: bool) -> str:
    if known is None:
        return "" if is_itself else "-"
    rssi, loss = known
    return "%d dBm %3s" % (rssi, "" if loss is None else "%d%%" % round(100 * loss))
