"""Entries for a candidate (docs/protocol.md): a node that rejects a short log sends what it
lacks."""

from raftnow.raft.kvstore import set_command
from raftnow.raft.message import ACK, CATCH_UP, COMMAND, CONFIGURATION, NOBODY, VOTE_REQUEST
from tests.portable.network import LONG_MS, make_message, raises, voters_of, with_leader


def constrained():
    """Node 3 lacks what 1 and 2 have committed; nobody has heard a leader for a long time."""
    network = with_leader()
    network.write(1, set_command(0, 1))
    network.cut = {(1, 3), (2, 3)}
    network.write(1, set_command(0, 2))
    network.cut = set()
    alone(network)
    return network


def alone(network):
    """There was no leader for longer than ordinary elections take."""
    network.frames[:] = []
    network.wait(3 * LONG_MS)
    for node_id in network.voters:
        network[node_id].become_follower(network[node_id].term, NOBODY)
        network[node_id].leader_contact_ms = network.now_ms - 3 * LONG_MS


def stands(network, node_id, *at):
    """Node `node_id` asks for pre-votes, which `at` hear; returns the CATCH_UP frames they
    answer."""
    network[node_id].election_at_ms = network.now_ms
    network.tick(0, [node_id])
    asked, network.frames[:] = list(network.frames), []
    for _, dst, frame in asked:
        if frame[1] == VOTE_REQUEST and dst in at:
            network.deliver(dst, frame)
    sent = [frame for _, _, frame in network.frames if frame[1] == CATCH_UP]
    network.frames[:] = []
    return sent


def test_who_rejects_a_short_log_sends_what_it_lacks():
    """What was sent is durable, and not committed; the helper keeps its vote and its role."""
    network = constrained()
    helper, raft = network[2], network[3]
    before, committed = (helper.vote, helper.term, helper.role), raft.commit_index
    (sent,) = stands(network, 3, 2)
    network.deliver(3, sent)
    assert (helper.vote, helper.term, helper.role) == before
    assert network.entries(3) == network.entries(2) and raft.commit_index == committed
    assert network.members[3].durable["entries"][-1] == network.entries(2)[-1]


def test_only_a_log_that_is_more_up_to_date_is_taken_over():
    """§5.4.1: a log with an older last term may lack committed entries, even if it is longer."""
    network = with_leader()
    network.write(1, set_command(0, 1))
    # An entry of node 2's term 2 that nobody else has; then the others commit in term 3.
    network.cut = {(1, 2), (3, 2), (2, 1), (2, 3)}
    network[2].become_candidate()
    network[2].become_leader()
    network[2].propose(set_command(0, 8))
    network[2].propose(set_command(0, 9))
    network.flush(2)
    network[1].become_follower(2, NOBODY)
    network.elect(1)
    network.write(1, set_command(0, 2))
    network.cut = set()
    network.crash(3)  # it has forgotten what of its log is committed
    alone(network)
    network[2].become_follower(3, NOBODY)
    held = network.entries(3)
    offer = make_message(CATCH_UP, 2, network[3].term, dst=3, prev_index=2, prev_term=1)
    offer.last_index, offer.last_term = network[2].log.last_index, network[2].log.last_term
    assert (
        offer.last_term < network[3].log.last_term and offer.last_index > network[3].log.base_index
    )
    offer.entries = [network[2].log.entry(3), network[2].log.entry(4)]
    network[3].step(offer, network.now_ms)
    assert network.entries(3) == held


def test_nothing_is_sent_while_a_leader_is_heard_or_was_recently():
    network = constrained()
    network[2].leader_contact_ms = network.now_ms - 2 * network[2].settings.election_max_ms + 1
    assert stands(network, 3, 2) == []
    network = constrained()
    network[2].leader = 1
    assert stands(network, 3, 2) == []


def test_nothing_is_taken_over_under_a_leader_or_in_a_later_term():
    for terms, leader in ((0, 1), (1, NOBODY)):
        network = constrained()
        (sent,) = stands(network, 3, 2)
        network[3].become_follower(network[3].term + terms, leader)
        before = network.entries(3)
        network.deliver(3, sent)
        assert network.entries(3) == before


def test_who_sends_is_asked_again_where_the_logs_part_earlier():
    """The logs differ earlier than the helper believed: the candidate says where they may be
    equal."""
    network = constrained()
    (sent,) = stands(network, 3, 2)
    message = network.read(sent)
    message.prev_index += 1
    network[3].step(message, network.now_ms)
    network.flush(3)
    answers = [network.read(f) for _, dst, f in network.frames if f[1] == ACK and dst == 2]
    assert [a.acked_seq for a in answers] == [0]
    assert answers[0].index < message.prev_index


def test_what_is_sent_replaces_nothing_that_is_committed():
    """Entry 3 of term 1 was committed by a leader of term 3, which node 3 heard of before that
    leader's own entry came. Node 2 has another entry 3, of a leader of term 2, and knows nothing
    of it: with its last term it is more up to date than node 3."""
    network = constrained()
    network.settle()
    helper, raft = network[2], network[3]
    raft.log.append((1, COMMAND, set_command(0, 2)))
    raft.commit_index = 3
    helper.log.truncate(3)
    helper.log.append((2, COMMAND, set_command(0, 9)))
    helper.commit_index = 2
    for member in (helper, raft):
        member.become_follower(3, NOBODY)
        member.saved()
    before = network.entries(3)
    (sent,) = stands(network, 3, 2)
    message = network.read(sent)
    assert message.prev_index == 2 and [entry[0] for entry in message.entries] == [2]
    assert raft.step(message, network.now_ms) is True
    assert network.entries(3) == before


def test_a_candidate_takes_entries_only_after_its_election_has_ended():
    """It counts votes against the configuration with which it asked for them."""
    network = constrained()
    raft = network[3]
    (sent,) = stands(network, 3, 2)
    before = network.entries(3)
    raft.become_candidate()
    message = network.read(sent)
    message.term = raft.term
    raft.step(message, network.now_ms)
    assert network.entries(3) == before
    raft.become_pre_candidate()
    raft.step(message, network.now_ms)
    assert network.entries(3) == network.entries(2)


def test_a_candidate_stops_rather_than_change_its_configuration():
    raft = constrained()[3]
    raft.become_candidate()
    raises(AssertionError, raft.append, (1, CONFIGURATION, voters_of([1, 3]).encode()))
