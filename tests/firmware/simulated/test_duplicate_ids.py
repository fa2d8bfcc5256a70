"""A member keeps its id until it is removed, whatever other boards with that id do."""

from contextlib import suppress
from itertools import pairwise
from random import Random

import pytest

from raftnow.raft.membership import ChangePending, change_role
from raftnow.raft.wire.message import REMOVED
from tests.support.portable.testbed import bootstrapped_testbed

SHARED_ID = 4
BOARDS = (4, 5, 6)  # These all have that id.


def act_at_random(testbed, random):
    """Switch a board on or off, erase one, remove the member, or restart the leader."""
    board = testbed[random.choice(BOARDS)]
    leader = testbed.leader()

    def remove():
        with suppress(ChangePending, ValueError):
            change_role(leader.for_update(), SHARED_ID, REMOVED)

    actions = [board.boot, board.boot, board.off, board.off, board.wipe]
    if leader:
        actions += [remove, leader.boot]
    random.choice(actions)()


def holders_in_log(raft):
    """Return the chip id that has SHARED_ID at each index, or None where no member has it."""
    holders = []
    for index in range(raft.log.base_index, raft.log.last_index + 1):
        _, configuration = raft.configuration_at(index)
        _, role, chip_id = configuration.find(SHARED_ID)
        holders.append(None if role == REMOVED else chip_id)
    return holders


@pytest.mark.costly
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.repeated(daily_cases=1)
def test_id_passes_to_another_board_only_through_a_removal(seed):
    random = Random(seed)
    # Without snapshots, the log keeps every configuration.
    testbed = bootstrapped_testbed(replace_ms=1000, snapshot_entries=500, step_ms=10)
    for number in BOARDS:
        testbed.join(number, SHARED_ID)

    for _ in range(100):
        act_at_random(testbed, random)
        testbed.run(random.randrange(2000))

    assert testbed[1].raft.log.base_index == 0
    holders = holders_in_log(testbed[1].raft)
    assert len(set(holders) - {None}) > 1, "the id must have changed hands"
    for before, after in pairwise(holders):
        assert before is None or after in (before, None)
