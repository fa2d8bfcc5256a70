"""Long-running tests of the MQTT gateway, with virtual boards, mosquitto and a simulated user.

`run_power_cuts` repeatedly kills the active gateway, and `run_outages` disrupts the router and the
broker. Both check that no write is lost.
"""

import shutil
import socket
import statistics
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from random import Random
from threading import Timer

from raftnow.firmware.board.stream import Stream
from raftnow.firmware.node.admin import GATEWAY_STATUS
from raftnow.firmware.services.gateway.mqtt import STATE_OPTIONS, MqttClient
from raftnow.firmware.store.results import RESULT_TEXTS
from raftnow.host_ui.client.link import Link
from raftnow.host_ui.client.store_text import commands_of, parsed_command
from raftnow.raft.message import APPEND, COMMITTED, STALE
from raftnow.tools.build import DATA
from raftnow.tools.demo.gateway import gateway_settings
from rigs.virtual.cluster import VirtualCluster, free_port
from rigs.virtual.image import VirtualBoardError

NODES = 5
KEY = "pressed"
PRESS_S = 0.1
OFF_S = 4  # how long a killed node stays off
REST_S = 8  # pause between faults
WAIT_S = 60
# {router outage: ESP-IDF reason code for rejecting stations; 0 if it is off, None if it is fine}
OUTAGES = {
    "restarts": 0,
    "is full": 5,
    "has another password": 15,
    "refuses": 203,
    "stays, and the broker restarts": None,
}
OUTAGE_S = (2, 20, 60, 240)
CALM_S = 0.5  # the interval between presses in run_outages
# How many presses before "offline" the broker may have dropped: 7.5 s to detect that the gateway is
# gone, plus 10 s.
FORGOTTEN = 36
BACK_S = 120  # time limit for reconnecting after an outage
_CONFIG = """
listener %d 127.0.0.1
allow_anonymous true
"""


class Mosquitto:
    """A mosquitto process that can be killed. It has no persistence."""

    def __init__(self, folder: Path):
        # Debian installs it in /usr/sbin, which is only on root's PATH.
        program = shutil.which("mosquitto") or shutil.which("mosquitto", path="/usr/sbin")
        if program is None:
            raise VirtualBoardError("mosquitto is missing: run 'apt install mosquitto'")
        self.port = free_port()
        folder.mkdir(parents=True, exist_ok=True)
        config = folder / "mosquitto.conf"
        config.write_text(_CONFIG % self.port)
        self._command = [program, "-c", config]
        self.start()

    def start(self):
        self._process = subprocess.Popen(self._command, stderr=subprocess.DEVNULL)
        until(self._is_listening)

    def _is_listening(self) -> bool:
        with socket.socket() as probe:
            return not probe.connect_ex(("127.0.0.1", self.port))

    def kill(self):
        self._process.kill()
        self._process.wait()

    def settings(self, **entities) -> dict:
        """Return the [gateway] settings for a cluster that uses this broker."""
        return gateway_settings("127.0.0.1", self.port) | {"entities": entities}


class MqttUser(MqttClient):
    """Another client of the broker, in the role of Home Assistant.

    Attributes:
        told: {topic: all payloads received}. Topics lack the prefix "raftnow/CLUSTER/".
    """

    def __init__(self, broker: Mosquitto, cluster_name: str, told: dict | None = None):
        stream = Stream("127.0.0.1", broker.port)
        until(stream.is_open)
        will = "somebody", "has gone"
        super().__init__(stream, "somebody", ("", ""), will, 1, self._now_ms())
        self._base = "raftnow/%s/" % cluster_name
        self._number = 0
        self.told = {} if told is None else told
        self.until(self.has_space)
        self.subscribe({self._base + "#": STATE_OPTIONS, "homeassistant/#": STATE_OPTIONS})

    @staticmethod
    def _now_ms():
        return int(time.monotonic() * 1000)

    def last(self, topic: str) -> str | None:
        return self.told.get(topic, [None])[-1]

    def want(self, key: str, text: str):
        """Publish a write to `key` with QoS 1 (at least once), as Home Assistant does."""
        self._number += 1
        topic = (self._base + "store/%s/set" % key).encode()
        body = len(topic).to_bytes(2, "big") + topic + self._number.to_bytes(2, "big")
        self._enqueue(0x32, body + b"\0" + text.encode())

    def process(self, seconds=0.0):
        """Receive messages from the broker for `seconds`."""
        end = time.monotonic() + seconds
        while True:
            received = self.poll(self._now_ms())
            if received is not None:
                topic, data, _ = received
                self.told.setdefault(topic.removeprefix(self._base), []).append(data.decode())
            elif time.monotonic() >= end:
                return
            else:
                time.sleep(0.002)

    def until(self, is_done, seconds=WAIT_S) -> float:
        """Receive until `is_done()`, and return the seconds that took, or raise TimeoutError."""
        return until(is_done, seconds, self.process)


def cut_power(demo: VirtualCluster, node: int) -> None:
    """Switch `node` off for OFF_S seconds."""
    demo.kill(node)
    Timer(OFF_S, demo.start, [node]).start()


def until(is_done, seconds=WAIT_S, meanwhile=lambda: time.sleep(0.01)) -> float:
    """Poll until `is_done()`, and return the seconds that took, or raise TimeoutError."""
    began = time.monotonic()
    while not is_done():
        if time.monotonic() - began > seconds:
            raise TimeoutError("the condition was not met within %d s" % seconds)
        meanwhile()
    return time.monotonic() - began


class _Log:
    """The cluster's log, reconstructed from the Append frames that the collector overhears."""

    def __init__(self):
        self._entries = {}  # index: (term, commands)
        self.term = 0

    def observe(self, received):
        message = received.message
        if message is None or message.type != APPEND:
            return
        self.term = max(self.term, message.term)
        for index, (term, kind, data) in enumerate(message.entries, message.prev_index + 1):
            if term >= self._entries.get(index, (0, None))[0]:
                self._entries[index] = term, list(commands_of(kind, data))

    def values(self, key):
        """Return all values written to `key`, in log order."""
        commands = [
            parsed_command(one)
            for index in sorted(self._entries)
            for one in self._entries[index][1]
        ]
        intact = [command for command in commands if command is not None]
        assert intact == commands, "a command in the log is damaged"
        return [values[0] for what, where, values in intact if (what, where) == ("set", str(key))]


def _active_gateway(link: Link, leader: int) -> int:
    """Return the id of the active gateway, according to `leader`."""
    status = link.read(leader, WAIT_S, STALE, GATEWAY_STATUS).values_as(tuple)
    assert status is not None
    return status[0]


def run_power_cuts(deaths: int, on_progress: Callable[[str], None] = print) -> dict:
    """Write ten times a second through MQTT, while the active gateway repeatedly loses power.

    Args:
        deaths: The number of power cuts. Every fourth one also hits the leader.
        on_progress: Called with a message after each failover.

    Returns:
        A JSON-serializable report. `ok` is true if no write was lost or reordered, the cluster
        never appeared offline, and losing only the gateway caused no election.

    Raises:
        VirtualBoardError: The broker or the cluster could not be started.
        TimeoutError: The cluster did not recover.
    """
    broker = Mosquitto(DATA / "home")
    log = _Log()
    took = {"alone": [], "with the leader": []}
    pressed = elections = 0
    try:
        with (
            VirtualCluster("home", NODES, gateway=broker.settings()) as demo,
            Link.to(demo.cluster, log.observe) as link,
        ):
            user = MqttUser(broker, "home")
            user.until(lambda: user.last("online") == "online")

            def advance(seconds):
                nonlocal pressed
                end = time.monotonic() + seconds
                while time.monotonic() < end:
                    pressed += 1
                    user.want(KEY, str(pressed))
                    user.process(PRESS_S)
                    link.run(lambda: False, 0)

            link.wait_leader(WAIT_S)
            advance(REST_S)
            for death in range(1, deaths + 1):
                leader = link.wait_leader(WAIT_S)
                active = _active_gateway(link, leader)
                how = "alone" if death % 4 else "with the leader"
                term, online_count = log.term, len(user.told["online"])
                began = time.monotonic()
                for node in {active} if death % 4 else {active, leader}:
                    cut_power(demo, node)
                while len(user.told["online"]) == online_count:
                    advance(PRESS_S)
                took[how].append(time.monotonic() - began)
                on_progress(
                    "node %d dies %s: another gateway is active after %.1f s"
                    % (active, how, took[how][-1])
                )
                advance(REST_S)
                elections += log.term - term if death % 4 else 0
            user.until(lambda: user.last("store/" + KEY) == str(pressed))
            link.run(lambda: log.values(KEY)[-1:] == [pressed], WAIT_S)
    finally:
        broker.kill()
    return _verdict(log.values(KEY), pressed, took, elections, user.told["online"])


class _Presser:
    """A user who keeps pressing a switch, and tracks each result. Calls `meanwhile()` per press."""

    def __init__(self, broker, meanwhile):
        self.pressed = 0
        self._broker = broker
        self._meanwhile = meanwhile
        self._told = {"online": [], "result": []}
        self._forgotten = set()
        self.connect()

    def connect(self):
        """Connect to the broker, wait for an active gateway, and return the seconds that took."""
        self._user = MqttUser(self._broker, "home", self._told)
        return self.wait_online(self._user.process)

    def press(self):
        online = self._told["online"]
        was_offline = online[-1] == "offline"
        self.pressed += 1
        self._user.want(KEY, str(self.pressed))
        self._user.process(CALM_S)
        self._meanwhile()
        if was_offline or online[-1] == "offline":
            self._forgotten.update(range(self.pressed - FORGOTTEN, self.pressed + 1))

    def advance(self, seconds):
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            self.press()

    def wait_online(self, meanwhile):
        """Wait until a gateway has connected again, and return the seconds that took."""
        online = self._told["online"]
        online_count = online.count("online")
        return until(lambda: online.count("online") > online_count, BACK_S, meanwhile)

    def wait_committed(self):
        """Wait until the last press is committed."""
        self._user.until(lambda: self._is_committed(self.pressed))

    def _is_committed(self, number):
        """Return whether a gateway has reported press `number` as committed."""
        result = "%s to %d: %s" % (KEY, number, RESULT_TEXTS[COMMITTED])
        return result in self._told["result"]

    def verdict(self):
        """Count missing presses. The broker may drop only those sent around an "offline" status."""
        missing = {one for one in range(1, self.pressed + 1) if not self._is_committed(one)}
        return {
            "changes": self.pressed,
            "lost": len(missing - self._forgotten),
            "forgotten": len(missing & self._forgotten),
        }


def run_outages(minutes: float, seed: int = 1, on_progress: Callable[[str], None] = print) -> dict:
    """Write through MQTT, while the router and the broker suffer random outages.

    The router restarts on other channels or rejects stations, and the broker restarts.

    Args:
        minutes: The duration.
        seed: The random seed of the outages and the radio medium.
        on_progress: Called with a message at the start and end of each outage.

    Returns:
        A JSON-serializable report. `ok` is true if there was no election, and no write that the
        broker still held was lost.

    Raises:
        VirtualBoardError: The broker or the cluster could not be started.
        TimeoutError: No gateway became active after an outage.
    """
    broker = Mosquitto(DATA / "home")
    log = _Log()
    rng = Random(seed)
    servers, took = [], []
    try:
        with (
            VirtualCluster("home", NODES, seed=seed, gateway=broker.settings()) as demo,
            Link.to(demo.cluster, log.observe) as link,
        ):
            presser = _Presser(broker, lambda: link.run(lambda: False, 0))
            presser.advance(REST_S)
            first, end = log.term, time.monotonic() + 60 * minutes
            while time.monotonic() < end:
                what, seconds = rng.choice(list(OUTAGES)), rng.choice(OUTAGE_S)
                channel, refusal = rng.choice((1, 6, 11)), OUTAGES[what]
                on_progress("the router %s, for %d s" % (what, seconds))
                if refusal is None:
                    presser.wait_committed()  # the broker has no persistence
                    broker.kill()
                    link.run(lambda: False, seconds)
                    broker.start()
                    took.append(presser.connect())
                else:
                    demo.boards.move_router(refusal and channel, refusal)
                    presser.advance(seconds)
                    demo.boards.move_router(channel)
                    took.append(presser.wait_online(presser.press))
                servers.append(_active_gateway(link, link.wait_leader(WAIT_S)))
                told = "node %d is the active gateway %.1f s later, in term %d"
                on_progress(told % (servers[-1], took[-1], log.term))
                presser.advance(REST_S)
            presser.wait_committed()
    finally:
        broker.kill()
    verdict = presser.verdict()
    return {
        "ok": log.term == first and not verdict["lost"],
        "seed": seed,
        "outages": len(took),
        "elections_caused": log.term - first,
        "median_s": round(statistics.median(took), 1),
        "most_s": round(max(took), 1),
        "connection": {str(one): servers.count(one) for one in sorted(set(servers))},
    } | verdict


def _verdict(made, pressed, took, elections, online):
    firsts = list(dict.fromkeys(made))
    all_took = took["alone"] + took["with the leader"]
    lost = pressed - len(firsts)
    is_in_order = firsts == sorted(firsts)
    return {
        "ok": not lost and is_in_order and not elections and "offline" not in online,
        "changes": pressed,
        "lost": lost,
        "in_order": is_in_order,
        "made_twice": len(made) - len(firsts),
        "elections_caused": elections,
        "offline": online.count("offline"),
        "median_s": round(statistics.median(all_took), 1),
        "most_s": round(max(all_took), 1),
        "took_s": {how: [round(one, 1) for one in each] for how, each in took.items()},
    }
