"""Replay protection rule: a frame is accepted only once, and only while it is fresh."""

from raftnow.firmware.frame_types import FIELDS, HELLO, POLL, new_codec
from raftnow.firmware.node.peers import Peers, echo, find_echo
from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.state.sessions import commands_entry
from raftnow.raft.wire.framing import BODY_MAX, SRC_AT, size_of
from raftnow.raft.wire.message import (
    ACK,
    APPEND,
    EVERYONE,
    FIRST_CLIENT_ID,
    FORWARD,
    VOTE_REQUEST,
    id_of,
)
from tests.rigs.portable.rng import Rng
from tests.support.portable.network import make_message
from tests.support.portable.testbed import Testbed

LATE_MS = 300
CLIENT_LATE_MS = 2000
# The time allowed for an election: the longest election timeout, one heartbeat interval for the
# pre-vote, and another for the vote.
ELECTED_MS = 450
BEAT_MS = 50
OWN_EPOCH = 7  # the current epoch of node 1


class Pair:
    """Node 1, receiving from node 2, whose clock is `ahead_ms` milliseconds ahead."""

    def __init__(self, ahead_ms=5000, random_below=lambda n: 0):
        self.codec = new_codec(cluster=1, sealer=None, src=1, incarnation=1, epoch=OWN_EPOCH)
        self.peers = Peers(self.codec, LATE_MS, random_below)
        self.ahead_ms = ahead_ms

    def message_at(self, sent_ms, kind=ACK, epoch=1, **fields):
        """Return a message that node 2 sends when the clock of node 1 shows `sent_ms`."""
        return make_message(kind, src=2, epoch=epoch, seq=sent_ms + self.ahead_ms, **fields)

    def hello(self, sent_ms, echoed_ms, echoed_epoch=OWN_EPOCH, sender_epoch=1):
        """Return a Hello that node 2 sends at `sent_ms`.

        It echoes the frame that node 1 sent at `echoed_ms`. Both times are on the clock of node 1.
        """
        echoed = make_message(ACK, src=1, epoch=echoed_epoch, seq=echoed_ms)
        return self.message_at(sent_ms, HELLO, epoch=sender_epoch, data=echo(echoed))


def test_peer_that_echoes_our_clock_is_verified():
    pair = Pair()

    assert pair.peers.drop_reason(pair.message_at(100), now_ms=101) == "unverified"
    assert pair.peers.due_ms == 101, "a Hello is due"
    assert pair.peers.drop_reason(pair.hello(sent_ms=110, echoed_ms=105), now_ms=111) is None
    assert pair.peers.drop_reason(pair.message_at(120), now_ms=121) is None
    assert pair.peers.drop_reason(pair.message_at(120), now_ms=122) == "replay"
    assert pair.peers.drop_reason(pair.message_at(115), now_ms=123) == "replay"


def test_a_delayed_frame_is_rejected_even_if_its_hello_was_delayed_too():
    for held_ms in (0, 100, LATE_MS - 1):
        pair = Pair()
        pair.peers.drop_reason(pair.hello(sent_ms=100, echoed_ms=100), now_ms=100 + held_ms)

        # However long the Hello was held, a frame may be LATE_MS old, and not 1 ms older.
        assert pair.peers.drop_reason(pair.message_at(1000), now_ms=1000 + LATE_MS) is None
        too_late_ms = 1001 + LATE_MS + 1
        assert pair.peers.drop_reason(pair.message_at(1001), too_late_ms) == "unverified"

    # A Hello that is itself delayed by more than LATE_MS does not verify its sender.
    pair = Pair()
    hello = pair.hello(sent_ms=100, echoed_ms=100)
    assert pair.peers.drop_reason(hello, now_ms=100 + LATE_MS + 1) == "unverified"


def test_echo_is_valid_only_for_the_current_epochs():
    pair = Pair()

    echo_of_old_epoch = pair.hello(sent_ms=100, echoed_ms=95, echoed_epoch=OWN_EPOCH - 1)
    assert pair.peers.drop_reason(echo_of_old_epoch, now_ms=101) == "unverified"
    assert pair.peers.drop_reason(pair.hello(sent_ms=110, echoed_ms=105), now_ms=111) is None
    assert pair.peers.drop_reason(pair.message_at(120, epoch=2), now_ms=121) == "unverified"


def test_an_echo_of_an_old_frame_does_no_harm():
    """A node has stalled for half a second, and answers an old frame from its buffer."""
    pair = Pair()
    pair.peers.drop_reason(pair.hello(sent_ms=100, echoed_ms=95), now_ms=100)

    assert pair.peers.drop_reason(pair.hello(sent_ms=1000, echoed_ms=500), now_ms=1001) is None
    assert pair.peers.drop_reason(pair.message_at(1100), now_ms=1101) is None


def test_frames_of_an_earlier_epoch_are_not_accepted_again():
    """A node can restart within 50 ms."""
    pair = Pair()
    before_restart = pair.hello(sent_ms=100, echoed_ms=95)
    assert pair.peers.drop_reason(before_restart, now_ms=100) is None

    # Node 2 restarts at 150 ms, and its clock begins at 0 again.
    pair.ahead_ms = -150
    after_restart = pair.hello(sent_ms=160, echoed_ms=155, sender_epoch=2)
    assert pair.peers.drop_reason(after_restart, now_ms=160) is None
    assert pair.peers.drop_reason(before_restart, now_ms=165) == "unverified"
    assert pair.peers.drop_reason(pair.message_at(170, epoch=2), now_ms=170) is None


def test_an_erased_node_may_have_any_epoch():
    pair = Pair()
    before_erasure = pair.hello(sent_ms=100, echoed_ms=95, sender_epoch=9)
    assert pair.peers.drop_reason(before_erasure, now_ms=100) is None

    # Node 2 returns in epoch 1, with its clock reset. The two Hellos below get the timestamps 100
    # and 500 (`sent_ms` + `ahead_ms`).
    pair.ahead_ms = -5000

    # So soon after the previous Hello, node 1 cannot tell the new Hello from a replay.
    early_hello = pair.hello(sent_ms=5100, echoed_ms=200)
    assert pair.peers.drop_reason(early_hello, now_ms=205) == "unverified"

    # This Hello must come from a later boot: the time that it echoes is more than LATE_MS after the
    # last frame of epoch 9.
    later_hello = pair.hello(sent_ms=5500, echoed_ms=500)
    assert pair.peers.drop_reason(later_hello, now_ms=505) is None


def test_nodes_stay_verified_while_their_clocks_drift():
    """A verification expires after ten minutes. It is renewed in time if the peer is active."""
    for ppm in (-100, 100):
        pair = Pair()
        pair.peers.drop_reason(pair.hello(sent_ms=1, echoed_ms=1), now_ms=1)
        rejected = 0
        for now_ms in range(1000, 3_600_000, 1000):
            sent_ms = now_ms + now_ms * ppm // 1_000_000
            if pair.peers.drop_reason(pair.message_at(sent_ms), now_ms) is not None:
                rejected += 1
            if pair.peers.due_ms is not None:
                # Node 1 sends the Hello that is due, and node 2 echoes it 5 ms later.
                pair.peers.fill(make_message(HELLO, src=1), now_ms)
                pair.peers.drop_reason(pair.hello(sent_ms + 5, now_ms), now_ms=now_ms + 5)
        assert not rejected

    # A peer that stays silent for more than ten minutes is no longer verified.
    pair = Pair()
    pair.peers.drop_reason(pair.hello(sent_ms=1, echoed_ms=1), now_ms=1)

    assert pair.peers.drop_reason(pair.message_at(601_000), now_ms=601_000) == "unverified"


def test_replayed_frames_cost_little_airtime():
    pair = Pair()
    hellos_sent = 0

    for now_ms in range(0, 10_000, 5):
        pair.peers.drop_reason(pair.message_at(100), now_ms)
        if pair.peers.due_ms is not None and now_ms >= pair.peers.due_ms:
            pair.peers.fill(make_message(HELLO, src=1), now_ms)
            hellos_sent += 1

    # A node sends at most one Hello every 400 ms, and six more in an initial burst.
    assert hellos_sent <= 6 + 10_000 // 400


def test_replays_do_not_prevent_peer_verification():
    """An attacker replays the peer's frames, of this and other epochs, during the handshake."""
    pair = Pair()
    for sent_ms, epoch in ((101, 1), (110, 3), (100, 1), (112, 2)):
        pair.peers.drop_reason(pair.message_at(sent_ms, epoch=epoch), now_ms=112)
    hello = make_message(HELLO, src=1)

    pair.peers.fill(hello, now_ms=112)

    peer_codec = new_codec(cluster=1, sealer=None, src=2, incarnation=1, epoch=1)
    # The Hello echoes the newest frame of the peer's current epoch, which is 1. `True` means that
    # the Hello asks for an echo in return.
    assert find_echo(hello, peer_codec) == (101 + pair.ahead_ms, True)


def test_one_handshake_verifies_a_peer_again_after_a_clock_jump():
    for jump_ms in (-3_600_000, -400, 400, 3_600_000):
        pair = Pair(ahead_ms=4_000_000)
        pair.peers.drop_reason(pair.hello(sent_ms=100, echoed_ms=100), now_ms=100)
        pair.ahead_ms += jump_ms
        # The peer's clock can fall behind only by standing still while ours goes on.
        stopped_ms = -jump_ms if jump_ms < 0 else 0
        now_ms = 1000 + stopped_ms

        assert pair.peers.drop_reason(pair.message_at(now_ms), now_ms) == "unverified"
        hello = pair.hello(sent_ms=now_ms + 5, echoed_ms=now_ms + 1)
        assert pair.peers.drop_reason(hello, now_ms=now_ms + 6) is None
        assert pair.peers.drop_reason(pair.message_at(now_ms + 50), now_ms=now_ms + 51) is None


def test_forgotten_hello_is_not_accepted_again_while_our_seq_is_ahead_of_our_clock():
    """`seq` increases with each frame, even while the clock is stopped."""
    pair = Pair()
    pair.peers.codec.seq = 103
    hello = pair.hello(sent_ms=100, echoed_ms=103)

    assert pair.peers.drop_reason(hello, now_ms=100) is None
    # A frame from the future makes node 1 forget the peer. The replayed Hello must not restore it.
    assert pair.peers.drop_reason(pair.message_at(600), now_ms=100) == "unverified"
    assert pair.peers.drop_reason(hello, now_ms=100) == "unverified"


def test_clock_jump_does_not_make_old_frames_acceptable():
    for jump_ms in (LATE_MS - 50, 400, 5000):
        pair = Pair()
        hello = pair.hello(sent_ms=100, echoed_ms=100)
        pair.peers.drop_reason(hello, now_ms=100)

        pair.ahead_ms += jump_ms
        pair.peers.drop_reason(pair.message_at(110), now_ms=110)

        # A replay is rejected.
        assert pair.peers.drop_reason(hello, now_ms=111) is not None

        # An attacker delays a frame until it is too old. The jump must not hide that delay, as it
        # would if node 1 still used the old clock offset.
        held_ms = max(jump_ms, LATE_MS + 1)
        assert pair.peers.drop_reason(pair.message_at(120), now_ms=120 + held_ms) == "unverified"


def test_clock_drift_of_two_percent_drops_no_frame():
    for percent in (-2, 2):
        pair = Pair()
        pair.peers.drop_reason(pair.hello(sent_ms=1, echoed_ms=1), now_ms=1)
        for now_ms in range(BEAT_MS, 60_000, BEAT_MS):
            sent_ms = now_ms + now_ms * percent // 100
            assert pair.peers.drop_reason(pair.message_at(sent_ms), now_ms) is None
            if pair.peers.due_ms is not None:
                # Node 1 sends the Hello that is due, and node 2 echoes it 5 ms later.
                pair.peers.fill(make_message(HELLO, src=1), now_ms)
                pair.peers.drop_reason(pair.hello(sent_ms + 5, now_ms), now_ms=now_ms + 5)


def client_message(number, kind=POLL, seq=100, **fields):
    """Return a message from the `number`-th client instance."""
    # There are 31 client ids, so later instances reuse them.
    src = FIRST_CLIENT_ID + number % 31
    return make_message(kind, src, incarnation=1 + number, epoch=1 + number, seq=seq, **fields)


def client_hello(number, echoed_ms):
    """Return a client's Hello that echoes the frame that node 1 sent at `echoed_ms`."""
    echoed = make_message(ACK, src=1, epoch=OWN_EPOCH, seq=echoed_ms)
    return client_message(number, HELLO, data=echo(echoed))


def test_hello_for_the_leader_is_not_addressed_to_a_client_that_has_left():
    peers = Pair().peers
    hello = make_message(HELLO, src=1, dst=EVERYONE)
    # After this poll, node 1 owes the client an echo.
    peers.drop_reason(client_message(0), now_ms=100)

    peers.schedule_hello(now_ms=100)
    peers.fill(hello, now_ms=100)

    assert hello.data, "the Hello carries the echo"
    assert hello.dst == EVERYONE


def test_hello_fits_into_a_frame_despite_a_replay_flood():
    pair = Pair()
    for number in range(100):
        pair.peers.drop_reason(client_message(number), now_ms=100)
        node_id = 2 + number % 19  # nodes 2 to 20 in turn
        pair.peers.ask(node_id, now_ms=100)
    hello = make_message(HELLO, src=1)

    pair.peers.fill(hello, now_ms=100)

    assert len(hello.data) <= BODY_MAX - size_of(FIELDS[HELLO])


def test_well_timed_replays_do_not_crowd_a_peer_out_of_our_hellos():
    """The peer's frame arrives right after the first of 100 replayed frames, or after the last."""
    for peer_at in (0, 99):
        pair = Pair(random_below=Rng(1).below)
        echoed = 0
        # In each round, check whether our next Hello echoes the real peer's frame.
        for now_ms in range(1000, 41_000, 400):
            for number in range(100):
                pair.peers.drop_reason(client_message(number), now_ms)
                if number == peer_at:
                    pair.peers.drop_reason(pair.message_at(now_ms), now_ms)
            hello = make_message(HELLO, src=1)
            pair.peers.fill(hello, now_ms)
            peer_codec = new_codec(cluster=1, sealer=None, src=2, incarnation=1, epoch=1)
            peer_seq = now_ms + pair.ahead_ms
            asks_for_response = True
            if find_echo(hello, peer_codec) == (peer_seq, asks_for_response):
                echoed += 1

        # A Hello has space for 20 of the 101 senders, so a fair choice echoes the peer in about 20
        # of the 100 rounds.
        assert echoed >= 10


def test_choice_of_the_echo_to_drop_does_not_depend_on_dict_order():
    """Two nodes hear the same 20 senders in opposite orders, and then one sender too many."""
    echoed = []
    for numbers in (range(20), reversed(range(20))):
        pair = Pair()
        for number in numbers:
            pair.peers.drop_reason(client_message(number), now_ms=100)

        pair.peers.drop_reason(client_message(20), now_ms=100)

        echoed.append(sorted(pair.peers.fill(make_message(HELLO, src=1), now_ms=100)))
    assert len(echoed[0]) == 20
    assert echoed[0] == echoed[1]


def test_replayed_hellos_evict_no_verified_peer():
    pair = Pair()
    # Verifies the peer.
    pair.peers.drop_reason(pair.hello(sent_ms=100, echoed_ms=100), now_ms=100)

    # The Hellos of 100 clients are replayed almost ten seconds late.
    for number in range(100):
        replayed = client_hello(number, echoed_ms=200 + number)
        assert pair.peers.drop_reason(replayed, now_ms=10_000) == "unverified"
    # The peer's frames are still accepted.
    assert pair.peers.drop_reason(pair.message_at(10_000), now_ms=10_000) is None


def test_many_clients_evict_no_active_peer_and_no_evicted_hello_counts_twice():
    pair = Pair()
    pair.peers.drop_reason(pair.hello(sent_ms=100, echoed_ms=100), now_ms=100)
    hellos = []

    # Every 10 ms, a new client is verified, and node 2 sends a frame.
    for now_ms in range(110, 1000, 10):
        hellos.append(client_hello(number=now_ms, echoed_ms=now_ms))
        assert pair.peers.drop_reason(hellos[-1], now_ms) is None
        assert pair.peers.drop_reason(pair.message_at(now_ms), now_ms) is None

    # Each replay is dropped, even if its client has been evicted since.
    assert all(pair.peers.drop_reason(hello, now_ms=1000) for hello in hellos)


class ReplayTestbed(Testbed):
    """A Testbed with a leader, in which an attacker records all frames."""

    def __init__(self):
        # Relaying is off. Otherwise a node that is cut off from the leader would still get fresh
        # frames.
        super().__init__(step_ms=1, relay=False)
        self.start_all(ms=800)
        self.old_leader = self.leader().number
        self.others = [node_id for node_id in self.nodes if node_id != self.old_leader]
        self.frames = []

    def rejections(self):
        """Return how many frames the nodes have dropped as replayed or unverified."""
        drops_per_node = [node.driver.transport.drops for node in self.powered_nodes()]
        return sum([drops["replay"] + drops["unverified"] for drops in drops_per_node])

    def replay_until_elected(self, frames, pause_ms, ms):
        """Replay one of `frames` to all nodes every `pause_ms`, and return the elapsed ms.

        Stops after `ms`, or as soon as there is a leader.
        """
        began_ms = self.now_ms
        while self.now_ms < began_ms + ms:
            if frames and (self.now_ms - began_ms) % pause_ms == 0:
                frame = frames.pop(0)
                for node in self.powered_nodes():
                    node.radio.inbox.append(frame)
            self.run(1)
            if self.leader():
                break
        return self.now_ms - began_ms


def test_replayed_heartbeat_neither_prevents_election_nor_sets_clock_back():
    testbed = ReplayTestbed()
    testbed.run(100)
    heartbeat = testbed.recorded(APPEND, testbed.old_leader)[0]
    testbed.run(2000)
    testbed[testbed.old_leader].off()
    clock = testbed[testbed.others[0]].driver.replica.cluster_clock
    # The cluster time at local time 0 is the offset between the two clocks.
    ahead_ms = clock.at(0)
    rejected = testbed.rejections()

    election_ms = testbed.replay_until_elected([heartbeat] * 500, pause_ms=10, ms=5000)

    assert election_ms < ELECTED_MS
    assert abs(clock.at(0) - ahead_ms) < 10
    assert testbed.rejections() > rejected + 10


def test_replayed_vote_request_does_not_prevent_election():
    """The candidate loses power before it is elected."""
    testbed = ReplayTestbed()
    testbed[testbed.old_leader].off()
    testbed.until(lambda: any([request.term > 1 for request in testbed.messages(VOTE_REQUEST)]))
    requests = [frame for frame in testbed.recorded(VOTE_REQUEST) if testbed.read(frame).term > 1]
    candidate = requests[0][SRC_AT]

    testbed[candidate].off()
    testbed.run(1)
    # The only node that is still on has voted for the dead candidate.
    assert [id_of(node.raft.vote) for node in testbed.powered_nodes()] == [candidate]

    testbed.boot(testbed.old_leader)
    election_ms = testbed.replay_until_elected([requests[0]] * 500, pause_ms=10, ms=5000)
    assert election_ms < 2 * ELECTED_MS


def test_replayed_heartbeats_are_rejected_by_a_node_that_missed_them():
    """The node has seen none of these heartbeats, so only their age gives them away."""
    testbed = ReplayTestbed()
    testbed.cut = {(testbed.old_leader, testbed.others[0])}
    testbed.run(3000)
    testbed[testbed.old_leader].off()

    heartbeats = testbed.recorded(APPEND, testbed.old_leader)
    election_ms = testbed.replay_until_elected(heartbeats, pause_ms=BEAT_MS, ms=5000)

    assert election_ms < ELECTED_MS


def test_increasingly_delayed_heartbeats_are_rejected():
    """Otherwise, an attacker could build up a backlog to replay after the leader fails."""
    testbed = ReplayTestbed()
    deaf = testbed.others[0]

    testbed.cut = {(testbed.old_leader, deaf)}
    for beat in range(100):
        testbed.run(BEAT_MS)
        # The attacker delivers the heartbeats at four fifths of their real pace.
        testbed[deaf].radio.inbox.append(
            testbed.recorded(APPEND, testbed.old_leader)[beat * 4 // 5]
        )
    assert testbed[deaf].raft.leader != testbed.old_leader, "the heartbeats are now a second late"

    testbed[testbed.old_leader].off()
    # The attacker has delivered 80 heartbeats so far, and now replays the rest.
    backlog = testbed.recorded(APPEND, testbed.old_leader)[80:]
    election_ms = testbed.replay_until_elected(backlog, pause_ms=BEAT_MS, ms=5000)
    assert election_ms < ELECTED_MS


def test_jammed_command_cannot_be_replayed_later():
    """In the "RollJam" attack, a command is jammed, recorded, and replayed much later."""
    testbed = ReplayTestbed()
    leader = testbed.leader().number
    session = testbed.open_session(leader)
    command = commands_entry(session, 1, 0, set_command(0, 1))
    held = testbed.client_sends(FORWARD, leader, request=2, data=command)
    # The attacker jams the frame.
    testbed[leader].radio.inbox.clear()
    testbed.run(CLIENT_LATE_MS + 100)

    testbed.deliver_to(leader, held, ms=300)
    assert testbed[leader].values == {}

    testbed.client_sends(FORWARD, leader, request=2, data=command)
    testbed.run(300)
    assert testbed[leader].values["0"] == 1, "the client is still verified"


def test_replayed_frames_do_not_count_as_cluster_airtime():
    """Otherwise, replays could exhaust the airtime budget and silence the cluster."""
    testbed = ReplayTestbed()
    leader = testbed.leader()
    transport = leader.driver.transport
    testbed.run(200)
    recorded = [testbed.recorded(ACK)[0]] * 50

    testbed.deliver_to(leader.number, *recorded, ms=2)
    assert transport.airtime.has_headroom()

    # The clock stands still from here on, so the node earns no further airtime credit.
    leader.driver.step()
    credit_us = transport.airtime._credit_us
    replays = transport.drops["replay"]
    for frame in recorded:
        leader.radio.inbox.append(frame)
        leader.driver.step()
    assert transport.drops["replay"] == replays + len(recorded)
    assert transport.airtime._credit_us == credit_us


def test_replayed_hellos_trigger_few_hellos():
    """The Hellos are from the first boot of five nodes, and request a reply from every node."""
    testbed = Testbed(5)
    # Boot all nodes twice, so that the Hellos of the first boot belong to an old epoch.
    for _ in range(2):
        testbed.start_all(ms=1000)
    recorded = testbed.recorded(HELLO)

    # Replay the Hellos in two rounds. Each node may send an initial burst of Hellos, and the first
    # round uses up that allowance.
    for _ in range(2):
        testbed.frames = []
        for number in range(100):
            for node in testbed.powered_nodes():
                node.radio.inbox.append(recorded[number % len(recorded)])
            testbed.run(BEAT_MS)

    # In the second round, a node may send one Hello at once, and then one every 400 ms.
    round_ms = 100 * BEAT_MS
    hellos_per_node = 1 + round_ms // 400
    assert len(testbed.recorded(HELLO)) <= len(testbed.nodes) * hellos_per_node

    # The limit does not keep a restarted node from completing its handshakes.
    testbed.boot(testbed.follower())
    testbed.run(500)
    testbed.write(7)
    assert [node.values["0"] for node in testbed.powered_nodes()] == [7] * 5


def cluster_with_unheard_follower():
    """Return (testbed, a follower whose frames do not reach the leader)."""
    testbed = Testbed(step_ms=10).start_all(ms=1000)
    follower = testbed.follower()
    testbed.cut = {(follower, testbed.leader().number)}
    return testbed, follower


def test_follower_with_one_way_link_follows_after_a_restart():
    testbed, follower = cluster_with_unheard_follower()

    testbed.boot(follower)
    # The follower first waits for a direct handshake, and then asks for a relay node.
    testbed.run(2500)
    testbed.write(7)

    assert testbed[follower].values["0"] == 7
