"""The `raftnow status` report: the leader, each node's state, and problems with advice."""

import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

from raftnow.firmware.frame_types import HELLO, LOST
from raftnow.firmware.node.admin import (
    APP_STATUS,
    GATEWAY_STATUS,
    MEMBERS,
    NEIGHBOURS,
    RESTARTS,
    TIME,
    WEAR,
)
from raftnow.firmware.services.restarts import STABLE_MS
from raftnow.host_ui.client import gateway_status
from raftnow.host_ui.client.app_status import app_error_texts
from raftnow.host_ui.client.client import ReceivedFrame
from raftnow.host_ui.client.cluster_config import ClusterConfig
from raftnow.host_ui.client.link import Link, LinkError
from raftnow.host_ui.client.names import MEMBER_NAMES
from raftnow.host_ui.client.printing import node_label, printable
from raftnow.host_ui.client.requests import DONE
from raftnow.host_ui.client.simulated import ASLEEP
from raftnow.host_ui.client.time_of_day import NodeTime, zone_named
from raftnow.host_ui.model import observe
from raftnow.host_ui.model.alarms import STATE_MACHINE_SAFETY
from raftnow.host_ui.model.model import Model
from raftnow.host_ui.model.node_state import (
    APP_ERROR,
    LOW_MEMORY,
    WEARS_OUT,
    WEARS_OUT_ADVICE,
    YEARS_LOW,
)
from raftnow.raft.membership import NODES_MAX
from raftnow.raft.message import LEADER, LINEARIZABLE, NOBODY, REMOVED, STALE
from raftnow.tools.cluster import table
from raftnow.tools.cluster.settings import problems as settings_problems
from raftnow.tools.cluster.settings import read_reports

LISTEN_S = 3  # long enough for one status report per node
COLLECTOR_S = 6  # timeout for the collector's response
READ_S = 3
PART_S = 1
RELAYS_S = 1.3  # long enough for two relay requests of each far node
RESTARTS_HIGH = 5  # fewer may be the owner's own
WEAK_DBM = -85  # slightly below this RSSI, most of the leader's frames are lost
LOSS_HIGH = 0.2  # above this loss rate, a node starts spurious elections
LOSS_FRAMES = 40  # with fewer frames, the loss rate is not assessed
BEHIND = 16  # entries; in a busy cluster, a healthy node may lag by up to this many
CLOSE_S = 3  # a smaller difference from this host's clock is not worth mentioning

HEALTHY = "healthy"
DEGRADED = "degraded"
DOWN = "down"
EXIT_CODES = {HEALTHY: 0, DOWN: 1, DEGRADED: 3}

Problem = tuple[str, str]  # what is wrong, and what to do


def collect(cluster: ClusterConfig, seconds: float = LISTEN_S) -> dict:
    """Collect the status of a cluster.

    Args:
        cluster: Its cluster file.
        seconds: How long to wait for every node to report.

    Returns:
        A JSON-serializable dict. `state` is HEALTHY, DEGRADED (available, but with problems) or
        DOWN (no leader, so no writes). `problems` lists each problem with advice. `locks` and
        `ephemeral_keys` map each name to the id of the node that holds it. `time` is the result
        of `ask_time`.

    Raises:
        LinkError: The cluster is unreachable from this host.
    """
    model = Model()
    hellos: dict[tuple[int, int], int] = {}  # {(node id, chip id): its latest join state}

    def take(received: ReceivedFrame) -> None:
        observe.frame(model, received)
        if received.message is not None and received.message.type == HELLO:
            hellos[received.message.src, received.message.chip] = received.message.state

    with Link.to(cluster, take) as link:
        link.wait_connected()
        end_ms = link.now_ms() + 1000 * seconds
        link.run(link.leader, seconds)
        expected = link.known_members()

        def is_complete() -> bool:
            known = {node.node_id for node in model.nodes.values() if node.uptime_s is not None}
            return all(node in known or role == REMOVED for node, role in expected.items())

        link.run(is_complete, (end_ms - link.now_ms()) / 1000)
        if not link.client.nodes and link.connection_error():
            raise LinkError(link.connection_error())
        if model.copies:
            link.run(lambda: False, RELAYS_S)
        leader = _leader(link, model)
        members = _members(link, leader)
        if _leader(link, model) != leader:  # it has stepped down meanwhile
            leader = _leader(link, model)
            members = _members(link, leader)
        counts = {
            "lost_datagrams": link.client.subscription.lost,
            "wrong_secret_frames": link.client.wrong_secret_frames,
            "is_rotating_secret": bool(cluster.next_secret) or cluster.is_compromised,
            "bytes_max": cluster.bytes_max,
            "may_sleep": cluster.sleepers,
            "flashed": [board.id for board in cluster.boards if board.id and board.is_ready],
            "via": link.via(),
        }
        if not members:
            counts["advice"] = link.advice_without_nodes()
        state = link.client.subscription.state
        if state:  # simulated nodes
            counts["switched_off"] = [
                node_id for node_id, parts in state.nodes.items() if parts is None
            ]
        if cluster.gateway and leader:
            reply = link.read(leader, PART_S, STALE, GATEWAY_STATUS).values_as(tuple)
            counts["gateway"] = gateway_status.described(cluster, reply)
        reachable = [node_id for node_id, node in sorted(model.nodes.items()) if not node.silent]
        for node_id in reachable:
            for part in (WEAR, APP_STATUS):
                link.read(node_id, PART_S, STALE, part)  # the responses update the model
        restarts = {n: link.read(n, PART_S, STALE, RESTARTS).values_as(int) for n in reachable}
        differences = settings_problems(cluster, read_reports(link, reachable, PART_S))
        asked = leader or min(reachable, default=None)
        counts["time"] = asked and ask_time(link, asked, cluster.timezone)
        counts["diverged"] = [node_id for node_id in reachable if link.is_diverged(node_id)]
        if leader:
            link.read(leader, READ_S, STALE)  # the store has the locks and ephemeral keys
            missing = set(members) - {*reachable, *counts.get("switched_off", ())}
            missing -= set(counts["may_sleep"])  # the leader may receive one that wakes briefly
            missing = [node_id for node_id in sorted(missing) if members[node_id] != REMOVED]
            if missing and (distant := _reaching(link, leader, missing)):
                counts["distant"] = distant
        counts["differences"] = [{"what": what, "do": do} for what, do in differences]
        counts["waiting"] = _waiting(link, leader, hellos)
        counts["dropped_frames"] = _dropped_frames(link, model)
        now_ms = link.now_ms()
    model.tick(now_ms)
    if leader is not None and model.nodes[leader].silent:
        leader = None
    return build_summary(model, leader, members, counts, now_ms, cluster.names, restarts)


def ask_time(link: Link, node_id: int, zone: str) -> dict | None:
    """Return the time of day of a node as a JSON-serializable dict, or None if it does not answer.

    `unix_s` is None if the time is unknown. Otherwise there are also the fields of NodeTime,
    `local` (the time as text in `zone`), and `ahead_s` (by how much it is ahead of this host).
    """
    reading = link.read(node_id, READ_S, STALE, TIME)
    found = reading.values_as(NodeTime)
    if found is None:
        return {"unix_s": None} if reading.state == DONE else None
    moment = datetime.fromtimestamp(found.unix_s, UTC).astimezone(zone_named(zone))
    local = moment.strftime("%Y-%m-%d %H:%M:%S %Z")
    return found._asdict() | {"local": local, "ahead_s": round(found.unix_s - time.time())}


def time_line(found: dict, names: dict[int, str]) -> str:
    """Format the result of `ask_time` as one sentence. `names` is {node id: name}."""
    if found["unix_s"] is None:
        return "the time of day is unknown: 'raftnow time set' sets it"
    label = node_label(found["node"] or 0, names.get(found["node"]))
    source = {"host": "a host", "app": "the app of " + label}.get(found["source"])
    age = timedelta(seconds=round(found["age_s"]))
    text = "the time is {}, set by {} {} ago".format(found["local"], source or found["source"], age)
    if abs(found["ahead_s"]) > CLOSE_S:
        side = "ahead of" if found["ahead_s"] > 0 else "behind"
        text += ", and {} {} this host's".format(timedelta(seconds=abs(found["ahead_s"])), side)
    return text


def _leader(link: Link, model: Model) -> int | None:
    """Return the last known leader, unless it is silent or has been seen in another role since."""
    leader = link.leader()
    return leader if leader and model.nodes[leader].role in (LEADER, None) else None


def _waiting(link: Link, leader: int | None, hellos: dict[tuple[int, int], int]) -> list[dict]:
    """Return the id of each node that asks to join, and why the leader has not admitted it."""
    if leader is None or LOST not in hellos.values():
        return []
    members = link.read(leader, READ_S, STALE, MEMBERS).values_as(tuple) or ()
    chips = {member: chip for member, _, role, chip in members if role != REMOVED}
    waiting = []
    for node_id, chip in sorted(board for board, state in hellos.items() if state == LOST):
        what = "is waiting to join"
        do = "wait a moment; if it goes on, switch on all voters, and move it closer to the leader"
        if chips.get(node_id, chip) not in (chip, 0):
            what = "cannot join, because another board has its id"
            do = "if that one is gone, run 'raftnow cluster remove %d'" % node_id
            do += "; otherwise flash the new one again, with the newest cluster file"
        elif node_id not in chips and len(chips) >= NODES_MAX:
            what = "cannot join, because the cluster has %d nodes already" % NODES_MAX
            do = "switch off one that you can spare, and remove it with 'raftnow cluster remove'"
        waiting.append({"id": node_id, "what": what, "do": do})
    return waiting


def _dropped_frames(link: Link, model: Model) -> int:
    """Return how many frames the USB link has dropped. It reports that only once per second."""
    subscription = link.client.subscription
    if not subscription.dropped and any(node.missed for node in model.nodes.values()):
        seen_ms = subscription.last_seen_ms
        link.run(lambda: subscription.last_seen_ms != seen_ms, COLLECTOR_S)
    return subscription.dropped


def _members(link: Link, leader: int | None) -> dict[int, int]:
    """Return {id: role} from the leader or, without a leader, from any node that responds."""
    if not leader:
        return link.known_members()
    members = link.read(leader, READ_S, LINEARIZABLE, MEMBERS).values_as(tuple) or ()
    return {member: role for member, _, role, _ in members}


def _reaching(link: Link, leader: int, node_ids: list[int]) -> list[int]:
    """Return those of `node_ids` whose frames reach the leader now."""
    before = link.read(leader, PART_S, STALE, NEIGHBOURS).values_as(dict)
    link.run(lambda: False, PART_S)
    after = link.read(leader, PART_S, STALE, NEIGHBOURS).values_as(dict)
    if before is None or after is None:
        return []
    return [node_id for node_id in node_ids if after.get(node_id) != before.get(node_id)]


def build_summary(  # noqa: C901
    model: Model,
    leader: int | None,
    members: dict[int, int],
    counts: dict,
    now_ms: int,
    names: dict[int, str] | None = None,
    restarts: dict[int, int | None] | None = None,
) -> dict:
    """Build the result of `collect`. `names`, from the cluster file, is for silent nodes."""
    switched_off = counts.get("switched_off", ())
    node_ids = sorted({*model.nodes, *members, *switched_off})
    nodes = [_node(model, members, node_id, now_ms) for node_id in node_ids]
    for node in nodes:
        seen = model.nodes.get(node["id"])
        if counts.get("dropped_frames") and seen:
            node["loss"] = None  # which frames the radio has lost is unknown
        node["restarts"] = (restarts or {}).get(node["id"])
        node["name"] = (seen.name if seen else (names or {}).get(node["id"])) or None
    agreed = _agreed_settings(nodes, leader)
    odd = [node for node in nodes if (node.get("settings") or agreed) != agreed]
    nodes = [
        node for node in nodes if node["member"] != "removed" or not node["silent"] or node in odd
    ]
    distant = counts.get("distant", ())  # the leader receives them, but the collector does not
    for node in nodes:
        if node["id"] in distant:
            node |= {"silent": False, "role": "follower"}
        may_sleep = node["id"] in counts.get("may_sleep", ()) and node["member"] == "learner"
        if may_sleep and node["silent"] and node["id"] not in switched_off:
            node["role"] = ASLEEP  # presumably: a flat battery looks the same
    voters = [node for node in nodes if node["member"] == "voter"]
    # A node without an identity has the incarnation 0, and cannot vote.
    strangers = {node.node_id for node in model.nodes.values() if node.incarnation == 0}
    reachable = [node for node in voters if not node["silent"] and node["id"] not in strangers]
    led = [
        node
        for node in reachable
        if node["id"] in distant
        or (model.nodes[node["id"]].leader in (leader, None) and node not in odd)
    ]
    majority = len(voters) // 2 + 1
    problems = []
    if leader is None and not voters:
        problems.append(("no node answers", counts.get("advice", "switch the nodes on")))
    elif leader is None:
        problems.append(_no_leader(voters, reachable, majority))
    elif not voters:
        what = f"{_label(nodes, leader)} is the leader, but did not report the membership"
        problems.append((what, "run this again in a moment"))
    for node in nodes:
        if node["id"] in switched_off:
            what = "{} is switched off".format(_label(nodes, node["id"]))
            problems.append((what, "'raftnow fault start %d' switches it on" % node["id"]))
        elif agreed and node in odd:
            problems.append(_other_settings(node, agreed))
        elif node["id"] in distant:
            what = f"{_label(nodes, node['id'])} works, but is out of this host's range"
            problems.append((what, "to see its details, watch through a board nearer to it"))
        elif node["role"] != ASLEEP:
            problems += _node_problems(node, leader)
    if leader and voters:
        unlisted = set(counts.get("flashed", ())) - {node["id"] for node in nodes}
        unlisted -= set(counts.get("may_sleep", ()))
        problems += [_no_member(node_id, names or {}) for node_id in sorted(unlisted)]
    for each in counts.get("waiting", ()):
        if each["id"] not in [node["id"] for node in odd]:
            problems.append(("{} {}".format(_label(nodes, each["id"]), each["what"]), each["do"]))
    if agreed and agreed["bytes_max"] != counts.get("bytes_max", agreed["bytes_max"]):
        what = "the cluster file has bytes_max = %d, but the store was created with %d"
        advice = "it cannot be changed: correct the file, or no new node can join"
        problems.append((what % (counts["bytes_max"], agreed["bytes_max"]), advice))
    else:  # which would otherwise repeat that
        problems += [(each["what"], each["do"]) for each in counts.get("differences", ())]
    diverged = counts.get("diverged", ())
    problems += [_diverged(nodes, node_id) for node_id in diverged]
    app_errors = {
        node["id"]: None if node["silent"] or node["id"] in diverged else node.get("app")
        for node in nodes
    }
    for what in app_error_texts(app_errors, _names(nodes)):
        advice = "see 'raftnow logs'; then 'raftnow app push' a fix, or the last app that worked"
        problems.append((printable(what), advice))
    if leader and len(voters) == 1 and len(nodes) > 1:
        what = f"only {_label(nodes, leader)} can vote, so everything depends on it"
        problems.append(
            (what, "wait: after a minute, two more nodes become voters if they may vote")
        )
    if leader and len(led) == majority and len(led) < len(voters):
        what = "only %d of %d voters follow the leader: one more failure loses the quorum"
        do = "switch the others on" if led == reachable else "bring the others into its range"
        problems.append((what % (len(led), len(voters)), do))
    if model.alarms and not diverged:
        texts = [event.text for event in model.events if event.kind == "alarm"]
        advice = "this is a bug: please record it with 'raftnow watch --record', and report it"
        if texts[-1].startswith(STATE_MACHINE_SAFETY):  # without a majority, nobody is told
            advice += "; then run 'raftnow cluster repair' for the node whose data are wrong"
        problems.append((texts[-1], advice))
    if counts["wrong_secret_frames"]:
        what = "%d frames fail authentication" % counts["wrong_secret_frames"]
        advice = (
            "a board has another secret. If it was stolen, leave it locked out. If it has only"
            " missed a rotation, connect it by USB, and run 'raftnow flash'"
        )
        problems.append((what, advice))
    gateway = counts.get("gateway")
    if gateway and gateway["what"]:
        problems.append((gateway["what"], gateway["do"]))
    if counts["is_rotating_secret"]:
        what = "the old secret still works: not all nodes have the new one"
        problems.append((what, "'raftnow cluster rotate-secret' lists them"))
    state = DOWN if leader is None else DEGRADED if problems else HEALTHY
    return {
        "state": state,
        "leader": leader,
        "term": model.term,
        "commit_index": model.commit_index,
        "voters": len(voters),
        "voters_reachable": len(reachable),
        "voters_following": len(led) if leader else 0,
        "may_fail": max(0, len(led) - majority) if leader else 0,
        "nodes": nodes,
        "locks": model.lock_holders(),
        "ephemeral_keys": model.ephemeral_owners(),
        "problems": [{"what": what, "do": do} for what, do in problems],
        **counts,
    }


def _node(model: Model, members: dict[int, int], node_id: int, now_ms: int) -> dict:
    node = model.nodes.get(node_id)
    role = members.get(node_id, REMOVED)
    member = MEMBER_NAMES[role] if members else None
    summary = {"id": node_id, "member": member, "silent": True, "role": "silent"}
    if node is None:
        return summary
    applied = node.commit_index if node.role == LEADER else node.applied_index
    behind = None
    if applied is not None and model.commit_index is not None:
        behind = max(0, model.commit_index - applied)
    sent = node.frames + node.missed
    return summary | {
        "silent": node.silent,
        "role": "silent" if node.silent else node.role_name,
        "is_led": node.leader != NOBODY,
        "applied_index": applied,
        "behind": behind,
        "uptime_s": node.uptime_s,
        "free_kb": node.free_kb,
        "lowest_free_kb": node.lowest_free_kb,
        "is_low_on_memory": node.is_low_on_memory,
        "settings": node.settings,
        "app": node.app_error,
        "flash": node.wear,
        "leader_rssi": node.leader_rssi if node.role != LEADER else None,
        "via": None if node.silent else node.via,
        "frames": sent,
        "loss": round(node.missed / sent, 3) if sent else None,
        "last_seen_ms": now_ms - node.last_seen_ms,
    }


def _names(nodes: list[dict]) -> dict[int, str]:
    return {node["id"]: node["name"] or "" for node in nodes}


def _label(nodes: list[dict], node_id: int) -> str:
    return node_label(node_id, _names(nodes).get(node_id))


def _agreed_settings(nodes: list[dict], leader: int | None) -> dict | None:
    """Return the settings of the leader or else of most nodes, or None if none are known."""
    known = [node for node in nodes if node.get("settings")]
    settings = [node["settings"] for node in [n for n in known if n["id"] == leader] or known]
    return max(settings, key=settings.count, default=None)


def _other_settings(node: dict, agreed: dict) -> Problem:
    """Describe a node that the others refuse (settings rule)."""
    differences = [
        "%s = %d instead of %d" % (name, value, agreed[name])
        for name, value in node["settings"].items()
        if value != agreed[name]
    ]
    what = "the others refuse %s, because it has %s"
    return (
        what % (node_label(node["id"], node["name"]), " and ".join(differences)),
        "give it the same bytes_max and rate as they have, with 'raftnow flash'",
    )


def _no_member(node_id: int, names: dict[int, str]) -> Problem:
    """Describe a board that has never joined, or has not rejoined after a recovery."""
    label = node_label(node_id, names.get(node_id))
    return (
        f"{label} is in the cluster file, but is silent and no member",
        f"bring it into range; if it is permanently lost: 'raftnow cluster remove {node_id}'",
    )


def _diverged(nodes: list[dict], node_id: int) -> Problem:
    """Describe a node that has failed the corruption check."""
    what = "the store of %s differs from that of most nodes, so it runs no app"
    advice = "'raftnow get --stale --node %d' shows its data, and 'raftnow cluster repair %d' "
    is_only_voter = [node["id"] for node in nodes if node["member"] == "voter"] == [node_id]
    advice += "makes them the cluster's" if is_only_voter else "replaces them with the leader's"
    return what % _label(nodes, node_id), advice % (node_id, node_id)


def _no_leader(voters: list[dict], reachable: list[dict], majority: int) -> Problem:
    what = "no leader: %d of %d voters are reachable, %d are needed"
    what %= (len(reachable), len(voters), majority)
    if len(reachable) >= majority:
        return what, "wait a moment; if that does not help, move the nodes closer together"
    return what, "switch the others on; if they are permanently lost: 'raftnow cluster recover'"


def _node_problems(node: dict, leader: int | None) -> Iterator[Problem]:
    """Yield the problems of one node."""
    name = node_label(node["id"], node["name"])
    if node["silent"]:
        if node["member"] in ("voter", "learner"):
            do = "check its power, or move it closer"
            if leader:
                do += "; if it is permanently lost: 'raftnow cluster remove %d'" % node["id"]
            yield "{}, a {}, is silent".format(name, node["member"]), do
        return
    if leader and not node["is_led"]:
        # A node follows a leader only after a two-way handshake (firmware.node.peers).
        what = f"{name} follows no leader: its frames do not reach the others"
        yield what, "move it closer, or restart it"
    if node["behind"] is not None and node["behind"] > BEHIND:
        yield "%s is %d entries behind" % (name, node["behind"]), "if that persists, move it closer"
    if node["via"] is None and node["leader_rssi"] and node["leader_rssi"] < WEAK_DBM:
        what = "%s has a weak signal from the leader (%d dBm)" % (name, node["leader_rssi"])
        yield what, "move it closer, or make a central node the leader: 'raftnow transfer'"
    if (node["restarts"] or 0) >= RESTARTS_HIGH:
        what = "%s restarts often: %d times in a row, it lost power or crashed within %d minutes"
        do = "unless 'raftnow logs' shows crashes, use another cable or supply, or a lower txpower"
        yield what % (name, node["restarts"], STABLE_MS // 60_000), do
    if node["is_low_on_memory"]:
        advice = "use fewer tasks or less data, or move code into flash with 'raftnow flash --app'"
        yield LOW_MEMORY % (name, node["lowest_free_kb"]), advice
    flash = node["flash"]
    if flash and 0 < flash["years"] <= YEARS_LOW:
        yield WEARS_OUT % name, WEARS_OUT_ADVICE
    if flash and flash["bad"]:
        what = "%d of %d flash sectors of %s are bad" % (flash["bad"], flash["sectors"], name)
        yield what, "replace the board while it still works"
    if node["frames"] >= LOSS_FRAMES and (node["loss"] or 0) > LOSS_HIGH:
        what = "%d %% of the frames of %s do not reach this host"
        what %= (100 * node["loss"], name)
        yield what, "'raftnow radio' shows whether they reach the other nodes"


def lines(status: dict) -> Iterator[str]:
    """Format the result of `collect` as lines of text."""
    leader = status["leader"]
    text = "%s: %s, term %s, %d of %d voters reachable" % (
        status["state"],
        "no leader" if leader is None else "{} leads".format(_label(status["nodes"], leader)),
        status["term"] or "-",
        status["voters_reachable"],
        status["voters"],
    )
    if leader and status["voters_following"] < status["voters_reachable"]:
        text += " but only %d follow it" % status["voters_following"]
    yield text if leader is None else "%s, %d more may fail" % (text, status["may_fail"])
    gateway = status.get("gateway")
    if gateway and not gateway["what"]:
        yield gateway_status.line(gateway, _names(status["nodes"]).get(gateway["active"]))
    if status.get("time"):
        yield time_line(status["time"], _names(status["nodes"]))
    if status.get("via"):
        yield f"seen through {status['via']}"
    if status.get("dropped_frames"):
        text = "the USB link dropped %d overheard frames, for which it is too slow"
        yield text % status["dropped_frames"]
    if status["nodes"]:
        yield ""
        yield from table(
            [list(_COLUMNS), *(_row(node, status["nodes"]) for node in status["nodes"])]
        )
    if status["locks"] or status["ephemeral_keys"]:
        yield ""
    for name, holder in status["locks"].items():
        yield "{} holds the lock {}".format(_label(status["nodes"], holder), printable(name))
    for owner in sorted(set(status["ephemeral_keys"].values())):
        keys = ", ".join(key for key, node in status["ephemeral_keys"].items() if node == owner)
        yield "ephemeral keys of {}: {}".format(_label(status["nodes"], owner), printable(keys))
    if status["problems"]:
        yield ""
    for problem in status["problems"]:
        yield "! {}: {}".format(problem["what"], problem["do"])


# {column heading: (field of a node's status, formatter)}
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
    "last seen": ("last_seen_ms", lambda ms: "%.1f s ago" % (ms / 1000)),
}


def _row(node: dict, nodes: list[dict]) -> list:
    columns = dict(_COLUMNS)
    if node["name"]:
        columns["node"] = "id", lambda node_id: "%d %s" % (node_id, _label(nodes, node_id))
    if node.get("app") and not node["silent"]:
        columns["role"] = "role", lambda role: f"{role} {APP_ERROR}"
    if node.get("via"):
        columns["signal"] = "via", lambda via: "via " + _label(nodes, via)
    cells = [(node.get(name), formatter) for name, formatter in columns.values()]
    return ["-" if value is None else formatter(value) for value, formatter in cells]
