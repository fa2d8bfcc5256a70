"""Liveness of log replication: once frames get through, a leader brings every follower up to date.

The TLA+ specification checks only safety.
"""

from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.core import Busy
from raftnow.raft.wire.framing import TYPE_AT
from raftnow.raft.wire.message import APPEND, COMMAND, CONFIGURATION, LEADER
from tests.rigs.portable.rng import Rng
from tests.support.portable.network import LONG_MS, Network, voters_of

# A follower must be up to date after this many heartbeats and their acks.
EXCHANGES_MAX = 6
# Two entries with this value fill a frame, so a retransmission takes several frames.
LONG_VALUE = "x" * 80


def catch_up(network, leader, follower):
    """Assert that `leader` brings `follower` up to date, although all other nodes are silent."""
    network.frames.clear()
    network.isolate(leader, follower)
    progress = network[leader].leadership.followers[network[follower].identity]
    # Without recent contact, the leader would step down (thesis 6.2).
    progress.last_contact_ms = network.now_ms

    # The worst case: the first answer to the follower's rejection is lost.
    heartbeat(network, leader)
    network.deliver_round()
    network.deliver_round()
    network.frames.clear()

    for _ in range(EXCHANGES_MAX):
        heartbeat(network, leader)
        network.deliver_round()
        network.deliver_round()
        if progress.match_index == network[leader].log.last_index:
            assert network.entries(follower) == network.entries(leader)
            return
    raise AssertionError("leader %d does not bring node %d up to date" % (leader, follower))


def heartbeat(network, leader):
    network[leader].send_at_ms = network.now_ms
    network.tick(0, only=[leader])


def take_random_step(network, rng):
    """Deliver, lose or duplicate any frame in flight, or let a node time out, write or restart."""
    if network.frames and not rng.one_in(6):
        at = rng.below(len(network.frames))
        _, dst, frame = network.frames[at] if rng.one_in(8) else network.frames.pop(at)
        is_lost = rng.one_in(2 if frame[TYPE_AT] == APPEND else 8)
        if not is_lost:
            network.deliver(dst, frame)
        return

    node_id = rng.pick(network.node_ids)
    if rng.one_in(8):
        network.crash(node_id)
    elif network[node_id].role == LEADER:
        try:
            network[node_id].propose(set_command(0, rng.pick((1, LONG_VALUE))))
        except Busy:
            pass
        heartbeat(network, node_id)
    elif rng.one_in(3):
        network.wait(LONG_MS)
        network.tick(0, only=[node_id])


def test_leader_brings_every_follower_up_to_date_after_any_faults():
    repaired = 0
    for seed in range(150):
        rng = Rng(seed)
        network = Network()
        for _ in range(20 + rng.below(200)):
            take_random_step(network, rng)

        for leader in network.node_ids:
            for follower in network.node_ids:
                # A node with a higher term would depose the leader instead of following it.
                follows = follower != leader and network[follower].term <= network[leader].term
                if network[leader].role == LEADER and follows:
                    if network.entries(follower) != network.entries(leader):
                        repaired += 1
                    catch_up(network, leader, follower)

    assert repaired >= 50, "too few runs have left a follower behind"


def random_terms(rng, choices):
    """Return the ascending terms of up to five entries."""
    return sorted([rng.pick(choices) for _ in range(rng.below(6))])


def test_leader_brings_any_log_up_to_date():
    """The logs begin alike. No term is in both of their tails, so log matching holds (§5.3)."""
    first = (1, CONFIGURATION, voters_of((1, 2, 3)).encode())
    for seed in range(150):
        rng = Rng(seed)
        command = set_command(0, rng.pick((1, LONG_VALUE)))
        common = random_terms(rng, (1, 2))
        network = Network()
        for node_id, own_terms in ((1, (2, 4, 6, 8)), (2, (3, 5, 7))):
            terms = common + random_terms(rng, own_terms)
            entries = [first] + [(term, COMMAND, command) for term in terms]
            network.members[node_id].durable.update({"term": 9, "entries": entries})
            network.crash(node_id)
        network.win_election(1, 3)

        catch_up(network, leader=1, follower=2)
