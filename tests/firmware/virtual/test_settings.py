"""`raftnow config push` on virtual boards with a collector. No test uses a serial port."""

import json
from contextlib import closing

import pytest

from raftnow.client.connection.link import Link
from raftnow.client.connection.tasks import complete
from raftnow.raft.wire.message import LINEARIZABLE
from raftnow.tools.admin import status
from tests.rigs.virtual.cluster import VirtualCluster
from tests.rigs.virtual.mqtt import MqttUser, until
from tests.support.cli import output_of
from tests.support.harness.waiting import WAIT_S, wait_until

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards")]

# Reports its node's name. It also reports any modules that stay loaded after a settings change.
APP = """
import asyncio, sys
async def main(cluster):
    while True:
        await asyncio.sleep(1)
        loaded = [name for name in sys.modules if "rollout" in name or "settings_files" in name]
        await cluster.set("node/%d" % cluster.node.id, " ".join([cluster.node.name] + loaded))
"""


def push(running, old, new, code=0):
    """Replace text in the cluster file, and push it. Require exit `code`; return the output."""
    file = running.cluster.path
    assert old in file.read_text()
    file.write_text(file.read_text().replace(old, new, 1))
    return output_of("config", "push", "--yes", on=running, code=code)


@pytest.mark.needs("broker")
@pytest.mark.nightly
def test_new_wifi_password_and_unit_take_effect(broker):
    gateway = broker.settings(t={"component": "sensor", "unit_of_measurement": "°C"})
    router = {"ssid": gateway["wifi"], "key": "a new password 🔑", "channel": 1}
    with VirtualCluster("test-settings-gateway", nodes=3, gateway=gateway, wifi=router) as running:

        def await_unit(unit):
            user = MqttUser(broker, running.cluster.name)

            def units():
                """Return the unit in the latest discovery message of each entity."""
                configs = [
                    payloads[-1]
                    for topic, payloads in user.payloads.items()
                    if topic.endswith("/config")
                ]
                return [json.loads(config).get("unit_of_meas") for config in configs if config]

            with closing(user):
                user.until(lambda: unit in units())

        # The router has a new password, so the gateway cannot connect until that password is
        # pushed.
        until(lambda: "rejects the password" in str(status.collect(running.cluster)["problems"]))

        output = push(running, gateway["wifi_password"], router["key"])
        assert "is the gateway to 127.0.0.1" in output

        # A second push changes the unit, and the gateway announces the new unit.
        await_unit("°C")
        assert 't.unit_of_measurement: "°C" -> "°F"  (all nodes)' in push(running, "°C", "°F")
        await_unit("°F")


@pytest.mark.nightly
def test_pushed_name_takes_effect_and_a_push_with_an_invalid_led_pin_is_rolled_back():
    with (
        VirtualCluster("test-settings", nodes=2, app=APP) as running,
        Link.to(running.cluster) as link,
    ):

        def names():
            return complete(
                link.read(complete(link.wait_leader(WAIT_S)), WAIT_S, LINEARIZABLE)
            ).values

        push(running, 'name = ""', 'name = "shed"')
        named = {"node/1": "shed", "node/2": "node2"}
        wait_until(lambda: names() == named)
        # This push has a valid name but an invalid pin. The rollback must undo the name too.
        assert "failed on barn" in push(running, 'name = "shed"', 'name = "barn"\nled = 48', code=1)

        # The app reports its name every second, so a wrong name would appear within 2 s.
        complete(link.sleep(2))
        assert names() == named

        # The node's crash log says why the settings failed.
        running.kill(1)
        log = running.boards.read_file(running.board(1), "raftnow-logs/crash.log")
        assert b"the new settings cannot be used: led is 48" in log
