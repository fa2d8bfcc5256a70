"""The demo in a browser: nodes, collector and viewer in one thread, without sockets.

host_ui/web_ui/worker.js loads AES first (browser_aes.py), and then calls `BrowserDemo.step` again
and again.
"""

import json
import time
from collections import deque

from raftnow.host_ui.client.cluster_config import ClusterConfig
from raftnow.host_ui.client.link import Link
from raftnow.host_ui.model.lessons import LESSONS
from raftnow.host_ui.model.timeline import History, Live
from raftnow.host_ui.web_ui.presenter import Presenter
from raftnow.tools.build import ROOT
from raftnow.tools.demo.app_output import AppOutput
from raftnow.tools.demo.apps import STEP_MS
from raftnow.tools.demo.collector import SimulatedCollector
from raftnow.tools.demo.world import LiveWorld

NODES = 5
SEED = 7  # with a fixed seed, the whole class sees the same first leader
REFRESH_S = 0.04
EXAMPLES = ("lamp", "rainbow", "blink", "buzzer", "thermostat")


class End:
    """One of the two `ends` of a cable. It works like a UDP socket."""

    def __init__(self, ends: list["End"]):
        self._ends = ends
        self._came: deque[bytes] = deque()
        ends.append(self)

    def recvfrom(self, size: int) -> tuple[bytes, str]:
        if not self._came:
            raise BlockingIOError
        return self._came.popleft(), ""

    def sendto(self, datagram: bytes, address: str) -> None:
        self.send(datagram)

    def send(self, datagram: bytes) -> None:
        for end in self._ends:
            if end is not self:
                end._came.append(bytes(datagram))


class BrowserDemo:
    """Simulated nodes, and the data for the web UI that shows them."""

    def __init__(self) -> None:
        self._printed: list[str] = []
        self.cluster = ClusterConfig.create("demo", range(1, NODES + 1), faults=True)
        self._output = AppOutput(self.cluster.nodes, self._printed.append)
        self.world = LiveWorld(self.cluster, SEED, self._output.add)
        cable: list[End] = []
        self._collector = SimulatedCollector(self.cluster, self.world, End(cable))
        network_name, secret = self.cluster.network_name, self.cluster.secret
        self._link = Link("here", 0, network_name, secret, udp=End(cable))
        self._live = Live(network_name, self._link.now_ms())
        self._presenter = Presenter(self._link, self._live, perform)
        self._refresh_s = 0.0

    def about(self) -> str:
        """What the web UI needs at its start, as JSON."""
        folder = ROOT / "examples"
        examples = {name: (folder / (name + ".py")).read_text("utf-8") for name in EXAMPLES}
        return json.dumps({"name": "", "lessons": LESSONS, "examples": examples})

    def step(self) -> str:
        """Let time pass; returns the state of the nodes as JSON, or "" if it is too early for
        that."""
        now_s = time.monotonic()
        self.world.advance(now_s)
        self._collector.advance(now_s)
        self._output.step(now_s)
        self._live.follow(self._link, self._link.now_ms())
        self._link.client.finished()  # empties the list; the web UI looks at its commands itself
        if now_s < self._refresh_s:
            return ""
        self._refresh_s = now_s + REFRESH_S
        printed = self._printed[:]
        self._printed.clear()
        return json.dumps(self._presenter.view_state() | {"printed": printed})

    def execute(self, command: str) -> None:
        """Carry out a command of the web UI, as JSON."""
        name, *how = json.loads(command)
        if name == "run":
            self.world.own_app = {}
            self.world.run(2 * STEP_MS)  # so that the same app starts again
            self.world.own_app = {"app": how[0].encode()}
        else:
            self._presenter.execute((name, *how))


def perform(name: str) -> History:
    """Play a lesson."""
    from raftnow.tools.sim.scenario import (
        perform,  # later, as the import would delay the first view state
    )

    return perform(name)
