"""Leader election (§5.2, §5.4.1; thesis 3.10, 4.2.3, 6.2, 9.6), with one test per rule."""

from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.wire.message import (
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
from tests.support.portable.network import (
    LONG_MS,
    Network,
    identity_of,
    make_message,
    new_core,
    raises,
    voters_of,
    with_leader,
)


def campaign(network, node_id):
    """Make `node_id` a candidate of a new term, without pre-votes."""
    network.now_ms += LONG_MS
    raft = network[node_id]
    raft.now_ms = network.now_ms
    raft.become_pre_candidate()
    raft.become_candidate()
    # At a candidate, the heartbeat timer sends the vote request.
    raft.send_at_ms = network.now_ms
    raft.election.due_ms = network.now_ms + 200
    network.tick(0, only=[node_id])


def test_a_follower_campaigns_when_its_timeout_has_passed():
    network = Network()
    assert network[1].role == FOLLOWER

    network.tick(network.settings.election_min_ms - 1)
    assert [network[i].role for i in (1, 2, 3)] == [FOLLOWER] * 3
    assert not network.frames

    # Brings node 1 to 300 ms, the longest election timeout.
    network.tick(151, only=[1])
    assert network[1].role == PRE_CANDIDATE
    assert network[1].term == 0

    network.settle()
    assert network[1].role == LEADER
    assert network[1].leader == 1
    assert network[1].term == network[2].term == 1
    assert network[2].vote == identity_of(1)


def test_one_vote_per_term_first_come_first_served():
    """§5.2. Two candidates in one term: the third votes once."""
    network = Network()

    campaign(network, 1)
    campaign(network, 2)
    network.settle()

    assert network[3].vote in (identity_of(1), identity_of(2))
    assert [network[1].role, network[2].role].count(LEADER) == 1


def test_a_vote_of_an_older_term_does_not_count():
    """§5.2: a candidate that campaigns again needs a majority in the new term."""
    network = Network()
    campaign(network, 1)
    network.frames.clear()
    campaign(network, 1)
    network.frames.clear()
    vote = make_message(VOTE, src=2, term=1, dst=1, flags=GRANTED)

    network[1].step(vote, network.now_ms)
    assert network[1].role == CANDIDATE
    assert network[1].term == 2

    vote.term = 2
    network[1].step(vote, network.now_ms)
    assert network[1].role == LEADER


def test_timeout_now_is_valid_only_in_its_own_term():
    """Thesis 3.10. If the same node leads again, a replay of its old TimeoutNow would depose it."""
    network = with_leader()
    network[1].become_follower(term=1, leader=NOBODY)
    network.elect(1)

    network[3].step(make_message(TIMEOUT_NOW, src=1, term=1, dst=3), network.now_ms)
    assert network[3].role == FOLLOWER
    assert network[3].term == 2

    network[3].step(make_message(TIMEOUT_NOW, src=1, term=2, dst=3), network.now_ms)
    assert network[3].role == CANDIDATE
    assert network[3].term == 3


def test_votes_are_not_sent_before_they_are_durable():
    network = Network()

    network[1].become_candidate()
    # The new candidate has not saved its term and vote, so sending this request must fail.
    request = network[1].outbox.add(VOTE_REQUEST, 2, 1)

    assert request is not None
    assert network[1].unsaved
    sent = []
    raises(RuntimeError, network[1].outbox.drain, sent.append, is_durable=not network[1].unsaved)
    assert not sent


def test_candidate_that_lacks_committed_entries_is_not_elected():
    """§5.4.1: the later last term wins, then the longer log. A high term does not help."""
    network = with_leader()
    network.cut = {(1, 3), (2, 3)}
    network.write(1, set_command(0, 7))
    network.heal()
    network[3].term = 5

    campaign(network, 3)
    network.settle()
    assert network[3].role == CANDIDATE
    assert network[2].term == 6

    network.elect(2)
    assert network.entries(3) == network.entries(2)


def test_a_higher_term_makes_a_leader_step_down():
    """See §5.1 of the Raft paper."""
    network = with_leader()
    network.cut = {(1, 2), (1, 3)}

    network.elect(2)

    assert network[1].role == FOLLOWER
    assert network[1].term == network[2].term == 2


def test_stale_leader_steps_down_on_higher_term_in_response():
    """§5.1: a stale AppendEntries is rejected with the newer term."""
    network = with_leader()
    network.cut = {(2, 1), (3, 1)}

    network.elect(2)
    assert network[1].role == LEADER
    assert network[1].term == 1

    network.heal()
    # Keep node 1 from stepping down merely for lack of contact.
    for follower in network[1].leadership.followers.values():
        follower.last_contact_ms = network.now_ms
    network.run(50, only=[1])
    assert network[1].role == FOLLOWER
    assert network[1].term == 2


def test_isolated_candidate_does_not_flood_the_channel():
    """The candidate keeps repeating its request, but only about 20 times a second."""
    network = Network(2)
    requests_sent = 0

    for _ in range(2000):
        network.tick(1, only=[1])
        requests_sent += len(network.take())

    assert 30 < requests_sent < 50


def test_one_of_two_simultaneous_pre_candidates_defers():
    """If both went on to campaign, the vote would be split."""
    network = Network(5)
    # The two pre-candidates hear each other. Node 1 also reaches node 3, while node 2 reaches nodes
    # 4 and 5.
    network.cut = {(1, 4), (1, 5), (2, 3)}

    network.run(300, only=[1, 2])

    assert network[1].role == LEADER
    assert network[1].term == network[2].term == 1
    assert network[2].role == FOLLOWER


def test_votes_are_staggered_and_cancelled_once_a_leader_emerges():
    """Simultaneous votes would collide, and keep the candidate busy."""
    network = Network(5)
    campaign(network, 1)
    voter_by_wait_ms = {}

    # Deliver the vote requests by hand, because `network.deliver` would make all answer at once.
    for _, dst, frame in network.frames:
        network[dst].step(network.read(frame), network.now_ms)
        network.members[dst].save()
        network[dst].tick(network.now_ms)
        wait_ms = network[dst].deadline_ms() - network.now_ms
        voter_by_wait_ms[wait_ms] = network[dst]

    # One voter has answered at once. The other three wait for one, two and three slots.
    slot_ms = network.settings.slot_ms
    second = voter_by_wait_ms[slot_ms]
    last = voter_by_wait_ms[3 * slot_ms]
    assert sorted(voter_by_wait_ms)[:3] == [slot_ms, 2 * slot_ms, 3 * slot_ms]

    # Pretend that the last voter hears the new leader's heartbeat before its slot has come.
    last.become_follower(term=1, leader=1)
    for raft, votes in ((second, 1), (last, 0)):
        raft.tick(network.now_ms + 3 * slot_ms)
        assert raft.outbox.waiting == votes


def test_candidate_waits_a_whole_election_timeout_for_its_votes():
    network = Network()

    network[1].become_candidate()
    network.tick(network.settings.election_min_ms - 1, only=[1])

    assert network[1].role == CANDIDATE


def test_reply_to_a_rival_does_not_displace_a_vote_that_awaits_its_slot():
    raft = Network(5)[5]

    # Node 5 grants its vote to node 1. The rival, node 2, then asks with an outdated term.
    raft.step(make_message(VOTE_REQUEST, src=1, term=1), raft.now_ms + LONG_MS)
    raft.step(make_message(VOTE_REQUEST, src=2, term=0), raft.now_ms)

    # The queued vote is (candidate's id, candidate's incarnation, flags).
    assert raft.ack_state.vote == (1, 1, GRANTED), "the vote for node 1 is still queued"


def test_rejection_does_not_count_as_vote():
    network = Network()
    campaign(network, 1)
    # A response without the flag GRANTED is a rejection.
    response = make_message(VOTE, src=2, term=1, dst=1, flags=0)

    network[1].step(response, network.now_ms)
    assert network[1].role == CANDIDATE

    response.flags = GRANTED
    network[1].step(response, network.now_ms)
    assert network[1].role == LEADER


def test_minority_elects_no_leader_and_keeps_its_term():
    """Thesis 9.6: without a majority of pre-votes there is no new term."""
    network = Network(5)
    network.isolate(1, 2)

    for _ in range(10):
        network.run(300, only=[1, 2])

    assert network[1].role in (FOLLOWER, PRE_CANDIDATE)
    assert network[1].term == network[2].term == 0


def test_pre_vote_does_not_count_as_vote():
    """Pre-vote rule: a pre-vote changes no persistent state and cannot win an election."""
    network = Network()

    network.tick(300, only=[1])
    network.deliver_round()
    assert network[2].vote == network[3].vote == NOBODY
    assert not network[2].unsaved

    pre_votes = network.take()
    campaign(network, 1)
    network.frames.clear()
    # Go back to the term of the pre-votes, or the candidate would ignore them as outdated.
    network[1].term = 0
    network.deliver_all(pre_votes)
    assert network[1].role == CANDIDATE
    assert network[1].election.granted == [identity_of(1)]


def test_node_in_contact_with_leader_ignores_vote_requests():
    """Thesis 4.2.3: the node does not even adopt the candidate's term."""
    network = with_leader()
    request = make_message(VOTE_REQUEST, src=3, term=9, last_index=99, last_term=9, flags=0)
    contact_ends_ms = network.now_ms + network.settings.election_min_ms

    for node_id in (1, 2):
        network[node_id].step(request, contact_ends_ms - 1)
        assert network[node_id].term == 1, node_id
    assert network[1].role == LEADER

    network[2].step(request, contact_ends_ms)
    assert network[2].term == 9
    assert network[2].vote == identity_of(3)


def test_leader_steps_down_without_acks_from_a_quorum():
    """Thesis 6.2: the leader can send but not receive; the others then elect a new one."""
    network = with_leader(5)
    network.cut = {(i, 1) for i in (2, 3, 4, 5)}

    network.tick(network.settings.quorum_ms - 1, only=[1])
    assert network[1].role == LEADER

    network.frames.clear()
    network.tick(50, only=[1])
    assert network[1].role == FOLLOWER
    assert network[1].term == 1
    network.elect(2)


def test_duplicated_acks_do_not_keep_an_isolated_leader_in_office():
    network = with_leader()
    network.tick(50, only=[1])
    network.deliver_round()
    acks = [delivery for delivery in network.frames if delivery.dst == 1]
    assert acks

    # Deliver the same acks at each heartbeat, for a little longer than `quorum_ms`.
    heartbeat_ms = network.settings.heartbeat_ms
    for _ in range(network.settings.quorum_ms // heartbeat_ms + 2):
        network.deliver_all(acks)
        network.tick(heartbeat_ms, only=[1])
    assert network[1].role != LEADER


def test_lagging_transfer_target_is_caught_up_first():
    """hashicorp/raft #487: an entry that the target lacks would let the old leader win again."""
    network = with_leader()
    network.cut = {(1, 3)}
    for i in range(30):
        network.write(1, set_command(0, i))
    network.heal()

    network[1].transfer(3)
    network.run_heartbeats(1, rounds=6, ms=20)

    assert network[3].role == LEADER
    # The first 31 entries are the initial configuration and the 30 writes.
    assert network.entries(3)[:31] == network.entries(1)[:31]


def test_transfer_target_must_be_another_voter():
    network = with_leader()
    # Node 1 is the leader itself, and node 9 is not a member.
    for target in (1, 9):
        assert "voter" in str(raises(ValueError, network[1].transfer, target))


def test_single_voter_leads_only_once_its_vote_is_durable():
    """Figure 2: no AppendEntries may be sent before the term and vote are durable.

    The last remaining voter campaigns and becomes leader in one step. If a power cut then erased
    its vote, it could vote again in that term, for a node whose removal is not yet committed.
    """
    network = Network(1)
    raft = network[1]
    network.now_ms = LONG_MS
    raft.election.due_ms = LONG_MS

    raft.tick(network.now_ms)
    assert raft.role == CANDIDATE
    assert raft.unsaved
    assert raft.deadline_ms() <= network.now_ms

    network.flush(1)
    network.tick(0)
    assert raft.role == LEADER
    assert network.members[1].durable["vote"] == identity_of(1)

    network.tick(0)
    assert network[1].commit_index == 1


# Lossy links.


def timeout_after(gaps_ms):
    """Return the election timeout (ms) of follower 2 after heartbeats at intervals `gaps_ms`."""
    network = Network(3)
    raft = network[2]
    raft.election.leader_contact_ms = network.now_ms
    raft.ack_state.leader = identity_of(1)
    for silence_ms in gaps_ms:
        network.now_ms += silence_ms
        raft.now_ms = network.now_ms
        raft.note_leader_contact(identity_of(1), 0)
    return raft.election.due_ms - network.now_ms


def test_election_timeout_grows_on_a_lossy_link():
    # Each list holds the gaps between the heartbeats that arrive. One is sent every 50 ms.
    usual_ms = timeout_after([50] * 5)

    assert timeout_after([50, 150, 50]) == usual_ms, "two lost heartbeats are tolerated"

    # Four lost heartbeats leave a gap of 250 ms. The timeout grows by more than that gap, up to a
    # limit.
    extension_ms = timeout_after([50, 250, 50]) - usual_ms
    election_max_ms = 300
    assert 250 < extension_ms <= 3 * election_max_ms

    assert timeout_after([50, 250] + [50] * 200) == usual_ms, "the link has recovered"


def test_longest_gap_loses_its_effect_in_ten_seconds_however_many_frames_arrive():
    usual_ms = timeout_after([50] * 5)

    assert timeout_after([900] + [50] * 200) == usual_ms
    assert timeout_after([900] + [5] * 1000) == timeout_after([900] + [50] * 100) > usual_ms


def test_repeated_vote_does_not_reset_the_election_timer():
    """The candidate may repeat its request without ever winning; others must get to campaign."""
    network = Network()
    campaign(network, 1)
    request = [frame for _, dst, frame in network.frames if dst == 2][0]

    network.deliver(2, request)
    assert network[2].vote == identity_of(1)

    at_ms = network[2].election.due_ms
    network.wait(50)
    network.deliver(2, request)
    assert network[2].election.due_ms == at_ms


def test_election_timeouts_are_randomized():
    """§5.2, §9.3: otherwise split votes would repeat indefinitely."""
    timeouts_ms = set()

    for drawn in (0, 50, 99):
        raft = new_core(1, voters_of((1, 2)), random_below=lambda n, drawn=drawn: drawn % n)
        raft.start(0)
        timeouts_ms.add(raft.election.due_ms)

    assert len(timeouts_ms) == 3
