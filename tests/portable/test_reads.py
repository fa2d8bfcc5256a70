"""Linearizable reads (§8; thesis 6.4): what is read is never older than the question."""

from raftnow.raft.kvstore import set_command
from raftnow.raft.message import (
    ACK,
    BUSY,
    COMMITTED,
    FOLLOWER,
    LEADER,
    LINEARIZABLE,
    NO_LEADER,
    READ_INDEX,
)
from raftnow.raft.reads import CAPACITY, RESEND_MS
from tests.portable.network import make_message, with_leader


def ask(network, node_id):
    """Read at `node_id`; returns the list of (code, first value then), filled in later."""
    answers = []

    def done(code):
        answers.append((code, network[node_id].state_machine.values[0]))

    network.members[node_id].reads.begin(done)
    network.flush(node_id)
    return answers


def written():
    network = with_leader()
    network.write(1, set_command(0, 5))
    return network


def test_at_the_leader_after_a_majority_has_answered():
    network = written()
    answers = ask(network, 1)
    assert answers == []
    network.tick(network[1].settings.slot_ms, [1])
    assert answers == []
    network.settle()
    assert answers == [(COMMITTED, 5)]


def test_many_at_once_share_a_heartbeat():
    """Found by fuzz, seed 99: each recorded question that an attacker sent cost the leader one."""
    network = written()
    slot_ms = network[1].settings.slot_ms
    network.tick(slot_ms, [1])
    sent = network[1].append_seq
    answers = []
    for _ in range(6):
        network.members[1].reads.begin(answers.append)
        network.tick(0, [1])
    network.tick(slot_ms, [1])
    assert network[1].append_seq == sent + 2
    network.settle()
    assert answers == [COMMITTED] * 6


def test_while_the_channel_is_used_up_a_leader_s_read_waits_for_the_next_heartbeat():
    network = written()
    network.tick(network[1].settings.heartbeat_ms, [1])
    network.settle()
    network[1].throttle(network.now_ms + 1000)
    answers = ask(network, 1)
    sent = network[1].append_seq
    network.tick(network[1].settings.heartbeat_ms - 1, [1])
    assert network[1].append_seq == sent and answers == []
    network.tick(1, [1])
    network.settle()
    assert answers == [(COMMITTED, 5)]


def test_while_the_channel_is_used_up_a_follower_does_not_ask():
    network = written()
    network[3].throttle(network.now_ms + 20)
    answers = ask(network, 3)
    network.tick(19, [3])
    assert network.frames == [] and answers == []
    network.tick(1, [3])
    network.settle()
    network.tick(network[1].settings.heartbeat_ms, [1])
    network.settle()
    assert answers == [(COMMITTED, 5)]


def test_many_late_reads_are_repeated_as_often_as_one():
    """At the slowest rate, repeats filled the channel, and the leader had no space to answer."""
    network = written()
    heard = []
    network.members[1].reads.on_read = heard.append
    for _ in range(CAPACITY):
        ask(network, 3)
    for ms in range(0, 1200, 10):
        if ms == 200:
            assert len(heard) == 2 * CAPACITY, "each is repeated soon: it may have been lost"
        network.tick(10)
        network.settle()
    assert len(heard) <= 2 * CAPACITY + 1000 // RESEND_MS


def test_a_lone_voter_says_nothing_for_a_read():
    network = with_leader(1)
    network.write(1, set_command(0, 5))
    said = network.members[1].codec.seq
    assert ask(network, 1) == [(COMMITTED, 5)]
    network.tick(0, [1])
    assert network.members[1].codec.seq == said


def test_what_a_lone_voter_has_committed_and_told_nobody_is_waited_for():
    """Fuzz 300225: a learner was answered without the newest entry, which a client knew already."""
    network = with_leader(1)
    network.write(1, set_command(0, 5))
    member = network.members[1]
    member.raft.propose(set_command(0, 6))
    member.save()
    answers = []
    member.reads.begin(lambda code: answers.append((code, network[1].state_machine.values[0])))
    assert network[1].commit_index > network[1].applied_index and answers == []
    network.flush(1)
    network.settle()
    assert answers == [(COMMITTED, 6)]


def test_old_acks_confirm_nothing():
    """etcd #20418: acks of heartbeats sent before the read came in, duplicated and delayed."""
    network = written()
    network.tick(50, [1])
    for _, dst, frame in [f for f in network.frames if f[1] != 1]:
        network.deliver(dst, frame)
    old = [f for f in network.frames if f[1] == 1 and f[2][1] == ACK]
    network.frames.clear()
    assert len(old) == 2
    answers = ask(network, 1)
    for _, dst, frame in old + old:
        network.deliver(dst, frame)
    assert answers == []
    network.tick(50, [1])  # nobody hears this heartbeat
    for _, dst, frame in old:
        network.deliver(dst, frame)
    assert answers == []


def test_what_the_leader_has_sent_counts_not_what_it_knows_to_be_committed():
    """Read index rule: nodes 4 and 5 hold the entry, and may have told somebody; their acks were
    lost, and only 2 and 3, which lack it, confirm that the leader leads."""
    network = with_leader(5)
    network.write(1, set_command(0, 5))
    network.cut = {(1, 2), (1, 3), (4, 1), (5, 1)}
    network[1].propose(set_command(0, 7))
    network.tick(0, [1])
    network.settle()
    assert network[1].commit_index == 2 and network[4].log.last_index == 3
    network.cut = {(1, 4), (1, 5), (4, 1), (5, 1)}
    answers = ask(network, 1)
    network.tick(50, [1])
    for _, dst, frame in [network.frames.pop(0) for _ in range(len(network.frames))]:
        network.deliver(dst, frame)
    for _, dst, frame in [network.frames.pop(0) for _ in range(len(network.frames))]:
        network.deliver(dst, frame)
    assert network[1].commit_index == 2 and answers == []
    network.settle()
    network.replicate(1)
    assert answers == [(COMMITTED, 7)]


def test_an_index_of_an_older_term_that_came_to_nothing_is_not_waited_for():
    """The old leader had sent entries that another log has replaced, by fewer ones."""
    network = written()
    answers = ask(network, 3)
    network.frames.clear()
    index = network[1].log.last_index + 9
    message = make_message(READ_INDEX, 1, 1, dst_epoch=1, dst=3, request=1, index=index)
    network.members[3].reads.on_read_index(message)
    network.isolate(1)
    assert answers == []
    network.elect(2)
    network.run_heartbeats(2)
    assert answers == [(COMMITTED, 5)] and network[3].applied_index < index


def test_learners_confirm_no_read_and_keep_no_leader_in_office():
    """Thesis 4.2.1, 6.2 and 6.4: they may be many, and none of them hinders another leader."""
    network = written()
    for node_id in (4, 5):
        network.join(1, node_id)
    network.isolate(1, 4, 5)
    answers = ask(network, 1)
    heard_ms = network.now_ms
    while (
        network[1].role == LEADER and network.now_ms < heard_ms + 2 * network[1].settings.quorum_ms
    ):
        network.run_heartbeats(1, 1)
    assert answers in ([], [(NO_LEADER, 5)]) and network[1].role == FOLLOWER


def test_an_answer_of_an_earlier_boot_or_read_or_for_a_namesake_is_none():
    network = written()
    answers = ask(network, 3)
    network.frames.clear()
    for incarnation, epoch, request in ((1, 0, 1), (1, 1, 2), (2, 1, 1)):
        message = make_message(READ_INDEX, 1, dst_epoch=epoch, dst=3, request=request, index=1)
        message.dst_incarnation = incarnation
        network.members[3].reads.on_read_index(message)
    assert answers == []


def test_too_many_at_once_is_busy():
    network = written()
    network.cut = {(3, 1)}
    answers = [ask(network, 3) for _ in range(CAPACITY + 1)]
    assert answers[-1] == [(BUSY, 5)] and answers[0] == []


def test_a_repeated_question_takes_no_space():
    network = written()
    network.cut = {(3, 1)}
    asked = []
    for _ in range(CAPACITY + 3):
        network.members[3].reads.begin(asked.append, LINEARIZABLE, (0xE1, 7, 1, 99))
    assert asked == [] and ask(network, 3) == []
