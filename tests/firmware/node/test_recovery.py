"""Disaster recovery after the loss of a majority, and the later return of the lost nodes."""

from raftnow.firmware.config import Config
from raftnow.firmware.frame_types import HELLO
from raftnow.firmware.node import metadata
from raftnow.firmware.node.corruption import CorruptionCheck
from raftnow.firmware.node.recovery import MustRejoin
from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.wire.framing import TYPE_AT
from raftnow.raft.wire.message import LEADER, LEARNER, REMOVED
from raftnow.tools.sim.hardware.memory_storage import MemoryStorage
from tests.support.portable.network import raises
from tests.support.portable.testbed import QUICK, Testbed


class Generations(Testbed):
    """A testbed with nodes of several generations. MustRejoin restarts a node, as on a board."""

    def __init__(self, n):
        super().__init__(n, **QUICK)
        self.rejoined = []
        self.leaders = set()  # (generation, term, number)

    def run(self, ms):
        """Run for `ms`. Record who leads, and reboot each node that must rejoin."""
        for _ in range(ms // 5):
            self.now_ms += 5
            for node in self.powered_nodes():
                try:
                    node.driver.step()
                except MustRejoin:
                    self.rejoined.append(node.number)
                    node.boot()
                if node.raft.role == LEADER:
                    generation = node.driver.persistence.journal.generation
                    self.leaders.add((generation, node.raft.term, node.number))

    def recover(self, number, generation):
        """Do what `raftnow cluster recover` does to the surviving node."""
        node = self.nodes[number]
        node.off()
        _, incarnation, _ = node.durable_state().identity
        chip = 1000 + number
        values = {
            "id": number,
            "cluster": "demo",
            "secret": "30" * 16,
            "generation": generation,
            "voters": [[number, incarnation, chip]],
            "promote_ms": 500,
        }
        node.config = Config(values)
        node.boot()

    def values(self):
        """Return {node number: its value of key 0} for the nodes that are on."""
        return {node.number: node.values["0"] for node in self.powered_nodes()}


def cluster_without_majority():
    """Return a testbed of five nodes, of which 1, 2 and 3 are switched off."""
    testbed = Generations(5).start_all(ms=1500)
    testbed.write(7)
    # Set the channel, the first field of the metadata, so that tests can see it survive a recovery.
    on_channel_6 = (6, 0, 0, 0, 0, 0, 0)
    testbed.at_leader(lambda raft: raft.propose_metadata(on_channel_6))
    for number in (1, 2, 3):
        testbed[number].off()
    testbed.run(2000)
    assert testbed.leader() is None
    testbed.leaders.clear()
    return testbed


def fail_like_a_power_cut(storage):
    raise OSError(5)


def test_a_power_cut_during_the_recovery_does_no_harm():
    testbed = cluster_without_majority()
    finish = MemoryStorage.finish
    MemoryStorage.finish = fail_like_a_power_cut

    try:
        raises(OSError, testbed.recover, 4, generation=2)
    finally:
        MemoryStorage.finish = finish
    # The journal is intact: it still has node 4's id, incarnation and chip.
    assert testbed[4].durable_state().identity == (4, 1, 1004)

    # The next boot completes the recovery.
    testbed.boot(4)
    testbed.run(1500)
    assert testbed.leader().number == 4
    assert testbed.values() == {4: 7, 5: 7}


def test_diverged_node_does_not_continue_the_cluster():
    testbed = cluster_without_majority()
    testbed[4].driver.replica.find(CorruptionCheck).mark_diverged()

    testbed.recover(4, generation=2)
    testbed[4].driver.replica.find(CorruptionCheck).repair()
    testbed.boot(4)
    testbed.run(1500)

    assert testbed.leader() is None
    assert testbed.rejoined == []


def recovered_cluster():
    """Return a testbed in which node 4 has recovered the cluster as generation 2."""
    testbed = cluster_without_majority()
    testbed.recover(4, generation=2)
    testbed.run(1500)
    assert testbed.leader().number == 4
    assert testbed.leaders == {(2, testbed[4].raft.term, 4)}
    return testbed


def test_one_node_continues_and_the_other_joins_it():
    testbed = recovered_cluster()
    assert testbed.rejoined == [5]
    assert testbed.leader().raft.sessions.metadata[metadata.CHANNEL] == 6
    # Each member is (incarnation, role).
    assert testbed.members()[5] == (2, LEARNER), "node 5 has a new identity"
    assert {testbed.members()[n] for n in (1, 2, 3)} == {(1, REMOVED)}

    testbed.write(8)
    assert testbed.values() == {4: 8, 5: 8}

    testbed.boot(4, 5)
    testbed.run(1500)
    assert testbed.leader().number == 4, "the recovery is durable"
    assert testbed.values() == {4: 8, 5: 8}
    assert testbed.rejoined == [5]


def test_node_out_of_range_of_the_recovered_one_joins_it():
    testbed = cluster_without_majority()
    testbed.boot(3)
    testbed.cut = {(3, 5), (5, 3)}

    testbed.recover(5, generation=2)
    testbed.run(8000)

    assert sorted(testbed.rejoined) == [3, 4]


def test_lost_nodes_that_return_become_learners():
    """The lost nodes are a majority of the old generation, but elect no second leader."""
    testbed = recovered_cluster()
    testbed.write(8)

    testbed.boot(1, 2, 3)
    testbed.run(5000)
    assert sorted(testbed.rejoined) == [1, 2, 3, 5]
    led_generations = {generation for generation, _, _ in testbed.leaders}
    assert led_generations == {2}, "nobody leads the old generation"
    for node_id in testbed.rejoined:
        incarnation, _ = testbed.members()[node_id]
        assert incarnation == 2
    assert testbed.values() == {n: 8 for n in range(1, 6)}

    testbed.write(9)
    assert len(set(testbed.values().values())) == 1


def test_lost_nodes_discard_their_divergent_writes():
    """The lost nodes keep running as a cluster while they are partitioned from the others."""
    testbed = recovered_cluster()
    # Partition the nodes 1, 2 and 3 from 4 and 5.
    testbed.cut = {(a, b) for a in range(1, 6) for b in range(1, 6) if (a < 4) != (b < 4)}

    testbed.boot(1, 2, 3)
    testbed.run(1500)
    assert {generation for generation, _, _ in testbed.leaders} == {1, 2}

    old_leader = [n for n in (1, 2, 3) if testbed[n].raft.role == LEADER][0]
    testbed[old_leader].propose(set_command(0, 66))
    testbed.run(300)
    assert testbed.values() == {1: 66, 2: 66, 3: 66, 4: 7, 5: 7}

    # Even after 12 days apart, nodes 1, 2 and 3 give up their value and follow node 4.
    testbed.now_ms += 2**30
    testbed.run(1500)
    testbed.heal()
    testbed.run(5000)
    assert testbed.values() == {n: 7 for n in range(1, 6)}
    assert [n for n in testbed.nodes if testbed[n].raft.role == LEADER] == [4]


def test_lost_nodes_wait_until_the_new_generation_has_a_leader():
    testbed = recovered_cluster()

    testbed[4].off()
    testbed.boot(1, 2, 3)
    testbed.run(3000)
    # Node 5 had rejoined before. The nodes 1, 2 and 3 carry on in generation 1.
    assert testbed.rejoined == [5]
    assert testbed.leader().driver.persistence.journal.generation == 1

    testbed.boot(4)
    testbed.run(5000)
    assert sorted(testbed.rejoined) == [1, 2, 3, 5]
    assert testbed.leader().number == 4


def cluster_and_later_generation_frames():
    """Return (a healthy first-generation cluster, all frames of a second generation)."""
    testbed = recovered_cluster()
    # Bytes 2 and 3 of a frame are the cluster's hash, which differs between generations.
    _, newest = testbed.frames[-1]
    frames = [frame for _, frame in testbed.frames if frame[2:4] == newest[2:4]]
    healthy = Generations(3).start_all(ms=1500)
    healthy.write(7)
    return healthy, frames


def test_replay_of_a_later_generation_does_no_harm():
    testbed, frames = cluster_and_later_generation_frames()
    assert any(frame[TYPE_AT] == HELLO for frame in frames)
    leaders = set(testbed.leaders)

    for _ in range(3):
        for frame in frames:
            for node in testbed.nodes.values():
                node.radio.inbox.append(frame)
            testbed.run(5)

    assert testbed.rejoined == []
    assert testbed.leaders == leaders
    testbed.write(8)


def test_replay_of_a_later_generation_delays_only_one_election():
    testbed, frames = cluster_and_later_generation_frames()
    leader = testbed.leader().number
    attacked_nodes = [n for n in (1, 2, 3) if n != leader]

    # The leader dies twice. Only the first election takes more than a second.
    for least_ms, most_ms in ((1000, 2500), (0, 1000)):
        testbed[leader].off()
        testbed.leaders.clear()
        since_ms = testbed.now_ms
        # Replay a frame of the later generation until a leader is elected.
        while not testbed.leaders:
            for number in attacked_nodes:
                testbed[number].radio.inbox.append(frames[-1])
            testbed.run(5)
            assert testbed.now_ms - since_ms < most_ms

        assert testbed.now_ms - since_ms >= least_ms

        testbed.boot(leader)
        testbed.run(1000)
        leader = testbed.leader().number
        # Keep attacking the node that is still a follower. It has already seen the replay.
        attacked_nodes = [n for n in attacked_nodes if n != leader]
