"""Compares our verdicts on random clusters with the truth, which it finds by experiment.

A cluster gets lasting faults, and then the viewer and `status` or `app push` check it. Afterwards,
every node tries to write, and voters are switched off. The faults keep to the two limits of
docs/reference/health.md: no app runs for 4 s between restarts, and none waits for a write.
"""

import json
import re
from dataclasses import dataclass
from itertools import combinations, permutations
from pathlib import Path
from random import Random
from unittest.mock import patch

from raftnow.client.config.cluster_config import editing
from raftnow.client.errors import UserError
from raftnow.client.observer.timeline.watch import Watch
from raftnow.client.text.printing import node_label
from raftnow.firmware.flash import nvs
from raftnow.firmware.store.kvstore import set_command
from raftnow.host_ui.presentation.player import Moment
from raftnow.host_ui.presentation.scene import scene_of
from raftnow.raft.wire.message import COMMITTED
from raftnow.tools.admin.status import DEGRADED, DOWN, EXIT_CODES, HEALTHY, UNKNOWN, facts
from raftnow.tools.app.packing import load
from raftnow.tools.sim.environment import OUTSIDER
from raftnow.tools.sim.observer import Observer
from tests.support.cli import run_cli
from tests.support.demo_cluster import DemoCluster

_WRITE_S = 6  # A write that takes longer has failed.
_SURVIVE_S = 15  # The same after failures. The guide allows about 10 s for a relayed election.
_VIEWER_S = 7
_RUN_S = 4  # as in health.md
_SHORT_FRAME_BYTES = 150
_APP = """
import asyncio, machine, raftnow
async def write(cluster):
    while True:
        await asyncio.sleep(2)
        try:
            await cluster.add("n", 1)
        except raftnow.Error:
            pass
async def main(cluster):
    if %(is_busy)r:
        asyncio.create_task(write(cluster))
    ending = %(endings)r.get(cluster.node.id)
    print("runs", %(version)d, open("data.txt").read() if %(has_data)r else "")
    for halves in range(9999):
        print("age", halves / 2)
        if ending and halves == %(halves)d:
            if ending == "raises":
                raise OSError(19)
            if ending == "loses lock":
                await cluster.update({"level": 1}, lock=cluster.lock("pump"))
            if ending == "sleeps":
                machine.deepsleep(%(sleep_ms)d)
            print(ending)
        await asyncio.sleep(0.5)
"""
_APP_FAULTS = "raises", "crashes", "browns out", "loses lock"
# After these faults, it does not matter which voters fail next.
_OTHER_APPS = "other code", "other data"
_SYMMETRIC = (
    *_APP_FAULTS,
    *_OTHER_APPS,
    "dead",
    "dead",
    "dead last",
    "dead majority",
    "unheard",
    "unheard",
)
_LONG_FRAMES = "all lose long frames", "one loses long frames"
_FAULTS = (
    *_SYMMETRIC,
    *_OTHER_APPS,
    *_LONG_FRAMES,
    "mute",
    "deaf",
    "one way",
    "one way",
    "cut",
    "row",
    "star",
)
# Advice on the power of one node, or of all if their number is unknown.
_ON_POWER = r"%s\b.*(check its power|switch it on)|no node .*switch the nodes on"
# (voters, the other nodes). A spare may vote. An outer board has mains power and no vote.
_SHAPES = (
    *[(voters, []) for voters in (3, 3, 4, 5, 5)],
    *[(3, [other]) for other in ("spare", "outer", "sleeper")],
    *[(3, [other, "sleeper"]) for other in ("spare", "outer")],
)


class Apps(Observer):
    """Notes how long each app has run, and lets an app brown out or crash its board."""

    def __init__(self):
        self.pushed_to: set[int] = set()
        self.versions: dict[int, str] = {}  # what each node's app says of its code and its data
        self._ages: dict[int, tuple[float, float]] = {}  # (when it last printed, its age then)

    def printed(self, node, text):
        if text.startswith("age "):
            self._ages[node.id] = node.world.now_ms / 1000, float(text.removeprefix("age "))
            if node.apps.running_app:
                self.pushed_to.add(node.id)
        elif text.startswith("runs "):
            self.versions[node.id] = text
        elif text == "browns out":
            node.world.after(0, _brown_out, node)
        elif text == "crashes":
            node.world.after(0, lambda: node.alive and node.reset("by a crash", is_crash=True))

    def is_running(self, node_id: int, now_s: float) -> bool:
        printed_s, age_s = self._ages.get(node_id, (0, 0))
        return printed_s > now_s - 1 and age_s >= _RUN_S


def _combine_as_for_boards(model, leader, members, found, *others, combine=facts.combine):
    found.pop("switched_off", None)
    return combine(model, leader, members, found, *others)


def _brown_out(node) -> None:
    """Cut the power briefly. A board counts that further than the simulator does."""
    if node.alive:
        count = node.identity.numbers.get(nvs.RESTARTS)
        node.kill(0.7)
        node.identity.numbers.set(nvs.RESTARTS, count + 1)


def _broken_links(fault: str, order: list[int], nodes: list[int]) -> list[tuple[int, ...]]:
    """Return each (sender, receiver) that `fault` cuts. It hits the first nodes of `order`."""
    node, other, *_ = order
    rest = [each for each in nodes if each != node]
    pairs = permutations(order, 2)
    return {
        "mute": [(node, each) for each in rest],
        "deaf": [(each, node) for each in rest],
        "one way": [(node, other)],
        "cut": [(node, other), (other, node)],
        "row": [(a, b) for a, b in pairs if abs(order.index(a) - order.index(b)) > 1],
        "star": list(permutations(rest, 2)),
    }[fault]


@dataclass
class Truth:
    state: str
    broken: set[int]  # These cannot write, lack a write, or do not run their app.


class Experiment:
    """One cluster in `demo`, with `voters` voters and the `others` of _SHAPES."""

    def __init__(self, demo: DemoCluster, voters: int, others: list[str], random: Random):
        self._demo = demo
        self._world = demo.world
        self._random = random
        self._voters = list(range(1, voters + 1))
        kinds = enumerate(others, voters + 1)
        self._endings = {node: "sleeps" for node, kind in kinds if kind == "sleeper"}
        self._awake = [node for node in demo.nodes if node not in self._endings]
        self._apps = Apps()
        self._killed: set[int] = set()
        self._other_apps: dict[int, str] = {}  # {node id: one of _OTHER_APPS}
        self._is_pushed = random.random() < 0.3
        self._faults = random.choices(_FAULTS, k=random.choice([0, 0, 0, 1, 1, 1, 1, 2, 2, 2]))
        if self._is_pushed and random.random() < 0.4:
            self._faults.append(random.choice(_APP_FAULTS))
        self.log = [f"{voters} voters and {others}"]

        self._world.observers.append(self._apps)
        demo.live.reporter.look_at_all = lambda: None  # Boards send no reports.
        with editing(demo.cluster.path) as file:
            for board in file.boards:
                board.may_be_offline = board.id in self._endings
        for node in demo.nodes.values():
            node.random_range = 0, 1
            node.random.seed(random.random())
        self._world.run(1000 if others else 0)
        self._lose_frames(random.choice([0, 0, 0, 0.05] if self._faults else [0, 0.05, 0.1]))

    def mistakes(self) -> list[str]:
        """Return the ways in which the verdicts differ from the truth."""
        is_green = self._watch_the_faults()
        self._upset()
        if self._is_pushed:
            truth, found = self._check_push()
        else:
            truth, found = self._check_status()
            found["the viewer is green, but the cluster is down"] = is_green and truth.state == DOWN
        found["the viewer is not green without a fault"] = not (is_green or self._faults)
        return [name for name, is_found in found.items() if is_found]

    # The faults

    def _lose_frames(self, share: float) -> None:
        self.log.append(f"{share:.0%} loss")
        self._world.links.lose(share)
        radio = self._demo.live.radio
        overhear = radio.transmitted
        luck = Random(self._random.random())
        radio.transmitted = lambda *frame: luck.random() < share or overhear(*frame)

    def _app(self, is_flashed: bool = True) -> str:
        return _APP % {
            "version": 1,
            "has_data": is_flashed,
            "endings": self._endings,
            "is_busy": self._random.random() < 0.4,
            "halves": self._random.choice([0, 1, 2, 4, 7]),
            "sleep_ms": self._random.choice([2000, 60_000]),
        }

    def _watch_the_faults(self) -> bool:
        """Begin the faults. Return whether the viewer's headline is green _VIEWER_S later."""
        with Watch(self._demo.cluster) as watch:

            def look(seconds: float) -> None:
                for _ in range(round(10 * seconds)):
                    self._demo.sleep(0.1)
                    watch.poll()

            look(self._random.choice([0, 1]))
            sound_app = self._app()
            for fault in self._faults:
                self._inject(fault)
            self._flash(sound_app if self._is_pushed else self._app())
            if set(self._faults) & set(_LONG_FRAMES):
                self._write_long_values()
            look(_VIEWER_S + self._random.random())
            return scene_of(Moment(watch.live.model, watch.live.last_ms)).colour == "good"

    def _flash(self, source: str) -> None:
        """Give the nodes their apps. The file records the code of all, or of some, or of none."""
        app = self._world.own_app = {"app": source.encode(), "/data.txt": b"a"}
        changes = {
            "other code": {"app": source.replace('"runs", 1', '"runs", 2').encode()},
            "other data": {"/data.txt": b"b"},
        }
        for node, fault in self._other_apps.items():
            self._world.other_apps[node] = app | changes[fault]

        share = self._random.choice([0, 0.5, 1])
        with editing(self._demo.cluster.path) as file:
            for board in file.boards:
                if self._random.random() < share:
                    board.frozen = "b2" if self._other_apps.get(board.id) == "other code" else "a1"

    def _write_long_values(self) -> None:
        """Keep a long entry in the log of whichever node leads."""
        if leader := self._world.leader():
            self._world.propose(leader, set_command("text", "x" * 120))
        self._world.after(500_000, self._write_long_values)

    def _inject(self, fault: str) -> None:
        demo = self._demo
        order = self._random.sample(self._awake, len(self._awake))
        node = order[0]
        self.log.append(f"{fault}, with the order {order}")
        match fault:
            case "dead":
                self._kill(node)
            case "dead last":
                self._kill(self._awake[-1])
            case "dead majority":
                self._kill(*self._random.sample(self._voters, (len(self._voters) + 1) // 2))
            case "mute" | "deaf" | "one way" | "cut" | "row" | "star":
                for sender, receiver in _broken_links(fault, order, list(demo.nodes)):
                    self._world.links.cut(sender, receiver)
            case "unheard":
                demo.live.radio.unheard.add(node)
                if self._random.random() < 0.5:
                    self._world.air.cut(OUTSIDER, demo.nodes[node].mac)
            case "other code" | "other data":
                self._other_apps[node] = fault
            case "all lose long frames":
                self._lose_long_frames(list(demo.nodes))
            case "one loses long frames":
                self._lose_long_frames([node])
            case _:
                self._endings[node] = fault

    def _kill(self, *nodes: int) -> None:
        self._demo.kill(*nodes)
        self._killed.update(nodes)

    def _lose_long_frames(self, nodes: list[int]) -> None:
        macs = {self._demo.nodes[node].mac for node in nodes}
        self._world.air.reach = lambda frame, stations: [
            each for each in stations if frame.length <= _SHORT_FRAME_BYTES or each.mac not in macs
        ]

    def _upset(self) -> None:
        """Give a cluster without faults a harmless event, which must raise no alarm."""
        event = None if self._faults else self._random.choice([None, None, "election", "reboot"])
        self.log.append(f"upset: {event}")
        if event == "election":
            successor = self._random.choice(self._voters[1:])
            delay_us = self._random.randrange(2_000_000)
            self._world.after(delay_us, self._world.admin.transfer, successor)
        elif event == "reboot":
            _brown_out(self._demo.nodes[self._random.choice(self._awake)])
            self._world.run(1500)

    # The verdicts

    def _run(self, *words: object) -> tuple[int, str]:
        done = run_cli(*words, on=self._demo)
        if not isinstance(done.exception, SystemExit | UserError | None):
            raise done.exception
        self.log.append(f"{words[0]} exits with {done.exit_code}: {done.exception}")
        return done.exit_code, done.stdout

    def _check_status(self) -> tuple[Truth, dict[str, object]]:
        is_told = self._random.random() < 0.3  # Only the demo can tell which nodes are off.
        with patch.object(facts, "combine", facts.combine if is_told else _combine_as_for_boards):
            exit_code, output = self._run("status", "--json")
        report = json.loads(output)
        state = report["state"]
        self.log += [problem["message"] for problem in report["problems"]]
        advice = [f"{problem['message']}: {problem['hint']}" for problem in report["problems"]]
        dead = [node_label(node, self._demo.cluster.names.get(node)) for node in self._killed]
        truth = self._find_truth()
        return truth, {
            "a member is to be erased": any("erase" in text for text in advice),
            "the power of a dead node is not named": any(
                not any(re.match(_ON_POWER % label, text) for text in advice) for label in dead
            ),
            "false healthy": state == HEALTHY and truth.state != HEALTHY,
            "false alarm": state != HEALTHY and self._is_sound_and_in_range(truth),
            "works, but is down": state == DEGRADED and truth.state == DOWN,
            "down, but works": state == DOWN and truth.state != DOWN,
            "unknown without a cable": state == UNKNOWN,
            "no problem is named": state == DEGRADED and not report["problems"],
            "wrong exit code": exit_code != EXIT_CODES[state],
            "too many may fail": not self._survives(report["fault_tolerance"]),
        }

    def _check_push(self) -> tuple[Truth, dict[str, object]]:
        file = Path(self._demo.cluster.path).with_name("app.py")
        file.write_text(self._app(is_flashed=False))
        with patch("raftnow.tools.admin.upload.load", lambda path, **_: load(path, is_source=True)):
            exit_code, output = self._run("app", "push", file)
        self.log.append(output)
        # A node that has not received the app, as far as the host can know, is no failure.
        checked = self._apps.pushed_to - self._demo.live.radio.unheard
        truth = self._find_truth()
        has_failed = truth.state == DOWN or not checked or checked & truth.broken
        # An app travels in long frames. A leader may work without receiving any.
        can_work = not set(self._faults) & {*_APP_FAULTS, *_LONG_FRAMES}
        must_pass = can_work and self._is_sound_and_in_range(truth)
        return truth, {
            "the push passes wrongly": exit_code == 0 and has_failed,
            "the push fails wrongly": exit_code != 0 and must_pass,
        }

    def _is_sound_and_in_range(self, truth: Truth) -> bool:
        return truth.state == HEALTHY and "unheard" not in self._faults

    # The truth. Nothing below uses the host's code.

    def _find_truth(self) -> Truth:
        world = self._world
        writers = self._writers(_WRITE_S, enough=len(self._awake))
        keys = {f"w{node}" for node in writers}

        def lacking() -> set[int]:
            stores = world.stores()
            return {node for node in self._awake if not keys <= stores.get(node, {}).keys()}

        for _ in range(30):
            world.run(100 if lacking() else 0)
        broken = lacking() | (set(self._awake) - writers)
        world.run(1000)
        now_s = world.now_ms / 1000
        broken |= {node for node in self._awake if not self._apps.is_running(node, now_s)}
        versions = {self._apps.versions.get(node) for node in set(self._awake) - broken}

        state = DEGRADED if broken or len(versions) > 1 else HEALTHY
        truth = Truth(state if writers else DOWN, broken)
        self.log.append(str(truth))
        return truth

    def _writers(self, limit_s: int, enough: int) -> set[int]:
        """Let the nodes write until `enough` of them have committed. Return those that have."""
        writes = []
        done: set[int] = set()
        for tenths in range(10 * limit_s):
            if tenths % 20 == 0:
                for node in sorted(set(self._awake) - done):
                    writes.append(self._world.propose(node, set_command(f"w{node}", 1)))
            self._world.run(100)
            done = {write.node for write in writes if write.code == COMMITTED}
            if len(done) >= enough:
                break
        return done

    def _survives(self, count: int) -> bool:
        """Return whether a write commits whichever `count` voters are switched off."""
        demo = self._demo
        powered = [node for node in self._voters if demo.nodes[node].has_power]
        powered.sort(key=lambda node: node != self._world.leader())
        choices = list(combinations(powered, count)) if count else []
        # The leader goes last. It may never catch up again, which would spoil the later trials.
        for victims in choices[:1] if set(self._faults) <= set(_SYMMETRIC) else choices[::-1]:
            demo.kill(*victims)
            if not self._writers(_SURVIVE_S, enough=1):
                self.log.append(f"down without {victims}")
                return False
            for node in victims:
                demo.revive(node)
            self._world.run(400)
        return True


def mistakes(seed: int) -> str:
    """Return how the verdicts on the cluster of `seed` are wrong, with its faults. Or return ""."""
    random = Random(seed)
    voters, others = random.choice(_SHAPES)
    learners = [kind for kind in others if kind != "spare"]
    with (
        patch("os.urandom", Random(seed).randbytes),
        patch("random._urandom", Random(seed).randbytes),
        patch("raftnow.tools.demo.live.VOTERS_MAX", voters),
        DemoCluster(voters + others.count("spare"), learners=learners) as demo,
    ):
        experiment = Experiment(demo, voters, others, random)
        found = experiment.mistakes()
    return "\n  ".join([f"seed {seed}: {', '.join(found)}", *experiment.log]) if found else ""
