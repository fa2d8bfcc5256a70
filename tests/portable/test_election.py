"""Leader election (§5.2, §5.4.1; thesis 3.10, 4.2.3, 6.2, 9.6): one test a rule."""

from raftnow.raft.core import Raft
from raftnow.raft.database import Database, set_command
from raftnow.raft.message import (
    CANDIDATE,
    FOLLOWER,
    GRANTED,
    LEADER,
    NOBODY,
    PRE_CANDIDATE,
    TIMEOUT_NOW,
    VOTE,
    VOTE_REQUEST,
)
from raftnow.raft.settings import Settings
from tests.portable.network import LONG_MS, Table, led, name, raises, told, voters_of


def stand(table, me):
    """Make `me` a candidate of a new term, without pre-votes."""
    table.now_ms += LONG_MS
    raft = table[me]
    raft.now_ms = table.now_ms
    raft.become_pre_candidate()
    raft.become_candidate()
    raft.heartbeat_at_ms = table.now_ms
    raft.election_at_ms = table.now_ms + 200
    table.tick(0, [me])


def test_a_follower_campaigns_when_its_timeout_has_passed():
    table = Table()
    assert table[1].role == FOLLOWER
    table.tick(149)
    assert [table[i].role for i in (1, 2, 3)] == [FOLLOWER] * 3 and not table.frames
    table.tick(151, [1])
    assert table[1].role == PRE_CANDIDATE and table[1].term == 0
    table.settle()
    assert table[1].role == LEADER and table[1].leader == 1
    assert table[1].term == table[2].term == 1 and table[2].vote == name(1)


def test_one_vote_a_term_first_come_first_served():
    """§5.2. Two candidates in one term: the third votes once."""
    table = Table()
    stand(table, 1)
    stand(table, 2)
    table.settle()
    assert table[3].vote in (name(1), name(2))
    assert (table[1].role == LEADER) != (table[2].role == LEADER)


def test_a_vote_of_an_older_term_does_not_count():
    """§5.2: a candidate that stands again needs a majority of the new term."""
    table = Table()
    stand(table, 1)
    table.frames.clear()
    stand(table, 1)
    table.frames.clear()
    vote = told(VOTE, 2, 1, dst=1, flags=GRANTED)
    table[1].step(vote, table.now_ms)
    assert table[1].role == CANDIDATE and table[1].term == 2
    vote.term = 2
    table[1].step(vote, table.now_ms)
    assert table[1].role == LEADER


def test_a_timeout_now_counts_in_its_own_term_only():
    """Thesis 3.10. The same node leads again: played back, its old TimeoutNow would depose it."""
    table = led()
    table[1].become_follower(1, NOBODY)
    table.elect(1)
    table[3].step(told(TIMEOUT_NOW, 1, 1, dst=3), table.now_ms)
    assert table[3].role == FOLLOWER and table[3].term == 2
    table[3].step(told(TIMEOUT_NOW, 1, 2, dst=3), table.now_ms)
    assert table[3].role == CANDIDATE and table[3].term == 3


def test_a_candidate_repeats_that_the_leader_hands_over():
    """Else the voters, which have promised not to vote, would ignore all but the first request."""
    table = led()
    table[3].step(told(TIMEOUT_NOW, 1, 1, dst=3), table.now_ms)
    table.flush(3)
    table.frames.clear()
    table.tick(20, [3])
    table.settle()
    assert table[3].role == LEADER and table[3].term == 2


def test_votes_do_not_leave_before_they_are_durable():
    table = Table()
    table[1].become_candidate()
    request = table[1].outbox.add(VOTE_REQUEST, 2, 1)
    assert request is not None and table[1].unsaved
    sent = []
    raises(RuntimeError, table[1].outbox.drain, sent.append, not table[1].unsaved)
    assert not sent


def test_a_log_that_lacks_committed_entries_is_not_elected():
    """§5.4.1: the later last term wins, then the longer log. A high term does not help."""
    table = led()
    table.cut = {(1, 3), (2, 3)}
    table.write(1, set_command(0, 7))
    table.cut = set()
    table[3].term = 5
    stand(table, 3)
    table.settle()
    assert table[3].role == CANDIDATE and table[2].term == 6
    table.elect(2)
    assert table.entries(3) == table.entries(2)


def test_a_higher_term_makes_a_leader_step_down():
    """§5.1."""
    table = led()
    table.cut = {(1, 2), (1, 3)}
    table.elect(2)
    assert table[1].role == FOLLOWER and table[1].term == table[2].term == 2


def test_an_old_leader_learns_its_fate_from_an_answer():
    """§5.1: a stale AppendEntries is rejected with the newer term."""
    table = led()
    table.cut = {(2, 1), (3, 1)}
    table.elect(2)
    assert table[1].role == LEADER and table[1].term == 1
    table.cut = set()
    for follower in table[1].followers.values():
        follower.last_contact_ms = table.now_ms
    table.tick(50, [1])
    table.settle()
    assert table[1].role == FOLLOWER and table[1].term == 2


def test_a_candidate_that_nobody_hears_does_not_flood_the_channel():
    """It repeats itself for as long as it is alone."""
    table = Table(2)
    count = 0
    for _ in range(2000):
        table.tick(1, [1])
        count += len(table.frames)
        table.frames.clear()
    assert 40 < count < 64


def test_of_two_that_ask_at_the_same_time_one_makes_way():
    """Else each would get half of the votes."""
    table = Table(5)
    table.cut = {(1, 4), (1, 5), (2, 3)}
    table.tick(300, [1, 2])
    table.settle()
    assert table[1].role == LEADER and table[1].term == table[2].term == 1
    assert table[2].role == FOLLOWER


def test_votes_come_in_turn_until_somebody_leads():
    """Together they would collide, and keep the candidate busy."""
    table = Table(5)
    stand(table, 1)
    waiting = {}
    for _, dst, frame in table.frames:
        table[dst].step(table.read(frame), table.now_ms)
        table.members[dst].save()
        table[dst].tick(table.now_ms)
        waiting[table[dst].deadline_ms() - table.now_ms] = table[dst]
    slot_ms = table.settings.slot_ms
    second, last = waiting[slot_ms], waiting[3 * slot_ms]
    assert sorted(waiting)[:3] == [slot_ms, 2 * slot_ms, 3 * slot_ms]
    last.become_follower(1, 1)  # it hears the leader
    for raft, votes in ((second, 1), (last, 0)):
        raft.tick(table.now_ms + 3 * slot_ms)
        assert raft.outbox.waiting == votes


def test_a_rejection_is_no_vote():
    table = Table()
    stand(table, 1)
    rejection = told(VOTE, 2, 1, dst=1, flags=0)
    table[1].step(rejection, table.now_ms)
    assert table[1].role == CANDIDATE
    rejection.flags = GRANTED
    table[1].step(rejection, table.now_ms)
    assert table[1].role == LEADER


def test_a_minority_elects_nobody_and_its_term_does_not_climb():
    """Thesis 9.6: without a majority of pre-votes there is no new term."""
    table = Table(5)
    table.isolate(1, 2)
    for _ in range(10):
        table.tick(300, [1, 2])
        table.settle()
    assert table[1].role in (FOLLOWER, PRE_CANDIDATE) and table[1].term == table[2].term == 0


def test_a_pre_vote_is_no_vote():
    """Rule 3: pre-votes never count for anything but pre-votes."""
    table = Table()
    table.tick(300, [1])
    requests = list(table.frames)
    table.frames.clear()
    for _, dst, frame in requests:
        table.hand(dst, frame)
    assert table[2].vote == table[3].vote == NOBODY and not table[2].unsaved
    answers = list(table.frames)
    table.frames.clear()
    stand(table, 1)
    table.frames.clear()
    table[1].term = 0  # the very term that the pre-votes name
    for _, dst, frame in answers:
        table.hand(dst, frame)
    assert table[1].role == CANDIDATE and table[1].granted == [name(1)]


def test_who_hears_a_leader_helps_nobody_against_it():
    """Thesis 4.2.3: not even the candidate's term counts."""
    table = led()
    request = told(VOTE_REQUEST, 3, 9, last_index=99, last_term=9, flags=0)
    for me in (1, 2):
        table[me].step(request, table.now_ms + 149)
        assert table[me].term == 1, me
    assert table[1].role == LEADER
    table[2].step(request, table.now_ms + 150)
    assert table[2].term == 9 and table[2].vote == name(3)


def test_a_leader_that_nobody_answers_steps_down():
    """Thesis 6.2: its frames go out, but no ack comes in; the others find another."""
    table = led(5)
    table.cut = {(i, 1) for i in (2, 3, 4, 5)}
    table.tick(table.settings.quorum_ms - 1, [1])
    assert table[1].role == LEADER
    table.frames.clear()
    table.tick(50, [1])
    assert table[1].role == FOLLOWER and table[1].term == 1
    table.elect(2)
    assert table[2].role == LEADER


def test_a_successor_that_lags_is_brought_up_first():
    """hashicorp/raft #487: an entry that the target lacks would let the old leader win again."""
    table = led()
    table.cut = {(1, 3)}
    for i in range(30):
        table.write(1, set_command(0, i))
    table.cut = set()
    table[1].transfer(3)
    table.beat(1, 6, 20)
    assert table[3].role == LEADER and table.entries(3)[:31] == table.entries(1)[:31]


def test_only_another_voter_can_take_over():
    table = led()
    for target in (1, 9):
        assert "voter" in str(raises(ValueError, table[1].transfer, target))


def test_an_old_timeout_now_does_nothing():
    """Played back in a later term, TimeoutNow must not start an election."""
    table = led()
    table[1].transfer(3)
    table.tick(0, [1])
    timeout_now = [f for f in table.frames if f[1] == 3][-1][2]
    table.settle()
    table.elect(2)
    term = table[3].term
    table.hand(3, timeout_now)
    assert table[3].role == FOLLOWER and table[3].term == term


def test_a_lone_voter_leads_only_when_its_vote_is_durable():
    """Found by the simulator: it asked for votes and led in one step, a power cut took the vote,
    and then it voted for another candidate of that term: it was the last voter left, and that one's
    removal was not committed. Nor may its AppendEntries leave before its term (Figure 2)."""
    table = Table(1)
    raft = table[1]
    raft.election_at_ms = table.now_ms = LONG_MS
    raft.tick(table.now_ms)
    assert raft.role == CANDIDATE and raft.unsaved
    assert raft.deadline_ms() <= table.now_ms
    table.flush(1)
    table.tick(0)
    assert raft.role == LEADER and table.members[1].durable["vote"] == name(1)
    table.tick(0)
    assert table[1].commit_index == 1


# Where heartbeats get lost.


def waits_ms(gaps_ms):
    """How long follower 2 waits for a leader whose heartbeats came with these silences between."""
    table = Table(3)
    raft = table[2]
    raft.leader_contact_ms = table.now_ms
    raft.ack_state.leader = name(1)
    for silence_ms in gaps_ms:
        table.now_ms += silence_ms
        raft.now_ms = table.now_ms
        raft.note_leader_contact(name(1), 0)
    return raft.election_at_ms - table.now_ms


def test_a_follower_that_hears_badly_waits_longer():
    usual = waits_ms([50] * 5)
    assert waits_ms([50, 150, 50]) == usual, "two lost heartbeats are nothing"
    assert usual + 250 < waits_ms([50, 250, 50]) <= usual + 3 * 300
    assert waits_ms([50, 250] + [50] * 200) == usual


def test_a_vote_that_is_given_again_costs_no_time():
    """Its candidate repeats itself, and may never win: another one has to try, too."""
    table = Table()
    stand(table, 1)
    request = [frame for _, dst, frame in table.frames if dst == 2][0]
    table.hand(2, request)
    assert table[2].vote == name(1)
    at_ms = table[2].election_at_ms
    table.wait(50)
    table.hand(2, request)
    assert table[2].election_at_ms == at_ms


def test_nodes_wait_for_different_times():
    """§5.2, §9.3: else they would ask for votes together, again and again."""
    waits = set()
    for drawn in (0, 50, 99):
        raft = Raft(1, 1, voters_of((1, 2)), Database(), Settings(), lambda n, at=drawn: at % n, 1)
        raft.start(0)
        waits.add(raft.election_at_ms)
    assert len(waits) == 3
