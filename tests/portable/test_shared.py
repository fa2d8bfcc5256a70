"""The numbers that all nodes share: channel, app and others (raft.sessions)."""

from raftnow.raft.core import Busy
from raftnow.raft.database import set_command
from raftnow.raft.settings import Settings
from tests.portable.network import led, raises

FIRST = (6, 77, 0, 5, 2)
SECOND = (6, 88, 77, 5, 2)


def shared(table):
    return [table[me].sessions.shared for me in (1, 2, 3)]


def share(table, leader, numbers):
    table[leader].share(numbers)
    table.flush(leader)
    table.spread(leader)


def test_all_nodes_share_what_the_leader_says():
    table = led()
    share(table, 1, FIRST)
    assert shared(table) == [FIRST] * 3


def test_what_a_leader_without_a_majority_says_is_not_decided():
    """It leads on until it notices, and its log holds what the next leader deletes."""
    table = led()
    share(table, 1, FIRST)
    table.isolate(1)
    share(table, 1, SECOND)
    assert table[1].log.last_index > table[1].commit_index
    assert shared(table) == [FIRST] * 3
    table.elect(2)
    table.cut = set()
    table.beat(2)
    assert shared(table) == [FIRST] * 3


def test_nobody_changes_numbers_that_are_about_to_change():
    table = led()
    table[1].share(FIRST)
    raises(Busy, table[1].share, SECOND)
    table.flush(1)
    table.spread(1)
    share(table, 1, SECOND)
    assert shared(table) == [SECOND] * 3


def test_a_node_that_catches_up_does_not_take_old_numbers_for_those_of_now():
    table = led()
    share(table, 1, FIRST)
    table.isolate(3)
    share(table, 1, SECOND)
    table.crash(1)
    table.elect(2)
    assert table[3].is_current(), "as far as it knows"
    table[3].become_follower(table[2].term, 2)
    assert not table[3].is_current()
    table.cut = set()
    table.beat(2)
    assert shared(table) == [SECOND] * 3 and table[3].is_current()


def test_a_node_that_starts_anew_does_not_go_back_to_what_its_snapshot_says():
    """The log behind it says more, which is not known to be committed yet."""
    table = led(settings=Settings(snapshot_entries=4, keep_entries=0))
    share(table, 1, FIRST)
    while not table[3].snapshot.index:
        table.write(1, set_command(0, 1))
    share(table, 1, SECOND)
    table.crash(3)
    assert table[3].sessions.shared == FIRST and not table[3].is_current()
    table.beat(1)
    assert shared(table) == [SECOND] * 3 and table[3].is_current()
