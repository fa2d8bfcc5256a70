"""The fuzz runs in which an app on every node calls the public API while the faults happen.

The apps record only what a user can see: arguments, return values and exceptions. These properties
are checked, in addition to those of every run:

    api history   The calls are linearizable (tools.sim.linearizability). So `add` returns its own
                  sum, `items` never sees half an `update`, a write that raises Unavailable is never
                  applied, and a cancelled one at most once. Each pair that a watcher yields counts
                  as a stale read, so it never goes back; after a restart, by 5 s at most.
    api tickets   No two calls of `add(key)` return the same number.
    api watch     A watcher that has nothing to yield agrees with its node's store.
    api clock     `clock_ms` steps back and jumps only as documented, and all nodes agree on it once
                  the faults have ended.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from dataclasses import replace
from itertools import count
from random import Random
from typing import Any

from raftnow.firmware.cluster import Cluster, wake_tasks
from raftnow.firmware.cluster_clock import difference
from raftnow.firmware.errors import Indeterminate, Rejected, StoreFull, Unavailable
from raftnow.firmware.store import kvstore
from raftnow.host_ui.client.store_text import contents
from raftnow.raft import message as codes
from raftnow.tools.demo.apps import Loop
from raftnow.tools.sim import campaign
from raftnow.tools.sim.faults import demand, settle
from raftnow.tools.sim.histories import history_of
from raftnow.tools.sim.linearizability import NotLinearizable, Read, Write, check
from raftnow.tools.sim.node import SimulatedNode
from raftnow.tools.sim.world import World

EVERY = 20  # one seed in this many is such a run
FIRST_SEED = 3  # so that none of them replaces a run with an endurance phase, or of rigs.app_runs

_TURN_US = 5000  # between two turns of an app's event loop, so the store can change at each await
_SAMPLE_US = 5 * _TURN_US  # between two readings of a clock
_FRESH_US = 5_000_000  # what a node had applied this long before a power cut survives it
_CONTENTION_MS = 6000  # of calls in quick succession, summed over all nodes
_JUMP_MS = 1000
_CLOCK_SETTLES_MS = 2000  # a clock may pause for a second
_CLOCK_ERROR_MS = 25  # the delay of a frame, and the drift during a few heartbeats

_PREFIX = "api/"
_FIRST, _LAST, _TICKET, _SUM = (_PREFIX + name for name in ("a", "z", "ticket", "sum"))
_KEYS = _FIRST, _LAST, _SUM
# `items` lets other tasks run between _FIRST and _LAST only if there are this many keys.
_FILLERS = {_PREFIX + "f%d" % n: n for n in range(16)}
# In this order, because StoreFull is a Rejected. The apps cause no other rejection.
_CODES = {Unavailable: codes.NO_LEADER, StoreFull: codes.FULL, Rejected: codes.NOT_AN_INTEGER}


class _ApiApp:
    """The tasks that call the API during one boot of `node`."""

    def __init__(self, node: "_ApiNode") -> None:
        self._node, self._world = node, node.world
        self._name, self._boot = "app %d" % node.id, (node.id, node.boots)
        self._random = Random("%d/api %d %d" % (node.world.seed, *self._boot))
        self._loop = Loop(lambda: node.world.now_us / 1_000_000)
        self._waiting: dict[tuple, dict] = {}  # (key, prefix) of a waiting watcher -> what it knows
        self._checked: dict[tuple, int] = {}  # (key, prefix) -> the revision of its last check
        self.cluster = Cluster(node.world.recorded(node))
        self._watchers = [(_FIRST, "", 0), (None, _PREFIX, 0), (None, "", 0.3)]
        self._callers = [self._loop.create_task(self._call_at_random()) for _ in range(2)]
        self._tasks = self._callers + [
            self._loop.create_task(self._watch(*one)) for one in self._watchers
        ]

    def turn(self) -> bool:
        """Run one turn of the event loop. Return False if no task was due."""
        wake_tasks(self.cluster)
        if not self._loop.is_due():
            self._check_watchers()
            return False
        self._node.wake_up(self._world.now_us)
        self._loop.run_forever()
        for task in self._tasks:
            if task.done():
                task.result()
        return True

    def is_finished(self) -> bool:
        """Return True if all calls have returned, and all watchers have the latest values."""
        revisions = [self._node.running.state_machine.revision] * len(self._watchers)
        is_idle = all(task.done() for task in self._callers)
        return is_idle and list(self._checked.values()) == revisions

    def close(self) -> None:
        """End all tasks."""
        while tasks := asyncio.all_tasks(self._loop):
            for task in tasks:
                task.cancel()
            self._loop.step()
        self._loop.close()

    async def _call_at_random(self) -> None:
        random = self._random
        while self._world.are_apps_calling:
            timeout_s = random.choice((None, None, None, random.uniform(0.01, 0.3)))
            with contextlib.suppress(Unavailable, Indeterminate, Rejected, TimeoutError):
                await asyncio.wait_for(self._one_call(), timeout_s)
            await asyncio.sleep(random.expovariate(1 / self._world.pause_s))

    async def _one_call(self) -> None:
        cluster, random, write = self.cluster, self._random, self._write
        key, number = random.choice(_KEYS), next(self._world.numbers)
        value = random.choice((number, number, number + 0.5, "%d" % number, b"%d" % number))
        match random.choice(("ticket", "add", "set", "delete", "cas", "update", "update", "items")):
            case "ticket":
                ticket = await write(kvstore.add_command(_TICKET, 1), lambda: cluster.add(_TICKET))
                self._world.tickets.append(ticket)
            case "add":
                command = kvstore.add_command(key, number)
                await write(command, lambda: cluster.add(key, number), has_sum=True)
            case "set":
                await write(kvstore.set_command(key, value), lambda: cluster.set(key, value))
            case "delete":
                await write(kvstore.delete_command(key), lambda: cluster.delete(key))
            case "cas":
                old = (await self._read(key)).get(key)
                await write(
                    kvstore.cas_command(key, old, value), lambda: cluster.cas(key, old, value)
                )
            case "update":
                seen = await self._read(None)
                changes: dict = {_FIRST: value, _LAST: value}
                if self._node.running.state_machine.bytes_max == kvstore.BYTES_MAX:
                    changes |= {key: _FILLERS[key] for key in sorted(_FILLERS.keys() - seen)[:8]}
                expect = {key: seen.get(key)} if random.random() < 0.5 else {}
                command = kvstore.update_command(changes, expect)
                await write(command, lambda: cluster.update(changes, expect=expect))
            case "items":
                for _ in range(5):
                    await self._read(None)

    async def _write(self, command: bytes, call: Callable[[], Awaitable], has_sum=False) -> Any:
        """Return `await call()`, and record it as a request for `command`."""
        world = self._world
        at = len(world.writes)
        world.writes.append(Write(client=self._name, command=command, called_us=world.now_us))

        def returned(code: int, value: int | None = None) -> None:
            facts: dict = {"returned_us": world.now_us, "code": code, "value": value}
            world.writes[at] = replace(world.writes[at], index=None, **facts)

        try:
            result = await call()
        except tuple(_CODES) as error:
            returned(_CODES[type(error)])
            raise
        returned(
            codes.MISMATCH if result is False else codes.COMMITTED, result if has_sum else None
        )
        return result

    async def _read(self, key: str | None) -> dict:
        """Read `key`, or else all keys of the apps, at a random consistency level."""
        called_us, stale = self._world.now_us, self._random.random() < 0.4
        if key is None:
            pairs = await self.cluster.items(_PREFIX, stale=stale)
            assert pairs == sorted(dict(pairs).items()), "items are not sorted: %s" % pairs
        else:
            pairs = [(key, await self.cluster.get(key, stale=stale))]
        return self._record_read(
            called_us, key, pairs, codes.STALE if stale else codes.LINEARIZABLE
        )

    def _record_read(self, called_us: int, key: str | None, pairs: list, level: int) -> dict:
        values = {key: value for key, value in pairs if value is not None}
        facts: dict = {"key": key, "prefix": "" if key else _PREFIX, "level": level}
        facts |= {"called_us": called_us, "returned_us": self._world.now_us, "boot": self._boot}
        self._node.reads.append(Read(client=self._name, values=values, **facts))
        return values

    async def _watch(self, key: str | None, prefix: str, slowness_s: float) -> None:
        """Follow a watcher. A slow one pauses, and cancels its wait now and then."""
        watcher, known = self.cluster.watch(key, prefix=prefix), {}
        while True:
            self._waiting[key, prefix] = known
            try:
                pair = await asyncio.wait_for(anext(watcher), slowness_s or None)
            except TimeoutError:
                continue
            del self._waiting[key, prefix]
            known[pair[0]] = pair[1]
            if not slowness_s:  # `wait_for` with a timeout returns a few turns after the watcher
                self._record_read(self._world.now_us, pair[0], [pair], codes.STALE)
            elif self._random.random() < 0.1:
                await asyncio.sleep(slowness_s)

    def _check_watchers(self) -> None:
        store = self._node.running.state_machine
        for (key, prefix), known in self._waiting.items():
            if self._checked.get((key, prefix)) == store.revision:
                continue
            self._checked[key, prefix] = store.revision
            wanted = dict.fromkeys(known)
            wanted |= {key: store.get(key)} if key else dict(store.items(prefix))
            if known != wanted:
                facts = self._name, key or prefix + "*", known, contents(store)
                text = "%s: the watcher of %s waits with %s, but the store has %s" % facts
                raise self._world.violation("api watch", text)


class _ApiNode(SimulatedNode):
    """A node with an _ApiApp.

    Attributes:
        reads: What its apps have read, in order of time.
        time_base: The boot of the leader whose clock began the cluster time that it follows.
    """

    world: "ApiWorld"

    def __init__(self, *arguments) -> None:
        super().__init__(*arguments)
        self.app: _ApiApp | None = None
        self.reads: list[Read] = []
        self._stepped_us = 0

    def boot(self, now_us: int) -> None:
        super().boot(now_us)
        self.app = _ApiApp(self)
        self.time_base: tuple | None = None
        self._sample: tuple | None = None  # (time base, local time, cluster time)
        if self.running.lost is not None:
            self._stepped_us = 0
        # A read from long before the power cut bounds those of this boot: count it as one.
        before = (self.id, self.boots - 1)
        old = [r for r in self.reads if r.boot == before and r.key is None]
        old = [read for read in old if read.returned_us < self._stepped_us - _FRESH_US]
        self.reads += [replace(read, boot=(self.id, self.boots)) for read in old[-1:]]
        clock = self.running.replica.cluster_clock
        on_heartbeat = clock.on_heartbeat

        def follow(leader_ms: int, now_ms: int) -> None:
            self.time_base = self.world.time_bases[self.raft.term]
            on_heartbeat(leader_ms, now_ms)

        clock.on_heartbeat = follow

    def step(self, now_us: int) -> int:
        deadline_ms = super().step(now_us)
        self._stepped_us = now_us
        if self.raft.role == codes.LEADER:
            self.time_base = self.time_base or (self.id, self.boots)
            self.world.time_bases[self.raft.term] = self.time_base
        return deadline_ms

    def power_off(self) -> None:
        if self.app is not None:
            self.app.close()
        self.app = None
        super().power_off()

    def cluster_ms(self) -> int:
        """Return the app's `clock_ms()`, and check it against the previous one."""
        assert self.app is not None
        self.wake_up(self.world.now_us)
        now_ms = self.app.cluster.clock_ms()
        before, self._sample = self._sample, (self.time_base, self.clock_ms(), now_ms)
        if before is not None:
            step_ms, passed_ms = difference(now_ms, before[2]), self.clock_ms() - before[1]
            may_jump = before[0] is None or before[0] != self.time_base or self.world.clocks_differ
            has_jumped = abs(step_ms - passed_ms) >= _JUMP_MS
            if -_JUMP_MS < step_ms < 0 or has_jumped and not may_jump:
                facts = "the clock of node %d steps by %d ms in %d ms" % (
                    self.id,
                    step_ms,
                    passed_ms,
                )
                raise self.world.violation("api clock", facts)
        return now_ms


class ApiWorld(World):
    """A checked world with an _ApiApp on each node, and the last phase of its run.

    Attributes:
        are_apps_calling: False once the apps are to begin no more calls.
        pause_s: The mean time between two calls of a task.
        numbers: A source of unique values.
        writes: The writes of all apps.
        tickets: What `add(_TICKET)` has returned.
        time_bases: {term: the `time_base` of its leader}.
        clocks_differ: True once local clocks may have moved apart by a second.
    """

    nodes: dict[int, _ApiNode]
    expired = ()  # this phase is too short for the long timers

    def __init__(self, seed: int, **options) -> None:
        self.are_apps_calling = True
        self.pause_s = 0.3
        self.numbers = count(1)
        self.writes: list[Write] = []
        self.tickets: list[int] = []
        self.time_bases: dict[int, tuple] = {}
        self.clocks_differ = False
        super().__init__(seed, **options)
        self._turn()

    def node_class(self, number: int) -> type[_ApiNode]:
        return _ApiNode

    def skip(self, ms: float) -> None:
        self.clocks_differ = True  # they drift meanwhile
        super().skip(ms)

    def _shift_clock(self, node: SimulatedNode, ms: float) -> None:
        self.clocks_differ = True
        super()._shift_clock(node, ms)

    def _turn(self, _=None) -> None:
        self.at(self.now_us + _TURN_US, self._turn, None)
        for node in self.nodes.values():
            if node.app is not None and node.busy_until_us <= self.now_us:
                if self.now_us % _SAMPLE_US == 0:
                    node.cluster_ms()
                if node.app.turn():
                    self._wake(node)

    def play(self) -> None:
        """Let the apps finish in a repaired cluster, and check what they saw. Raises Violation."""
        self.pause_s = 0.01  # under faults, few calls succeed, and fewer overlap
        self.run(_CONTENTION_MS // len(self.nodes))
        self.are_apps_calling = False
        self.run(_CLOCK_SETTLES_MS)
        settle(self)

        def is_finished() -> bool:
            apps = [node.app for node in self.nodes.values()]
            return all(app and app.is_finished() for app in apps) and self.checks.all_equal()

        demand(self, is_finished, "the result of each call, and the last value of each watcher")
        self._check_clocks()
        if len(set(self.tickets)) < len(self.tickets):
            raise self.violation("api tickets", "add has returned %s" % sorted(self.tickets))
        self._check_history()

    def _check_clocks(self) -> None:
        free = [node for node in self.nodes.values() if node.busy_until_us <= self.now_us]
        times = {node.id: node.cluster_ms() for node in free}
        if any(difference(a, b) > _CLOCK_ERROR_MS for a in times.values() for b in times.values()):
            raise self.violation("api clock", "the clocks of the nodes differ: %s" % times)

    def _check_history(self) -> None:
        """Check the history in which the apps' calls replace what their nodes made of them."""
        history = history_of(self)
        commands = {write.command for write in self.writes}
        history.writes = [w for w in history.writes if w.command not in commands] + self.writes
        history.reads = [read for node in self.nodes.values() for read in node.reads]
        try:
            check(history)
        except NotLinearizable as error:
            raise self.violation("api history", str(error)) from None


def run(
    seed: int, nodes: int = 0, seconds: float = campaign.FAULTS_S, record: str | None = None
) -> dict:
    """As tools.sim.campaign.run, with the apps."""
    world, faults = campaign.prepare(seed, nodes, seconds, new_world=ApiWorld)
    assert isinstance(world, ApiWorld)
    try:
        return campaign.play_run(world, faults, world, seconds, record)
    finally:
        for node in world.nodes.values():
            node.power_off()
