"""The state machine of examples/lampplan.py meets the contract in docs/inside.md."""

from examples.lampplan import FORGET, TIMES_MAX, LampPlan, set_command
from raftnow.raft.message import BAD_COMMAND, COMMITTED, FULL
from raftnow.raft.wire import COMMAND_MAX
from tests.portable.network import Network, raises


def lit(*plan):
    state_machine = LampPlan()
    for minute, percent in plan:
        assert state_machine.apply(set_command(minute, percent)) == COMMITTED
    return state_machine


def test_cluster_replicates_the_custom_state_machine():
    network = Network(3)
    for node_id in network.voters:
        network[node_id].state_machine = network[node_id].sessions.state_machine = LampPlan()
    network.elect(1)
    network.write(1, set_command(420, 80))
    network.write(1, set_command(1320, 0))
    for node_id in network.voters:
        assert network[node_id].state_machine.plan == {420: 80, 1320: 0}
        assert network[node_id].state_machine.digest() == network[1].state_machine.digest()


def test_commands_set_and_remove_plan_entries():
    state_machine = lit((420, 80), (420, 60))
    assert state_machine.plan == {420: 60} and state_machine.get(420) == 60
    assert state_machine.apply(set_command(420, FORGET)) == COMMITTED
    assert state_machine.apply(set_command(420, FORGET)) == COMMITTED and state_machine.plan == {}
    assert len(set_command(1439, 100)) <= COMMAND_MAX


def test_invalid_commands_are_rejected():
    for minute, percent in ((-1, 0), (1440, 0), (0, -1), (0, 101), (0, 256)):
        raises(ValueError, set_command, minute, percent)
    state_machine = lit((420, 80))
    for command in (b"", b"\x00\x00", bytes(4), b"\xa0\x05\x00", b"\x00\x00\x65"):
        assert state_machine.check(command) == state_machine.apply(command) == BAD_COMMAND
    assert state_machine.plan == {420: 80}


def test_plan_size_is_bounded():
    state_machine = lit(*[(minute, 1) for minute in range(TIMES_MAX)])
    assert state_machine.check(set_command(1000, 1)) == COMMITTED
    assert state_machine.apply(set_command(1000, 1)) == FULL and 1000 not in state_machine.plan
    assert state_machine.apply(set_command(0, 2)) == COMMITTED
    assert state_machine.apply(set_command(1, FORGET)) == COMMITTED
    assert state_machine.apply(set_command(1000, 1)) == COMMITTED


def test_snapshot_and_digest_are_independent_of_insertion_order():
    pairs = [(i * 37 % 1440, i) for i in range(40)]
    one, two = lit(*pairs), lit(*reversed(pairs))
    assert one.snapshot() == two.snapshot() and one.digest() == two.digest()
    copy = lit((1, 1))
    assert copy.digest() != one.digest()
    copy.restore(one.snapshot())
    assert copy.plan == one.plan and 0 <= copy.digest() == one.digest() < 1 << 30
    copy.restore(b"")
    assert copy.plan == {}


def test_a_bad_snapshot_changes_nothing():
    state_machine = lit((420, 80))
    bad = (
        b"\x00\x00",
        set_command(420, 80) + b"\x00",
        set_command(420, FORGET),
        set_command(2, 1) + set_command(1, 1),
        set_command(1, 1) + set_command(1, 1),
        b"\xff\xff\x00",
        b"".join([set_command(minute, 1) for minute in range(TIMES_MAX + 1)]),
    )
    for snapshot_data in bad:
        raises(ValueError, state_machine.restore, snapshot_data)
        assert state_machine.plan == {420: 80}
