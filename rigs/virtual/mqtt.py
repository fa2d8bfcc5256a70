"""A home for virtual boards: a router, the broker mosquitto, and somebody who presses switches.

`run_power_cuts` kills whichever node serves, again and again, and looks for changes that were
lost.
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

from raftnow.firmware.admin import GATEWAY_STATUS
from raftnow.firmware.gateway.mqtt import STATE_OPTIONS, MqttClient, Stream
from raftnow.host_ui.client.link import Link
from raftnow.host_ui.client.store_text import commands_of, parsed_command
from raftnow.raft.message import APPEND, COMMITTED, STALE
from raftnow.raft.results import RESULT_TEXTS
from raftnow.tools.build import DATA
from raftnow.tools.demo.gateway import gateway_settings
from rigs.virtual.cluster import VirtualCluster, free_port
from rigs.virtual.image import VirtualBoardError

NODES = 5
KEY = "pressed"
PRESS_S = 0.1
OFF_S = 4  # a node that was killed gets its power back
REST_S = 8  # from one death to the next
WAIT_S = 60
# What a router may do for a while, and ESP-IDF's reason, if it is there and refuses.
OUTAGES = {
    "restarts": 0,
    "is full": 5,
    "has another password": 15,
    "refuses": 203,
    "stays, and the broker restarts": None,
}
OUTAGE_S = (2, 20, 60, 240)
CALM_S = 0.5  # from one press to the next, of hours
# Presses that a broker may have forgotten when it says "offline": 7.5 s until it misses the node,
# and 10 s more.
FORGOTTEN = 36
BACK_S = 120  # a router that is good again is found by then
_CONFIG = """
listener %d 127.0.0.1
allow_anonymous true
"""


class Mosquitto:
    """Mosquitto, as a process that can be killed. It keeps nothing on the disk."""

    def __init__(self, folder: Path):
        # Debian has it where only root looks.
        program = shutil.which("mosquitto") or shutil.which("mosquitto", path="/usr/sbin")
        if program is None:
            raise VirtualBoardError("mosquitto is missing: 'apt install mosquitto' brings it")
        self.port = free_port()
        folder.mkdir(parents=True, exist_ok=True)
        config = folder / "mosquitto.conf"
        config.write_text(_CONFIG % self.port)
        self._command = [program, "-c", config]
        self.start()

    def start(self):
        self._process = subprocess.Popen(self._command, stderr=subprocess.DEVNULL)
        until(lambda: not socket.socket().connect_ex(("127.0.0.1", self.port)))

    def kill(self):
        self._process.kill()
        self._process.wait()

    def settings(self, **entities) -> dict:
        """The `gateway` of a cluster that is to serve it."""
        return gateway_settings("127.0.0.1", self.port) | {"entities": entities}


class MqttUser(MqttClient):
    """Somebody else at the broker, as Home Assistant is; `cluster_name`: the cluster's name.

    `told`: {topic: all that came there}, without "raftnow/CLUSTER/"."""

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
        """Press: at least once, as Home Assistant does."""
        self._number += 1
        topic = (self._base + "store/%s/set" % key).encode()
        body = len(topic).to_bytes(2, "big") + topic + self._number.to_bytes(2, "big")
        self._enqueue(0x32, body + b"\0" + text.encode())

    def process(self, seconds=0.0):
        """Hear what the broker says for so long."""
        end = time.monotonic() + seconds
        while True:
            heard = self.poll(self._now_ms())
            if heard is not None:
                topic, data, _ = heard
                self.told.setdefault(topic.removeprefix(self._base), []).append(data.decode())
            elif time.monotonic() >= end:
                return
            else:
                time.sleep(0.002)

    def until(self, is_done, seconds=WAIT_S) -> float:
        """Seconds until `is_done()`. Raises TimeoutError."""
        return until(is_done, seconds, self.process)


def cut_power(demo: VirtualCluster, node: int) -> None:
    """For OFF_S seconds."""
    demo.kill(node)
    Timer(OFF_S, demo.start, [node]).start()


def until(is_done, seconds=WAIT_S, meanwhile=lambda: time.sleep(0.01)) -> float:
    """Seconds until `is_done()`. Raises TimeoutError."""
    began = time.monotonic()
    while not is_done():
        if time.monotonic() - began > seconds:
            raise TimeoutError("nothing happens for %d s" % seconds)
        meanwhile()
    return time.monotonic() - began


class _Log:
    """The changes that the cluster has agreed on, as a collector hears them."""

    def __init__(self):
        self._entries = {}  # index: (term, commands)
        self.term = 0

    def observe(self, heard):
        message = heard.message
        if message is None or message.type != APPEND:
            return
        self.term = max(self.term, message.term)
        for index, (term, kind, data) in enumerate(message.entries, message.prev_index + 1):
            if term >= self._entries.get(index, (0, None))[0]:
                self._entries[index] = term, list(commands_of(kind, data))

    def values(self, key):
        """All that was set there, in order."""
        commands = [
            parsed_command(one)
            for index in sorted(self._entries)
            for one in self._entries[index][1]
        ]
        intact = [command for command in commands if command is not None]
        assert intact == commands, "a command in the log is damaged"
        return [values[0] for what, where, values in intact if (what, where) == ("set", key)]


def _active_gateway(link: Link, leader: int) -> int:
    """The node that is connected to the broker, according to `leader`."""
    status = link.read(leader, WAIT_S, STALE, GATEWAY_STATUS).values_as(tuple)
    assert status is not None
    return status[0]


def run_power_cuts(deaths: int, on_progress: Callable[[str], None] = print) -> dict:
    """Somebody presses a switch ten times a second, while the active gateway loses its power
    `deaths` times, each fourth time together with the leader. Raises VirtualBoardError,
    TimeoutError."""
    broker = Mosquitto(DATA / "home")
    log = _Log()
    took = {"alone": [], "with the leader": []}
    pressed = elections = 0
    try:
        with (
            VirtualCluster("home", NODES, gateway=broker.settings()) as demo,
            Link.to(demo.cluster, log.observe) as link,
        ):
            person = MqttUser(broker, "home")
            person.until(lambda: person.last("online") == "online")

            def advance(seconds):
                nonlocal pressed
                end = time.monotonic() + seconds
                while time.monotonic() < end:
                    pressed += 1
                    person.want(KEY, str(pressed))
                    person.process(PRESS_S)
                    link.run(lambda: False, 0)

            link.wait_leader(WAIT_S)
            advance(REST_S)
            for death in range(1, deaths + 1):
                leader = link.wait_leader(WAIT_S)
                active = _active_gateway(link, leader)
                how = "alone" if death % 4 else "with the leader"
                term, online_count = log.term, len(person.told["online"])
                began = time.monotonic()
                for node in {active} if death % 4 else {active, leader}:
                    cut_power(demo, node)
                while len(person.told["online"]) == online_count:
                    advance(PRESS_S)
                took[how].append(time.monotonic() - began)
                on_progress(
                    "node %d dies %s: another one serves after %.1f s"
                    % (active, how, took[how][-1])
                )
                advance(REST_S)
                elections += log.term - term if death % 4 else 0
            person.until(lambda: person.last("store/" + KEY) == str(pressed))
            link.run(lambda: log.values(KEY)[-1:] == [pressed], WAIT_S)
    finally:
        broker.kill()
    return _verdict(log.values(KEY), pressed, took, elections, person.told["online"])


class _Presser:
    """Presses a switch for hours, and knows what became of it. `meanwhile()` is called often."""

    def __init__(self, broker, meanwhile):
        self.pressed = 0
        self._broker = broker
        self._meanwhile = meanwhile
        self._told = {"online": [], "result": []}
        self._forgotten = set()
        self.come()

    def come(self):
        """Connect to the broker, and wait until a node serves it. Returns how long that took."""
        self._person = MqttUser(self._broker, "home", self._told)
        return self.wait_online(self._person.process)

    def press(self):
        online = self._told["online"]
        was_offline = online[-1] == "offline"
        self.pressed += 1
        self._person.want(KEY, str(self.pressed))
        self._person.process(CALM_S)
        self._meanwhile()
        if was_offline or online[-1] == "offline":
            self._forgotten.update(range(self.pressed - FORGOTTEN, self.pressed + 1))

    def advance(self, seconds):
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            self.press()

    def wait_online(self, meanwhile):
        """Until a node has connected anew."""
        online = self._told["online"]
        online_count = online.count("online")
        return until(lambda: online.count("online") > online_count, BACK_S, meanwhile)

    def wait_made(self):
        """Until the last one is committed."""
        self._person.until(lambda: self._is_made(self.pressed))

    def _is_made(self, number):
        """A node has said that it is committed."""
        result = "%s to %d: %s" % (KEY, number, RESULT_TEXTS[COMMITTED])
        return result in self._told["result"]

    def verdict(self):
        """The broker may only forget what it could give to nobody until it said "offline"."""
        missing = {one for one in range(1, self.pressed + 1) if not self._is_made(one)}
        return {
            "changes": self.pressed,
            "lost": len(missing - self._forgotten),
            "forgotten": len(missing & self._forgotten),
        }


def run_outages(minutes: float, seed: int = 1, on_progress: Callable[[str], None] = print) -> dict:
    """For so long, the router restarts on other channels, and refuses, and the broker restarts:
    by that, the cluster must not lose its leader, nor a change that the broker still has. Raises
    VirtualBoardError; TimeoutError if no node serves though all is well again."""
    broker = Mosquitto(DATA / "home")
    log = _Log()
    draws = Random(seed)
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
                what, seconds = draws.choice(list(OUTAGES)), draws.choice(OUTAGE_S)
                channel, refusal = draws.choice((1, 6, 11)), OUTAGES[what]
                on_progress("the router %s, for %d s" % (what, seconds))
                if refusal is None:
                    presser.wait_made()  # it keeps nothing on the disk
                    broker.kill()
                    link.run(lambda: False, seconds)
                    broker.start()
                    took.append(presser.come())
                else:
                    demo.boards.move_router(refusal and channel, refusal)
                    presser.advance(seconds)
                    demo.boards.move_router(channel)
                    took.append(presser.wait_online(presser.press))
                servers.append(_active_gateway(link, link.wait_leader(WAIT_S)))
                told = "node %d serves %.1f s later, in term %d"
                on_progress(told % (servers[-1], took[-1], log.term))
                presser.advance(REST_S)
            presser.wait_made()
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
