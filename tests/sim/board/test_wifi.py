"""Apps that join a Wi-Fi network with the usual lines, which cannot hurt their cluster."""

import random

import pytest

from raftnow.testing import Simulation
from raftnow.tools.sim.board.app_node import AppNode, Output
from raftnow.tools.sim.observer import Observer
from raftnow.tools.sim.timing import Timing
from raftnow.tools.sim.world import World
from rigs.wifi import GATEWAY_SETTINGS, Wifi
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
# The ways in which programs retry.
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


class OneScan(Observer[AppNode]):
    def stepped(self, node: AppNode) -> None:
        assert sum(other.radio.is_away() for other in node.world.alive()) <= 1


def running(way: str, nodes: int, channel: int, seed=1, settings=None, **options):
    """Return a world whose apps retry in that way, its Wi-Fi, and their output."""
    output, wifi = Output(), Wifi()
    settings = settings or {"app_wifi": True}
    world = World(seed, nodes, kind=AppNode, observers=[output, wifi], settings=settings, **options)
    world.own_app = {"app": (HOLDS % RETRIES[way]).encode()}
    wifi.set_router(channel)
    return world, wifi, output.lines


def connected(world: World) -> set[int]:
    return {node.id for node in world.alive() if node.apps.station.is_connected()}


@pytest.mark.slow
def test_five_apps_retry_for_two_minutes_without_an_election_or_a_lost_lock():
    world, wifi, lines = running("resets", 5, 0, timing=Timing())
    world.observers.append(OneScan())
    world.run(120_000)
    assert lines == [] and len(world.checks.leaders) == 1 and 4 <= wifi.scans() <= 8
    wifi.set_router(6)
    assert world.run_until_true(lambda: len(connected(world)) == 5, 60_000)
    assert {text for _, text in lines} == {"joined"} and len(world.checks.leaders) == 2


@pytest.mark.parametrize("way", ["waits", "pauses"])
@pytest.mark.costly(fast_cases=1)
def test_all_nodes_join_one_at_a_time_and_the_cluster_follows_the_router(way):
    channel, nodes = random.choice((1, 6, 13)), random.choice((1, 2, 3) if way == "waits" else (3,))
    world, _, lines = running(way, nodes, 0, random.randrange(1000))
    world.observers.append(OneScan())
    world.run(8000)
    assert len(world.checks.leaders) == 1
    world.set_router(channel if nodes > 2 else 1)  # a voter that the quorum needs aborts its scan
    assert world.run_until_true(lambda: len({*lines}) == nodes, 60_000)
    assert {text for _, text in lines} == {"joined"} and len(world.checks.leaders) <= 2
    assert {node.channels.home for node in world.alive()} == {world.network.channel}


def test_app_leaves_the_connection_of_the_active_gateway_alone():
    world, wifi, _ = running("waits", 3, 1, settings=GATEWAY_SETTINGS)
    assert world.run_until_true(lambda: wifi.has_gateway() and len(connected(world)) == 3, 20_000)
    connection, scans = wifi.broker.connection, wifi.scans()
    way = "wlan.active(False); wlan.connect('home', b'at the door'); wlan.disconnect()"
    world.own_app = {"app": (HOLDS % (way + "; await asyncio.sleep(1)")).encode()}
    world.run(5000)
    assert not connected(world) and (wifi.broker.connection, wifi.scans()) == (connection, scans)


@pytest.mark.costly
def test_cluster_stays_with_the_router_that_a_node_has_joined(capsys):
    world, wifi, _ = running("waits", 3, 1)
    world.run(500)
    far = next(node for node in world.alive() if node.id != world.leader())
    far.radio.router.network = type(wifi.broker)(wifi.broker.clock)
    far.radio.router.network.has_router = False
    assert world.run_until_true(lambda: len(connected(world)) == 2, 20_000)
    far.radio.router.network.set_router(6)
    world.run(12_000)
    assert far.channels.home == 1 and len(connected(world)) == 2
    assert "the cluster cannot move to the router's channel 6" in capsys.readouterr().out


@pytest.mark.slow
def test_node_without_a_quorum_joins_and_still_finds_its_cluster_on_another_channel():
    world, _, _ = running("waits", 3, 1)
    world.run(500)
    world.partition([[1], [2, 3]])
    for node in world.nodes[2], world.nodes[3]:
        node.radio.router.network = type(world.network)(world.network.clock)
        node.radio.router.network.channel = 3
    assert world.run_until_true(lambda: 1 in connected(world), 25_000)
    world.heal()
    assert world.nodes[2].channels.home == 3
    assert world.run_until_true(lambda: world.nodes[1].channels.home == 3, 70_000)


def test_node_that_loses_its_cluster_as_its_turn_begins_still_joins():
    world, _, _ = running("waits", 3, 1)
    assert world.run_until_true(world.leader, 5000)
    node = next(node for node in world.alive() if node.id != world.leader())
    assert world.run_until_true(node.apps.station._has_turn, 20_000)
    for other in {*world.nodes} - {node.id}:
        world.crash(other)
    assert world.run_until_true(lambda: connected(world), 30_000)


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
def test_no_server_answers_and_what_cannot_work_says_why(tmp_path, status, refusal):
    with Simulation(write(tmp_path, {"app.py": USES}), nodes=1) as sim:
        if status.startswith("201"):
            sim.router_off()
        sim.run(7)
    first, accepted, *connections, ap, scan, last = sim.nodes[0].output
    assert (first, last) == (status + " home", "[] 0") and accepted.endswith("EAGAIN")
    assert connections == 3 * [refusal]
    assert "the cluster's channel, 1" in ap and "cut this node off" in scan
