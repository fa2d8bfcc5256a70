"""Entries for a candidate (docs/protocol.md): a node that rejects a short log sends what it
lacks."""

from raftnow.raft.database import set_command
from raftnow.raft.message import ACK, CATCH_UP, COMMAND, CONFIGURATION, NOBODY, VOTE_REQUEST
from tests.portable.network import LONG_MS, led, raises, told, voters_of


def constrained():
    """Node 3 lacks what 1 and 2 have committed; nobody has heard a leader for a long time."""
    table = led()
    table.write(1, set_command(0, 1))
    table.cut = {(1, 3), (2, 3)}
    table.write(1, set_command(0, 2))
    table.cut = set()
    alone(table)
    return table


def alone(table):
    """There was no leader for longer than ordinary elections take."""
    table.frames[:] = []
    table.wait(3 * LONG_MS)
    for me in table.voters:
        table[me].become_follower(table[me].term, NOBODY)
        table[me].leader_contact_ms = table.now_ms - 3 * LONG_MS


def stands(table, me, *at):
    """Node `me` asks for pre-votes, which `at` hear; returns the CATCH_UP frames they answer."""
    table[me].election_at_ms = table.now_ms
    table.tick(0, [me])
    asked, table.frames[:] = list(table.frames), []
    for _, dst, frame in asked:
        if frame[1] == VOTE_REQUEST and dst in at:
            table.hand(dst, frame)
    sent = [frame for _, _, frame in table.frames if frame[1] == CATCH_UP]
    table.frames[:] = []
    return sent


def test_who_rejects_a_short_log_sends_what_it_lacks():
    """What was sent is durable, and not committed; the helper keeps its vote and its role."""
    table = constrained()
    helper, raft = table[2], table[3]
    before, committed = (helper.vote, helper.term, helper.role), raft.commit_index
    (sent,) = stands(table, 3, 2)
    table.hand(3, sent)
    assert (helper.vote, helper.term, helper.role) == before
    assert table.entries(3) == table.entries(2) and raft.commit_index == committed
    assert table.members[3].durable["entries"][-1] == table.entries(2)[-1]


def test_only_a_log_that_is_more_up_to_date_is_taken_over():
    """§5.4.1: a log with an older last term may lack committed entries, even if it is longer."""
    table = led()
    table.write(1, set_command(0, 1))
    # An entry of node 2's term 2 that nobody else has; then the others commit in term 3.
    table.cut = {(1, 2), (3, 2), (2, 1), (2, 3)}
    table[2].become_candidate()
    table[2].become_leader()
    table[2].propose(set_command(0, 8))
    table[2].propose(set_command(0, 9))
    table.flush(2)
    table[1].become_follower(2, NOBODY)
    table.elect(1)
    table.write(1, set_command(0, 2))
    table.cut = set()
    table.crash(3)  # it has forgotten what of its log is committed
    alone(table)
    table[2].become_follower(3, NOBODY)
    held = table.entries(3)
    offer = told(CATCH_UP, 2, table[3].term, dst=3, prev_index=2, prev_term=1)
    offer.last_index, offer.last_term = table[2].log.last_index, table[2].log.last_term
    assert offer.last_term < table[3].log.last_term and offer.last_index > table[3].log.base_index
    offer.entries = [table[2].log.entry(3), table[2].log.entry(4)]
    table[3].step(offer, table.now_ms)
    assert table.entries(3) == held


def test_nothing_is_sent_while_a_leader_is_heard_or_was_recently():
    table = constrained()
    table[2].leader_contact_ms = table.now_ms - 2 * table[2].settings.election_max_ms + 1
    assert stands(table, 3, 2) == []
    table = constrained()
    table[2].leader = 1
    assert stands(table, 3, 2) == []


def test_nothing_is_taken_over_under_a_leader_or_in_a_later_term():
    for terms, leader in ((0, 1), (1, NOBODY)):
        table = constrained()
        (sent,) = stands(table, 3, 2)
        table[3].become_follower(table[3].term + terms, leader)
        before = table.entries(3)
        table.hand(3, sent)
        assert table.entries(3) == before


def test_who_sends_is_asked_again_where_the_logs_part_earlier():
    """The logs differ earlier than the helper believed: the candidate says where they may be
    equal."""
    table = constrained()
    (sent,) = stands(table, 3, 2)
    message = table.read(sent)
    message.prev_index += 1
    table[3].step(message, table.now_ms)
    table.flush(3)
    answers = [table.read(f) for _, dst, f in table.frames if f[1] == ACK and dst == 2]
    assert [a.acked_seq for a in answers] == [0]
    assert answers[0].index < message.prev_index


def test_what_is_sent_replaces_nothing_that_is_committed():
    """Entry 3 of term 1 was committed by a leader of term 3, which node 3 heard of before that
    leader's own entry came. Node 2 has another entry 3, of a leader of term 2, and knows nothing
    of it: with its last term it is more up to date than node 3."""
    table = constrained()
    table.settle()
    helper, raft = table[2], table[3]
    raft.log.append((1, COMMAND, set_command(0, 2)))
    raft.commit_index = 3
    helper.log.truncate(3)
    helper.log.append((2, COMMAND, set_command(0, 9)))
    helper.commit_index = 2
    for member in (helper, raft):
        member.become_follower(3, NOBODY)
        member.saved()
    before = table.entries(3)
    (sent,) = stands(table, 3, 2)
    message = table.read(sent)
    assert message.prev_index == 2 and [entry[0] for entry in message.entries] == [2]
    assert raft.step(message, table.now_ms) is True
    assert table.entries(3) == before


def test_a_candidate_takes_entries_only_after_its_election_has_ended():
    """It counts votes against the configuration with which it asked for them."""
    table = constrained()
    raft = table[3]
    (sent,) = stands(table, 3, 2)
    before = table.entries(3)
    raft.become_candidate()
    message = table.read(sent)
    message.term = raft.term
    raft.step(message, table.now_ms)
    assert table.entries(3) == before
    raft.become_pre_candidate()
    raft.step(message, table.now_ms)
    assert table.entries(3) == table.entries(2)


def test_a_candidate_stops_rather_than_change_its_configuration():
    raft = constrained()[3]
    raft.become_candidate()
    raises(AssertionError, raft.append, (1, CONFIGURATION, voters_of([1, 3]).encode()))
