"""The fuzz runs in which the apps of api_runs.py also use TTLs, lock timeouts and events.

These properties are checked too, again from what the calls return:

    api expiry    No read misses a key sooner than its TTL after a write. Without faults it is gone
                  within the documented bound, and frequent elections do not keep it alive. A key
                  whose last write had no TTL stays.
    api timeout   The wait for a lock ends no sooner than its timeout, nor later than documented. A
                  free lock is acquired with a timeout of 0, and `holder` names the node inside.
    api events    Each call of `count_event`, as printed in the how-to guide, counts exactly once.
"""

import asyncio
import contextlib
import re
from collections.abc import Callable, Coroutine
from functools import partial
from random import Random
from types import SimpleNamespace
from typing import Any

from raftnow.client.paths import ROOT
from raftnow.firmware.api.cluster import Cluster
from raftnow.firmware.api.errors import Error, LockLost, StoreFull
from raftnow.tools.sim.workloads.liveness import demand, settle
from tests.rigs.fuzz.api_runs import ApiNode, ApiRun

_GUIDE = ROOT / "docs" / "how-to" / "count-events.md"
_TTLS_S = {"t1": 1, "t2": 2.5, "t6": 6}  # the TTL of each key
_LAST_TTL_S = 3
_ELECTION_MS = 700  # the time between two leadership transfers
# A call waits this long for a quorum.
_CALL_S = 3
_OUTAGE_MS = 1200 * _CALL_S  # 1.2 times `_CALL_S`, so that a call times out
_LOCK = "tried"


def recipe() -> dict[str, Any]:
    """Run the file events.py from the how-to guide, and return its global names."""
    (source,) = re.findall(r'/events.py"\n(.*?)```', _GUIDE.read_text("utf-8"), re.S)
    names: dict[str, Any] = {}
    exec(source, names)
    return names


class ExpiryRun(ApiRun):
    """An ApiRun whose apps have some more tasks."""

    def __init__(self, seed: int, **options: Any) -> None:
        self._random = Random(f"{seed}/expiry")
        self._recipe = recipe()
        # {node id: the latest boot for which `_turn` has started the node's tasks}
        self._boots: dict[int, int] = {}
        # For each key, when its latest successful write began, as the pair (`now_us`, `real_us`).
        self._written: dict[str, tuple[int, int]] = {}
        super().__init__(seed, **options)

    def _turn(self) -> None:
        """Start the additional tasks in each app that has just booted, and then run the turn."""
        for node in self.world.nodes.values():
            is_new_boot = self._boots.get(node.id) != node.boots
            if node.app is not None and node.is_free and is_new_boot:
                self._boots[node.id] = node.boots
                for task in (
                    self._write_with_ttls,
                    self._check_for_early_expiry,
                    self._try_lock,
                    self._count_events,
                ):
                    node.start_task(task(node.cluster))
        super()._turn()

    # Tasks that run during the faults.

    async def _write_with_ttls(self, cluster: Cluster) -> None:
        """Keep writing one key with a TTL, and note when the latest successful write was called."""
        keys = list(_TTLS_S)
        key = keys[cluster.node.id % len(keys)]
        while self.are_apps_calling:
            ttl = _TTLS_S[key]
            value = next(self.numbers)
            called_at = self.world.now_us, self.world.real_us
            with contextlib.suppress(Error):
                match self._random.choice(("set", "set", "add", "cas", "update")):
                    case "set":
                        result = await cluster.set(key, value, ttl=ttl)
                    case "add":
                        result = await cluster.add(key, ttl=ttl)
                    case "cas":
                        old = await cluster.get(key, stale=True)
                        result = await cluster.cas(key, old, value, ttl=ttl)
                    case _:  # "update"
                        result = await cluster.update({key: value}, ttl=ttl)
                # False means that a `cas` has not written anything.
                if result is not False:
                    # Another node may have recorded a later call for this key in the meantime.
                    self._written[key] = max(called_at, self._written.get(key, called_at))
            # Usually sleep for about the TTL, so that the next write races with the key's expiry.
            await asyncio.sleep(self._random.choice((0, ttl, ttl, ttl)) + self._random.random())

    async def _check_for_early_expiry(self, cluster: Cluster) -> None:
        """Keep reading, and check that no key disappears before its TTL has passed."""
        while self.are_apps_calling:
            # Check only the writes that have ended by now. The read need not see later ones.
            written = dict(self._written)
            with contextlib.suppress(Error):
                # The names of all keys with a TTL begin with "t".
                values = dict(await cluster.items("t"))
                for key, (called_us, called_real_us) in written.items():
                    age_s = (self.world.real_us - called_real_us) / 1e6
                    has_good_clocks = called_us > self.world.checks.clocks_wrong_until_us
                    if key not in values and age_s < _TTLS_S[key] and has_good_clocks:
                        facts = f"{key} is gone {age_s:.3f} s after a write"
                        raise self.world.violation("api expiry", facts)
            await asyncio.sleep(self._random.uniform(0, 0.1 * len(self.world.nodes)))

    async def _try_lock(self, cluster: Cluster) -> None:
        """Keep trying to take a lock, using random timeouts. Check that each wait ends on time."""
        node = self.world.nodes[cluster.node.id]

        async def attempt(timeout: float, entered: asyncio.Event) -> None:
            began_ms = node.clock_ms()
            try:
                async with cluster.lock(_LOCK, timeout=timeout):
                    entered.set()
                    await asyncio.sleep(0.5)
            except TimeoutError:
                if node.clock_ms() - began_ms < 1000 * timeout:
                    raise self.world.violation("api timeout", "a wait ends early") from None
            except LockLost:
                # Under faults, losing the lock is normal. Only the wait for it is checked here.
                pass

        while self.are_apps_calling:
            timeout = self._random.choice((0, 0.2, 1, 4))
            entered = asyncio.Event()
            task = asyncio.create_task(attempt(timeout, entered))
            # Let the task begin its wait before its deadline is computed.
            await asyncio.sleep(0)
            # Even with a shorter timeout, the first try for the lock may take `_CALL_S`.
            end_ms = node.clock_ms() + 1000 * max(timeout, _CALL_S)
            while not task.done():
                # The node may have been paused, so an overdue task gets a few more turns to end.
                is_overdue = node.clock_ms() > end_ms
                for _ in range(3):
                    await asyncio.sleep(0.03)
                if is_overdue and not task.done() and not entered.is_set():
                    raise self.world.violation("api timeout", f"a wait of {timeout} s goes on")
            task.result()  # Raises the task's violation, if it found one.
            await asyncio.sleep(self._random.uniform(0, len(self.world.nodes)))

    async def _count_events(self, cluster: Cluster) -> None:
        """Keep calling the guide's `count_event`, and check that each call adds exactly 1."""
        retry = self._recipe["retry"]
        count_event = self._recipe["count_event"]
        key = f"n{cluster.node.id}"
        # A power cut may have interrupted an event of the previous boot. If that event is committed
        # late, the count rises by 2 during the first event of this boot.
        allowed_increases = (1, 2)
        count = await retry(cluster.get, key, 0)
        while self.are_apps_calling:
            with contextlib.suppress(StoreFull):
                await count_event(cluster, key)
                before = count
                count = await retry(cluster.get, key, 0)
                if count - before not in allowed_increases:
                    facts = f"one event takes {key} from {before} to {count}"
                    raise self.world.violation("api events", facts)
                allowed_increases = (1,)
            await asyncio.sleep(self._random.choice((0, 0, 0.5 * len(self.world.nodes))))

    # Checks that run after the faults.

    def play(self) -> None:
        """Play ApiRun's ending, and then check timeouts, expiry and events. Raises Violation."""
        super().play()
        # Wait until the apps' tasks have ended.
        self.world.run(1000 * max(_TTLS_S.values()))
        self._check_lock()
        self._check_expiry()
        self._check_expiry_during_elections()
        self._check_event_in_an_outage()
        settle(self.world)

    def _any_node(self) -> ApiNode:
        return self._random.choice(list(self.world.nodes.values()))

    def _on_any_node(self, call: Callable[[Cluster], Coroutine]) -> Any:
        """Make a call on a random node. Return the result, or the Error that it raises."""
        node = self._any_node()
        return self._result(node, call(node.cluster))

    def _check_lock(self) -> None:
        """Check that `lock(timeout=0)` succeeds if the lock is free, and fails if it is held."""

        async def is_free(cluster: Cluster) -> bool:
            try:
                async with cluster.lock(_LOCK, timeout=0):
                    return True
            except TimeoutError:
                return False

        async def hold(cluster: Cluster) -> None:
            with contextlib.suppress(TimeoutError):
                async with cluster.lock(_LOCK, timeout=0):
                    inside.set()
                    await asyncio.Event().wait()  # until the task is cancelled

        # One task takes the free lock and keeps it. A second attempt must then fail.
        inside = asyncio.Event()
        node = self._any_node()
        task = node.start_task(hold(node.cluster))
        demand(self.world, lambda: inside.is_set() or task.done(), "the result of trying a lock")
        holder = self._on_any_node(lambda cluster: cluster.holder(_LOCK))
        holder_id = holder.id if holder else None
        seen = inside.is_set(), holder_id, self._on_any_node(is_free)
        if seen != (True, node.id, False):
            facts = f"node {node.id} tries a free lock; (entered, holder, free) are {seen}"
            raise self.world.violation("api timeout", facts)
        task.cancel()

    def _check_expiry(self) -> None:
        """Check that keys expire on time, and that a write without a TTL makes a key permanent."""

        def is_gone(key: str) -> bool:
            return self._on_any_node(lambda cluster: cluster.get(key)) is None

        # The keys that the apps wrote during the faults must expire.
        for key in _TTLS_S:
            demand(
                self.world,
                lambda key=key: self.world.checks.store.get(key) is None,
                "the end of " + key,
            )

        # Give t1 and t2 a TTL each, but write t1 again with no TTL. Only t2 may expire.
        self._on_any_node(lambda cluster: cluster.set("t1", 1, ttl=1))
        # The overwrite can fail if the store is full.
        error = self._on_any_node(lambda cluster: cluster.set("t1", 1))
        is_t1_permanent = error is None
        self._on_any_node(lambda cluster: cluster.set("t2", 1, ttl=_LAST_TTL_S))

        # A key may outlast its TTL by 3 % plus 1 s (docs/how-to/expiring-keys.md).
        longest_life_s = 1.03 * _LAST_TTL_S + 1
        self.world.run(round(1000 * longest_life_s))
        if not is_gone("t2") or (is_t1_permanent and is_gone("t1")):
            raise self.world.violation(
                "api expiry", "a key with a TTL stays, or one without is gone"
            )

    def _check_expiry_during_elections(self) -> None:
        """Check that a key is gone within three TTLs, although the leader keeps changing."""
        self._on_any_node(lambda cluster: cluster.set("t2", 1, ttl=_LAST_TTL_S))
        limit_ms = 3 * 1000 * _LAST_TTL_S
        for _ in range(limit_ms // _ELECTION_MS):
            voters = [node.id for node in self.world.nodes[1].cluster.nodes if node.voter]
            followers = [voter for voter in voters if voter != self.world.leader()]
            self.world.admin.transfer(self._random.choice(followers or voters))
            self.world.run(_ELECTION_MS)
            if self.world.checks.store.get("t2") is None:
                return
        raise self.world.violation("api expiry", "frequent elections keep a key alive")

    def _check_event_in_an_outage(self) -> None:
        """Check that an event counts exactly once, although a long outage interrupts its write.

        In half of the runs the node can still send. Its write is then committed, but the result
        does not arrive.
        """
        node = self._any_node()
        can_still_send = self._random.random() < 0.5
        cluster = node.cluster
        key = f"n{node.id}"
        has_outage_begun = False

        def begin_outage() -> None:
            for peer in sorted(self.world.nodes.keys() - {node.id}):
                if can_still_send:
                    # `cut` affects only the direction from the peer to the node.
                    self.world.links.cut(peer, node.id)
                else:
                    self.world.links.cut_link(peer, node.id)
            self.world.after(1000 * _OUTAGE_MS, self.world.links.heal)

        async def write(method: Any, *arguments: Any) -> Any:
            """Call the cluster's `method`. The outage begins just before the first such call."""
            nonlocal has_outage_begun
            if not has_outage_begun:
                begin_outage()
                has_outage_begun = True
            return await method(*arguments)

        async def measure_increase() -> int:
            """Count one event, and return by how much the counter has risen."""
            retry = self._recipe["retry"]
            count_event = self._recipe["count_event"]
            cluster_with_outage = SimpleNamespace(
                get=cluster.get, cas=partial(write, cluster.cas), add=partial(write, cluster.add)
            )
            before = await retry(cluster.get, key, 0)
            await count_event(cluster_with_outage, key)
            after = await retry(cluster.get, key, 0)
            return after - before

        task = node.start_task(measure_increase())
        self.world.run(_OUTAGE_MS)
        demand(self.world, task.done, "the end of count_event")
        if task.result() != 1 and not isinstance(task.result(), StoreFull):
            raise self.world.violation(
                "api events", f"an event in an outage counts {task.result()}"
            )
