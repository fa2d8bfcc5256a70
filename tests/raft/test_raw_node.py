"""RawNode, through the names that `raftnow.raft` exports and nothing else."""

from raftnow.raft import (
    BUSY,
    CANDIDATE,
    COMMAND_MAX,
    COMMITTED,
    FOLLOWER,
    INDETERMINATE,
    LEADER,
    LEARNER,
    NO_LEADER,
    PRE_CANDIDATE,
    REMOVED,
    VOTER,
    ChangePending,
    NotLeader,
    RawNode,
    Ready,
    Settings,
    Status,
)
from tests.support.portable.network import raises
from tests.support.portable.raw_cluster import Cluster, History, RandomRun


def test_guarantees_hold_under_random_faults():
    # `RandomRun` contains the assertions for the guarantees.
    run = RandomRun(seed=1).play(seconds=5)

    assert len(run.longest) > 20, "too few commands were committed to prove anything"


def test_sole_voter_keeps_its_state_in_the_records_since_its_last_snapshot():
    cluster = Cluster(ids=[7], voters=[7])

    for number in range(100):
        cluster.nodes[7].propose(b"%d" % number)
        cluster.run(20)
    assert cluster.records[7][0].snapshot is not None

    # Restart the node from these records.
    cluster.start(7)
    cluster.run(500)
    assert cluster.histories[7].commands == [b"%d" % number for number in range(100)]


def test_restart_keeps_term_and_vote():
    cluster = Cluster()
    cluster.run(500)
    leader_id = cluster.leader().status().leader

    def term_and_vote(node_id):
        return cluster.records[node_id][-1].hard_state[:2]

    winning_vote = term_and_vote(leader_id)
    followers = [node_id for node_id in cluster.ids if node_id != leader_id]
    voter_id = [node_id for node_id in followers if term_and_vote(node_id) == winning_vote][0]

    # Restart the node, and write so that it persists its state again. If the restart lost the vote,
    # the new record will show that.
    cluster.start(voter_id)
    cluster.write(cluster.nodes[voter_id], b"command")

    assert term_and_vote(voter_id) == winning_vote


def test_restarted_node_has_its_state_without_a_majority():
    cluster = Cluster()

    cluster.write(cluster.nodes[1], b"command")
    cluster.run(200)

    for node_id in cluster.ids:
        # The cluster does not run after this restart, so the node has only its own records.
        cluster.start(node_id)
        assert cluster.histories[node_id].commands == [b"command"]


def test_node_without_its_records_is_not_given_the_results_of_its_earlier_commands():
    cluster = Cluster()
    cluster.run(500)
    node_id = cluster.follower_id()
    cluster.write(cluster.nodes[node_id], b"yesterday")
    # The node restarts with empty storage.
    cluster.records[node_id] = []
    cluster.start(node_id)
    cluster.run(1000)
    results = []

    cluster.nodes[node_id].propose(b"today", lambda *result: results.append(result))
    cluster.run(100)
    cluster.write(cluster.leader(), b"later")
    cluster.run(100)

    assert cluster.histories[node_id].commands == [b"yesterday", b"today", b"later"]
    # A command's output is the length of the history. Output 2 belongs to "today"; 1 would be the
    # old result of "yesterday".
    assert results == [(COMMITTED, 2)]


def test_records_of_another_node_are_rejected():
    cluster = Cluster()
    cluster.run(500)
    cluster.records[2] = cluster.records[1]

    assert "node 1" in str(raises(ValueError, cluster.start, 2))


def test_exported_classes_are_those_that_a_node_returns():
    node = RawNode(1, [1], History())

    assert isinstance(node.status(), Status)
    assert isinstance(node.ready(), Ready)


def test_roles_and_results_print_as_their_names_and_all_differ():
    roles = [FOLLOWER, PRE_CANDIDATE, CANDIDATE, LEADER, VOTER, LEARNER, REMOVED]
    results = [COMMITTED, INDETERMINATE, NO_LEADER, BUSY]
    constants = roles + results

    assert len(set(constants)) == len(constants)
    for constant in constants:
        # `str` must return the constant's name, as imported at the top of this file.
        assert globals()[str(constant)] is constant
    assert "role=FOLLOWER" in str(RawNode(1, [1], History()).status())


def test_follower_catches_up_with_a_long_log_under_load():
    # With these limits, the leader never compacts its log.
    cluster = Cluster(settings=Settings(snapshot_entries=10_000, log_bytes=1 << 22))
    cluster.run(500)
    node_id = cluster.follower_id()
    # The follower is off during the first 50 commands.
    del cluster.nodes[node_id]

    for number in range(100):
        if number == 50:
            cluster.start(node_id)
        cluster.leader().propose(b"%0100d" % number)
        cluster.run(20)

    assert len(cluster.histories[node_id].commands) >= 98, "only the last two may be in flight"


def test_promotion_is_pending_until_the_new_node_has_answered():
    cluster = Cluster()
    cluster.run(500)

    cluster.leader().change_member(4, LEARNER)
    cluster.run(500)

    assert "node 4" in str(raises(ChangePending, cluster.leader().change_member, 4, VOTER))


def test_removed_node_can_neither_write_nor_return():
    cluster = Cluster(settings=Settings(proposal_ms=500))
    cluster.run(500)
    node_id = cluster.follower_id()
    cluster.write(cluster.nodes[node_id], b"before")

    cluster.leader().change_member(node_id, REMOVED)
    cluster.run(100)

    assert cluster.write(cluster.nodes[node_id], b"after") != COMMITTED
    assert cluster.histories[cluster.leader().status().leader].commands == [b"before"]
    assert "new id" in str(raises(ValueError, cluster.leader().change_member, node_id, LEARNER))


def test_callback_that_raises_loses_no_other_callback():
    cluster = Cluster()
    results = []

    def fail(*_):
        raise ZeroDivisionError()

    cluster.nodes[1].propose(b"first", fail)
    cluster.nodes[1].propose(b"second", lambda result, _: results.append(result))

    raises(ZeroDivisionError, cluster.run, 1000)

    # The next step runs the callback that was still waiting.
    cluster.run(5)

    assert results == [COMMITTED]


def test_error_in_restore_is_raised_and_stops_the_node():
    cluster = Cluster(settings=Settings(snapshot_entries=4, keep_entries=0))
    # Node 3 is off for so long that it needs a snapshot.
    del cluster.nodes[3]
    for _ in range(30):
        cluster.write(cluster.nodes[1], b"command")
    cluster.start(3)

    def fail_to_restore(data):
        raise ValueError("the snapshot is unreadable")

    cluster.histories[3].restore = fail_to_restore

    raises(ValueError, cluster.run, 2000)
    raises(RuntimeError, cluster.nodes[3].tick, cluster.now_ms)
    raises(RuntimeError, cluster.nodes[3].ready)


def test_state_that_has_outgrown_a_snapshot_can_be_shrunk_as_the_error_says():
    class Growing(History):
        def snapshot(self):
            """Return one byte more than a snapshot may have, until the command "clear"."""
            return b"" if b"clear" in self.commands else bytes(60_001)

    def start(settings):
        cluster.nodes[1] = RawNode(1, [1], Growing(), settings, None, cluster.records[1])
        return cluster.nodes[1]

    cluster = Cluster(ids=[1], voters=[1])
    start(Settings(snapshot_entries=3)).propose(b"grow")
    error = raises(ValueError, cluster.run, 1000)
    assert "Settings(snapshot_entries=10**6, log_bytes=10**9)" in str(error)

    # Follow the error's advice: restart without snapshots, and shrink the state.
    node = start(Settings(snapshot_entries=10**6, log_bytes=10**9))
    cluster.write(node, b"clear")
    cluster.run(10)

    # Snapshots then work again.
    node = start(Settings(snapshot_entries=3))
    assert cluster.write(node, b"more") == COMMITTED
    assert cluster.records[1][0].snapshot is not None


def test_frame_with_any_damaged_byte_is_dropped():
    cluster = Cluster()
    cluster.run(500)
    # Capture the leader's next heartbeat.
    cluster.leader().tick(cluster.now_ms + 100)
    frame = cluster.leader().advance()[0]
    node = RawNode(4, cluster.voters, History())

    for at in range(len(frame)):
        flipped = frame[:at] + bytes([frame[at] ^ 1]) + frame[at + 1 :]
        truncated = frame[:at]
        node.step(flipped, now_ms=0)
        node.step(truncated, now_ms=0)
    assert node.status().term == 0

    # The intact frame makes the node adopt the leader's term.
    node.step(frame, now_ms=0)
    assert node.status().term == 1


def test_new_node_joins_as_a_learner_and_can_then_vote_and_lead():
    cluster = Cluster(ids=(1, 2, 3, 4))

    cluster.run(500)
    # Only the leader can change members. A new node cannot begin as a voter. A role must be valid.
    raises(NotLeader, cluster.nodes[4].change_member, 4, LEARNER)
    raises(ValueError, cluster.leader().change_member, 4, VOTER)
    raises(ValueError, cluster.leader().change_member, 4, "voter")
    raises(ValueError, cluster.leader().change_member, cluster.follower_id(), FOLLOWER)

    cluster.leader().change_member(4, LEARNER)
    raises(ChangePending, cluster.leader().change_member, 4, VOTER)

    cluster.run(500)
    cluster.leader().change_member(4, VOTER)
    cluster.run(500)
    cluster.leader().transfer(4)
    cluster.run(100)
    assert cluster.nodes[1].status().leader == 4
    assert cluster.nodes[1].status().voters == (1, 2, 3, 4)


def test_id_beyond_the_capacity_of_a_configuration_is_rejected():
    cluster = Cluster(ids=[1], voters=[1])
    cluster.run(500)

    # A configuration holds 22 ids, and the ids of removed nodes still count.
    for node_id in range(2, 23):
        for role in (LEARNER, REMOVED):
            cluster.leader().change_member(node_id, role)
            cluster.run(10)

    raises(ValueError, cluster.leader().change_member, 23, LEARNER)


def test_callbacks_run_only_in_advance_and_may_make_the_next_request():
    cluster = Cluster()
    codes = []
    node = cluster.nodes[2]

    def done(code, output=0):
        # The first proposal is followed by two reads, another proposal, and two more reads.
        codes.append(code)
        if len(codes) == 3:
            node.propose(b"next", done)
        elif len(codes) < 6:
            node.read(done)

    node.propose(b"first", done)
    cluster.run(1000)
    assert codes == [COMMITTED] * 6

    # The queue holds 32 proposals, so the 33rd is rejected at once. Even so, its callback does not
    # run before `advance`.
    for _ in range(33):
        node.propose(b"many", done)
    assert codes[6:] == []

    cluster.run(1000)
    assert codes[6:] == [BUSY] + [COMMITTED] * 32


def test_calls_in_the_wrong_order_raise():
    node = RawNode(1, [1], History())
    raises(RuntimeError, node.advance)

    # Between `ready` and `advance`, the node accepts no input. Calling `ready` again is allowed.
    first = node.ready()
    second = node.ready()
    assert first.hard_state == second.hard_state == (0, 0, 0, 1)
    raises(RuntimeError, node.tick, 0)
    raises(RuntimeError, node.step, b"", 0)
    raises(RuntimeError, node.propose, b"")
    raises(RuntimeError, node.read, print)
    raises(RuntimeError, node.change_member, 2, LEARNER)
    raises(RuntimeError, node.transfer, 2)

    node.advance()
    node.tick(0)
    # The node now votes for itself, and that vote must be stored before `advance`.
    node.tick(1000)
    raises(RuntimeError, node.advance)


def test_invalid_arguments_raise():
    # Ids go from 1 to 223, and a cluster has one to seven voters.
    for node_id, voters in ((0, [1]), (1, [1, 224]), (1, []), (1, range(1, 9))):
        raises(ValueError, RawNode, node_id, voters, History())
    raises(TypeError, RawNode, 1, [1], object())

    # A record is (hard state, snapshot, entries). This one begins at index 2.
    without_first_entry = [((1, 0, 0, 1), None, [(2, 1, 0, b"")])]
    raises(ValueError, RawNode, 1, [1], History(), None, None, without_first_entry)

    node = RawNode(1, [1], History())
    raises(ValueError, node.propose, bytes(COMMAND_MAX + 1))
    raises(TypeError, node.propose, "text")
    raises(TypeError, node.tick, 0.5)

    # Time must not go backwards.
    node.tick(10)
    raises(ValueError, node.tick, 9)


def test_invalid_results_of_the_state_machine_raise():
    # An output must be a signed 32-bit integer, and a snapshot has at most 60,000 bytes.
    for method, result in (("apply", "text"), ("apply", 1 << 31), ("snapshot", bytes(60_001))):
        cluster = Cluster(ids=[1], voters=[1], settings=Settings(snapshot_entries=3))
        setattr(cluster.histories[1], method, lambda *_, result=result: result)
        cluster.nodes[1].propose(b"command")
        assert method in str(raises(ValueError, cluster.run, 1000))


def test_demoted_node_stays_a_learner():
    cluster = Cluster(settings=Settings(promote_ms=100))
    cluster.run(1000)
    node_id = cluster.follower_id()

    cluster.leader().change_member(node_id, LEARNER)
    cluster.run(2000)

    assert node_id in cluster.leader().status().learners


def test_only_a_node_that_is_no_voter_may_start_without_a_vote():
    cluster = Cluster()
    cluster.run(1000)
    node_id = cluster.follower_id()
    cluster.settings = Settings(vote=False)

    raises(ValueError, RawNode, 1, (1, 2, 3), History(), cluster.settings)
    raises(ValueError, cluster.start, node_id)

    cluster.leader().change_member(node_id, LEARNER)
    cluster.run(1000)
    cluster.start(node_id)
    assert node_id in cluster.nodes[node_id].status().learners
