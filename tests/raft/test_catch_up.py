"""Candidate catch-up: a voter sends a lagging candidate its missing entries."""

from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.wire.framing import TYPE_AT
from raftnow.raft.wire.message import ACK, CATCH_UP, COMMAND, CONFIGURATION, NOBODY, VOTE_REQUEST
from tests.support.portable.network import LONG_MS, make_message, raises, voters_of, with_leader


def with_lagging_node():
    """Return a network in which node 3 lacks an entry that nodes 1 and 2 have committed.

    The network has had no leader for a long time, so voters may help a lagging candidate.
    """
    network = with_leader()
    network.write(1, set_command(0, 1))
    network.cut = {(1, 3), (2, 3)}
    network.write(1, set_command(0, 2))
    network.heal()
    make_leaderless(network)
    return network


def make_leaderless(network):
    """Pretend that the nodes lost their leader long ago, and that elections have failed since."""
    network.frames.clear()
    network.wait(3 * LONG_MS)
    for node_id in network.node_ids:
        network[node_id].become_follower(network[node_id].term, NOBODY)
        network[node_id].election.leader_contact_ms = network.now_ms - 3 * LONG_MS


def request_pre_votes(network, candidate, voter):
    """Send a pre-vote request from `candidate` to `voter`; return the voter's CatchUp frames."""
    network[candidate].election.due_ms = network.now_ms
    network.tick(0, only=[candidate])
    for _, dst, frame in network.take():
        if frame[TYPE_AT] == VOTE_REQUEST and dst == voter:
            network.deliver(dst, frame)
    return [frame for _, _, frame in network.take() if frame[TYPE_AT] == CATCH_UP]


def test_voter_sends_missing_entries_to_lagging_candidate():
    """The entries become durable but not committed; the sender keeps its vote and its role."""
    network = with_lagging_node()
    helper = network[2]
    raft = network[3]
    before = (helper.vote, helper.term, helper.role)
    committed = raft.commit_index

    (catch_up,) = request_pre_votes(network, candidate=3, voter=2)
    network.deliver(3, catch_up)

    assert (helper.vote, helper.term, helper.role) == before
    assert network.entries(3) == network.entries(2)
    assert raft.commit_index == committed
    assert network.members[3].durable["entries"][-1] == network.entries(2)[-1]


def test_catch_up_is_accepted_only_from_a_more_up_to_date_log():
    """§5.4.1: a log with an older last term may lack committed entries, even if it is longer."""
    network = with_leader()
    network.write(1, set_command(0, 1))
    # In term 2, node 2 appends entries that reach no other node. Then the others commit in term 3.
    network.cut = {(1, 2), (3, 2), (2, 1), (2, 3)}
    network[2].become_candidate()
    network[2].become_leader()
    network[2].propose(set_command(0, 8))
    network[2].propose(set_command(0, 9))
    network.flush(2)
    network[1].become_follower(term=2, leader=NOBODY)
    network.elect(1)
    network.write(1, set_command(0, 2))
    network.heal()
    # The crash resets the commit index of node 3, so that index cannot protect its entries.
    network.crash(3)
    make_leaderless(network)
    network[2].become_follower(term=3, leader=NOBODY)
    entries_before = network.entries(3)

    # Node 2 offers its entries of term 2 to node 3.
    offer = make_message(CATCH_UP, src=2, term=network[3].term, dst=3, prev_index=2, prev_term=1)
    offer.last_index = network[2].log.last_index
    offer.last_term = network[2].log.last_term

    assert offer.last_term < network[3].log.last_term
    assert offer.last_index > network[3].log.base_index

    offer.entries = [network[2].log.entry(3), network[2].log.entry(4)]
    network[3].step(offer, network.now_ms)
    assert network.entries(3) == entries_before


def test_no_catch_up_is_sent_during_or_soon_after_leader_contact():
    network = with_lagging_node()
    # A voter sends a CatchUp only after two election timeouts without a leader. Node 2 is one
    # millisecond short of that.
    required_ms = 2 * network[2].settings.election_max_ms
    network[2].election.leader_contact_ms = network.now_ms - required_ms + 1

    assert request_pre_votes(network, candidate=3, voter=2) == []

    # A voter that still has a leader sends no CatchUp either.
    network = with_lagging_node()
    network[2].leader = 1
    assert request_pre_votes(network, candidate=3, voter=2) == []


def test_catch_up_is_ignored_with_a_leader_or_in_a_later_term():
    # Before the CatchUp arrives, node 3 either finds leader 1, or moves on to the next term.
    for terms_ahead, leader in ((0, 1), (1, NOBODY)):
        network = with_lagging_node()
        (catch_up,) = request_pre_votes(network, candidate=3, voter=2)
        network[3].become_follower(network[3].term + terms_ahead, leader)
        before = network.entries(3)

        network.deliver(3, catch_up)

        assert network.entries(3) == before


def test_candidate_backtracks_if_logs_diverge_before_the_catch_up():
    """The candidate replies with an earlier index at which the logs may match."""
    network = with_lagging_node()
    (catch_up,) = request_pre_votes(network, candidate=3, voter=2)
    message = network.read(catch_up)
    # Make the entries follow an index that node 3 does not have.
    message.prev_index += 1

    network[3].step(message, network.now_ms)
    network.flush(3)

    answers = [network.read(frame) for _, dst, frame in network.in_flight(ACK) if dst == 2]
    # There is one reply. Its `acked_seq` is 0, because it answers no AppendEntries.
    assert [answer.acked_seq for answer in answers] == [0]
    assert answers[0].index < message.prev_index


def test_catch_up_never_replaces_committed_entries():
    """A more up-to-date log can still conflict with a committed entry.

    At node 3, entry 3 is from term 1. The leader of term 3 committed it, and node 3 learned of the
    commit without receiving any entry of term 3. At node 2, entry 3 is from term 2, so node 2 has
    the more up-to-date log.
    """
    network = with_lagging_node()
    network.settle()
    helper = network[2]
    raft = network[3]
    raft.log.append((1, COMMAND, set_command(0, 2)))
    raft.commit_index = 3
    helper.log.truncate(3)
    helper.log.append((2, COMMAND, set_command(0, 9)))
    helper.commit_index = 2
    for member in (helper, raft):
        member.become_follower(term=3, leader=NOBODY)
        member.saved()
    before = network.entries(3)

    (catch_up,) = request_pre_votes(network, candidate=3, voter=2)
    message = network.read(catch_up)

    assert message.prev_index == 2
    assert [term for term, _, _ in message.entries] == [2]

    # The message is valid, so `step` returns True, but the log must not change.
    assert raft.step(message, network.now_ms) is True
    assert network.entries(3) == before


def test_candidate_accepts_entries_only_after_its_election_has_ended():
    """A candidate's configuration must not change between requesting votes and counting them."""
    network = with_lagging_node()
    raft = network[3]
    (catch_up,) = request_pre_votes(network, candidate=3, voter=2)
    before = network.entries(3)
    raft.become_candidate()
    message = network.read(catch_up)
    message.term = raft.term

    raft.step(message, network.now_ms)
    assert network.entries(3) == before

    # The election has timed out, and the node starts over with pre-votes.
    raft.become_pre_candidate()
    raft.step(message, network.now_ms)
    assert network.entries(3) == network.entries(2)


def test_configuration_change_at_a_candidate_fails_an_assertion():
    raft = with_lagging_node()[3]
    raft.become_candidate()
    raises(AssertionError, raft.append, (1, CONFIGURATION, voters_of([1, 3]).encode()))
