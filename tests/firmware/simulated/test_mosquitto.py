"""Simulated clusters with a real Mosquitto."""

import json
import re
import time
from collections.abc import Callable
from contextlib import ExitStack, closing

import pytest

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.config.home_assistant import expand
from raftnow.client.paths import ROOT
from raftnow.client.status import home_assistant
from raftnow.firmware.home_assistant.commands import REUSED_ID_MAX
from raftnow.firmware.home_assistant.gateway_appointer import ACTIVE, Appointer, read_status
from raftnow.firmware.store.kvstore import set_command
from raftnow.tools.demo.home_assistant import HostNetwork
from raftnow.tools.sim.timing.model import Timing
from raftnow.tools.sim.world import World
from tests.rigs.network.mqtt_trial import ENTITIES, FAULTS, MqttTrial
from tests.rigs.network.shared_channel import SharedChannel
from tests.rigs.portable.memory_broker import MemoryBroker
from tests.rigs.virtual.mqtt import Mosquitto, MqttUser
from tests.support.harness.waiting import REAL_WAIT_S, wait_until
from tests.support.portable.gateway_testbed import dns_answer

pytestmark = [pytest.mark.slow, pytest.mark.real_time, pytest.mark.needs("broker")]

STEP_MS = 10
GUIDE = ROOT / "docs" / "how-to" / "home-assistant.md"


class NamingNetwork(HostNetwork):
    """The host's network, with a name server that gives every name the `address`."""

    address = "127.0.0.1"

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._servers = MemoryBroker(self.clock)
        self._servers.serve_udp = lambda to, query: [(0, dns_answer(query, self.address))]

    def connect(self, router, host, port, is_udp):
        network = self._servers if is_udp else super()
        return network.connect(router, host, port, is_udp)


class Building:
    """Clusters of three nodes on one channel, which use the same `broker`.

    Attributes:
        worlds: {name: the cluster}.
        users: {name: Home Assistant's view of that cluster}.
    """

    def __init__(self, stack: ExitStack, broker: Mosquitto) -> None:
        self._stack = stack
        self._broker = broker
        self.worlds: dict[str, World] = {}
        self.users: dict[str, MqttUser] = {}

    def start(self, *names: str, timing: Timing | None = None, **gateway: object) -> None:
        """Start a cluster for each name. `gateway` has further settings of their gateways."""
        self._gateway = self._broker.settings() | {"ntp_server": ""} | gateway
        for seed, name in enumerate(names, 1):
            settings = {"cluster": name, "secret": f"{seed:064x}", "gateway": self._gateway}
            world = World(seed, 3, settings=settings, timing=timing)
            world.network = self._stack.enter_context(closing(NamingNetwork(world)))
            self.worlds[name] = world
            self.users[name] = self._stack.enter_context(closing(MqttUser(self._broker, name)))
        self._channel = SharedChannel(list(self.worlds.values()))

    def step(self) -> None:
        """Run for STEP_MS. The pause keeps the nodes' timeouts from outrunning the broker."""
        self._channel.run(STEP_MS)
        time.sleep(STEP_MS / 4000)
        for user in self.users.values():
            user.process()

    def until(self, condition: Callable[[], object]) -> None:
        wait_until(condition, REAL_WAIT_S, self.step)

    def _report(self, name: str) -> tuple | None:
        world = self.worlds[name]
        leader = world.leader()
        return leader and read_status(world.nodes[leader].running.replica.find(Appointer).status())

    def gateway_id(self, name: str) -> int | None:
        """Return the id of the cluster's active gateway, if it has one."""
        report = self._report(name)
        return report[0] if report and report[2] == ACTIVE else None

    def problem(self, name: str) -> str:
        """Return the problem that `raftnow status` reports for the cluster's gateway."""
        cluster = ClusterConfig(name, bytes(32), [1], gateway=self._gateway)
        details = home_assistant.describe(cluster, self._report(name))
        return (details and details["message"]) or ""

    def write(self, name: str, key: str, text: str) -> None:
        """Send a command to a cluster, and run until the new value is published."""
        user = self.users[name]
        user.request_write(key, text)
        self.until(lambda: user.last("store/" + key) == text)

    def await_gateways(self) -> None:
        self.until(lambda: all(map(self.gateway_id, self.worlds)))
        self.until(lambda: all(user.last("online") == "online" for user in self.users.values()))


@pytest.fixture
def building(broker):
    with ExitStack() as stack:
        yield Building(stack, broker)


@pytest.mark.parametrize(
    "rules",
    [
        "",
        "topic readwrite raftnow/#",
        "topic readwrite homeassistant/#\ntopic read raftnow/#",
        "topic readwrite homeassistant/#\ntopic write raftnow/#",
    ],
    ids=["nothing", "own topics only", "no states", "no commands"],
)
@pytest.mark.repeated(daily_cases=1)
def test_status_names_access_rules_that_deny_what_the_gateway_needs(building, broker, rules):
    # Rules before the first line "user" apply to anonymous clients, such as the test's own.
    for_the_test = "topic readwrite #\n"
    broker.set_access_rules(f"{for_the_test}user raftnow\n{rules}\n")
    building.start("demo", user="raftnow", password="secret")

    building.until(lambda: building.gateway_id("demo") or "access" in building.problem("demo"))
    assert "access rules" in building.problem("demo")

    (rules_of_the_guide,) = re.findall(r"```text\n(user raftnow\n.*?)```", GUIDE.read_text(), re.S)
    broker.set_access_rules(for_the_test + rules_of_the_guide)
    building.await_gateways()
    building.write("demo", "goal", "21")


@pytest.mark.needs("linux")  # A Mac has no address 127.0.0.2.
def test_broker_is_found_by_its_name_also_after_its_address_has_changed(building):
    building.start("demo", broker="homeassistant.local")
    network = building.worlds["demo"].network

    network.address = "127.0.0.2"  # The broker does not listen there.
    building.until(lambda: "homeassistant.local does not answer" in building.problem("demo"))
    network.address = "127.0.0.1"

    building.await_gateways()
    building.write("demo", "goal", "21")


def test_values_of_a_slider_are_merged_and_each_is_acknowledged(building):
    building.start("demo", timing=Timing())
    building.await_gateways()
    user = building.users["demo"]

    for value in range(60):
        user.request_write("goal", str(value))
        for _ in range(50 // STEP_MS):
            building.step()
    building.until(lambda: user.last("result") == "goal to 59: committed")

    # The broker sends only a few commands ahead, so the gateway has acknowledged the earlier ones.
    results = [text.split(": ") for text in user.payloads["result"] if text.startswith("goal")]
    assert [command for command, _ in results] == [f"goal to {value}" for value in range(60)]
    assert {outcome for _, outcome in results} == {"committed", "superseded"}


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.repeated(daily_cases=1)
def test_failing_gateway_doubles_no_press_and_loses_no_waiting_command(building, fault):
    building.start("demo", timing=Timing(), entities=expand(ENTITIES))
    user = building.users["demo"]

    def let_the_broker_work():
        time.sleep(0.001)
        user.process()

    trial = MqttTrial(building.worlds["demo"], user.request_write, let_the_broker_work)

    with closing(trial):
        for _ in range(3):
            trial.play_round(fault)


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.repeated(daily_cases=1)
def test_failing_gateway_applies_each_command_once_when_the_ids_are_high(building, fault):
    building.start("demo", timing=Timing(), entities=expand(ENTITIES))
    user = building.users["demo"]

    def send(key, text):
        user.request_write(key, text)
        return REUSED_ID_MAX + 1

    def let_the_broker_work():
        time.sleep(0.001)
        user.process()

    with closing(MqttTrial(building.worlds["demo"], send, let_the_broker_work)) as trial:
        trial.raise_ids()
        for _ in range(2):
            trial.play_harsh_round(fault)


@pytest.mark.nightly
def test_three_clusters_share_a_channel_and_a_broker(building):
    names = "cellar", "ground", "attic"
    building.start(*names)
    building.await_gateways()
    cellar, ground, attic = building.worlds.values()
    gateways = [building.gateway_id(name) for name in names]

    # The same key is another value and another entity in each cluster.
    for value, name in enumerate(names):
        building.write(name, "goal", str(value))
    stores = [world.checks.store for world in building.worlds.values()]
    assert [store.get("goal") for store in stores] == [0, 1, 2]
    seen = building.users["cellar"]
    topics = [f"homeassistant/number/raftnow_{name}/store_goal/config" for name in names]
    building.until(lambda: all(map(seen.last, topics)))
    assert len({json.loads(seen.last(topic))["uniq_id"] for topic in topics}) == len(names)

    # Copy a value from one cluster to another, as the guide's automation does.
    cellar.propose(1, set_command("flooded", True))
    building.until(lambda: seen.last("store/flooded"))
    building.write("attic", "flooded", seen.last("store/flooded"))
    assert attic.checks.store.get("flooded") is True
    assert ground.checks.store.get("flooded") is None

    # One cluster loses power. The others keep their leaders and their gateways.
    terms = [world.nodes[1].raft.term for world in (ground, attic)]
    for node_id in cellar.nodes:
        cellar.crash(node_id)
    building.until(lambda: seen.last("online") == "offline")
    for name in names[1:]:
        building.write(name, "goal", "9")
        assert "offline" not in building.users[name].payloads["online"]
    assert [building.gateway_id(name) for name in names[1:]] == gateways[1:]
    assert [world.nodes[1].raft.term for world in (ground, attic)] == terms
