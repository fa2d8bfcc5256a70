"""The `cluster` object of apps: writes, reads, callbacks and error isolation."""

import asyncio

from raftnow.firmware.cluster import Cluster, NoLeader
from raftnow.raft.message import BUSY, COMMITTED, INDETERMINATE, LEASE, MISMATCH, STALE
from raftnow.raft.proposals import CAPACITY
from tests.portable.network import holding, raises
from tests.portable.testbed import running

CALL_MS = 5  # interval at which callbacks are dispatched


class Nodes:
    """Three nodes, each with the `Cluster` that its app gets."""

    def __init__(self):
        self.testbed = running()
        self.errors = []
        self.seen = {
            node_id: Cluster(node.driver.replica, self.errors.append)
            for node_id, node in self.testbed.nodes.items()
        }
        self.run(CALL_MS)

    def __getitem__(self, node_id):
        return self.seen[node_id]

    def run(self, ms):
        for _ in range(ms):
            self.testbed.run(1)
            if self.testbed.now_ms % CALL_MS == 0:
                for cluster in self.seen.values():
                    cluster.run_callbacks()

    def isolate(self, *alone):
        """Cut all links of these nodes, and restore the others."""
        self.testbed.cut = {
            (a, b) for a in self.seen for b in self.seen if a in alone or b in alone
        }

    def leader(self):
        return [node_id for node_id in self.seen if self[node_id].is_leader][0]

    def follower(self):
        return [node_id for node_id in self.seen if not self[node_id].is_leader][0]

    def do(self, coroutine, ms=400, until_done=False):
        """Return the result of `coroutine`, which must finish within `ms`.

        The nodes run for all of that time, unless `until_done` is set.
        """

        async def caught():
            try:
                return await coroutine, None
            except Exception as error:
                return None, error

        async def both():
            task = asyncio.create_task(caught())
            for _ in range(ms // CALL_MS):
                self.run(CALL_MS)
                for _ in range(4):
                    await asyncio.sleep(0)
                if until_done and task.done():
                    break
            assert task.done(), "the app still waits"
            return await task

        result, error = asyncio.run(both())
        if error is not None:
            raise error
        return result


def test_writes_from_any_node_return_their_results():
    nodes = Nodes()
    for node_id, number in ((nodes.leader(), 1), (nodes.follower(), 2)):
        result = nodes.do(nodes[node_id].set(number, 30 + number))
        assert result and result.code == COMMITTED and result.value == 30 + number
        assert not result.is_indeterminate and result.index > 0
    assert nodes.do(nodes[1].add(1, 4)).value == 35
    assert nodes.do(nodes[2].cas(1, 35, 36))
    result = nodes.do(nodes[3].cas(1, 35, 37))
    assert not result and result.code == MISMATCH and not result.is_indeterminate
    assert repr(result) == "<rejected: compare-and-set failed, the current value is different>"
    assert nodes.do(nodes[1].add("lamp", 1)).value == 1
    assert nodes.do(nodes[2].delete("lamp")).value is None
    assert [nodes[node_id].leader for node_id in (1, 2, 3)] == [nodes.leader()] * 3
    assert nodes[1].members == [(1, True), (2, True), (3, True)] and nodes[1].term > 0


def test_reads_at_each_level():
    nodes = Nodes()
    nodes.do(nodes[1].set(2, 34))
    for node_id in (1, 2, 3):
        assert nodes.do(nodes[node_id].get(2)) == nodes.do(nodes[node_id].get(2, LEASE)) == 34
        assert nodes.do(nodes[node_id].get(2, STALE)) == 34
        assert (
            nodes.do(nodes[node_id].get("lamp")) is None is nodes.do(nodes[node_id].get(9, STALE))
        )


def test_invalid_key_or_value_raises_a_descriptive_error():
    nodes = Nodes()
    for coroutine, text in (
        (nodes[1].set(2, 1 << 31), "32 bits"),
        (nodes[1].set("lamp", float("nan")), "finite"),
        (nodes[1].get("k" * 33), "1 to 32 bytes"),
        (nodes[1].get("", STALE), "1 to 32 bytes"),
    ):
        assert text in str(raises(ValueError, nodes.do, coroutine)), text


def test_without_a_majority_the_result_is_indeterminate():
    nodes = Nodes()
    node_id = nodes.leader()
    assert nodes.do(nodes[node_id].set(2, 34))
    nodes.isolate(*[other for other in (1, 2, 3) if other != node_id])
    result = nodes.do(nodes[node_id].set(2, 35), 3500)
    assert not result and result.code == INDETERMINATE and result.is_indeterminate
    assert "no leader" in str(raises(NoLeader, nodes.do, nodes[node_id].get(2), 3500))
    assert nodes.do(nodes[node_id].get(2, STALE), 20) == 34


def test_callbacks_get_changes_and_new_leaders():
    nodes = Nodes()
    changes = []
    for node_id in (1, 2, 3):
        nodes[node_id].on_change(
            lambda key, value, node_id=node_id: changes.append((node_id, key, value))
        )
    nodes.do(nodes[2].set(3, 7))
    nodes.do(nodes[2].set(3, 7))
    assert sorted(changes) == [(1, "3", 7), (2, "3", 7), (3, "3", 7)]
    leaders = []
    watcher = nodes.follower()
    nodes[watcher].on_leader(leaders.append)
    old = nodes.leader()
    nodes.isolate(old)
    nodes.run(1500)
    assert leaders[-1] == nodes[watcher].leader != old


def check_quorum_lost_and_back(with_leader):
    nodes = Nodes()
    alone = nodes.leader() if with_leader else nodes.follower()
    events = []
    nodes[alone].on_quorum_lost(lambda: events.append(("lost", nodes.testbed.now_ms)))
    nodes[alone].on_quorum(lambda: events.append(("back", nodes.testbed.now_ms)))
    nodes.run(1000)
    assert events == []
    began_ms = nodes.testbed.now_ms
    nodes.isolate(alone)
    nodes.run(2000)
    assert [name for name, _ in events] == ["lost"]
    assert events[0][1] - began_ms <= nodes[alone].quorum_bound_ms + CALL_MS
    assert nodes[alone].leader is None and not nodes[alone].is_leader
    nodes.isolate()
    nodes.run(1500)
    assert [name for name, _ in events] == ["lost", "back"]


def test_quorum_callbacks_fire_within_the_bound():
    check_quorum_lost_and_back(True)
    check_quorum_lost_and_back(False)


def test_follower_of_a_leader_without_quorum_detects_the_loss_within_the_bound():
    """Two timeouts add up: the leader's CheckQuorum, then the follower's leader timeout."""
    nodes = Nodes()
    leader, gone = nodes.leader(), nodes.follower()
    other = [node_id for node_id in (1, 2, 3) if node_id not in (leader, gone)][0]
    nodes.isolate(gone)
    nodes.run(500)
    lost = []
    nodes[other].on_quorum_lost(lambda: lost.append(nodes.testbed.now_ms))
    began_ms = nodes.testbed.now_ms
    nodes.testbed.cut.add((other, leader))
    for _ in range(2000):
        nodes.run(1)
        if lost:
            break
    assert lost and lost[0] - began_ms <= nodes[other].quorum_bound_ms + CALL_MS


def test_if_a_callback_raises_it_is_reported_and_the_others_are_called():
    nodes = Nodes()
    changes = []

    def fails(key, value):
        raise RuntimeError("of the app")

    nodes[1].on_change(fails)
    nodes[1].on_change(lambda key, value: changes.append(value))
    nodes.do(nodes[1].set(0, 5))
    assert changes == [5] and [str(error) for error in nodes.errors] == ["of the app"]
    nodes[1].forget_callbacks()
    nodes.do(nodes[1].set(0, 6))
    assert changes == [5]


def test_too_many_proposals_at_once_are_rejected_as_busy():
    nodes = Nodes()
    results = []

    async def flood():
        tasks = [asyncio.create_task(nodes[1].add(0, 1)) for _ in range(3 * CAPACITY)]
        for task in tasks:
            results.append(await task)

    nodes.do(flood(), 3500)
    codes = [result.code for result in results]
    assert set(codes) == {COMMITTED, BUSY} and codes.count(COMMITTED) >= 16
    assert nodes.do(nodes[2].get(0)) == codes.count(COMMITTED)


def test_after_a_snapshot_only_changed_keys_are_reported():
    nodes = Nodes()
    state_machine = nodes.testbed[1].driver.state_machine
    holding([1, 2, 3], state_machine)
    changes = []
    nodes[1].on_change(lambda key, value: changes.append((key, value)))
    state_machine.restore(holding([1, 9, 3, 4]).snapshot())
    nodes[1].run_callbacks()
    assert sorted(changes) == [("1", 9), ("3", 4)]
