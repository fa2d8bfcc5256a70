"""Members, voters and learners (thesis 4; Ongaro 2015; rules 1 and 7): one test a rule."""

from raftnow.raft import member_timers, membership
from raftnow.raft.core import Busy
from raftnow.raft.database import set_command
from raftnow.raft.membership import ChangePending, Configuration, change, change_role, decode
from raftnow.raft.message import (
    ACK,
    APPEND,
    CONFIGURATION,
    FOLLOWER,
    GRANTED,
    LEADER,
    LEARNER,
    LEASE_GRANTED,
    NOBODY,
    NOOP,
    REMOVED,
    SNAPSHOT_ACK,
    SUCCESS,
    TIMEOUT_NOW,
    VOTE,
    VOTE_REQUEST,
    VOTER,
    identity,
)
from raftnow.raft.settings import Settings
from tests.portable.network import LONG_MS, Table, led, name, raises, told


def roles(table, me):
    return [(m[0], m[2]) for m in table[me].configuration.members]


def test_the_first_entry_of_a_cluster_is_its_first_configuration():
    """A node that joins later knows nothing but the log. It tells the chips that were heard."""
    table = Table()
    for me in table.voters:
        table[me].configuration = Configuration([(m, 1, VOTER, 0) for m in table.voters])
    table[1].chips.update({1: 11, 3: 33})
    table.elect(1)
    term, kind, data = table.entries(3)[0]
    assert (term, kind) == (1, CONFIGURATION)
    assert decode(data).members == table[1].configuration.members
    assert [m[3] for m in decode(data).members] == [11, 0, 33]
    table.elect(2)
    assert table.entries(2)[1][:2] == (2, NOOP), "only the first one"


def test_it_counts_from_when_it_is_appended():
    """Thesis 4.1: 'a server always uses the latest configuration in its log', committed or not."""
    table = led()
    table.join(1, 4)
    change_role(table[1], 4, VOTER)
    assert (
        table[1].configuration.majority == 3
        and table[1].configuration_index == table[1].log.last_index
    )
    assert table[1].commit_index < table[1].log.last_index
    table.isolate(1, 2)
    table.flush(1)
    table.spread(1)
    assert table[2].configuration.majority == 3, "a follower too"
    assert table[1].commit_index < table[1].log.last_index, "two of three would have been enough"
    table.cut = set()
    table.beat(1)
    assert table[1].commit_index == table[1].log.last_index


def test_it_is_taken_back_with_its_entry():
    """Thesis 4.1: a server falls back to the configuration before when the entry is deleted."""
    table = led(5)
    table.isolate(1, 2)
    change_role(table[1], 5, REMOVED)
    table.flush(1)
    table.tick(0, [1])
    table.settle()
    assert roles(table, 2)[4] == (5, REMOVED) and table[2].configuration.majority == 3
    table.elect(3)
    table.cut = set()
    table.beat(3)
    for me in table.voters:
        assert roles(table, me)[4] == (5, VOTER) and table[me].configuration_index == 1, me


# One at a time.


def test_two_leaders_cannot_change_from_the_same_configuration_to_disjoint_ones():
    """The script of raft-dev 2015: 1 of {1 2 3 4} begins to remove 4 and nobody hears it; 2 leads
    and removes 3; then 1 must not lead with 1, 2 or 3 alone."""
    table = led(4)
    table.isolate(1)
    change_role(table[1], 4, REMOVED)
    table.flush(1)
    assert table[1].configuration.voters == (name(1), name(2), name(3))
    table.elect(2)
    table.change_role(2, 3, REMOVED)
    assert table[2].commit_index == table[2].configuration_index
    table.isolate(1, 3)  # a majority of what 1 believes in
    table.tick(LONG_MS, [1])
    for _ in range(30):
        table.tick(50, [1, 3])
        table.settle()
    assert table[1].role != LEADER and table[3].role != LEADER
    assert table[2].log.entry(table[2].configuration_index)[0] == 2


def test_one_change_at_a_time():
    """Thesis 4.1: the next begins only when the one before is committed."""
    table = led(5)
    index = change_role(table[1], 5, REMOVED)
    raises(ChangePending, change_role, table[1], 4, REMOVED)
    raises(ChangePending, change_role, table[1], 4, LEARNER)
    table.flush(1)
    table.spread(1)
    assert table[1].commit_index == index
    change_role(table[1], 4, REMOVED)


def test_no_change_while_leadership_is_handed_over():
    """Its successor could not catch up with a log that grows (thesis 3.10)."""
    table = led()
    table[1].transfer(3)
    raises(ChangePending, change_role, table[1], 2, LEARNER)
    raises(Busy, table[1].propose, b"")


def test_two_voters_at_once_are_rejected():
    """Thesis 4.1: only then have any two majorities a member in common. To put another node into
    a voter's place is two: one goes, one comes."""
    table = led()
    last = table[1].log.last_index
    error = raises(ValueError, change, table[1], 3, 2, VOTER, 33)
    assert "one voter at a time" in str(error) and table[1].log.last_index == last
    change(table[1], 3, 2, LEARNER, 33)


def test_a_change_that_leaves_no_majority_that_is_heard_is_rejected():
    """It would never be committed, and neither would later entries."""
    table = led()
    table.isolate(2)
    table.beat(1, 8)
    assert table[1].role == LEADER and table[1].is_recently_active(name(3))
    assert "reachable" in str(raises(ValueError, change_role, table[1], 3, REMOVED))
    assert table[1].role == LEADER and table[1].configuration_index == 1
    table.change_role(1, 2, REMOVED)
    assert roles(table, 3)[1] == (2, REMOVED), "the one that is silent may go"


def test_a_node_that_never_answered_this_leader_is_not_heard():
    """Voters may have elected a leader, and not hear it now."""
    table = led()
    table.wins(2, 3)
    table[2].commit_index = table[2].log.last_index  # as if it had heard acks, and then
    for who in table[2].followers:
        assert table[2].is_recently_active(who) and table[2].followers[who].acked_seq == 0
    raises(ValueError, change_role, table[2], 1, LEARNER)


def test_an_ack_that_waited_shows_nothing_of_now():
    """Found by fuzz, seed 10387 (liveness): node 3 dies, its last ack lies in the receive buffer
    of a leader that stands still for long. If that counts as heard when it is read, the leader
    believes that 3 is there, and takes a voter away: the two that are left need 3."""
    table = led(3)
    table.beat(1)
    table.now_ms += 50
    table.tick(0, [1])
    acks = []
    while table.frames:
        src, dst, frame = table.frames.pop(0)
        if frame[1] == APPEND:
            table.hand(dst, frame)
        elif src == 3:
            acks.append(frame)
    table.now_ms += table[1].settings.election_max_ms + 1
    for frame in acks:
        table.hand(1, frame)
    assert acks and not table[1].is_recently_active(name(3))
    raises(ValueError, change_role, table[1], 2, LEARNER)


def test_an_admin_request_that_cannot_be_or_changes_nothing_is_rejected():
    table = led()
    for member, role in ((9, VOTER), (9, REMOVED), (2, VOTER)):
        assert "node %d" % member in str(raises(ValueError, change_role, table[1], member, role))
    table.change_role(1, 3, REMOVED)
    raises(ValueError, change_role, table[1], 3, VOTER)
    for role in (REMOVED, LEARNER):
        raises(ValueError, change_role, led(1)[1], 1, role)


# Learners.


def test_learners_never_count_for_a_commit():
    """Thesis 4.2.1; rule 1."""
    table = led()
    table.join(1, 4)
    table.join(1, 5)
    table.isolate(1, 4, 5)
    index = table[1].propose(set_command(0, 1))
    table.spread(1)
    assert table[4].log.last_index == table[5].log.last_index == index
    assert table[1].commit_index < index
    table.cut = set()
    table.beat(1)
    assert table[1].commit_index == index


def test_a_learner_gives_its_vote_for_it_may_be_a_voter_without_knowing():
    """raft-rs #57, etcd #10998; rule 1: a node answers every request. Node 2
    has the entry that makes 4 a voter; 4 does not, and without its vote nobody leads."""
    table = led()
    table.join(1, 4)
    table.isolate(4)
    table.change_role(1, 4, VOTER)
    assert table[4].configuration.learners == (name(4),)
    assert table[2].configuration.majority == 3
    table.isolate(1)
    table.elect(2)
    assert table[4].vote == name(2) and table[4].configuration.voters[-1] == name(4)


def test_a_learner_whose_log_ends_where_the_candidate_s_does_is_silent():
    """Nobody can have made it a voter, and many learners' votes would fill the channel."""
    table = led()
    table.join(1, 4)
    table.isolate(1)
    table.elect(2)
    assert table[3].vote == name(2) and table[4].vote == NOBODY
    assert table[4].term == table[2].term


# Removal.


def test_a_leader_whose_removal_is_committed_steps_down_and_hands_over():
    """Thesis 4.2.2, and 3.10: the others need not wait for an election timeout."""
    table = led(3)
    table.cut = {(1, 2)}
    table.write(1, set_command(0, 1))  # node 3 has most
    table.cut = {(2, 1)}
    index = change_role(table[1], 1, REMOVED)
    table.flush(1)
    table.cut = set()
    table.tick(0, [1])
    table.beat(1, 4, 20)
    assert table[1].role == FOLLOWER and table[1].commit_index >= index
    leaders = [me for me in (2, 3) if table[me].role == LEADER]
    assert len(leaders) == 1 and table[leaders[0]].term == 2
    assert not table[1].followers


def test_a_removed_leader_repeats_that_its_successor_is_to_take_over():
    """The TimeoutNow is one frame, and may be lost. If nobody takes over in time, the leader
    goes."""
    for lost, takes_over in ((2, True), (99, False)):
        table = led(3)
        change_role(table[1], 1, REMOVED)
        for _ in range(20):
            table.tick(20, [1])
            for me in (2, 3):
                table[me].now_ms = table.now_ms
            while table.frames:
                _, dst, frame = table.frames.pop(0)
                if frame[1] == TIMEOUT_NOW and lost > 0:
                    lost -= 1
                else:
                    table.hand(dst, frame)
        assert table[1].role == FOLLOWER
        assert (LEADER in (table[2].role, table[3].role)) == takes_over


def test_a_candidate_that_is_no_voter_does_not_count_itself():
    """Thesis 4.2.2: it may stand until its removal is committed, as the only one that has it."""
    table = led(3)
    table.isolate(3)
    table.cut |= {(2, 1)}
    change_role(table[1], 1, REMOVED)
    table.flush(1)
    table.tick(0, [1])
    table.settle()
    table[1].become_follower(1, NOBODY)
    assert membership.may_campaign(table[1]) and name(1) not in table[1].configuration.voters
    table.cut = {(1, 3), (3, 1), (2, 3), (3, 2)}
    table[1].election_at_ms = table.now_ms = table.now_ms + LONG_MS
    table.tick(0, [1])
    table.settle()
    assert table[1].role != LEADER, "itself and node 2 are one voter of two"
    table.cut = set()
    table.elect(1)
    assert table[1].commit_index > table[1].configuration_index and table[1].role == FOLLOWER


def test_a_node_whose_removal_is_committed_does_not_campaign():
    """Nor does a learner."""
    for role in (REMOVED, LEARNER):
        table = led(3)
        table.change_role(1, 3, role)
        table.beat(1)
        assert table[3].commit_index >= table[3].configuration_index
        table.now_ms += LONG_MS
        for _ in range(10):
            table.tick(100, [3])
        assert table[3].role == FOLLOWER and table[3].term == 1 and not table.frames


# Who has a say.


def test_the_answers_of_others_have_no_say_and_neither_has_their_term():
    """Rule 1: a removed node must not depose a leader. It is asked who it is."""
    table = led()
    table.change_role(1, 3, REMOVED)
    for kind in (ACK, VOTE, SNAPSHOT_ACK):
        for src, incarnation in ((3, 1), (9, 1), (2, 2), (2, 0)):
            table[1].unknown_peer = NOBODY
            message = told(kind, src, 99, incarnation=incarnation, flags=SUCCESS | LEASE_GRANTED)
            table[1].step(message, table.now_ms)
            assert table[1].role == LEADER and table[1].term == 1, (kind, src)
            assert table[1].unknown_peer == src
    table[1].step(told(ACK, 2, 99), table.now_ms)
    assert table[1].term == 99, "a member's term counts"


def _request(src, incarnation, term):
    return told(VOTE_REQUEST, src, term, incarnation=incarnation, last_index=99, last_term=term)


def test_two_incarnations_of_one_id_do_not_share_a_vote():
    """Rule 7; logcabin #195, cockroach #29524."""
    table = Table()
    table.now_ms += LONG_MS
    table[3].step(_request(1, 1, 1), table.now_ms)
    assert table[3].vote == identity(1, 1)
    answers = []
    table.members[3].save()
    table.answer(3)

    def note(m):
        answers.append((m.dst, m.dst_incarnation, m.flags))

    table[3].outbox.drain(note, True)
    for incarnation in (2, 1):
        table[3].step(_request(1, incarnation, 1), table.now_ms)
        table.answer(3)
    table[3].outbox.drain(note, True)
    assert answers == [(1, 1, GRANTED)] * 2


# What a leader does by itself.

QUICK = Settings(promote_ms=500, remove_ms=2000, planned_voters=5)


def test_a_learner_becomes_a_voter_when_that_makes_their_number_odd():
    """docs/protocol.md, growth: 2 -> 3 with one that was caught up for `promote_ms`, and not
    sooner."""
    table = led(2, QUICK)
    table.join(1, 3)
    caught_up_ms = table[1].followers[name(3)].caught_up_ms
    while table.now_ms < caught_up_ms + 450:
        table.beat(1, 1)
        assert name(3) in table[1].configuration.learners
    table.beat(1, 3)
    assert len(table[1].configuration.voters) == 3 and table[1].configuration.learners == ()
    assert table[3].configuration.members == table[1].configuration.members


def test_from_an_odd_number_only_when_two_are_ready():
    """An even number survives no more losses than the odd one before it: 3 -> 5 in two changes."""
    table = led(3, QUICK)
    table.join(1, 4)
    table.beat(1, 12)
    assert len(table[1].configuration.voters) == 3
    table.join(1, 5)
    table.beat(1, 12)
    assert len(table[1].configuration.voters) == 5
    kinds = [e for e in table.entries(1) if e[1] == CONFIGURATION]
    assert [len(decode(e[2]).voters) for e in kinds] == [3, 3, 3, 4, 5], "one at a time"
    table.join(1, 6)
    table.join(1, 7)
    table.beat(1, 12)
    assert len(table[1].configuration.voters) == 5, "not more than planned"


def test_a_learner_that_lags_is_not_promoted():
    """Each commit would have to wait for it (thesis 4.2.1)."""
    table = led(2, QUICK)
    table.join(1, 3)
    lag = table[1].settings.window // 4 + 1
    follower = table[1].followers[name(3)]
    for _ in range(30):
        ack = told(ACK, 3, 1, flags=SUCCESS, index=follower.match_index)
        ack.dst_epoch, ack.acked_seq = 1, table[1].append_seq
        while table[1].log.last_index - follower.match_index < lag:
            table[1].append_as_leader(NOOP, b"")
        table.cut = {(3, 1), (1, 3)}
        table[1].step(ack, table.now_ms)
        assert follower.caught_up_ms is None
        table.beat(1, 1)
    assert name(3) in table[1].configuration.learners


def test_a_learner_is_caught_up_only_while_it_is_heard():
    """docs/protocol.md: 'after 60 s caught up'. `caught_up_ms` is reset by nothing but a SUCCESS
    that lags: a learner that was there for a moment and then switched off is promoted with its
    first ack, or gap report, after that time."""
    table = led(2, Settings(promote_ms=2000))
    table.join(1, 3)
    table.isolate(3)
    table.beat(1, 60)
    table.cut = set()
    table.beat(1, 2)
    assert name(3) in table[1].configuration.learners, "a voter at once"


def test_a_voter_that_is_silent_for_long_makes_space_for_one_that_stands_by():
    """docs/protocol.md, growth: first the silent voter is removed, then a learner becomes a
    voter."""
    table = led(3, QUICK)
    table.isolate(3)
    table.beat(1, 50)
    assert roles(table, 1)[2] == (3, VOTER), "it keeps its seat if nobody stands by"
    table.cut = set()
    table.join(1, 4)
    table.isolate(3)
    table.beat(1, 36)
    assert roles(table, 1)[2] == (3, VOTER), "not before remove_ms"
    table.beat(1, 12)
    assert table[1].configuration.voters == (name(1), name(2), name(4))
    steps = [decode(e[2]).voters for e in table.entries(1) if e[1] == CONFIGURATION]
    assert (name(1), name(2)) in steps, "one at a time"


def rotate_leadership(table, ids, duration_ms, restart=False):
    """The nodes `ids` lead in turn, for 2 s each. Returns the last leader."""
    leader = [me for me in ids if table[me].role == LEADER][0]
    for _ in range(duration_ms // 2000):
        table.beat(leader, 39)
        previous, leader = leader, ids[(ids.index(leader) + 1) % len(ids)]
        table[previous].transfer(leader)
        table.beat(previous, 1)
        assert table[leader].role == LEADER
        if restart:
            table.crash(previous)
    return leader


SLOW = Settings(promote_ms=5000, remove_ms=10_000)  # both longer than any leader's term of office


def test_a_dead_voter_is_replaced_although_leaders_keep_changing_and_restarting():
    table = led(3, SLOW)
    table.join(1, 4)
    table.isolate(3)
    leader = rotate_leadership(table, (1, 2), SLOW.remove_ms - 2000, restart=True)
    assert name(3) in table[leader].configuration.voters, "not before remove_ms"
    leader = rotate_leadership(table, (1, 2), 8000, restart=True)
    assert table[leader].configuration.voters == (name(1), name(2), name(4))


def nearly_replaced():
    """A cluster whose leader has reported that voter 3 is silent for longer than `remove_ms`, and
    whose learner 4 will be ready in less than a second."""
    table = led(3, SLOW)
    table.isolate(3)
    table.beat(1, SLOW.remove_ms // 50)
    table.join(1, 4)
    table.isolate(3)
    table.beat(1, (SLOW.promote_ms - 700) // 50)
    return table


def test_a_voter_that_answers_the_new_leader_is_not_replaced():
    """Its timer starts again, so a short silence after that answer is harmless."""
    table = nearly_replaced()
    table.cut = {(1, 3), (3, 1)}
    table[1].transfer(2)
    table.beat(1, 1)
    table.beat(2, 4)
    table.isolate(3)
    table.beat(2, 80)
    assert name(3) in table[2].configuration.voters


def test_a_new_leader_waits_for_answers_before_it_acts_on_inherited_timers():
    table = nearly_replaced()
    table[1].transfer(2)
    table.beat(1, 1)
    assert not member_timers.is_silent_for(table[2], name(3), SLOW.remove_ms)
    table.beat(2, 8)
    assert member_timers.is_silent_for(table[2], name(3), SLOW.remove_ms)


def test_a_learner_that_has_not_answered_the_new_leader_is_not_promoted():
    table = led(3, SLOW)
    table.join(1, 4)
    table.beat(1, 2 * SLOW.promote_ms // 50)
    table.isolate(4)
    table[1].transfer(2)
    table.beat(1, 1)
    table.beat(2, 1)
    table.change_role(2, 3, LEARNER)  # an even number of voters: a ready learner would be promoted
    table.beat(2, 4)
    assert name(4) in table[2].configuration.learners


def test_timers_that_the_leader_no_longer_reports_are_not_inherited():
    table = led(3, SLOW)
    table.isolate(3)
    table.beat(1, 2 * SLOW.remove_ms // 50)
    table.cut = set()
    table.beat(1, 400)
    table.isolate(3)
    table[1].transfer(2)
    table.beat(1, 1)
    table.beat(2, 20)
    assert not member_timers.is_silent_for(table[2], name(3), SLOW.remove_ms)


def test_more_voters_than_planned_return_to_an_odd_number_after_a_death():
    table = led(7, QUICK)
    table.join(1, 8)
    table.isolate(7)
    table.beat(1, 50)
    assert table[1].configuration.voters == tuple([name(me) for me in (1, 2, 3, 4, 5, 6, 8)])
