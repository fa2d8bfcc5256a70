"""Shows how well the nodes hear each other, how busy the channel is, and what to do."""

from raftnow.firmware.admin import NEIGHBOURS
from raftnow.firmware.radio.airtime import FARTHEST, airtime_us
from raftnow.host_ui.client.link import Link
from raftnow.raft.message import STALE
from raftnow.tools.boards import table
from raftnow.tools.sim.rates import MBITS, RATES

LISTEN_S = 10
READ_S = 3
FRAMES_MIN = 20  # with fewer frames, we do not calculate the loss
LOSS_HIGH = 0.1
LOUD_DBM = -70  # if a link is this strong, distance is not the reason for lost frames
SPARE_DB = 10  # a link should be this much stronger than necessary, as people and doors move
AIRTIME_HIGH = 0.25  # a high share for the cluster's frames; its limit is 30 % (raft.settings)


def listen(cluster, seconds: float = LISTEN_S):
    """Listen for this time; returns a dict for JSON. `links`: (from, to, dBm, loss). `airtime`: the
    share of the time in which the cluster's frames used the channel. `rate`: the rate of the
    nodes. `allows`: the fastest rate that works here. Raises LinkError."""
    used_us = 0

    def count(heard):
        nonlocal used_us
        used_us += airtime_us(len(heard.frame), cluster.rate)

    with Link.to(cluster, count) as link:
        nodes = link.present()
        first = {node: _table(link, node) for node in nodes}
        used_us, since_ms = 0, link.now_ms()
        link.run(lambda: False, seconds)
        airtime = used_us / 1000 / (link.now_ms() - since_ms)
        second = {node: _table(link, node) for node in nodes}
        channel = link.client.subscription.channel
    links = [one for to in nodes for one in _links(to, first[to], second[to], nodes)]
    silent = [node for node in nodes if second[node] is None]
    found = {"channel": channel, "airtime": round(airtime, 4), "nodes": nodes, "links": links}
    found |= {"rate": cluster.rate, "allows": allowed_rate(links)}
    return found | {"silent": silent, "advice": list(advice(links, silent, airtime, channel))}


def _table(link, node):
    return link.read(node, READ_S, STALE, NEIGHBOURS).values


def _links(to, before, after, nodes):
    """(from, to, dBm, loss) for node `to`, from two of its tables: `before` and `after`."""
    for sender, (rssi, heard, missed) in (after or {}).items():
        if sender not in nodes:
            continue
        _, heard_before, missed_before = (before or {}).get(sender, (0, 0, 0))
        if heard < heard_before:
            heard_before = missed_before = 0  # the node has restarted, or its counter has wrapped
        heard -= heard_before
        missed = max(0, missed - missed_before)
        loss = round(missed / (heard + missed), 3) if heard + missed >= FRAMES_MIN else None
        yield sender, to, rssi, loss


def allowed_rate(links):
    """The fastest rate at which all nodes hear each other, as any of them may become the
    leader."""
    weakest = min((rssi for _, _, rssi, _ in links), default=0)
    able = (rate for rate, mbits in MBITS.items() if weakest - SPARE_DB >= RATES[mbits].dbm)
    return next(able, FARTHEST)


def advice(links, silent, airtime, channel):
    """Sentences that say what to do."""
    for node in silent:
        yield "node %d does not answer: switch it on, or move it nearer" % node
    bad = [one for one in links if one[3] is not None and one[3] > LOSS_HIGH]
    loud = [one for one in bad if one[2] > LOUD_DBM]
    if len(loud) > len(bad) / 2:
        others = [str(one) for one in (1, 6, 11) if channel is None or abs(one - channel) > 3]
        yield "strong frames get lost, as others use channel %s: move to channel %s" % (
            "-" if channel is None else channel,
            " or ".join(others),
        )
    for sender, to, rssi, loss in bad:
        if rssi <= LOUD_DBM:
            text = "node %d misses %d %% of the frames of node %d (%d dBm): move them nearer"
            yield text % (to, round(100 * loss), sender, rssi)
    if airtime > AIRTIME_HIGH:
        text = "the cluster uses %d %% of the channel: change values less often"
        yield text % (100 * airtime)


def lines(found):
    """`found` as text: a row for each node that listens, a column for each that sends."""
    yield "radio channel %s: the cluster uses %.1f %% of it" % (
        found["channel"] or "-",
        100 * found["airtime"],
    )
    yield "the fastest rate that works here is '%(allows)s'; cluster.toml says '%(rate)s'" % found
    yield ""
    by = {(sender, to): (rssi, loss) for sender, to, rssi, loss in found["links"]}
    rows = [["", *("node %d" % node for node in found["nodes"])]]
    for to in found["nodes"]:
        cells = [_cell(by.get((sender, to)), sender == to) for sender in found["nodes"]]
        rows.append(["node %d hears" % to, *cells])
    yield from table(rows)
    yield ""
    yield from found["advice"] or ["the nodes hear each other well"]


def _cell(known, is_itself):
    if known is None:
        return "" if is_itself else "-"
    rssi, loss = known
    return "%d dBm %3s" % (rssi, "" if loss is None else "%d%%" % round(100 * loss))
