"""Simulated nodes use a real MQTT broker."""

import json
import select
import socket
from contextlib import closing
from functools import partial

import pytest

from raftnow.client.connection.link import Link
from raftnow.client.connection.tasks import complete
from raftnow.client.running_demo import DemoError
from raftnow.client.text.store_text import is_same
from raftnow.firmware.store.kvstore import set_command
from raftnow.tools.demo.demo import Demo
from raftnow.tools.demo.home_assistant import HostStream, gateway_settings_at
from tests.rigs.virtual.mqtt import MqttUser
from tests.support.demo_cluster import DemoCluster
from tests.support.harness.waiting import REAL_WAIT_S, wait_until


def test_broker_connection_needs_no_select_poll(monkeypatch):
    """Windows has no `select.poll`."""
    monkeypatch.delattr(select, "poll")
    with socket.create_server(("127.0.0.1", 0)) as server:
        stream = HostStream(*server.getsockname())
        with server.accept()[0] as broker:
            wait_until(stream.is_open)
            assert stream.read() == b""
            assert stream.write(b"ping") == 4

            # The broker echoes the first byte of "ping".
            broker.send(broker.recv(1))
            wait_until(lambda: stream.read() == b"p")
        stream.close()


def test_stream_from_before_a_power_cut_is_closed_at_the_next_connection():
    with DemoCluster(1) as demo, socket.create_server(("127.0.0.1", 0)) as server:
        router = demo.nodes[1].new_router()
        earlier = router.network.connect(router, *server.getsockname(), is_udp=False)
        demo.world.reset(1)
        demo.nodes[1].new_router().connect(*server.getsockname())

        with pytest.raises(OSError, match="Bad file descriptor"):
            earlier.read()


@pytest.mark.slow
@pytest.mark.needs("broker")
def test_float_and_switch_flow_both_ways_without_configuration(broker, tmp_path):
    with (
        Demo(3, file=tmp_path / "cluster.toml", gateway=broker.settings()) as demo,
        Link.to(demo.cluster) as link,
        closing(MqttUser(broker, "demo")) as person,
    ):
        demo.set_aside(True)  # With a broker, the nodes keep running behind a lesson.

        def try_to_set(key: str, value: float) -> bool:
            # Keep the person's connection to the broker alive.
            person.process()
            return (
                complete(link.propose(None, set_command(key, value), REAL_WAIT_S)).state
                == "committed"
            )

        def is_stored(key: str, value: float) -> bool:
            store = complete(link.read(complete(link.wait_leader(REAL_WAIT_S)), REAL_WAIT_S)).values
            return store is not None and is_same(store.get(key), value)

        # Values that are written to the store appear on MQTT.
        person.until(lambda: try_to_set("goal", 21.5) and try_to_set("pump", True))
        person.until(lambda: person.last("store/goal") == "21.5")
        person.until(lambda: person.last("store/pump") == "ON")

        # Each key is announced to Home Assistant as an entity that suits its type.
        number = "homeassistant/number/raftnow_demo/store_goal/config"
        switch = "homeassistant/switch/raftnow_demo/store_pump/config"
        person.until(lambda: person.last(number) and person.last(switch))
        # The entity of a float allows fractions.
        assert json.loads(person.payloads[number][-1])["step"] < 1

        # In the other direction, writes over MQTT reach the store with the right type.
        for key, text, value in (
            ("goal", "19", 19.0),
            ("goal", "21.5", 21.5),
            ("pump", "OFF", False),
        ):
            person.request_write(key, text)
            person.until(partial(is_stored, key, value))


def test_the_address_of_a_broker_is_parsed():
    gateway = gateway_settings_at("me:secret@127.0.0.1:1884")

    assert gateway["user"] == "me"
    assert gateway["password"] == "secret"
    assert gateway["broker"] == "127.0.0.1"
    assert gateway["port"] == 1884
    assert gateway["entities"] == {"*": {}}  # The demo shows all keys.
    assert "user" not in gateway_settings_at("127.0.0.1")
    assert gateway_settings_at("127.0.0.1")["port"] == 1883
    for wrong in ("", "127.0.0.1:x", "mqtt://ha:pw@127.0.0.1"):
        with pytest.raises(DemoError, match="cannot find the broker"):
            gateway_settings_at(wrong)


def test_unknown_name_of_a_broker_is_reported(no_name_server):
    with pytest.raises(DemoError, match="cannot find the broker"):
        gateway_settings_at("nowhere.invalid")


@pytest.mark.parametrize("password", ["ab#cd", "a/b?c", "a@b:c", "[ab", "50%23"])
def test_password_of_a_broker_may_have_any_character_and_is_never_shown(password):
    assert gateway_settings_at(f"me:{password}@127.0.0.1")["password"] == password

    for wrong in (f"me:{password}@127.0.0.1:x", f"me:{password}"):
        with pytest.raises(DemoError, match="cannot find the broker") as raised:
            gateway_settings_at(wrong)
        assert password not in str(raised.value)
