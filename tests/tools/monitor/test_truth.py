"""What the monitor has written, against what the simulated cluster has really done."""

import bisect
import contextlib
import itertools
import re
import time
from collections import Counter
from functools import partialmethod
from random import Random
from types import SimpleNamespace
from unittest.mock import ANY, Mock, patch

import pytest

from raftnow.client.observer.state import observe, transitions
from raftnow.client.operations.confirmation import GAP_MS
from raftnow.client.text.store_text import contents
from raftnow.firmware.store.kvstore import (
    KeyValueStore,
    add_command,
    cas_command,
    delete_command,
    set_command,
)
from raftnow.tools.admin.history import clock, database, queries
from raftnow.tools.admin.history.database import DAY_MS, Writer
from raftnow.tools.admin.monitor import monitor, store_follower
from raftnow.tools.sim.observer import Observer
from raftnow.tools.sim.world import World
from tests.support.demo_cluster import DemoCluster

KEYS = "a", "b", "c"
LATE_MS = GAP_MS + 500  # A value may be shown for this long after it was replaced.
JUMPS_MS = 5000, -5000, 7_200_000, -7_200_000, 9000 * DAY_MS, -9000 * DAY_MS
HOLDER = b"""
import asyncio
async def main(cluster):
    async with cluster.lock("pump"):
        await cluster.set("pumping", True)
        await asyncio.Event().wait()
"""


class Stop(Exception):
    pass


def now_ms():
    return time.time_ns() // 1_000_000


class Truth(Observer):
    """Each state of the store, and each period in which a node had no power."""

    def __init__(self, demo):
        self.store = KeyValueStore()
        self.store.restore([demo.nodes[1].running.state_machine.snapshot()])
        self.states = [contents(self.store)]
        self.times_ms = [0]
        self.deaths = {node: [] for node in demo.nodes}  # of [from, until]
        self._applier = demo.nodes[1].raft.applied_index, None
        demo.world.observers.append(self)

    def applying(self, node, command):
        applier = node.raft.applied_index + 1, node.running
        if applier[0] > self._applier[0]:
            self._applier = applier
        if applier == self._applier:
            self.store.apply(command)
            if contents(self.store) != self.states[-1]:
                self.states.append(contents(self.store))
                self.times_ms.append(now_ms())

    def died(self, node, how):
        self.deaths[node.id].append([now_ms(), float("inf")])

    def booted(self, node):
        if self.deaths[node.id]:
            self.deaths[node.id][-1][1] = now_ms()


class Watch:
    """Runs monitors on `demo`, whose file is `path`."""

    def __init__(self, demo, path):
        self.demo = demo
        self.path = path
        self.said = []

    def run(self, seconds, each_step=lambda: None, is_killed=False, keep_days=1):
        end_s = time.monotonic() + seconds

        def sleep(seconds):
            time.sleep(seconds)
            each_step()
            if time.monotonic() >= end_s:
                raise Stop

        self.file = Writer(self.path)
        running = monitor.Monitor(
            str(self.demo.cluster.path), self.file, keep_days, self.said.append
        )
        if is_killed:
            running._recorder.end_span = Mock()
        with patch.object(monitor, "time", SimpleNamespace(sleep=sleep, time=time.time)):
            with contextlib.closing(self.file), contextlib.suppress(Stop):
                while True:
                    running.follow(self.demo.cluster)

    def rows(self, query, *patterns):
        with contextlib.closing(database.connect(self.path)) as sql:
            return list(query(sql, *patterns, -(1 << 60), 1 << 60))

    def events(self):
        return [row.value for row in self.rows(queries.events)]

    def shown(self):
        """Yield (from, until, state, may changes before it be missing, does it follow a gap)."""
        state, skips, gap, last = {}, False, False, None
        for at_ms, rows in itertools.groupby(self.rows(queries.values, ["*"]), lambda row: row[0]):
            rows = list(rows)
            kinds = {row.kind for row in rows}
            skips |= queries.SKIP in kinds
            if last and kinds != {queries.SKIP}:
                yield last[0], at_ms, *last[1:]
                last = None
            gap |= queries.GAP in kinds
            if queries.VALUE in kinds:
                state = state | {row.key: row.value for row in rows if row.key}
                state = {key: value for key, value in state.items() if value is not None}
                last, skips, gap = (at_ms, state, skips, gap), False, False


@pytest.fixture
def watch(tmp_path):
    with DemoCluster(3) as demo:
        yield Watch(demo, tmp_path / "cluster.db")


class Chaos:
    """Writes, and causes faults of the nodes, the link and the clock."""

    def __init__(self, demo, random, loss, has_jumps):
        self.is_calm = False
        self.clock_error_ms = 0
        self._demo = demo
        self._random = random
        self._has_jumps = has_jumps
        self._numbers = itertools.count(1000)
        demo.world.air.set_loss(loss)
        demo.network.loses = lambda _: random.random() < loss
        hear = demo.live.radio.transmitted
        demo.live.radio.transmitted = lambda *frame: random.random() < loss or hear(*frame)

    def step(self):
        demo, random = self._demo, self._random
        if self.is_calm:
            return
        if (alive := demo.world.alive()) and random.random() < 0.7:
            node = random.choice(alive)
            key, number = random.choice(KEYS), next(self._numbers)
            known = node.running.state_machine.get(key)
            commands = [
                *3 * [set_command(key, number)],
                cas_command(key, known, number),
                cas_command(key, -1, -number),  # It is always rejected.
                add_command("count", 1),
                delete_command(key),
            ]
            demo.world.propose(node.id, random.choice(commands))

        if random.random() < 0.012:
            victims = random.choice(
                [[demo.world.leader() or 1], [random.randint(1, 3)], demo.nodes]
            )
            for node in victims:
                demo.nodes[node].kill(lasts_s=random.choice([0.5, 2, 9]))
        if random.random() < (0.02 if demo.network.is_down else 0.003):
            demo.network.is_down = not demo.network.is_down
        if self._has_jumps and random.random() < 0.01:
            self.clock_error_ms = random.choice([0, *JUMPS_MS])


def changes_no_key_twice(states):
    changed = set()
    for old, new in itertools.pairwise(states):
        keys = {key for key in old | new if old.get(key) != new.get(key)}
        if keys & changed:
            return False
        changed |= keys
    return True


def check_values(watch, truth, has_right_clock):
    """Check the order, the marks of skips, and the times. Return how many states were shown."""
    count = 0
    places = [0]  # where the shown state may be: a store can return to an earlier state
    for from_ms, until_ms, state, may_skip, follows_gap in watch.shown():
        before = places
        places = [n for n, known in enumerate(truth.states) if n >= before[0] and known == state]
        assert places, f"the store had no {state} after {before[0]}"
        if not (may_skip or follows_gap):
            places = [
                end
                for end in places
                if any(changes_no_key_twice(truth.states[n : end + 1]) for n in before if n <= end)
            ]
            assert places, f"changes before {state} are lost"
        if has_right_clock:
            assert truth.times_ms[places[0]] <= from_ms + 100, f"{state} is dated too early"
            lately = bisect.bisect(truth.times_ms, until_ms - LATE_MS) - 1
            assert state in truth.states[lately:], f"{state} is shown for too long"
        count += 1
    assert state == truth.states[-1], "the recording has stopped"
    # A monitor that was killed with a fast clock leaves the file ahead.
    ahead_ms = 0 if has_right_clock else 3 * max(JUMPS_MS)
    assert -60_000 < until_ms - now_ms() < ahead_ms + 60_000, "the file's time is wrong"
    return count


def check_events(watch, truth, has_right_clock):
    events = watch.rows(queries.events)
    terms = [int(row.value.split()[-1]) for row in events if row.kind == "leader"]
    assert terms == sorted(set(terms)) != []
    for node, deaths in truth.deaths.items():
        own = [row for row in events if row.value.startswith(f"node {node} ")]
        assert 1 <= sum("has started" in row.value for row in own) <= 1 + len(deaths)
        changes = [row for row in own if row.value.endswith(("unreachable", "back"))]
        gone, back = changes[::2], changes[1::2]
        assert [row.value for row in gone] == len(back) * [f"node {node} is unreachable"]
        assert len(gone) <= len(deaths)
        for row in gone if has_right_clock else ():
            assert any(begin < row.at_ms < end + 2000 for begin, end in deaths), "it was running"


def play(watch, seed, seconds):
    random = Random(seed)
    has_jumps = seed % 3 == 2
    truth = Truth(watch.demo)
    chaos = Chaos(watch.demo, random, random.choice([0.05, 0.2]), has_jumps)
    with patch.object(clock, "wall_ms", lambda: now_ms() + chaos.clock_error_ms):
        for _ in range(3):
            watch.run(random.uniform(0.5, 1.5) * seconds / 3, chaos.step, is_killed=True)
            for _ in range(random.choice([0, 20, 80])):
                watch.demo.sleep(0.1)
                chaos.step()
        chaos.is_calm = True
        watch.demo.network.is_down = False
        watch.run(25, lambda: setattr(chaos, "clock_error_ms", 0))
    count = check_values(watch, truth, not has_jumps)
    check_events(watch, truth, not has_jumps)
    assert count > 20, "the history is hardly more than gaps"


@pytest.mark.slow
@pytest.mark.repeated(daily_cases=3)
@pytest.mark.parametrize("seed", range(30))
def test_history_is_true_under_faults(watch, seed):
    play(watch, seed, seconds=120)


@pytest.mark.slow
def test_that_check_fails_if_a_replayed_store_needs_no_digest(watch, monkeypatch):
    class Unchecked(KeyValueStore):
        def digest(self):
            return ANY

    monkeypatch.setattr(store_follower, "KeyValueStore", Unchecked)

    with pytest.raises(AssertionError, match="the store had no"):
        play(watch, seed=0, seconds=120)


@pytest.mark.parametrize("unannounced", [0, 1])
def test_without_loss_each_change_is_kept_and_none_is_marked(watch, monkeypatch, unannounced):
    """Nodes may report the newest entry as applied while its commit is still `unannounced`."""
    truth = Truth(watch.demo)
    numbers = itertools.count()

    def record_late(model, node, index, at_ms):
        transitions.record_commit(model, node, index - unannounced, at_ms)

    monkeypatch.setattr(observe, "record_commit", record_late)

    def write():
        if 10 <= (number := next(numbers)) < 60:
            watch.demo.world.propose(1 + number % 3, set_command("a", number))

    watch.run(8, write)

    assert check_values(watch, truth, has_right_clock=True) == 51
    assert queries.SKIP not in {row.kind for row in watch.rows(queries.values, ["*"])}


@pytest.mark.costly
def test_loss_of_the_link_is_a_gap_but_no_event_and_a_restart_repeats_none(tmp_path):
    demo = DemoCluster(3)
    demo.world.own_app = {"holder": HOLDER}
    with demo:
        watch = Watch(demo, tmp_path / "cluster.db")
        steps = itertools.count()
        watch.run(55, lambda: setattr(demo.network, "is_down", 50 < next(steps) < 450))
        watch.run(5)

        kinds = Counter(re.sub(r"\d+", "N", text) for text in watch.events())
        gaps = [row.value for row in watch.rows(queries.values, ["*"]) if row.kind == queries.GAP]
    assert kinds == {
        "node N leads term N": 1,
        "node N has started": 3,
        "node N holds the lock pump": 1,
    }
    assert 39_000 < gaps[1] < 45_000
    assert watch.said[0].startswith("no majority confirms the values")


@pytest.mark.costly
def test_death_of_the_leader_and_its_return_are_events(watch):
    actions = {30: lambda: watch.demo.kill(1), 120: lambda: watch.demo.revive(1)}
    steps = itertools.count()

    watch.run(16, lambda: actions.get(next(steps), Mock())())

    later = "node 2 leads term 2", "node 1 is unreachable", "node 1 is back", "node 1 has started"
    assert tuple(watch.events()[4:]) == later


@pytest.mark.costly
@pytest.mark.parametrize("is_heard_at_first", [True, False])
@pytest.mark.parametrize("node", [1, 3], ids=["leader", "follower"])
def test_node_beyond_the_hosts_range_is_gone_only_when_it_dies(watch, node, is_heard_at_first):
    steps = itertools.count(-30 * is_heard_at_first)
    unheard = watch.demo.live.radio.unheard
    watch.run(15, lambda: next(steps) or unheard.add(node))
    assert not [text for text in watch.events() if "unreachable" in text]

    watch.demo.kill(node)
    watch.run(12)

    assert watch.events()[-1] == f"node {node} is unreachable"


@pytest.mark.costly
def test_full_disk_keeps_what_is_there_leaves_a_gap_and_is_mentioned_once(watch):
    truth = Truth(watch.demo)
    steps = itertools.count()

    def write_and_fill_the_disk():
        step = next(steps)
        if step in (150, 500):
            pages = 1 if step == 150 else 1_000_000  # SQLite raises the limit to the file's size.
            watch.file._sql.execute(f"PRAGMA max_page_count = {pages}")
        if step < 550:
            watch.demo.world.propose(1, set_command("a", f"{step:0100}"))

    watch.run(95, write_and_fill_the_disk)

    complaint, relief = watch.said
    assert "disk is full. It keeps what it has" in complaint
    assert relief == "recording again"
    assert check_values(watch, truth, has_right_clock=True) > 150
    gaps = [row.value for row in watch.rows(queries.values, ["*"]) if row.kind == queries.GAP]
    assert sum(gaps[1:-1]) > 20_000


@pytest.mark.costly
def test_damaged_store_of_one_node_is_not_believed(tmp_path, monkeypatch):
    # With its checks, the simulator would stop at the damage.
    monkeypatch.setattr(World, "__init__", partialmethod(World.__init__, is_checked=False))
    steps = itertools.count()

    def damage_and_write():
        if (step := next(steps)) == 40:
            demo.nodes[3].running.state_machine.apply(set_command("goal", 99))
        if step % 10 == 0:
            demo.world.propose(1, set_command("step" if step else "goal", step))

    with DemoCluster(3) as demo:
        watch = Watch(demo, tmp_path / "cluster.db")
        watch.run(25, damage_and_write)
        assert demo.nodes[3].running.replica.is_diverged

    assert [row.value for row in watch.rows(queries.values, ["goal"]) if row.key] == [0]


@pytest.mark.costly
def test_another_cluster_in_the_same_file_is_an_event(tmp_path):
    for _ in range(2):
        with DemoCluster(3) as demo:
            watch = Watch(demo, tmp_path / "cluster.db")
            watch.run(3)
            watch.run(3)

    assert [row.kind for row in watch.rows(queries.events)].count("cluster") == 1
