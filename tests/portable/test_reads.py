"""Linearizable reads (§8; thesis 6.4): what is read is never older than the question."""

from raftnow.raft.database import set_command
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
from tests.portable.network import led, told


def ask(table, me):
    """Read at `me`; returns the list of (code, first value then), filled in later."""
    answers = []

    def done(code):
        answers.append((code, table[me].machine.values[0]))

    table.members[me].reads.begin(done)
    table.flush(me)
    return answers


def written():
    table = led()
    table.write(1, set_command(0, 5))
    return table


def test_at_the_leader_after_a_majority_has_answered():
    table = written()
    answers = ask(table, 1)
    assert answers == []
    table.tick(table[1].settings.slot_ms, [1])
    assert answers == []
    table.settle()
    assert answers == [(COMMITTED, 5)]


def test_many_at_once_share_a_heartbeat():
    """Found by fuzz, seed 99: each recorded question that an attacker sent cost the leader one."""
    table = written()
    slot_ms = table[1].settings.slot_ms
    table.tick(slot_ms, [1])
    sent = table[1].append_seq
    answers = []
    for _ in range(6):
        table.members[1].reads.begin(answers.append)
        table.tick(0, [1])
    table.tick(slot_ms, [1])
    assert table[1].append_seq == sent + 2
    table.settle()
    assert answers == [COMMITTED] * 6


def test_while_the_channel_is_used_up_a_leader_s_read_waits_for_the_next_heartbeat():
    table = written()
    table.tick(table[1].settings.heartbeat_ms, [1])
    table.settle()
    table[1].throttle(table.now_ms + 1000)
    answers = ask(table, 1)
    sent = table[1].append_seq
    table.tick(table[1].settings.heartbeat_ms - 1, [1])
    assert table[1].append_seq == sent and answers == []
    table.tick(1, [1])
    table.settle()
    assert answers == [(COMMITTED, 5)]


def test_while_the_channel_is_used_up_a_follower_does_not_ask():
    table = written()
    table[3].throttle(table.now_ms + 20)
    answers = ask(table, 3)
    table.tick(19, [3])
    assert table.frames == [] and answers == []
    table.tick(1, [3])
    table.settle()
    table.tick(table[1].settings.heartbeat_ms, [1])
    table.settle()
    assert answers == [(COMMITTED, 5)]


def test_many_late_reads_are_repeated_as_often_as_one():
    """At the slowest rate, repeats filled the channel, and the leader had no space to answer."""
    table = written()
    heard = []
    table.members[1].reads.on_read = heard.append
    for _ in range(CAPACITY):
        ask(table, 3)
    for ms in range(0, 1200, 10):
        if ms == 200:
            assert len(heard) == 2 * CAPACITY, "each is repeated soon: it may have been lost"
        table.tick(10)
        table.settle()
    assert len(heard) <= 2 * CAPACITY + 1000 // RESEND_MS


def test_a_lone_voter_says_nothing_for_a_read():
    table = led(1)
    table.write(1, set_command(0, 5))
    said = table.members[1].codec.seq
    assert ask(table, 1) == [(COMMITTED, 5)]
    table.tick(0, [1])
    assert table.members[1].codec.seq == said


def test_what_a_lone_voter_has_committed_and_told_nobody_is_waited_for():
    """Fuzz 300225: a learner was answered without the newest entry, which a client knew already."""
    table = led(1)
    table.write(1, set_command(0, 5))
    member = table.members[1]
    member.raft.propose(set_command(0, 6))
    member.save()
    answers = []
    member.reads.begin(lambda code: answers.append((code, table[1].machine.values[0])))
    assert table[1].commit_index > table[1].applied_index and answers == []
    table.flush(1)
    table.settle()
    assert answers == [(COMMITTED, 6)]


def test_old_acks_confirm_nothing():
    """etcd #20418: acks of heartbeats sent before the read came in, duplicated and delayed."""
    table = written()
    table.tick(50, [1])
    for _, dst, frame in [f for f in table.frames if f[1] != 1]:
        table.hand(dst, frame)
    old = [f for f in table.frames if f[1] == 1 and f[2][1] == ACK]
    table.frames.clear()
    assert len(old) == 2
    answers = ask(table, 1)
    for _, dst, frame in old + old:
        table.hand(dst, frame)
    assert answers == []
    table.tick(50, [1])  # nobody hears this heartbeat
    for _, dst, frame in old:
        table.hand(dst, frame)
    assert answers == []


def test_what_the_leader_has_sent_counts_not_what_it_knows_to_be_committed():
    """Rule 6: nodes 4 and 5 hold the entry, and may have told somebody; their acks were
    lost, and only 2 and 3, which lack it, confirm that the leader leads."""
    table = led(5)
    table.write(1, set_command(0, 5))
    table.cut = {(1, 2), (1, 3), (4, 1), (5, 1)}
    table[1].propose(set_command(0, 7))
    table.tick(0, [1])
    table.settle()
    assert table[1].commit_index == 2 and table[4].log.last_index == 3
    table.cut = {(1, 4), (1, 5), (4, 1), (5, 1)}
    answers = ask(table, 1)
    table.tick(50, [1])
    for _, dst, frame in [table.frames.pop(0) for _ in range(len(table.frames))]:
        table.hand(dst, frame)
    for _, dst, frame in [table.frames.pop(0) for _ in range(len(table.frames))]:
        table.hand(dst, frame)
    assert table[1].commit_index == 2 and answers == []
    table.settle()
    table.spread(1)
    assert answers == [(COMMITTED, 7)]


def test_an_index_of_an_older_term_that_came_to_nothing_is_not_waited_for():
    """The old leader had sent entries that another log has replaced, by fewer ones."""
    table = written()
    answers = ask(table, 3)
    table.frames.clear()
    index = table[1].log.last_index + 9
    message = told(READ_INDEX, 1, 1, dst_epoch=1, dst=3, request=1, index=index)
    table.members[3].reads.on_read_index(message)
    table.isolate(1)
    assert answers == []
    table.elect(2)
    table.beat(2)
    assert answers == [(COMMITTED, 5)] and table[3].applied_index < index


def test_learners_confirm_no_read_and_keep_no_leader_in_office():
    """Thesis 4.2.1, 6.2 and 6.4: they may be many, and none of them hinders another leader."""
    table = written()
    for me in (4, 5):
        table.join(1, me)
    table.isolate(1, 4, 5)
    answers = ask(table, 1)
    heard_ms = table.now_ms
    while table[1].role == LEADER and table.now_ms < heard_ms + 2 * table[1].settings.quorum_ms:
        table.beat(1, 1)
    assert answers in ([], [(NO_LEADER, 5)]) and table[1].role == FOLLOWER


def test_an_answer_of_an_earlier_boot_or_read_or_for_a_namesake_is_none():
    table = written()
    answers = ask(table, 3)
    table.frames.clear()
    for incarnation, epoch, request in ((1, 0, 1), (1, 1, 2), (2, 1, 1)):
        message = told(READ_INDEX, 1, dst_epoch=epoch, dst=3, request=request, index=1)
        message.dst_incarnation = incarnation
        table.members[3].reads.on_read_index(message)
    assert answers == []


def test_too_many_at_once_is_busy():
    table = written()
    table.cut = {(3, 1)}
    answers = [ask(table, 3) for _ in range(CAPACITY + 1)]
    assert answers[-1] == [(BUSY, 5)] and answers[0] == []


def test_a_repeated_question_takes_no_space():
    table = written()
    table.cut = {(3, 1)}
    asked = []
    for _ in range(CAPACITY + 3):
        table.members[3].reads.begin(asked.append, LINEARIZABLE, (0xE1, 7, 1, 99))
    assert asked == [] and ask(table, 3) == []
