"""Searching for the router costs no node its lock, its ephemeral keys or its leadership."""

import random
from itertools import combinations

import pytest

from raftnow.firmware.node.metadata import CHANNEL, GATEWAY
from raftnow.firmware.services.channels import Channels
from raftnow.firmware.services.leases import CHECK_MS
from raftnow.firmware.store.kvstore import set_command
from raftnow.firmware.wifi.station import Station
from raftnow.tools.board_sim.app_node import AppNode
from raftnow.tools.sim.collector_radio import CollectorRadio
from raftnow.tools.sim.faults.random_faults import AssumedFaults
from raftnow.tools.sim.medium.wifi_driver import LOSS_MS, AccessPoint
from raftnow.tools.sim.scenario.recorder import Recorder
from raftnow.tools.sim.workloads.histories import check_linearizability
from raftnow.tools.sim.workloads.liveness import settle
from raftnow.tools.sim.world import CLUSTER, World
from tests.rigs.bench.cluster import BenchCluster
from tests.rigs.bench.router import LAYOUTS, NOTICED_MS, TTL_MS, RouterCluster, router_outage
from tests.rigs.common.lock_retention import Keeper, require_lock_retention
from tests.rigs.fuzz import campaign
from tests.rigs.network.wifi import GATEWAY_SETTINGS, ROUTER_OFF, Wifi, keep_own_lock
from tests.support.portable.gateway_testbed import SERVER_UNAVAILABLE

# The channel number that switches the router off.
NO_ROUTER = 0


def world_with_gateway(nodes: int = 3, **settings) -> tuple[World, Wifi]:
    wifi = Wifi()
    world = World(1, nodes, observers=[wifi], settings=GATEWAY_SETTINGS | settings)
    require_lock_retention(world)
    assert world.run_until_true(wifi.has_gateway, 5000)
    return world, wifi


@pytest.mark.costly
def test_router_on_the_last_channel_is_found_although_every_node_holds_a_short_lock():
    world, wifi = world_with_gateway(ephemeral_s=1)
    # Each node holds a lock and an ephemeral key. Both expire after 1 s without a renewal.
    holders = [keep_own_lock(world, node_id, ttl_ms=1000) for node_id in world.nodes]
    for node in world.nodes.values():
        command = node.leases.as_ephemeral(set_command(node.id, 1))
        world.propose(node.id, command)
    world.run(1000)
    tokens = [holder.token for holder in holders]
    leader = world.leader()

    # The router disappears for 15 s, and returns on channel 13.
    wifi.set_router(NO_ROUTER)
    world.run(15_000)
    wifi.set_router(13)

    assert world.run_until_true(wifi.has_gateway, 30_000)
    # Unchanged tokens mean that no lock was lost during the search.
    assert all(tokens)
    assert [holder.token for holder in holders] == tokens
    assert len(world.stores()[leader]) == 3, "no ephemeral key may have expired"
    assert len(world.checks.leaders) == 1


def gateway_id(world: World) -> int:
    """Return the gateway's node id: the low byte of the gateway field in the metadata."""
    return world.checks.metadata[GATEWAY] & 0xFF


@pytest.mark.slow
@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.repeated(daily_cases=1)
def test_outage_costs_nothing_and_a_gateway_is_soon_back_on_any_channel(layout):
    (row,) = router_outage(minutes=1.5, layouts=[layout], seed=random.randrange(1000))

    assert row["locks_lost"] == 0
    assert row["long_no_quorum"] == 0
    assert row["elections"] == 0
    assert row["log_entries"] == 1, "the only entry dismisses the gateway"
    assert row["same_channel_s"] < 10
    assert row["other_channel_s"] < 30


@pytest.mark.slow
def test_long_outage_leaves_a_row_of_relaying_nodes_their_leader_and_their_locks():
    wifi = Wifi()
    cluster = BenchCluster(5, observers=[wifi], seed=random.randrange(1000), **GATEWAY_SETTINGS)
    world = cluster.world
    world.run(6000)
    row = list(cluster.followers())
    row.insert(2, cluster.leader())
    for left, right in combinations(range(5), 2):
        if right - left > 1:
            world.links.cut_link(row[left], row[right])
    world.run(6000)
    holders = [keep_own_lock(world, node_id, TTL_MS) for node_id in row]
    cluster.wait(lambda: all(holder.token for holder in holders))
    leaders = len(world.checks.leaders)

    wifi.set_router(ROUTER_OFF)
    world.run(LOSS_MS + 90_000)  # until the first sweep is over

    assert world.checks.counts["locks lost"] == 0
    assert len(world.checks.leaders) == leaders


def fail_over(cluster: RouterCluster) -> float:
    """Let a follower take the lock and die. Return the ms until another node holds the lock."""
    world = cluster.world
    leader_and_relays = {cluster.leader(), *world.relays().values()}
    victim = next(node for node in world.alive() if node.id not in leader_and_relays)
    holder = Keeper(world, victim, (TTL_MS,))
    cluster.wait(lambda: holder.token)  # A Keeper has a token while it holds the lock.
    others = [node for node in world.alive() if node is not victim]
    standby = Keeper(world, world.random.choice(others), (TTL_MS,))
    world.run(world.random.uniform(200, 1000))

    began_ms = world.now_ms
    others_have_quorum = len(others) > 1
    if others_have_quorum:
        world.crash(victim.id)
    else:
        # In the layout "two of three", a crash would stop the cluster. So the holder only stops
        # renewing its lock: its `tick` is replaced with one that renews nothing.
        victim.leases.tick = lambda now_ms: now_ms + CHECK_MS
    cluster.wait(lambda: standby.token)
    took_ms = world.now_ms - began_ms

    # Stop both apps and reset the victim, to prepare for the next measurement.
    holder.keeps_running = False
    standby.keeps_running = False
    world.reset(victim.id)
    world.run(3000)
    return took_ms


@pytest.mark.slow
@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.nightly
def test_lock_fails_over_almost_as_fast_as_without_wifi(layout):
    seed = random.randrange(1000)

    def slowest_failover_ms(**settings):
        cluster = RouterCluster(layout, seed=seed, **settings)
        cluster.wifi.set_router(ROUTER_OFF)
        cluster.world.run(NOTICED_MS)
        return max(fail_over(cluster) for _ in range(3))

    assert slowest_failover_ms(**GATEWAY_SETTINGS) < slowest_failover_ms() + 500


@pytest.mark.slow
@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.nightly
def test_router_that_changes_its_channel_is_found_under_steady_writes(layout):
    cluster = RouterCluster(layout, seed=random.randrange(1000), **GATEWAY_SETTINGS)

    cluster.wifi.set_router(random.randint(2, 13))
    writers = [node.id for node in cluster.world.alive()]

    commits_per_node = cluster.keep_writing(
        writers, tasks=1, seconds=30, until=cluster.wifi.has_gateway
    )

    assert all(commits_per_node)
    assert cluster.wifi.has_gateway()


@pytest.mark.costly
def test_slow_router_gets_a_gateway():
    wifi = Wifi()
    world = World(1, 3, observers=[wifi], settings=GATEWAY_SETTINGS)

    wifi.set_router(11)
    wifi.broker.address_ms = 25_000  # how long the router's DHCP server takes

    assert world.run_until_true(wifi.has_gateway, 40_000)


@pytest.mark.costly
@pytest.mark.parametrize("channel", [2, 6, 11])
def test_no_node_probes_elsewhere_just_after_a_move(channel):
    """A node that probes right after a move could be away until its lock expires."""
    world, wifi = world_with_gateway()
    wifi.set_router(NO_ROUTER)
    # The gateway notices the loss after LOSS_MS. Then the nodes search for the router.
    world.run(LOSS_MS + 7000)

    def all_have_moved():
        return all(node.channels.home == channel for node in world.alive())

    def any_is_elsewhere():
        return any(node.radio.channel != channel for node in world.alive())

    leader = world.nodes[world.leader()]
    leader.call(lambda driver: driver.replica.find(Channels).propose_move(channel))

    assert world.run_until_true(all_have_moved, 1000)
    assert not world.run_until_true(any_is_elsewhere, 1500)


def useless_access_point(flaw: str, channel: int = 11) -> AccessPoint:
    """Return an access point with the router's name, and an "old password" or "no DHCP"."""
    if flaw == "old password":
        return AccessPoint(channel, key="an old password")
    access_point = AccessPoint(channel)
    access_point.address_ms = 10**9
    return access_point


def home_channel(world: World) -> int:
    return world.checks.metadata[CHANNEL] or 1  # The field is 0 until the first move.


def lose_router_to(neighbour: AccessPoint, world: World, wifi: Wifi) -> None:
    """Switch the router off until the cluster has moved to the channel of `neighbour`."""
    wifi.broker.neighbours.append(neighbour)
    wifi.set_router(NO_ROUTER)
    assert world.run_until_true(lambda: home_channel(world) == neighbour.channel, 40_000)
    wifi.set_router(1)


@pytest.mark.costly
@pytest.mark.parametrize("nodes", [1, 3])
@pytest.mark.parametrize("flaw", ["old password", "no DHCP"])
def test_useless_access_point_does_not_keep_the_cluster(flaw, nodes):
    world, wifi = world_with_gateway(nodes)
    lose_router_to(useless_access_point(flaw), world, wifi)

    assert not world.run_until_true(lambda: home_channel(world) == 1, 55_000)
    # A node first ends its wait for an address, which takes up to 30 s.
    assert world.run_until_true(wifi.has_gateway, 50_000)
    assert len(world.checks.leaders) == 1


@pytest.mark.costly
def test_leader_sweeps_if_only_it_is_in_range_of_the_router():
    world, wifi = world_with_gateway()
    lose_router_to(useless_access_point("old password"), world, wifi)
    wifi.broker.out_of_range = set(world.nodes) - {world.leader()}

    assert world.run_until_true(wifi.has_gateway, 100_000)
    assert len(world.checks.leaders) == 2


@pytest.mark.costly
def test_router_on_another_channel_is_found_if_only_the_leader_is_in_its_range():
    world, wifi = world_with_gateway()
    wifi.broker.out_of_range = set(world.nodes) - {world.leader()}

    wifi.set_router(6)

    assert world.run_until_true(wifi.has_gateway, 110_000)


@pytest.mark.costly
def test_router_that_returns_on_its_channel_during_a_sweep_is_found_at_once():
    world, wifi = world_with_gateway()
    wifi.set_router(NO_ROUTER)
    world.run(LOSS_MS + 62_000)

    wifi.set_router(1)

    assert world.run_until_true(wifi.has_gateway, 5000)


@pytest.mark.costly
def test_distant_node_reports_the_router_when_its_relay_node_is_back_from_its_own_probe():
    world, wifi = world_with_gateway()
    leader = world.leader()
    far, _relay = (node_id for node_id in world.nodes if node_id != leader)
    world.air.cut(world.nodes[leader].mac, world.nodes[far].mac)
    world.air.cut(world.nodes[far].mac, world.nodes[leader].mac)
    wifi.set_router(NO_ROUTER)
    world.run(10_000)
    assert world.leader() == leader

    wifi.broker.out_of_range = set(world.nodes) - {far}
    wifi.set_router(5)

    assert world.run_until_true(lambda: home_channel(world) == 5, 15_000)


@pytest.mark.costly
def test_access_point_that_reaches_no_possible_gateway_does_not_keep_the_cluster():
    wifi = Wifi()
    settings = {"app_wifi": True, "gateway_nodes": [1, 2]}
    own_settings = {1: GATEWAY_SETTINGS, 2: GATEWAY_SETTINGS}
    world = World(1, 3, observers=[wifi], settings=settings, own_settings=own_settings)
    assert world.run_until_true(wifi.has_gateway, 5000)
    leader = world.nodes[world.leader()]
    if leader.id == 3:
        world.admin.touch(3, lambda raft: raft.transfer_to_successor())
    world.nodes[3].call(lambda driver: driver.replica.find(Station).want(("home", "password")))
    neighbour = AccessPoint(11)
    neighbour.out_of_range = {1, 2}
    lose_router_to(neighbour, world, wifi)

    assert world.run_until_true(wifi.has_gateway, 100_000)


@pytest.mark.slow
@pytest.mark.nightly
def test_pauses_double_between_the_moves_among_useless_access_points():
    wifi = Wifi()
    world = World(1, 3, observers=[wifi], settings=GATEWAY_SETTINGS)
    wifi.broker.key = "another password"
    wifi.broker.neighbours.append(useless_access_point("old password"))

    for channel, pause_ms in (11, 60_000), (1, 120_000), (11, 240_000):
        assert not world.run_until_true(lambda: home_channel(world) == channel, pause_ms)  # noqa: B023
        assert world.run_until_true(lambda: home_channel(world) == channel, 20_000)  # noqa: B023


@pytest.mark.costly
def test_dead_broker_moves_nothing():
    world, wifi = world_with_gateway(app_wifi=True)
    wifi.broker.repeaters.append(AccessPoint(11))
    # One node wants the router all the time, but is in range only of the repeater.
    far = next(node for node in world.alive() if node.id not in (world.leader(), gateway_id(world)))
    far.call(lambda driver: driver.replica.find(Station).want(("home", "password")))
    wifi.broker.out_of_range = {far.id}

    wifi.broker.reason = SERVER_UNAVAILABLE
    wifi.broker.disconnect(SERVER_UNAVAILABLE)

    assert not world.run_until_true(lambda: home_channel(world) != 1, 100_000)


def test_only_member_finds_the_router_by_itself():
    world, wifi = world_with_gateway(nodes=1)
    wifi.set_router(random.randint(2, 13))
    assert world.run_until_true(wifi.has_gateway, 30_000)


def test_gateway_follows_its_cluster_to_another_channel_at_once():
    world, wifi = world_with_gateway()
    wifi.broker.repeaters.append(AccessPoint(6))
    holder = keep_own_lock(world, gateway_id(world), ttl_ms=1000)
    world.run(1000)
    token = holder.token

    world.nodes[world.leader()].call(lambda driver: driver.replica.find(Channels).propose_move(6))
    world.run(5000)

    assert wifi.has_gateway()
    assert world.nodes[gateway_id(world)].radio.channel == 6
    # An unchanged token means that the gateway kept its 1 s lock throughout the move.
    assert holder.token == token
    assert token > 0


def test_lock_fails_over_in_time_if_the_gateway_dies_with_it():
    world, _ = world_with_gateway()
    gateway = gateway_id(world)
    holder = Keeper(world, world.nodes[gateway], ttls_ms=(2000,))
    world.holders.append(holder)
    world.run(1000)
    waiter = Keeper(world, world.nodes[world.leader()], ttls_ms=(2000,))
    world.holders.append(waiter)

    world.crash(gateway)

    # The waiter must get the lock at most 200 ms after the TTL of 2 s.
    assert world.run_until_true(lambda: waiter.token, 2200)


def test_node_that_stalls_during_a_probe_returns_from_wherever_the_driver_has_gone():
    world, wifi = world_with_gateway()
    wifi.set_router(NO_ROUTER)
    world.run(LOSS_MS + 3000)
    node = next(node for node in world.alive() if node.id != world.leader())
    assert world.run_until_true(lambda: not node.radio.router.wlan.is_idle(), 1000)

    # During the stall, the Wi-Fi driver keeps scanning, and so leaves the cluster's channel.
    world.hardware.stall(node.id, 500)
    world.run(490)  # until just before the stall ends
    node.radio.router.wlan.advance()  # brings the simulated driver up to date
    assert node.radio.channel != 1

    # After the stall, the node returns without losing its leader.
    assert not world.run_until_true(lambda: node.raft.leader != world.leader(), 200)
    assert node.radio.channel == 1


@pytest.mark.costly
@pytest.mark.parametrize(
    "fault, value, text",
    [
        ("has_router", False, "is not found: is the router on, and in range?"),
        ("key", "another", "rejects the password"),
        ("rejection", 5, "rejects this node, with status 5"),
        ("address_ms", 10**9, "gives this node no address: check the router's DHCP server"),
    ],
)
def test_console_says_once_why_there_is_no_wifi(capsys, fault, value, text):
    wifi = Wifi()
    world = World(1, 1, observers=[wifi], settings=GATEWAY_SETTINGS)
    setattr(wifi.broker, fault, value)

    world.run(70_000)

    assert capsys.readouterr().out == f"raftnow: the Wi-Fi home {text}\n"


@pytest.mark.costly
def test_renewal_that_is_lost_on_a_visit_to_another_channel_is_repeated_at_once():
    world, wifi = world_with_gateway()
    (node,) = [n for n in world.alive() if n.id not in (world.leader(), gateway_id(world))]
    holder = keep_own_lock(world, node.id, ttl_ms=1000)
    world.run(1000)
    token = holder.token
    # Pretend that 20 nodes renew leases. An ordinary retry then comes 500 ms later, which is half
    # the TTL. Waiting so long could cost the node its lock.
    node.running.replica.reads.renewing_nodes = 20
    # Pretend that a collector was here just now. The node then often seeks it on other channels.
    node.running.replica.find(Channels).collector_ms = node.raft.now_ms

    world.run(12_000)

    # An unchanged token means that the node has kept its lock.
    assert holder.token == token
    assert token > 0


def test_apps_router_collector_recorder_and_faults_work_in_one_world():
    wifi = Wifi()
    world = World(1, 3, kind=AppNode, observers=[wifi], settings=GATEWAY_SETTINGS)
    world.own_app = {"app": b"async def main(cluster):\n    await cluster.set('up', 1)"}
    radio = CollectorRadio(world)
    recorder = Recorder(world)

    # Creating this object schedules the faults.
    AssumedFaults(world, seconds=2, number=0)
    world.run(2000)
    settle(world)

    topic = f"raftnow/{CLUSTER}/store/up"
    assert world.run_until_true(lambda: topic in wifi.broker.retained, 100_000)
    assert radio.receive()
    assert recorder.live.model.events
    check_linearizability(world)


@pytest.mark.slow
def test_twelve_holders_do_not_overload_the_leader_with_their_retries():
    result = campaign.run(seed=41, nodes=12, only="router", profile="load")
    assert result["ok"], result


@pytest.mark.costly
def test_slider_that_sends_twenty_values_a_second_ends_without_delay():
    cluster = RouterCluster("three", **GATEWAY_SETTINGS)
    broker = cluster.wifi.broker
    topic = f"raftnow/{CLUSTER}/store/goal"

    for value in range(60):
        broker.publish_qos_1(topic + "/set", str(value))
        cluster.world.run(50)

    assert cluster.world.run_until_true(lambda: broker.retained.get(topic) == "59", 400)
