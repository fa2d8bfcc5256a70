"""Each state has its own LED pattern: the number and the length of the flashes differ."""

from raftnow.firmware.board.led import ALONE, CAMPAIGNS, FOLLOWS, LEADS, Led, is_on, pattern_of
from raftnow.raft.wire.configuration import Configuration
from raftnow.raft.wire.message import (
    CANDIDATE,
    FOLLOWER,
    LEADER,
    LEARNER,
    NOBODY,
    PRE_CANDIDATE,
    REMOVED,
    VOTER,
)

_PERIOD_MS = 2000


class FakeRaft:
    """The parts of `raft.core.Raft` that the LED displays."""

    def __init__(self, role=FOLLOWER, leader=2, standing=VOTER):
        self.id = 1
        self.role = role
        self.leader = leader
        self.configuration = Configuration([(1, 1, standing, 0), (2, 1, VOTER, 0)])


def count_flashes(pattern, begin_ms=0):
    """Return (number of flashes, milliseconds that the LED is on) for one period."""
    is_lit = [is_on(pattern, begin_ms + ms) for ms in range(_PERIOD_MS)]
    # The pattern repeats, so the moment before ms 0 is the end of the period, at index -1.
    begins = [is_lit[ms] and not is_lit[ms - 1] for ms in range(_PERIOD_MS)]
    return begins.count(True), is_lit.count(True)


def test_each_state_has_its_pattern():
    # Each pair is (flashes, milliseconds lit) in two seconds. The leader's LED is always on.
    assert count_flashes(LEADS) == (0, 2000)
    assert count_flashes(FOLLOWS) == (1, 125)
    assert count_flashes(CAMPAIGNS) == (8, 1000)
    assert count_flashes(ALONE) == (2, 250)
    for pattern in LEADS, FOLLOWS, CAMPAIGNS, ALONE:
        assert count_flashes(pattern, 12_345_678_000) == count_flashes(pattern), "days later"


def test_the_pattern_follows_the_state_of_the_member():
    for raft, pattern in (
        (FakeRaft(LEADER, leader=1), LEADS),
        (FakeRaft(), FOLLOWS),
        (FakeRaft(standing=LEARNER), FOLLOWS),
        (FakeRaft(leader=NOBODY), ALONE),
        (FakeRaft(CANDIDATE, NOBODY), CAMPAIGNS),
        (FakeRaft(PRE_CANDIDATE, NOBODY), CAMPAIGNS),
        (FakeRaft(standing=REMOVED), ALONE),
    ):
        assert pattern_of(raft, is_participating=True) == pattern, (raft.role, pattern)
        assert pattern_of(raft, is_participating=False) == ALONE


def test_the_led_is_switched_only_when_it_changes():
    switched = []
    led = Led(switched.append)
    follower = FakeRaft()

    # A follower's LED blinks once per period.
    for ms in range(2 * _PERIOD_MS):
        led.show(follower, is_participating=True, now_ms=ms)
    assert switched == [True, False, True, False]

    # A leader's LED stays on.
    leader = FakeRaft(LEADER, leader=1)
    for ms in range(_PERIOD_MS):
        led.show(leader, is_participating=True, now_ms=ms)
    assert switched[4:] == [True]
