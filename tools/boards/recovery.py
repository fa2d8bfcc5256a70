"""Saves a cluster after most of its nodes are gone for good.

The node with the newest log goes on alone, as the only member of a new generation of the cluster
(firmware.membership.recovery). It must be on USB. All other nodes then join by themselves.
"""

import json
from dataclasses import dataclass, replace

from raftnow.firmware.admin import MEMBERS
from raftnow.host_ui.client.link import Link
from raftnow.raft.auth import cluster_hash, network_name
from raftnow.raft.message import STALE, STATUS, VOTER
from raftnow.tools.boards import BoardError

LISTEN_S = 4  # all nodes report twice in this time, and any election is over
LEADER_S = 20
CONFIG = "/config.json"


@dataclass(slots=True)
class Survivors:
    """The nodes that are left of a cluster without a leader. `logs`: {node: (term, index) of its
    last entry}. `goes_on`: the node with the newest log (§5.4.1), as (id, incarnation, chip)."""

    logs: dict[int, tuple[int, int]]
    goes_on: tuple[int, int, int]
    voters: list[int]

    @property
    def missing(self):
        return [node for node in self.voters if node not in self.logs]


def examine(cluster):
    """Find the `Survivors` of `cluster`. Raises BoardError if it has a leader or could get one, and
    LinkError.

    If no node of its generation is heard, an earlier recovery may have failed halfway: then it
    looks for nodes of older generations.
    """
    for generation in range(cluster.generation, 0, -1):
        found = _examine(replace(cluster, generation=generation))
        if found is not None:
            return found
    raise BoardError(
        "no node answers: switch on those that are left, near the collector, and try again"
    )


def _examine(cluster):
    logs = {}

    def take(heard):
        message = heard.message
        if message is not None and message.type == STATUS and not heard.ours:
            logs[message.src] = message.last_term, message.last_index

    with Link.to(cluster, take) as link:
        link.run(lambda: link.leader() is not None, LISTEN_S)
        if link.leader() is not None:
            text = "node %d is the leader, so there is nothing to recover: run 'raftnow status'"
            raise BoardError(text % link.leader())
        if not logs:
            return None
        newest = max(logs, key=lambda node: (logs[node], -node))
        members = link.read(newest, LISTEN_S, STALE, MEMBERS).values_as(tuple)
    if members is None:
        raise BoardError("node %d does not answer any more: try again" % newest)
    voters = [member for member, _, role, _ in members if role == VOTER]
    heard = [node for node in voters if node in logs]
    if len(heard) > len(voters) // 2:
        text = "%d of %d voters answer, enough for a leader: wait, or move them nearer together"
        raise BoardError(text % (len(heard), len(voters)))
    if not logs[newest][1]:
        raise BoardError("the nodes that are left have no data: make a new cluster")
    goes_on = next((m[0], m[1], m[3]) for m in members if m[0] == newest)
    return Survivors(logs, goes_on, voters)


def warnings(found):
    """Sentences that a person must read before."""
    node = found.goes_on[0]
    term, index = found.logs[node]
    others = ", ".join(str(n) for n in found.missing)
    yield "of the nodes that are left, node %d has the newest data: entry %d of term %d" % (
        node,
        index,
        term,
    )
    yield "changes that only nodes %s have are lost for ever" % others
    yield "if nodes %s come back, they delete their data, and join as new nodes" % others
    yield "until two other nodes have joined and can vote, everything depends on node %d" % node


def next_generation(cluster):
    """The number of the next generation. Its hash in frames differs from that of all before."""
    used = {cluster_hash(network_name(cluster.name, n)) for n in range(1, cluster.generation + 1)}
    number = cluster.generation + 1
    while cluster_hash(network_name(cluster.name, number)) in used:
        number += 1
    return number


def recover(cluster, path, found, board):
    """Let `board` go on alone, and update the cluster file `path`. Returns the new ClusterConfig
    when it has a leader.

    `board`: has read(path), write(path, data) and restart(). Raises BoardError, LinkError, and the
    errors of these methods. It can be stopped and called again: each attempt has its own
    generation."""
    member, incarnation, chip = found.goes_on
    config = json.loads(board.read(CONFIG))
    if config.get("id") != member or config.get("cluster") != cluster.name:
        text = "this is node %s of cluster %s: connect node %d, which has the newest data"
        raise BoardError(text % (config.get("id"), config.get("cluster"), member))
    fresh = replace(cluster, generation=next_generation(cluster))
    fresh.save(path)
    config["generation"] = fresh.generation
    config["voters"] = [[member, incarnation, chip]]
    board.write(CONFIG, json.dumps(config).encode())
    board.restart()
    with Link.to(fresh) as link:
        link.wait_leader(LEADER_S)
    return fresh
