"""MQTT commands while the gateway fails at random moments."""

from random import Random

import pytest

from raftnow.client.config.home_assistant import expand
from raftnow.raft.state.sessions import SESSIONS_MAX, client_name
from raftnow.raft.wire.message import OPEN_SESSION
from raftnow.tools.demo.home_assistant import gateway_settings
from raftnow.tools.sim.timing.model import Timing
from raftnow.tools.sim.world import World
from tests.rigs.network.mqtt_trial import ENTITIES, FAULTS, MqttTrial
from tests.rigs.portable.memory_broker import MemoryBroker

GATEWAY = gateway_settings("10.0.0.5", 1883) | {"ntp_server": "", "entities": expand(ENTITIES)}
MODES = ("counting", "reused ids", "gaps", "lost frames", "eviction", "lost session", "wrap")

pytestmark = pytest.mark.slow


def new_trial(seed, reuses_ids):
    world = World(seed, 3, settings={"cluster": "demo", "gateway": GATEWAY}, timing=Timing())
    broker = MemoryBroker(lambda: world.now_ms)
    broker.reuses_ids = reuses_ids
    world.network = broker

    def send(key, text):
        broker.publish_qos_1(f"raftnow/demo/store/{key}/set", text)
        return None if reuses_ids else broker.last_id

    return world, broker, MqttTrial(world, send)


def evict_sessions(world, random):
    for _ in range(SESSIONS_MAX):
        replica = world.nodes[world.leader()].running.replica
        replica.submit(OPEN_SESSION, client_name(200, 1, random.getrandbits(20)))
        world.run(30)


@pytest.mark.repeated(daily_cases=3)
@pytest.mark.parametrize("seed", range(20))
def test_failing_gateway_doubles_no_press_and_loses_no_waiting_command(seed):
    _, _, trial = new_trial(seed, reuses_ids=seed % 2 == 1)
    trial.await_confirmation()

    for fault in FAULTS * 2:
        trial.play_round(fault)


@pytest.mark.repeated(daily_cases=len(MODES))
@pytest.mark.parametrize("seed", range(3 * len(MODES)))
def test_command_with_a_high_id_is_applied_exactly_once_whatever_fails(seed):
    mode = MODES[seed % len(MODES)]
    random = Random(seed)
    world, broker, trial = new_trial(seed, reuses_ids=mode == "reused ids")
    trial.raise_ids()

    for fault in FAULTS:
        if mode == "gaps":
            broker.last_id += random.randrange(200)
        elif mode == "lost frames":
            world.links.lose(0.15)
            world.links.duplicate(0.05)
        elif mode == "eviction":
            evict_sessions(world, random)
        elif mode == "lost session" and random.random() < 0.6:
            trial.lose_session(broker)
        elif mode == "wrap" and broker.last_id < 60_000:
            broker.last_id = 0xFFFF - random.randrange(30)
        trial.play_harsh_round(fault)
