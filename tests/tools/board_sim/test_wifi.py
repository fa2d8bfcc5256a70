"""Apps that join a Wi-Fi network with the usual lines, which cannot hurt their cluster."""

import random

import pytest

from raftnow.firmware.frame_types import ADMIN_REQUEST
from raftnow.raft.wire.framing import TYPE_AT
from raftnow.testing import Simulation
from raftnow.tools.board_sim.app_node import AppNode
from raftnow.tools.sim.medium.wifi_driver import AccessPoint
from raftnow.tools.sim.timing.model import Timing
from raftnow.tools.sim.world import World
from tests.rigs.bench.router import LAYOUTS, RouterCluster
from tests.rigs.common.output import Output
from tests.rigs.network.wifi import GATEWAY_SETTINGS, Wifi
from tests.support.app_folder import write

HOLDS = """
import asyncio, network
wlan = network.WLAN(network.STA_IF)

async def hold(cluster):
    async with cluster.lock("pump %%d" %% cluster.node.id):
        try:
            await asyncio.sleep(1000)
        finally:
            print("lock lost")

async def main(cluster):
    asyncio.create_task(hold(cluster))
    await asyncio.sleep(1)
    while True:
        %s
        print("joined")
        while wlan.isconnected():
            await asyncio.sleep(1)
"""
# The ways in which apps retry to connect.
RETRIES = {
    "waits": """wlan.connect("home", "password")
        while not wlan.isconnected():
            await asyncio.sleep(0.5)""",
    "resets": """while not wlan.isconnected():
            wlan.active(False)
            wlan.active(True)
            wlan.connect("home", "password")
            await asyncio.sleep(4)""",
    "pauses": """while not wlan.isconnected():
            wlan.connect("home", "password")
            await asyncio.sleep(6)
            if not wlan.isconnected():
                wlan.disconnect()
                await asyncio.sleep(cluster.node.id)""",
}


def start_retrying_apps(way: str, nodes: int, channel: int, seed=1, settings=None, **options):
    """Return (world, its Wi-Fi, the output lines) for apps that retry as RETRIES[way] does.

    The router is on `channel`, or is off if that is 0.
    """
    output = Output()
    wifi = Wifi()
    if settings is None:
        settings = {"app_wifi": True}
    world = World(seed, nodes, kind=AppNode, observers=[output, wifi], settings=settings, **options)
    world.own_app = {"app": (HOLDS % RETRIES[way]).encode()}
    wifi.set_router(channel)
    return world, wifi, output.lines


def connected_nodes(world: World) -> set[int]:
    return {node.id for node in world.alive() if node.apps.station.is_connected()}


@pytest.mark.slow
def test_five_apps_retry_for_two_minutes_without_an_election_or_a_lost_lock():
    world, wifi, lines = start_retrying_apps("resets", nodes=5, channel=0, timing=Timing())

    world.run(120_000)
    assert lines == []
    assert len(world.checks.leaders) == 1

    # The router is switched on. Following it to its channel may cost one change of leader.
    wifi.set_router(6)
    assert world.run_until_true(lambda: len(connected_nodes(world)) == 5, 30_000)

    world.run(5000)
    assert {text for _, text in lines} == {"joined"}
    assert len(world.checks.leaders) <= 2


@pytest.mark.parametrize("way", ["waits", "pauses"])
@pytest.mark.costly(fast_cases=1)
def test_all_nodes_join_and_the_cluster_follows_the_router(way):
    channel = random.choice((1, 6, 13))
    nodes = random.choice((1, 2, 3))
    world, _, lines = start_retrying_apps(way, nodes, channel=0, seed=random.randrange(1000))

    world.run(8000)
    assert len(world.checks.leaders) == 1

    # The router is switched on. Following it to its channel may cost one change of leader.
    world.set_router(channel)
    # Each line is (node, text), so this waits until every node has printed "joined".
    assert world.run_until_true(lambda: len(set(lines)) == nodes, 60_000)
    assert {text for _, text in lines} == {"joined"}
    assert len(world.checks.leaders) <= 2
    assert {node.channels.home for node in world.alive()} == {world.network.channel}


@pytest.mark.costly
def test_app_leaves_the_connection_of_the_active_gateway_alone():
    world, wifi, _ = start_retrying_apps("waits", nodes=3, channel=1, settings=GATEWAY_SETTINGS)
    assert world.run_until_true(
        lambda: wifi.has_gateway() and len(connected_nodes(world)) == 3, 20_000
    )

    connection = wifi.broker.connection
    probes = wifi.probes()

    # The new app keeps switching Wi-Fi off and disconnecting, which must affect only the app.
    way = "wlan.active(False); wlan.connect('home', b'at the door'); wlan.disconnect()"
    world.own_app = {"app": (HOLDS % (way + "; await asyncio.sleep(1)")).encode()}
    world.run(5000)
    assert not connected_nodes(world)
    assert (wifi.broker.connection, wifi.probes()) == (connection, probes)


CONNECTS = """
import asyncio, network

async def main(cluster):
    if cluster.node.id in %r:
        async with cluster.lock("upload %%d" %% cluster.node.id):
            network.WLAN().connect("home", "password")
            await asyncio.sleep(1000)
"""


def connect(world: World, node_ids: set[int]) -> None:
    """Let the apps of these nodes call `connect` inside a lock, and wait for the first call."""
    world.own_app = {"app": (CONNECTS % node_ids).encode()}
    assert world.run_until_true(lambda: any(n.apps.station.wanted for n in world.alive()), 5000)


def idle_world(nodes: int) -> World:
    world = World(random.randrange(1000), nodes, kind=AppNode, settings={"app_wifi": True})
    world.run(2000)
    return world


@pytest.mark.slow
@pytest.mark.parametrize("layout", LAYOUTS)
def test_all_apps_are_connected_within_3_s_on_the_clusters_channel(layout):
    world = RouterCluster(layout, seed=random.randrange(1000), kind=AppNode, app_wifi=True).world
    node_ids = {node.id for node in world.alive()}

    connect(world, node_ids)

    assert world.run_until_true(lambda: connected_nodes(world) == node_ids, 3000)


@pytest.mark.slow
@pytest.mark.parametrize("leads", [False, True])
@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.nightly
def test_holder_of_a_lock_finds_the_router_on_channel_11(layout, leads):
    world = RouterCluster(layout, seed=random.randrange(1000), kind=AppNode, app_wifi=True).world
    world.set_router(11)
    leaders = [node for node in world.alive() if node.id == world.leader()]
    followers = [node for node in world.alive() if node.id != world.leader()]
    holder = random.choice(leaders if leads else followers)

    connect(world, {holder.id})
    (claim,) = holder.leases.claims

    assert world.run_until_true(lambda: connected_nodes(world), 30_000)
    assert holder.leases.is_valid(claim)


@pytest.mark.costly
def test_leader_that_searches_alone_transfers_its_leadership_once():
    world = idle_world(3)
    # Channel 0 switches the router off.
    world.set_router(0)

    # `checks.leaders` has one leader for each term. The transfer comes only after a long search.
    connect(world, {world.leader()})
    world.run(14_000)
    assert len(world.checks.leaders) == 1

    world.run(40_000)
    assert len(world.checks.leaders) == 2


@pytest.mark.costly
def test_node_beyond_the_routers_range_delays_nobody_and_does_not_pull_the_cluster_away():
    world = idle_world(3)
    far = next(node for node in world.alive() if node.id != world.leader())
    # This node reaches only a repeater on channel 6. The others reach the router on channel 1.
    world.network.out_of_range = {far.id}
    world.network.repeaters.append(AccessPoint(6))

    connect(world, set(world.nodes))
    assert world.run_until_true(lambda: len(connected_nodes(world)) == 2, 3000)

    world.run(20_000)
    scans_before = far.radio.router.wlan.scans
    world.run(10_000)
    scans = far.radio.router.wlan.scans - scans_before
    assert 0 < scans <= 4, "the far node keeps searching, but only now and then"
    assert far.channels.home == 1
    assert len(connected_nodes(world)) == 2


@pytest.mark.costly
def test_far_node_stays_on_the_routers_channel_even_if_it_misses_the_leaders_answers():
    world = idle_world(3)
    far = next(node for node in world.alive() if node.id != world.leader())
    # This node reaches only a repeater on channel 6. The others reach the router on channel 1.
    world.network.out_of_range = {far.id}
    world.network.repeaters.append(AccessPoint(6))
    # The leader's answers are ADMIN_REQUEST frames.
    far.radio.misses = lambda frame: frame[TYPE_AT] == ADMIN_REQUEST

    connect(world, set(world.nodes))

    assert not world.run_until_true(lambda: far.channels.home != 1, 20_000)


@pytest.mark.slow
@pytest.mark.parametrize("channel", [6, 1, 13])
@pytest.mark.repeated(daily_cases=1)
def test_node_without_a_leader_joins_on_any_channel_and_finds_its_cluster_again(channel):
    world, wifi, _ = start_retrying_apps(
        "waits", nodes=3, channel=channel, seed=random.randrange(1000), timing=Timing()
    )
    # Node 1 reaches only the router. Nodes 2 and 3 reach only a repeater on channel 3.
    wifi.broker.out_of_range = {2, 3}
    wifi.broker.repeaters.append(AccessPoint(3))
    wifi.broker.repeaters[0].out_of_range = {1}

    world.links.partition([[1], [2, 3]])
    world.run(1000)
    assert world.run_until_true(lambda: len(connected_nodes(world)) == 3, 30_000)
    assert world.nodes[2].channels.home == 3

    world.links.heal()
    assert world.run_until_true(world.nodes[1].running.replica.is_current, 40_000)


CONFIGURES = """
import asyncio, network

async def main(cluster):
    wlan = network.WLAN()
    wlan.connect("home", "password")
    await asyncio.sleep(13)
    print(wlan.status())
    wlan.disconnect()
    for _ in range(20):
        wlan.config(hostname="lamp")
        await asyncio.sleep(0.05)
    wlan.connect("home", "password")
    print(wlan.status())
"""


def test_app_that_has_disconnected_does_not_notice_that_its_node_still_searches(tmp_path):
    with Simulation(write(tmp_path, {"app.py": CONFIGURES}), nodes=1) as sim:
        sim.router_off()
        sim.run(16)
    # The values of STAT_NO_AP_FOUND and STAT_CONNECTING.
    assert sim.nodes[0].console_lines == ["201", "1001"]


USES = """
import asyncio, network, requests, select, socket
from umqtt.simple import MQTTClient
wlan, ap = network.WLAN(network.WLAN.IF_STA), network.WLAN(network.AP_IF)

async def main(cluster):
    if not wlan.active():  # as on a board that has just started
        wlan.active(True)
        wlan.connect("home", "password")
    while wlan.status() == network.STAT_CONNECTING:
        pass
    print(wlan.status(), wlan.ifconfig()[0], wlan.config("ssid"))
    wlan.config(pm=wlan.PM_POWERSAVE, channel=1, hostname=memoryview("x"))
    ap.active(True)
    server = socket.socket()
    server.setblocking(False)
    await asyncio.start_server(print, "0.0.0.0", 80)
    for call in (
        server.accept,
        lambda: server.connect(socket.getaddrinfo("10.0.0.5", 80)[0][-1]),
        lambda: requests.get("http://10.0.0.5"),
        MQTTClient("id", "10.0.0.5").connect,
        lambda: ap.config(ssid="setup", channel=6),
        wlan.scan,
    ):
        try:
            call()
        except OSError as error:
            print(error)
    print(select.poll().poll(5), wlan.config("pm"))
"""


@pytest.mark.parametrize(
    "status, refusal",
    [("1010 10.0.0.2", "[Errno 104] ECONNRESET"), ("201 0.0.0.0", "[Errno 118] EHOSTUNREACH")],
)
def test_connections_are_refused_and_unsupported_calls_explain_why(tmp_path, status, refusal):
    with Simulation(write(tmp_path, {"app.py": USES}), nodes=1) as sim:
        # Status 201 is STAT_NO_AP_FOUND.
        if status.startswith("201"):
            sim.router_off()
        sim.run(14)

    first, accept_error, *connect_errors, ap_error, scan_error, last = sim.nodes[0].console_lines
    # The last line shows that the poll found nothing, and that power saving has stayed off.
    assert (first, last) == (status + " home", "[] 0")
    assert accept_error.endswith("EAGAIN")
    assert connect_errors == 3 * [refusal]
    assert "the cluster's channel, 1" in ap_error
    assert "cut this node off" in scan_error
