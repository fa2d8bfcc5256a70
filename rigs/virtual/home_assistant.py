"""An integration test of virtual boards against a real Home Assistant."""

import json
import shutil
import socket
import subprocess
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Callable
from typing import Any

from raftnow.tools.build import DATA
from rigs.virtual.cluster import VirtualCluster
from rigs.virtual.image import VirtualBoardError
from rigs.virtual.mqtt import NODES, Mosquitto, cut_power, until

PORT = 18123
URL = "http://127.0.0.1:%d/" % PORT
USER = "raftnow"  # also the password
CLUSTER = "kitchen"
SWITCH = "switch.kitchen_lamp"
START_S = 300  # it installs packages on its first start
_CONFIG = """
http:
  server_host: 127.0.0.1
  server_port: %d
config:
frontend:
"""


class HomeAssistant:
    """A Home Assistant process with a fresh configuration, connected to `broker`.

    `hass` is its executable. The constructor raises VirtualBoardError if it cannot be started.
    """

    def __init__(self, hass: str, broker: Mosquitto):
        program = shutil.which(hass)
        if not program:
            what = (
                "cannot find the program %s: run 'pip install homeassistant' in its own environment"
            )
            raise VirtualBoardError(what % hass)
        if not socket.socket().connect_ex(("127.0.0.1", PORT)):
            raise VirtualBoardError("port %d is in use: stop the other Home Assistant" % PORT)
        folder = DATA / "assistant" / "config"
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        (folder / "configuration.yaml").write_text(_CONFIG % PORT)
        self._token = None
        with open(folder / "console.log", "w") as log:
            self._process = subprocess.Popen([program, "-c", folder], stdout=log, stderr=log)
        try:
            until(self._is_up, START_S)
            self._begin(broker)
        except BaseException:
            self.close()
            raise

    def close(self):
        self._process.terminate()
        self._process.wait()

    def ask(self, path: str, form: dict | None = None, **values) -> Any:
        """Call the REST API, and return the JSON response. `values` or `form` makes it a POST."""
        data, head = None, {}
        if form:
            data = urllib.parse.urlencode(form).encode()
        elif values:
            data, head = json.dumps(values).encode(), {"Content-Type": "application/json"}
        if self._token:
            head["Authorization"] = "Bearer " + self._token
        request = urllib.request.Request(URL + path, data, head)
        with urllib.request.urlopen(request, timeout=START_S) as answer:
            return json.load(answer)

    def _is_up(self):
        if self._process.poll() is not None:
            raise VirtualBoardError("Home Assistant has exited: see %s" % (DATA / "assistant"))
        try:
            return bool(self.ask("api/onboarding"))
        except (OSError, ValueError):
            return False

    def _begin(self, broker):
        """Complete the onboarding, and set up the MQTT integration."""
        person = {"name": USER, "username": USER, "password": USER, "language": "en"}
        code = self.ask("api/onboarding/users", None, client_id=URL, **person)["auth_code"]
        form = {"grant_type": "authorization_code", "code": code, "client_id": URL}
        self._token = self.ask("auth/token", form)["access_token"]
        for step in ("core_config", "analytics"):
            self.ask("api/onboarding/" + step, client_id=URL)
        self.ask("api/onboarding/integration", client_id=URL, redirect_uri=URL)
        flow = self.ask("api/config/config_entries/flow", handler="mqtt")
        where = {"broker": "127.0.0.1", "port": broker.port}
        done = self.ask("api/config/config_entries/flow/" + flow["flow_id"], **where)
        if done["type"] != "create_entry":
            raise VirtualBoardError("Home Assistant does not accept the broker: %s" % done)

    def state(self, entity: str) -> str | None:
        """Return the state of an entity, or None if it is unknown."""
        try:
            return self.ask("api/states/" + entity)["state"]
        except urllib.error.HTTPError:
            return None


def run(hass: str, seconds: float, on_progress: Callable[[str], None] = print) -> dict:
    """Toggle a switch in Home Assistant while each node in turn loses power.

    Args:
        hass: The Home Assistant executable.
        seconds: How long to leave everything running afterwards.
        on_progress: Called with a message at each step.

    Returns:
        A JSON-serializable report with the discovered entities and the latency of each toggle.

    Raises:
        VirtualBoardError: The broker, the cluster or Home Assistant could not be started.
        TimeoutError: The switch did not follow.
    """
    broker = Mosquitto(DATA / "assistant" / "broker")
    took = []
    assistant = None
    try:
        gateway = broker.settings(lamp={"component": "switch"})
        with VirtualCluster(CLUSTER, NODES, gateway=gateway) as demo:
            on_progress("starting Home Assistant; the first start takes several minutes")
            assistant = HomeAssistant(hass, broker)
            until(lambda: assistant.state(SWITCH) == "off")
            for press in range(2 * NODES):
                state = ("on", "off")[press % 2]
                if press % 2:
                    cut_power(demo, 1 + press // 2)
                began = time.monotonic()
                assistant.ask("api/services/switch/turn_" + state, entity_id=SWITCH)
                until(lambda state=state: assistant.state(SWITCH) == state)
                took.append(time.monotonic() - began)
                on_progress("%s after %.2f s" % (state, took[-1]))
                time.sleep(3)
            entities = [one["entity_id"] for one in assistant.ask("api/states")]
            on_progress("%s, user and password: %s" % (URL, USER))
            time.sleep(seconds)
    finally:
        if assistant:
            assistant.close()
        broker.kill()
    return {
        "ok": SWITCH in entities,
        "entities": sorted(one for one in entities if ".%s_" % CLUSTER in one),
        "took_s": [round(one, 2) for one in took],
    }
