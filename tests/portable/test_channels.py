"""When a board visits other channels, and which answers make it stay there."""

from raftnow.firmware.membership.peers import echo
from raftnow.firmware.radio.channels import Channels
from raftnow.raft.core import Raft
from raftnow.raft.database import Database, set_command
from raftnow.raft.membership import Configuration
from raftnow.raft.message import ANNOUNCE, DISCOVER, LEARNER, NOBODY, ORDER, VOTER
from raftnow.raft.proposals import Proposals
from raftnow.raft.settings import Settings
from raftnow.raft.wire import Codec
from tests.portable.table import told


class Board:
    """The radio for a Channels: on channel 1, with a core that hears nobody."""

    def __init__(self):
        self.now = 0
        self.channel = 1
        self.router = None  # the channel of the router whose network the program has joined
        self.kept = []
        self.said = 0
        first = Configuration([(1, 1, VOTER, 0), (2, 1, VOTER, 0), (3, 1, LEARNER, 0)])
        self.raft = Raft(1, 1, first, Database(), Settings(), lambda n: 0)
        self.proposals = Proposals(self.raft)
        self.codec = Codec(1, None, 1, 1, 1)
        self.channels = Channels(self.raft, self.proposals, self.codec, self, self.kept.append, 0)

    def tune(self, channel):
        self.channel = self.router or channel
        return self.channel == channel

    def run(self, ms):
        """Let time pass; returns what was sent: (type, data, member)."""
        said = []
        for _ in range(ms):
            self.now += 1
            self.raft.now_ms = self.now
            self.channels.tick(self.now)
            self.raft.outbox.drain(lambda m: said.append((m.type, m.data, m.member)), True)
        return said

    def visit(self):
        """Wait for the next visit; returns the data of an answer to it."""
        while True:
            for kind, *_ in self.run(1):
                if kind == DISCOVER:
                    codec = self.codec
                    return echo(told(kind, 1, epoch=codec.epoch, seq=codec.clock(self.now)))

    def orders(self):
        """The channels that the leader hears of."""
        return {member for kind, _, member in self.run(500) if kind == ORDER}

    def announce(self, channel, data, index=0, src=2):
        self.said += 1
        said = {"channel": channel, "index": index, "data": data, "seq": self.said}
        self.channels.hear(told(ANNOUNCE, src, **said), self.now)


def test_a_board_without_a_leader_visits_all_channels_and_returns_home_between():
    board = Board()
    assert board.run(1990) == [] and board.channel == 1
    seen = {}
    for _ in range(5000):
        board.run(1)
        seen[board.channel] = seen.get(board.channel, 0) + 1
    assert sorted(seen) == list(range(1, 14)), seen
    assert seen[1] > 4000, "most of the time at home, where there may be an election"


def test_a_board_that_gets_answers_stays_on_its_channel():
    """A board without an identity has no leader, but others answer its HELLO. It would miss that on
    another channel (fuzz 740)."""
    board = Board()
    for _ in range(6):
        said = board.run(1500)
        assert said == [] and board.channel == 1
        board.channels.answered(board.now)
    board.visit()
    board.channels.answered(board.now)  # on another channel, an answer does not count
    assert DISCOVER in [kind for kind, _, _ in board.run(100)]


def test_only_an_answer_to_the_last_question_moves_a_board():
    board = Board()
    old = board.visit()
    board.run(400)
    data = board.visit()
    board.announce(6, b"", 9)
    board.announce(6, old, 9)
    board.announce(6, bytes(8), 9)
    board.announce(77, data, 9)
    assert board.channels.home == 1 and not board.kept
    board.announce(6, data, 9)
    assert board.channels.home == board.channel == 6 and board.kept == [6]


def test_the_answer_with_the_later_commit_index_counts():
    board = Board()
    board.announce(6, board.visit(), 9)
    board.announce(4, board.visit(), 8)
    assert board.channels.home == 6
    board.announce(4, board.visit(), 10)
    assert board.channels.home == 4


def test_a_board_tells_the_leader_where_a_collector_is():
    board = Board()
    board.announce(6, board.visit(), src=NOBODY)
    assert board.channels.home == 1, "a collector alone moves no board"
    board.run(2)
    assert board.channel == 1
    board.raft.leader = 2
    assert board.orders() == {6}


def test_a_board_that_has_begun_a_new_epoch_finds_a_collector():
    board = Board()
    for channel in (6, 4):
        board.run(1000 * channel)
        board.announce(channel, board.visit(), src=NOBODY)
        board.raft.leader = 2
        assert board.orders() == {channel}
        board.raft.leader = NOBODY
        board.codec.renew(board.now)


def test_a_board_that_waits_for_the_leader_visits_no_channel():
    board = Board()
    board.raft.leader = 2
    board.raft.election_at_ms = 1_000_000
    board.proposals.propose(set_command(1, 2), None)
    assert DISCOVER not in [kind for kind, _, _ in board.run(15_000)]
    board.channels._proposals = Proposals(board.raft)
    assert DISCOVER in [kind for kind, _, _ in board.run(15_000)]


def test_a_board_in_a_routers_network_visits_no_other_channel():
    board = Board()
    board.router = 1
    assert board.run(10_000) == [] and not board.channels.is_held
    board.router = None
    board.visit()


def test_a_board_returns_to_the_cluster_when_its_program_leaves_the_router():
    board = Board()
    board.router = 4
    assert board.run(5000) == [] and board.channel == 4 and board.channels.is_held
    board.router = None
    board.run(2000)
    assert board.channel == 1 and not board.channels.is_held


def test_recorded_frames_of_a_collector_do_not_end_the_search_for_it():
    """Somebody plays back every 2.5 s what the collector sent before its router moved."""
    board = Board()
    board.raft.leader = 2
    calls = []

    def announce_here(data):
        call = told(ANNOUNCE, NOBODY, channel=1, index=0, data=data, seq=board.now)
        calls.append(call)
        board.channels.hear(call, board.now)

    announce_here(b"")
    announce_here(echo(told(DISCOVER, 1, seq=board.now)))
    looks = 0
    for _ in range(12):
        for _ in range(2500):
            board.raft.election_at_ms = board.now + 500
            board.run(1)
            looks += board.channel != 1
        board.channels.hear(calls[-1], board.now)
    assert looks > 100
