"""Channel scanning: when a node visits other channels, and which answers make it switch."""

from raftnow.firmware.frame_types import ADMIN_REQUEST, ANNOUNCE, DISCOVER, new_codec
from raftnow.firmware.node.peers import echo
from raftnow.firmware.node.replica import Replica
from raftnow.firmware.services.channels import Channels
from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.proposals import Proposals
from raftnow.raft.wire.configuration import Configuration
from raftnow.raft.wire.message import LEARNER, NOBODY, VOTER
from tests.support.portable.network import drain, make_message, new_core


class ChannelNode:
    """A fake radio for `Channels`, tuned to channel 1, with a Raft core that receives nothing."""

    def __init__(self):
        self.now = 0
        self.channel = 1
        # The channel of the router to which the app is connected, if any.
        self.router_channel = None
        self.saved_channels = []
        self.seq = 0
        first = Configuration([(1, 1, VOTER, 0), (2, 1, VOTER, 0), (3, 1, LEARNER, 0)])
        self.raft = new_core(1, first)
        self.replica = Replica(self.raft, self.raft.state_machine, lambda: self.now)
        self.proposals = self.replica.proposals
        self.codec = new_codec(cluster=1, sealer=None, src=1, incarnation=1, epoch=1)
        self.channels = Channels(self.replica, self.codec, self, self.saved_channels.append)

    def tune(self, channel):
        """Tune to `channel`, unless a router keeps the radio on another. Return True on success."""
        self.channel = self.router_channel or channel
        return self.channel == channel

    def run(self, ms):
        """Advance time by `ms`, and return the sent messages as (type, data, argument)."""
        sent = []
        for _ in range(ms):
            self.now += 1
            self.raft.now_ms = self.now
            self.channels.tick(self.now)
            sent += drain(self.raft, "type", "data", "argument")
        return sent

    def visit(self):
        """Run until the next Discover, and return the echo that a valid answer carries."""
        while True:
            for kind, *_ in self.run(1):
                if kind == DISCOVER:
                    codec = self.codec
                    return echo(
                        make_message(kind, src=1, epoch=codec.epoch, seq=codec.clock(self.now))
                    )

    def requested_channels(self):
        """Run for 500 ms, and return the channels that the node asks the leader to switch to."""
        return {channel for kind, _, channel in self.run(500) if kind == ADMIN_REQUEST}

    def announce(self, channel, data, index=0, src=2):
        """Deliver an Announce of `channel` with the echo `data` and the commit index `index`.

        A collector's announcement has `src=NOBODY`.
        """
        self.seq += 1
        fields = {"channel": channel, "index": index, "data": data, "seq": self.seq}
        self.channels.on_frame(make_message(ANNOUNCE, src, **fields))


def test_leaderless_node_scans_all_channels_and_returns_home_in_between():
    node = ChannelNode()
    # The scan begins only after two seconds without a leader.
    assert node.run(1990) == []
    assert node.channel == 1

    ms_on_channel = {}
    for _ in range(5000):
        node.run(1)
        ms_on_channel[node.channel] = ms_on_channel.get(node.channel, 0) + 1
    assert sorted(ms_on_channel) == list(range(1, 14)), ms_on_channel
    assert ms_on_channel[1] > 4000, "mostly on the home channel, where there may be an election"


def test_a_node_that_gets_answers_stays_on_its_channel():
    """A node without an identity has no leader, but others answer its Hello.

    On another channel, the node would miss those answers (fuzz seed 740).
    """
    node = ChannelNode()

    # The scan begins after 2 s without an answer. Here an answer arrives every 1.5 s.
    for _ in range(6):
        sent = node.run(1500)
        assert sent == []
        assert node.channel == 1
        node.channels.postpone_scan(node.now)

    node.visit()
    # The node is visiting another channel, so this call must have no effect.
    node.channels.postpone_scan(node.now)

    assert DISCOVER in [kind for kind, _, _ in node.run(100)]


def test_hellos_do_not_keep_a_leaderless_node_from_scanning_for_ever():
    node = ChannelNode()

    visited = set()
    while node.now < 27_000:
        node.now += 19
        node.channels.postpone_scan(node.now)
        node.run(1)
        visited.add(node.channel)

    assert sorted(visited) == list(range(1, 14))


def test_only_an_answer_to_the_latest_discover_switches_the_channel():
    node = ChannelNode()
    old_echo = node.visit()
    node.run(400)
    latest_echo = node.visit()

    # These answers have no echo, an outdated echo, and a made-up echo.
    node.announce(6, b"", index=9)
    node.announce(6, old_echo, index=9)
    node.announce(6, bytes(8), index=9)
    # This answer has the right echo, but there is no channel 77.
    node.announce(77, latest_echo, index=9)
    assert node.channels.home == 1
    assert not node.saved_channels

    node.announce(6, latest_echo, index=9)
    assert node.channels.home == node.channel == 6
    assert node.saved_channels == [6]


def test_announcement_with_higher_commit_index_wins():
    node = ChannelNode()

    node.announce(6, node.visit(), index=9)
    node.announce(4, node.visit(), index=8)
    assert node.channels.home == 6

    node.announce(4, node.visit(), index=10)
    assert node.channels.home == 4


def test_node_reports_the_collector_channel_to_the_leader():
    node = ChannelNode()

    node.announce(6, node.visit(), src=NOBODY)
    assert node.channels.home == 1, "a collector alone cannot switch a node's channel"

    node.run(2)
    assert node.channel == 1

    # Once the node has a leader, it asks that leader to move the cluster.
    node.raft.leader = 2
    assert node.requested_channels() == {6}


def test_a_node_that_has_begun_a_new_epoch_finds_a_collector():
    node = ChannelNode()
    for channel, wait_ms in ((6, 6000), (4, 4000)):
        # The node's frame clock restarts with each epoch. Wait 6 s in the first and 4 s in the
        # second, so that the two echoes carry different clock values.
        node.run(wait_ms)
        node.announce(channel, node.visit(), src=NOBODY)
        node.raft.leader = 2
        assert node.requested_channels() == {channel}

        node.raft.leader = NOBODY
        node.codec.begin_epoch(node.now)


def test_node_with_a_pending_proposal_does_not_scan():
    node = ChannelNode()
    node.raft.leader = 2
    node.raft.election.due_ms = 1_000_000  # no election timeout during this test
    node.proposals.propose(set_command(1, 2), None)

    assert DISCOVER not in [kind for kind, _, _ in node.run(15_000)]

    # Imitate the end of the proposal, by giving the node an empty queue.
    node.replica.proposals = Proposals(node.raft)
    assert DISCOVER in [kind for kind, _, _ in node.run(15_000)]


def test_no_visit_begins_while_the_radio_is_lent_or_just_afterwards():
    """A probe and a visit in a row must not make `has_quorum` false on a far node."""
    # The scan is due after 2000 ms. Lend the radio until then, or for up to 200 ms longer.
    for lent_ms in range(2000, 2250, 50):
        node = ChannelNode()
        assert node.channels.lend_radio(lambda: None)
        assert node.run(lent_ms) == []

        node.channels.return_radio()
        assert node.run(140) == []
        assert node.run(20) != [], "the scan resumes about 150 ms after the radio's return"


def test_node_connected_to_a_router_does_not_scan():
    node = ChannelNode()
    node.router_channel = 1

    assert node.run(10_000) == []

    node.router_channel = None
    # `visit` would hang if the node did not resume its scan.
    node.visit()


def test_a_node_returns_to_the_cluster_when_its_app_leaves_the_router():
    node = ChannelNode()
    node.router_channel = 4

    assert node.run(5000) == []
    assert node.channel == 4

    node.router_channel = None
    node.run(2000)
    assert node.channel == 1


def test_replayed_collector_frames_do_not_stop_the_scan():
    """Every 2.5 s, an attacker replays a frame from before the collector changed its channel."""
    node = ChannelNode()
    node.raft.leader = 2
    announcements = []

    def announce_here(data):
        announcement = make_message(ANNOUNCE, NOBODY, channel=1, index=0, data=data, seq=node.now)
        announcements.append(announcement)
        node.channels.on_frame(announcement)

    # The collector appears on this channel, and completes its handshake.
    announce_here(b"")
    announce_here(echo(make_message(DISCOVER, src=1, seq=node.now)))
    away_ms = 0

    for _ in range(12):
        for _ in range(2500):
            # Postpone the election, as the leader's heartbeats would.
            node.raft.election.due_ms = node.now + 500
            node.run(1)
            if node.channel != 1:
                away_ms += 1
        node.channels.on_frame(announcements[-1])

    assert away_ms > 100, "the node has made several visits to other channels, of 40 ms each"


def test_channel_in_the_metadata_is_ignored_if_it_does_not_exist():
    """The node would save that channel, and then fail to start its radio at every boot."""
    for channel, saved_channels in ((200, []), (13, [13])):
        node = ChannelNode()
        raft = node.raft
        raft.leader = 2
        raft.is_current = lambda: True
        raft.sessions.metadata = (channel, 0, 0, 0, 0)

        node.run(1000)

        assert node.saved_channels == saved_channels
