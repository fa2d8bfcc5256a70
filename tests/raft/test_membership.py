"""Membership changes, voters and learners, with one test per rule.

Sources: thesis 4; Ongaro 2015; the quorum counting and node identity rules.
"""

from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.broadcast import member_timers
from raftnow.raft.core import Busy
from raftnow.raft.election import may_campaign
from raftnow.raft.membership import ChangePending, change, change_role
from raftnow.raft.settings import Settings
from raftnow.raft.wire.configuration import Configuration, decode
from raftnow.raft.wire.framing import TYPE_AT
from raftnow.raft.wire.message import (
    ACK,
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
from tests.support.portable.network import (
    LONG_MS,
    Network,
    drain,
    identity_of,
    make_message,
    raises,
    with_leader,
)


def roles_seen_by(network, node_id):
    """Return {id: role} for the members in the configuration of `node_id`."""
    return {member: role for member, _, role, _ in network[node_id].configuration.members}


def voter_history(network):
    """Return the voters of each configuration in the log of node 1."""
    return [decode(data).voters for _, kind, data in network.entries(1) if kind == CONFIGURATION]


def test_first_log_entry_is_the_initial_configuration():
    """A node that joins later can learn the initial members only from the log.

    The entry also records the chip ids that the leader has seen so far.
    """
    network = Network()
    for node_id in network.node_ids:
        network[node_id].configuration = Configuration([(m, 1, VOTER, 0) for m in network.node_ids])
    # Node 1 has not seen the chip of node 2, so it records 0 for it.
    network[1].chip_ids.update({1: 11, 3: 33})

    network.elect(1)
    term, kind, data = network.entries(3)[0]
    assert (term, kind) == (1, CONFIGURATION)
    assert decode(data).members == network[1].configuration.members
    assert [chip_id for _, _, _, chip_id in decode(data).members] == [11, 0, 33]

    network.elect(2)
    term, kind, _ = network.entries(2)[1]
    assert (term, kind) == (2, NOOP), "only the first leader begins with a configuration"


def test_configuration_takes_effect_when_appended():
    """Thesis 4.1: 'a server always uses the latest configuration in its log', committed or not."""
    network = with_leader()
    network.join(leader=1, node_id=4)

    change_role(network[1], 4, VOTER)
    assert network[1].configuration.majority == 3
    assert network[1].configuration_index == network[1].log.last_index
    assert network[1].commit_index < network[1].log.last_index

    network.isolate(1, 2)
    network.flush(1)
    network.replicate(1)
    assert network[2].configuration.majority == 3, "a follower uses the new configuration too"
    # In the old configuration, nodes 1 and 2 would have been a majority.
    assert network[1].commit_index < network[1].log.last_index

    network.heal()
    network.run_heartbeats(1)
    assert network[1].commit_index == network[1].log.last_index


def test_new_leader_changes_no_member_before_it_has_committed_in_its_term():
    """Ongaro 2015. A majority has answered the new leader, but lacks its first entry."""
    network = with_leader()
    network.run_heartbeats(1)

    network.win_election(2)
    network.tick(0, only=[2])
    raft = network[2]
    assert raft.configuration_index <= raft.commit_index
    assert raft.commit_index == raft.log.last_index - 1

    ack = make_message(
        ACK, src=1, term=raft.term, flags=SUCCESS, dst_epoch=1, acked_seq=raft.leadership.append_seq
    )
    # Node 1 acks everything except the new leader's first entry.
    ack.index = raft.commit_index
    raft.step(ack, network.now_ms)
    raises(ChangePending, change_role, raft, 3, REMOVED)

    # Once that entry is committed, the same change is accepted.
    ack.index = raft.log.last_index
    raft.step(ack, network.now_ms)
    change_role(raft, 3, REMOVED)


def test_configuration_is_reverted_when_its_entry_is_truncated():
    """Thesis 4.1: the server falls back to the previous configuration in its log."""
    network = with_leader(5)
    network.isolate(1, 2)

    # The removal reaches only node 2, so it takes effect there but is not committed.
    change_role(network[1], 5, REMOVED)
    network.flush(1)
    network.run(0, only=[1])
    assert roles_seen_by(network, 2)[5] == REMOVED
    assert network[2].configuration.majority == 3

    # The other three nodes elect a leader, whose log overwrites the removal.
    network.elect(3)
    network.heal()
    network.run_heartbeats(3)
    for node_id in network.node_ids:
        assert roles_seen_by(network, node_id)[5] == VOTER, node_id
        assert network[node_id].configuration_index == 1, node_id


# Single-server changes.


def test_two_leaders_cannot_change_from_the_same_configuration_to_disjoint_ones():
    """The scenario from raft-dev, 2015.

    Leader 1 of {1 2 3 4} starts to remove 4, but replicates that to no one. Then 2 is elected and
    removes 3. Nodes 1 and 3 must not be able to elect a leader.
    """
    network = with_leader(4)
    network.isolate(1)

    change_role(network[1], 4, REMOVED)
    network.flush(1)
    assert network[1].configuration.voters == (identity_of(1), identity_of(2), identity_of(3))

    network.elect(2)
    network.change_role(2, 3, REMOVED)
    assert network[2].commit_index == network[2].configuration_index

    # Nodes 1 and 3 are a majority of node 1's outdated configuration, but must not elect a leader.
    network.isolate(1, 3)
    network.tick(LONG_MS, only=[1])
    for _ in range(30):
        network.run(50, only=[1, 3])
    assert network[1].role != LEADER
    assert network[3].role != LEADER
    # The configuration in force is still the one that node 2 appended in term 2.
    assert network[2].log.term_at(network[2].configuration_index) == 2


def test_one_change_at_a_time():
    """Thesis 4.1: the next change starts only when the previous one is committed."""
    network = with_leader(5)
    index = change_role(network[1], 5, REMOVED)
    raises(ChangePending, change_role, network[1], 4, REMOVED)
    raises(ChangePending, change_role, network[1], 4, LEARNER)

    network.flush(1)
    network.replicate(1)
    assert network[1].commit_index == index
    change_role(network[1], 4, REMOVED)


def test_no_change_or_proposal_during_leadership_transfer():
    """The target could not catch up with a growing log (thesis 3.10)."""
    network = with_leader()

    network[1].transfer(3)

    raises(ChangePending, change_role, network[1], 2, LEARNER)
    raises(Busy, network[1].propose, b"")


def test_change_of_two_voters_at_once_is_rejected():
    """Thesis 4.1: old and new majorities must overlap. Replacing a voter is two changes."""
    network = with_leader()
    last = network[1].log.last_index

    error = raises(ValueError, change, network[1], member=3, incarnation=2, role=VOTER, chip_id=33)

    assert "one voter at a time" in str(error)
    assert network[1].log.last_index == last

    # Admitting the new incarnation as a learner changes only one voter, and is accepted.
    change(network[1], member=3, incarnation=2, role=LEARNER, chip_id=33)


def test_change_that_leaves_no_reachable_majority_is_rejected():
    """Such a change would never be committed, and neither would later entries."""
    network = with_leader()

    network.isolate(2)
    network.run_heartbeats(1, rounds=8)
    assert network[1].role == LEADER
    assert network[1].is_recently_active(identity_of(3))
    assert "reachable" in str(raises(ValueError, change_role, network[1], 3, REMOVED))
    assert network[1].role == LEADER
    assert network[1].configuration_index == 1

    network.change_role(1, 2, REMOVED)
    assert roles_seen_by(network, 3)[2] == REMOVED, "the unreachable voter may be removed"


def test_node_that_never_acked_this_leader_counts_as_unreachable():
    """The voters that elected a leader may have become unreachable since."""
    network = with_leader()
    network.win_election(2, 3)
    # Pretend that the new leader has committed its first entry.
    network[2].commit_index = network[2].log.last_index

    # A new leader presumes that its followers are active, but none has acked yet.
    for peer in network[2].leadership.followers:
        assert network[2].is_recently_active(peer)
        assert network[2].leadership.followers[peer].acked_seq == 0
    raises(ValueError, change_role, network[2], 1, LEARNER)


def test_delayed_ack_does_not_count_as_recent_contact():
    """A late ack is not a sign of life.

    Node 3 dies while its last ack is queued at a stalled leader. When the leader reads that ack, it
    must not conclude that node 3 is alive. Otherwise it would demote another voter, and the quorum
    would then depend on the dead node.
    """
    network = with_leader(3)
    network.run_heartbeats(1)
    network.tick(50, only=[1])
    network.deliver_round()
    acks = [delivery for delivery in network.take_for(1) if delivery.src == 3]
    network.now_ms += network[1].settings.election_max_ms + 1

    network.deliver_all(acks)

    assert acks
    assert not network[1].is_recently_active(identity_of(3))
    raises(ValueError, change_role, network[1], 2, LEARNER)


def test_invalid_or_redundant_role_change_is_rejected():
    network = with_leader()
    # Node 9 is not a member, and node 2 is a voter already.
    for member, role in ((9, VOTER), (9, REMOVED), (2, VOTER)):
        assert "node %d" % member in str(raises(ValueError, change_role, network[1], member, role))

    # A removed node cannot be promoted.
    network.change_role(1, 3, REMOVED)
    raises(ValueError, change_role, network[1], 3, VOTER)

    # The only voter can be neither removed nor demoted.
    for role in (REMOVED, LEARNER):
        only_voter = with_leader(1)[1]
        raises(ValueError, change_role, only_voter, 1, role)


# Learners.


def test_learners_never_count_for_a_commit():
    """Thesis 4.2.1; quorum counting rule."""
    network = with_leader()
    network.join(leader=1, node_id=4)
    network.join(leader=1, node_id=5)
    network.isolate(1, 4, 5)

    index = network[1].propose(set_command(0, 1))
    network.replicate(1)
    assert network[4].log.last_index == network[5].log.last_index == index
    assert network[1].commit_index < index

    network.heal()
    network.run_heartbeats(1)
    assert network[1].commit_index == index


def test_learner_votes_since_it_may_have_been_promoted_without_knowing():
    """raft-rs #57, etcd #10998; quorum counting rule: a node answers every request.

    Node 2 has the entry that promotes node 4. Node 4 lacks it, but its vote is needed for a
    majority.
    """
    network = with_leader()
    network.join(leader=1, node_id=4)
    network.isolate(4)

    network.change_role(1, 4, VOTER)
    assert network[4].configuration.learners == (identity_of(4),)
    assert network[2].configuration.majority == 3

    network.isolate(1)
    network.elect(2)
    assert network[4].vote == identity_of(2)
    assert network[4].configuration.voters[-1] == identity_of(4)


def test_learner_that_the_candidate_does_not_count_does_not_vote():
    """This holds for a lagging learner too. Many useless votes would stall the election."""
    for is_behind in (False, True):
        network = with_leader()
        network.join(leader=1, node_id=4)
        if is_behind:
            network.isolate(4)
            network.write(1, set_command(0, 1))
        network.isolate(1)

        network.elect(2)

        assert network[3].vote == identity_of(2)
        assert network[4].vote == NOBODY
        assert network[4].term == network[2].term


# Removal.


def test_removed_leader_transfers_leadership_once_removal_is_committed():
    """Thesis 4.2.2, and 3.10: the others need not wait for an election timeout."""
    network = with_leader(3)
    network.cut = {(1, 2)}
    # This write gives node 3 a longer log than node 2.
    network.write(1, set_command(0, 1))
    network.cut = {(2, 1)}

    index = change_role(network[1], 1, REMOVED)
    network.flush(1)
    network.heal()
    network.tick(0, only=[1])
    network.run_heartbeats(1, rounds=4, ms=20)

    assert network[1].role == FOLLOWER
    assert network[1].commit_index >= index
    leaders = [node_id for node_id in (2, 3) if network[node_id].role == LEADER]
    assert len(leaders) == 1
    assert network[leaders[0]].term == 2
    assert not network[1].leadership.followers


def test_removed_leader_retries_timeout_now():
    """A TimeoutNow may be lost. If the transfer times out, the leader steps down anyway."""
    # In the first case, two TimeoutNow frames are lost. In the second, all are.
    for losses_left, takes_over in ((2, True), (99, False)):
        network = with_leader(3)

        change_role(network[1], 1, REMOVED)
        for _ in range(20):
            # Only the leader is ticked, so no follower campaigns because of its own timeout.
            network.tick(20, only=[1])
            for node_id in (2, 3):
                network[node_id].now_ms = network.now_ms
            while network.frames:
                _, dst, frame = network.frames.pop(0)
                if frame[TYPE_AT] == TIMEOUT_NOW and losses_left > 0:
                    losses_left -= 1
                else:
                    network.deliver(dst, frame)

        assert network[1].role == FOLLOWER
        has_successor = LEADER in (network[2].role, network[3].role)
        assert has_successor == takes_over


def test_non_voter_candidate_does_not_count_itself():
    """Thesis 4.2.2: a node may campaign until its removal is committed."""
    network = with_leader(3)
    # Only node 2 receives the entry that removes node 1. The ack from node 2 is lost.
    network.isolate(3)
    network.cut |= {(2, 1)}

    change_role(network[1], 1, REMOVED)
    network.flush(1)
    network.run(0, only=[1])
    network[1].become_follower(term=1, leader=NOBODY)
    assert may_campaign(network[1])
    assert identity_of(1) not in network[1].configuration.voters

    # Node 1 campaigns while it can reach only node 2.
    network.cut = {(1, 3), (3, 1), (2, 3), (3, 2)}
    network.now_ms += LONG_MS
    network[1].election.due_ms = network.now_ms
    network.run(0, only=[1])
    assert network[1].role != LEADER, "node 1 needs two votes, but has only that of node 2"

    # With both votes, node 1 is elected, commits its own removal, and steps down.
    network.heal()
    network.elect(1)
    assert network[1].commit_index > network[1].configuration_index
    assert network[1].role == FOLLOWER


def test_a_node_whose_removal_is_committed_does_not_campaign():
    """A node that was demoted to a learner does not campaign either."""
    for role in (REMOVED, LEARNER):
        network = with_leader(3)

        network.change_role(1, 3, role)
        network.run_heartbeats(1)
        assert network[3].commit_index >= network[3].configuration_index

        network.now_ms += LONG_MS
        for _ in range(10):
            network.tick(100, only=[3])
        assert network[3].role == FOLLOWER
        assert network[3].term == 1
        assert not network.frames


# Non-members and incarnations.


def test_responses_and_terms_of_non_members_are_ignored():
    """Quorum counting rule: a removed node is an unknown peer, and must not depose a leader."""
    network = with_leader()
    network.change_role(1, 3, REMOVED)

    for kind in (ACK, VOTE, SNAPSHOT_ACK):
        # The senders are the removed node, an unknown node, and two wrong incarnations of node 2.
        for src, incarnation in ((3, 1), (9, 1), (2, 2), (2, 0)):
            network[1].unknown_peer = NOBODY
            message = make_message(
                kind, src, term=99, incarnation=incarnation, flags=SUCCESS | LEASE_GRANTED
            )
            network[1].step(message, network.now_ms)
            assert network[1].role == LEADER, (kind, src)
            assert network[1].term == 1, (kind, src)
            assert network[1].unknown_peer == src

    network[1].step(make_message(ACK, src=2, term=99), network.now_ms)

    assert network[1].term == 99, "a member's term counts"


def vote_request(src, incarnation, term):
    return make_message(
        VOTE_REQUEST, src, term, incarnation=incarnation, last_index=99, last_term=term
    )


def test_two_incarnations_of_one_id_do_not_share_a_vote():
    """Node identity rule; logcabin #195, cockroach #29524."""
    network = Network()
    network.now_ms += LONG_MS

    network[3].step(vote_request(src=1, incarnation=1, term=1), network.now_ms)
    assert network[3].vote == identity(1, 1)

    network.members[3].save()
    network.answer(3)
    answers = drain(network[3], "dst", "dst_incarnation", "flags")
    # Both incarnations now ask for the vote in the same term.
    for incarnation in (2, 1):
        network[3].step(vote_request(src=1, incarnation=incarnation, term=1), network.now_ms)
        network.answer(3)
    answers += drain(network[3], "dst", "dst_incarnation", "flags")
    assert answers == [(1, 1, GRANTED)] * 2, "only incarnation 1 gets the vote, once per request"


# Automatic promotion and replacement.

QUICK = Settings(promote_ms=500, replace_ms=2000, planned_voters=5)


def test_core_changes_no_member_unasked():
    network = with_leader(2, QUICK)
    network.join(leader=1, node_id=3)

    # Run for three times `promote_ms`. Unlike `run_heartbeats`, `run` calls no `adjust_voters`.
    for _ in range(30):
        network.run(50)

    assert identity_of(3) in network[1].configuration.learners


def test_learner_is_promoted_to_make_the_voter_count_odd():
    """Two voters become three, once the learner has been caught up for `promote_ms`."""
    network = with_leader(2, QUICK)
    network.join(leader=1, node_id=3)
    caught_up_ms = network[1].leadership.followers[identity_of(3)].caught_up_ms

    # `promote_ms` is 500, so the learner must not be promoted during the first 450 ms.
    while network.now_ms < caught_up_ms + 450:
        network.run_heartbeats(1, rounds=1)
        assert identity_of(3) in network[1].configuration.learners
    network.run_heartbeats(1, rounds=3)

    assert len(network[1].configuration.voters) == 3
    assert network[1].configuration.learners == ()
    assert network[3].configuration.members == network[1].configuration.members


def test_odd_voter_count_grows_only_when_two_learners_are_ready():
    """Four voters tolerate no more failures than three, so 3 -> 5 is done in two changes."""
    network = with_leader(3, QUICK)

    network.join(leader=1, node_id=4)
    # 12 rounds take 600 ms, and `promote_ms` is 500.
    network.run_heartbeats(1, rounds=12)
    assert len(network[1].configuration.voters) == 3

    network.join(leader=1, node_id=5)
    network.run_heartbeats(1, rounds=12)
    assert len(network[1].configuration.voters) == 5
    # The first three configurations are the initial one and those that add the two learners.
    assert [len(voters) for voters in voter_history(network)] == [3, 3, 3, 4, 5], "one at a time"

    network.join(leader=1, node_id=6)
    network.join(leader=1, node_id=7)
    network.run_heartbeats(1, rounds=12)
    assert len(network[1].configuration.voters) == 5, "not more than planned"


def test_a_learner_that_lags_is_not_promoted():
    """Each commit would have to wait for the lagging node (thesis 4.2.1)."""
    network = with_leader(2, QUICK)
    network.join(leader=1, node_id=3)
    # A learner that is `lag` or more entries behind does not count as caught up.
    lag = network[1].settings.window // 4 + 1
    follower = network[1].leadership.followers[identity_of(3)]

    for _ in range(30):
        # The learner keeps answering, but each of its acks is `lag` entries behind the leader.
        ack = make_message(ACK, src=3, term=1, flags=SUCCESS, index=follower.match_index)
        ack.dst_epoch = 1
        ack.acked_seq = network[1].leadership.append_seq
        while network[1].log.last_index - follower.match_index < lag:
            network[1].append_as_leader(NOOP, b"")
        # Cut off the real node 3, so that the leader sees only the forged acks.
        network.cut = {(3, 1), (1, 3)}

        network[1].step(ack, network.now_ms)

        assert follower.caught_up_ms is None
        network.run_heartbeats(1, rounds=1)

    assert identity_of(3) in network[1].configuration.learners


def test_no_majority_is_made_to_rely_on_a_node_that_receives_no_entries():
    """Node 3 lacks only one entry, and acks each heartbeat."""
    network = with_leader(2, QUICK)
    network.join(leader=1, node_id=3)
    # Heartbeats are short enough to reach node 3, but the frame of the next write is not.
    network.drop = lambda dst, frame: dst == 3 and len(frame) > 100

    network.write(1, set_command(0, 100 * "x"))
    network.run_heartbeats(1, rounds=30)
    assert identity_of(3) in network[1].configuration.learners

    # Node 3 can be promoted by hand. The leader then refuses to remove node 2, because every
    # majority would need the lagging node 3.
    network.change_role(1, 3, VOTER)
    raises(ChangePending, change_role, network[1], 2, REMOVED)


def test_learner_counts_as_caught_up_only_while_reachable():
    """A learner must be caught up continuously for `promote_ms`.

    Silence must therefore reset `caught_up_ms`, just as a lagging ack does. Otherwise a learner
    could be off for nearly all of `promote_ms`, and be promoted as soon as it returns.
    """
    network = with_leader(2, Settings(promote_ms=2000))
    network.join(leader=1, node_id=3)
    network.isolate(3)
    # The learner is away for 3 s, which is longer than `promote_ms`.
    network.run_heartbeats(1, rounds=60)

    network.heal()
    # In this time the learner acks, and the leader considers its promotion again.
    network.run_heartbeats(1, rounds=16)

    assert identity_of(3) in network[1].configuration.learners, "node 3 was promoted immediately"


def test_long_silent_voter_is_replaced_by_a_standby_learner():
    """The silent voter is demoted first, and then the learner is promoted."""
    network = with_leader(3, QUICK)

    network.isolate(3)
    network.run_heartbeats(1, rounds=50)
    assert roles_seen_by(network, 1)[3] == VOTER, "node 3 stays a voter while there is no standby"

    network.heal()
    network.join(leader=1, node_id=4)
    network.isolate(3)
    # 36 rounds take 1800 ms, and `replace_ms` is 2000.
    network.run_heartbeats(1, rounds=36)
    assert roles_seen_by(network, 1)[3] == VOTER, "not before replace_ms"

    network.run_heartbeats(1, rounds=12)
    assert network[1].configuration.voters == (identity_of(1), identity_of(2), identity_of(4))
    assert network[1].configuration.learners == (identity_of(3),)
    assert (identity_of(1), identity_of(2)) in voter_history(network), "one at a time"


def rotate_leadership(network, ids, duration_ms, restart=False):
    """Rotate leadership among `ids` every 2 s, and return the last leader.

    With `restart`, each leader restarts after its turn. A turn has 40 heartbeats of 50 ms.
    """
    leader = [node_id for node_id in ids if network[node_id].role == LEADER][0]
    for _ in range(duration_ms // 2000):
        network.run_heartbeats(leader, rounds=39)
        previous = leader
        leader = ids[(ids.index(leader) + 1) % len(ids)]
        network[previous].transfer(leader)
        network.run_heartbeats(previous, rounds=1)
        assert network[leader].role == LEADER
        if restart:
            network.crash(previous)
    return leader


# Both timers are longer than the 2 s for which each node leads in `rotate_leadership`.
SLOW = Settings(promote_ms=5000, replace_ms=10_000)


def test_a_dead_voter_is_replaced_although_leaders_keep_changing_and_restarting():
    network = with_leader(3, SLOW)
    network.join(leader=1, node_id=4)
    network.isolate(3)

    leader = rotate_leadership(network, (1, 2), SLOW.replace_ms - 2000, restart=True)
    assert identity_of(3) in network[leader].configuration.voters, "not before replace_ms"

    leader = rotate_leadership(network, (1, 2), 8000, restart=True)
    assert network[leader].configuration.voters == (identity_of(1), identity_of(2), identity_of(4))


def about_to_replace_a_voter():
    """Return a network that is about to replace voter 3 with learner 4.

    The leader has reported node 3 as silent for longer than `replace_ms`. Node 4 will be ready for
    its promotion in less than a second.
    """
    network = with_leader(3, SLOW)
    network.isolate(3)
    network.run_heartbeats(1, rounds=SLOW.replace_ms // SLOW.heartbeat_ms)

    network.join(leader=1, node_id=4)
    # The first `isolate` did not cover the links to the new node.
    network.isolate(3)
    almost_ready_ms = SLOW.promote_ms - 700
    network.run_heartbeats(1, rounds=almost_ready_ms // SLOW.heartbeat_ms)
    return network


def test_a_voter_that_answers_the_new_leader_is_not_replaced():
    """The voter's ack restarts its silence timer, so a short silence afterwards is harmless."""
    network = about_to_replace_a_voter()

    # Node 3 returns, but can reach only the next leader.
    network.cut = {(1, 3), (3, 1)}
    network[1].transfer(2)
    network.run_heartbeats(1, rounds=1)
    network.run_heartbeats(2, rounds=4)
    # Node 3 is silent again, but only for 4 s. `replace_ms` is 10 s.
    network.isolate(3)
    network.run_heartbeats(2, rounds=80)

    assert identity_of(3) in network[2].configuration.voters


def test_a_new_leader_waits_for_answers_before_it_acts_on_inherited_timers():
    network = about_to_replace_a_voter()

    network[1].transfer(2)
    network.run_heartbeats(1, rounds=1)
    assert not member_timers.is_silent_for(network[2], identity_of(3), SLOW.replace_ms)

    # Give node 3 time to answer the new leader. It does not, so its earlier silence counts.
    network.run_heartbeats(2, rounds=8)
    assert member_timers.is_silent_for(network[2], identity_of(3), SLOW.replace_ms)


def test_a_learner_that_has_not_answered_the_new_leader_is_not_promoted():
    network = with_leader(3, SLOW)
    network.join(leader=1, node_id=4)
    network.run_heartbeats(1, rounds=2 * SLOW.promote_ms // 50)
    network.isolate(4)

    network[1].transfer(2)
    network.run_heartbeats(1, rounds=1)
    network.run_heartbeats(2, rounds=1)
    # Make the number of voters even. The leader now promotes any learner that it considers ready.
    network.change_role(2, 3, LEARNER)
    network.run_heartbeats(2, rounds=4)

    assert identity_of(4) in network[2].configuration.learners


def test_timers_that_the_leader_no_longer_reports_are_not_inherited():
    network = with_leader(3, SLOW)
    # Node 3 is silent for long enough to be replaced, and then returns.
    network.isolate(3)
    network.run_heartbeats(1, rounds=2 * SLOW.replace_ms // 50)
    network.heal()
    network.run_heartbeats(1, rounds=4)
    # The leader sends a single report that the silence has ended. Pretend that it was lost.
    network[1].timer_report.data = b""
    # The followers still hold an older report. Wait 20 s for it to expire.
    network.run_heartbeats(1, rounds=400)

    # Node 3 goes silent again. The new leader must not count the earlier silence.
    network.isolate(3)
    network[1].transfer(2)
    network.run_heartbeats(1, rounds=1)
    network.run_heartbeats(2, rounds=20)

    assert not member_timers.is_silent_for(network[2], identity_of(3), SLOW.replace_ms)


def test_more_voters_than_planned_return_to_an_odd_number_after_a_death():
    """Five voters are planned, but there are seven. The learner replaces the dead one."""
    network = with_leader(7, QUICK)
    network.join(leader=1, node_id=8)

    network.isolate(7)
    network.run_heartbeats(1, rounds=50)

    expected = [identity_of(node_id) for node_id in (1, 2, 3, 4, 5, 6, 8)]
    assert network[1].configuration.voters == tuple(expected)
