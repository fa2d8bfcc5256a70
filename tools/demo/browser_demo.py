"""The in-browser demo: nodes, collector and presenter in one thread, without sockets.

host_ui/web_ui/worker.js first loads AES (browser_aes.py), then calls `BrowserDemo.step` repeatedly.
"""

import json
import socket
import time
from collections import deque
from typing import cast

from raftnow.host_ui.client.config.cluster_config import ClusterConfig
from raftnow.host_ui.client.connection.link import Link
from raftnow.host_ui.model.history.timeline import History, Live
from raftnow.host_ui.model.presentation.examples import ABOUT, EXAMPLES, FIRST
from raftnow.host_ui.model.presentation.lessons import LESSONS
from raftnow.host_ui.web_ui.presenter import Presenter
from raftnow.tools.demo.collector import SimulatedCollector
from raftnow.tools.demo.live import LiveCluster, example_app
from raftnow.tools.sim.board.app_platform import STEP_MS

NODES = 5
# The seed is fixed, so that everyone in a classroom sees the same first leader.
SEED = 7
REFRESH_S = 0.04


class End:
    """One end of an in-memory datagram pipe, with the interface of a UDP socket.

    Args:
        received: The datagrams on their way to this end.
        sent: The datagrams on their way to the other end.
    """

    def __init__(self, received: deque[bytes], sent: deque[bytes]) -> None:
        self._received = received
        self._sent = sent

    def recvfrom(self, size: int) -> tuple[bytes, str]:
        if not self._received:
            raise BlockingIOError
        return self._received.popleft(), ""

    def sendto(self, datagram: bytes, address: str) -> None:
        self.send(datagram)

    def send(self, datagram: bytes) -> None:
        self._sent.append(bytes(datagram))

    def close(self) -> None:
        pass


def pipe() -> tuple[End, End]:
    """Return the two ends of a new datagram pipe."""
    there: deque[bytes] = deque()
    back: deque[bytes] = deque()
    return End(received=back, sent=there), End(received=there, sent=back)


class BrowserDemo:
    """A simulated cluster that produces view states for the page."""

    def __init__(self) -> None:
        self.cluster = ClusterConfig.create("demo", range(1, NODES + 1))
        self._nodes = LiveCluster(self.cluster, SEED, awaits_client=True)
        self.world = self._nodes.world
        collector_end, host_end = pipe()
        self._collector = SimulatedCollector(self.cluster, self._nodes, collector_end)

        network_name = self.cluster.network_name
        udp = cast(socket.socket, host_end)
        # The link uses the pipe as its socket, so its host and port are dummies.
        self._link = Link(
            "here", 0, network_name, self.cluster.secret, config=self.cluster, udp=udp
        )
        self._live = Live(network_name, self._link.now_ms())
        self._presenter = Presenter(self._link, self._live, run_scenario)
        self._next_view_at_s = 0.0

    def about(self) -> str:
        """Return the page's static information (lessons and example apps) as JSON."""
        examples = []
        for name, (title, hint, _) in EXAMPLES.items():
            source = example_app(name).get(name, b"").decode()
            examples.append({"name": name, "title": title, "hint": hint, "source": source})
        return json.dumps(
            {"purpose": ABOUT, "lessons": LESSONS, "examples": examples, "first": FIRST}
        )

    def step(self) -> str:
        """Advance the simulation. Return the view state as JSON, or "" if none is due yet."""
        now_s = time.monotonic()
        self._nodes.advance(now_s)
        self._collector.advance(now_s)
        self._live.follow(self._link, self._link.now_ms())
        # Empty the client's list of finished commands. The presenter tracks its own commands.
        self._link.client.finished()

        if now_s < self._next_view_at_s:
            return ""
        self._next_view_at_s = now_s + REFRESH_S
        return json.dumps(self._presenter.view_state())

    def execute(self, command: str) -> None:
        """Execute a JSON-encoded command from the page."""
        name, *args = json.loads(command)
        if name == "run":
            self._run(*args)
        else:
            self._presenter.execute(name, *args)

    def _run(self, name: str, source: str) -> None:
        """Run `source`, the user's version of the example `name`. Blank source means no app."""
        # Let the old app stop first, so that even an unchanged app restarts.
        self.world.own_app = {}
        self.world.run(2 * STEP_MS)
        # Discard the old app's output. Otherwise, an error of the old app could arrive late, and be
        # shown at a line of the new app.
        self._live.output.clear({node.id: node.console.end for node in self.world.alive()})

        app = {"app": source.encode()} if source.strip() else {}
        self.world.own_app = app
        if name in EXAMPLES:
            self._nodes.run_example(name, app)


def run_scenario(name: str) -> History:
    """Run the scenario of the lesson `name`, and return its history."""
    # The import is here, so that it does not delay the first view state.
    from raftnow.tools.sim.scenario.scenario import run_scenario

    return run_scenario(name)
