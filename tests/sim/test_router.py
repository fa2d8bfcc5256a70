"""Scanning for the router costs no node its lock, its ephemeral keys or its leadership."""

import pytest

from raftnow.firmware.node.metadata import GATEWAY
from raftnow.firmware.services.channels import Channels
from raftnow.firmware.store.kvstore import set_command
from raftnow.tools.sim.board.app_node import AppNode
from raftnow.tools.sim.collector_radio import CollectorRadio
from raftnow.tools.sim.faults import AssumedFaults
from raftnow.tools.sim.histories import check_linearizability
from raftnow.tools.sim.holders import Keeper, require_lock_retention
from raftnow.tools.sim.liveness import settle
from raftnow.tools.sim.recorder import Recorder
from raftnow.tools.sim.world import CLUSTER, World
from rigs.fuzz import campaign
from rigs.wifi import GATEWAY_SETTINGS, Wifi, keep_own_lock


def with_a_gateway(nodes: int = 3, **settings) -> tuple[World, Wifi]:
    wifi = Wifi()
    world = World(1, nodes, observers=[wifi], settings=GATEWAY_SETTINGS | settings)
    require_lock_retention(world)
    assert world.run_until_true(wifi.has_gateway, 5000)
    return world, wifi


def test_router_on_the_last_channel_is_found_although_every_node_holds_a_short_lock():
    world, wifi = with_a_gateway(ephemeral_s=1)
    holders = [keep_own_lock(world, node_id, 1000) for node_id in world.nodes]
    for node in world.nodes.values():
        command = node.leases.as_ephemeral(set_command(node.id, 1))
        world.propose(node.id, command)
    world.run(1000)
    tokens, leader = [holder.token for holder in holders], world.leader()
    wifi.set_router(0)
    world.run(15_000)
    wifi.set_router(13)
    assert world.run_until_true(wifi.has_gateway, 30_000) and wifi.scans() > 3
    assert all(tokens) and [holder.token for holder in holders] == tokens
    assert len(world.stores()[leader]) == 3 and len(world.checks.leaders) == 1


@pytest.mark.costly
def test_scan_of_a_voter_that_the_quorum_needs_does_not_cost_the_leader_its_lock():
    world, wifi = with_a_gateway(2)
    holder = keep_own_lock(world, world.leader(), 1000)
    world.run(1000)
    token = holder.token
    wifi.set_router(0)
    assert world.run_until_true(lambda: wifi.scans() > 1, 70_000)
    world.run(5000)
    assert holder.token == token > 0 and len(world.checks.leaders) == 1


def test_leader_stays_if_a_voter_dies_while_another_scans():
    world, wifi = with_a_gateway()
    wifi.set_router(0)
    assert world.run_until_true(lambda: wifi.scans() > 1, 15_000)
    (scanner,) = [node.id for node in world.alive() if node.radio.is_away()]
    (third,) = set(world.nodes) - {scanner, world.leader()}
    world.crash(third)
    world.run(8000)
    assert world.leader() and len(world.checks.leaders) == 1


def test_node_whose_cluster_moves_during_its_scan_ends_on_the_new_channel():
    world, wifi = with_a_gateway(1)
    wifi.set_router(6)
    assert world.run_until_true(world.nodes[1].radio.is_away, 70_000)
    world.nodes[1].running.replica.find(Channels).propose_move(6)
    world.run(10_000)
    assert wifi.has_gateway() and not world.nodes[1].radio.is_away()


def test_leader_without_a_majority_steps_down_once_a_scan_must_have_ended():
    world, _ = with_a_gateway()
    for node_id in sorted(set(world.nodes) - {world.leader()}):
        world.crash(node_id)
    assert world.run_until_true(lambda: not world.leader(), 7000)


def test_follower_of_a_leader_that_is_cut_off_during_a_scan_notices_it_within_4_s():
    world, wifi = with_a_gateway(5)
    wifi.set_router(0)
    assert world.run_until_true(lambda: any(node.radio.is_away() for node in world.alive()), 15_000)
    leader = world.leader()
    follower = next(
        node for node in world.alive() if node.id != leader and not node.radio.is_away()
    )
    world.partition([[leader, follower.id], sorted(set(world.nodes) - {leader, follower.id})])
    assert world.run_until_true(lambda: not follower.running.replica.is_current(), 4000)


def test_lock_fails_over_before_the_gateway_that_has_died_with_it():
    world, wifi = with_a_gateway()
    gateway = world.nodes[1].running.replica.metadata()[GATEWAY] & 0xFF
    world.holders.append(Keeper(world, world.nodes[gateway], (2000,)))
    world.run(15_000)  # until the TTLs are normal again
    world.holders.append(Keeper(world, world.nodes[world.leader()], (2000,)))
    world.crash(gateway)
    wifi.set_router(1)
    assert world.run_until_true(lambda: world.holders[1].token, 2200)
    assert world.run_until_true(wifi.has_gateway, 2000)


def test_gateway_leaves_a_lost_router_even_while_it_waits_for_a_read():
    """Otherwise Wi-Fi would search for the router on its own, while no TTL is extended."""
    world, wifi = with_a_gateway()
    gateway = world.nodes[world.nodes[1].running.replica.metadata()[GATEWAY] & 0xFF]
    holder = keep_own_lock(world, gateway.id, 1000)
    world.run(15_000)  # until the TTLs are normal again
    token = holder.token
    wifi.broker.disconnect(0x8B)
    assert world.run_until_true(gateway.running.replica.reads._count_local, 2000)
    wifi.set_router(0)
    world.run(2000)
    assert holder.token == token > 0


def test_renewal_that_is_lost_on_a_visit_to_another_channel_is_repeated_at_once():
    world, wifi = with_a_gateway()
    node = world.nodes[
        min(set(world.nodes) - {world.leader()}, key=lambda i: world.nodes[i].radio.router.tries)
    ]
    holder = keep_own_lock(world, node.id, 1000)
    world.run(8000)  # until the TTLs are normal again
    token = holder.token
    node.running.replica.reads.renewing_nodes = 20  # so that a retry waits for 500 ms
    node.running.replica.find(Channels).collector_ms = node.raft.now_ms  # visits are now frequent
    world.run(12_000)
    assert holder.token == token > 0


def test_apps_router_collector_recorder_and_faults_work_in_one_world():
    wifi = Wifi()
    world = World(1, 3, kind=AppNode, observers=[wifi], settings=GATEWAY_SETTINGS)
    world.own_app = {"app": b"async def main(cluster):\n    await cluster.set('up', 1)"}
    radio, recorder = CollectorRadio(world), Recorder(world)
    AssumedFaults(world, 2, 0)
    world.run(2000)
    settle(world)
    topic = "raftnow/%s/store/up" % CLUSTER
    assert world.run_until_true(lambda: topic in wifi.broker.kept, 100_000)
    assert radio.receive() and recorder.live.model.events
    check_linearizability(world)


@pytest.mark.slow
def test_twelve_holders_do_not_overload_the_leader_with_their_retries():
    result = campaign.run(41, 12, profile="router")
    assert result["ok"], result
