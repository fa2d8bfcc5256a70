"""Simulated nodes use a real MQTT broker."""

import pytest

from raftnow.firmware.admin import GATEWAY_STATUS
from raftnow.host_ui.client.link import Link
from raftnow.raft.message import STALE
from raftnow.tools.demo.demo import Demo
from raftnow.tools.demo.gateway import gateway_settings_at
from raftnow.tools.demo.running_demo import DemoError
from rigs.virtual.mqtt import Mosquitto, MqttUser
from tests.waiting import WAIT_S


@pytest.mark.slow
@pytest.mark.needs("broker")
def test_gateway_fails_over_when_the_active_one_loses_power(tmp_path):
    broker = Mosquitto(tmp_path)
    gateway = broker.settings(lamp={"component": "switch"})
    try:
        with (
            Demo(3, file=tmp_path / "cluster.toml", gateway=gateway) as demo,
            Link.to(demo.cluster) as link,
        ):
            person = MqttUser(broker, "demo")
            person.until(lambda: person.last("store/lamp") == "0")
            active = link.read(link.wait_leader(WAIT_S), WAIT_S, STALE, GATEWAY_STATUS).values[0]
            demo.world.kill(active)
            person.want("lamp", "1")
            person.until(lambda: person.last("store/lamp") == "1")
            assert "offline" not in person.told["online"]
    finally:
        broker.kill()


def test_the_address_of_a_broker_is_parsed():
    gateway = gateway_settings_at("me:secret@127.0.0.1:1884")
    assert [gateway[name] for name in ("user", "password", "broker", "port")] == [
        "me",
        "secret",
        "127.0.0.1",
        1884,
    ]
    assert (
        "user" not in gateway_settings_at("127.0.0.1")
        and gateway_settings_at("127.0.0.1")["port"] == 1883
    )
    for wrong in ("", "127.0.0.1:x", "no such name"):
        with pytest.raises(DemoError, match="cannot find the broker"):
            gateway_settings_at(wrong)
