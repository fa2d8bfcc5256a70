"""Encoding and validation of membership configurations."""

from struct import pack

from raftnow.raft.membership import change
from raftnow.raft.wire import entries
from raftnow.raft.wire.configuration import (
    MEMBERS_MAX,
    NODES_MAX,
    Configuration,
    decode,
    is_configuration,
)
from raftnow.raft.wire.framing import APPEND_DATA_MAX
from raftnow.raft.wire.message import (
    APPEND,
    CONFIGURATION,
    COUNTER_LIMIT,
    FIRST_CLIENT_ID,
    LEARNER,
    NOBODY,
    REMOVED,
    VOTER,
    Message,
    identity,
)
from tests.support.portable.network import make_message, raises, with_leader


def test_configuration_round_trips():
    members = [(3, 2, REMOVED, 0), (1, 1, VOTER, 77), (223, 65535, LEARNER, COUNTER_LIMIT - 1)]
    configuration = Configuration(members)
    decoded = decode(configuration.encode())

    assert decoded.members == configuration.members == tuple(sorted(members))
    assert decoded.voters == (identity(1, 1),)
    assert decoded.learners == (identity(223, 65535),)
    assert len(configuration.encode()) == 8 * len(members), "each member takes 8 bytes"


def test_a_majority_is_more_than_half_of_the_voters():
    for voters, majority in ((1, 1), (2, 2), (3, 2), (4, 3), (5, 3), (6, 4), (7, 4)):
        members = [(node_id, 1, VOTER, 0) for node_id in range(1, voters + 1)]
        learners = [(node_id, 1, LEARNER, 0) for node_id in range(100, 109)]
        removed = [(200, 1, REMOVED, 0)]
        assert Configuration(members + learners + removed).majority == majority


def test_malformed_configuration_is_rejected():
    """Covers truncation, each invalid field, and duplicate or unsorted ids."""

    def member(node_id=2, role=VOTER, incarnation=1, chip_id=0):
        return pack("<BBHI", node_id, role, incarnation, chip_id)

    truncated_first = [member()[:size] for size in range(2, 8)]
    truncated_second = [member() + member(3)[:size] for size in range(2, 8)]
    bad_ids = [member(NOBODY), member(FIRST_CLIENT_ID), member(255)]
    bad_roles = [member(role=VOTER + 1), member(role=255)]
    bad_chips = [member(chip_id=COUNTER_LIMIT), member(chip_id=(1 << 32) - 1)]

    for data in truncated_first + truncated_second + bad_ids + bad_roles + bad_chips:
        raises(ValueError, decode, data)
        assert not is_configuration(data), data

    duplicate_ids = member(2) + member(2)
    descending_ids = member(2) + member(1)
    # "member 2" in the error means the second member in the list, whatever its id.
    for data in (duplicate_ids, descending_ids):
        assert "member 2" in str(raises(ValueError, decode, data))

    highest_node_id = FIRST_CLIENT_ID - 1
    assert is_configuration(member(highest_node_id))


def test_a_frame_with_a_malformed_configuration_is_dropped():
    """A configuration takes effect at once, on every node that appends it."""
    network = with_leader()
    good = Configuration([(1, 1, VOTER, 0)]).encode()

    # A truncated member and a duplicated member are both dropped with the reason "body".
    for data, reason in ((good, None), (good[:-1], "body"), (good + good, "body")):
        message = make_message(APPEND, src=2, term=1, entries=[(1, CONFIGURATION, data)])
        buf = bytearray(250)
        length = network.members[2].codec.encode(message, buf)
        assert network.members[3].codec.decode(buf, length, Message()) == reason


def test_a_removed_id_keeps_its_incarnation():
    """Node identity rule: the highest incarnation of each id is kept, also for former members."""
    # A member is (id, incarnation, role, chip). `find` returns the last three.
    first = Configuration([(1, 1, VOTER, 11), (2, 4, VOTER, 22)])
    after = first.changed(2, 4, REMOVED, 22)

    assert after.find(2) == (4, REMOVED, 22)
    assert not after.contains(identity(2, 4))
    assert after.find(9) == (0, REMOVED, 0), "node 9 has never been a member"
    assert first.find(2) == (4, VOTER, 22), "a configuration is immutable"


def with_extra_members(others):
    """Return (network, leader). The configuration has `others` as additional members."""
    network = with_leader()
    members = list(network[1].configuration.members) + others
    network[1].append_as_leader(CONFIGURATION, Configuration(members).encode())
    network.run_heartbeats(1)
    return network, network[1]


def test_node_beyond_the_limit_is_rejected_until_another_is_removed():
    network, raft = with_extra_members(
        [(node_id, 1, LEARNER, 0) for node_id in range(4, NODES_MAX + 1)]
    )
    assert "remove one first" in str(
        raises(ValueError, change, raft, member=99, incarnation=1, role=LEARNER, chip_id=0)
    )

    change(raft, NODES_MAX, incarnation=1, role=REMOVED, chip_id=0)
    network.run_heartbeats(1)
    change(raft, member=99, incarnation=1, role=LEARNER, chip_id=0)


def test_new_id_takes_the_slot_of_a_removed_one_if_the_frame_is_full():
    # A configuration of MEMBERS_MAX members still fits into one frame.
    members = [(node_id, 1, VOTER, 0) for node_id in range(1, MEMBERS_MAX + 1)]
    entry = (1, CONFIGURATION, Configuration(members).encode())
    assert entries.size_of(entry, 0) <= APPEND_DATA_MAX

    # Fill the configuration with removed members. Node 4 was in its seventh incarnation.
    others = [(node_id, 1, REMOVED, 0) for node_id in range(5, MEMBERS_MAX + 1)]
    _, raft = with_extra_members([(4, 7, REMOVED, 0)] + others)
    assert len(raft.configuration.members) == MEMBERS_MAX

    new_id = 99
    change(raft, new_id, raft.configuration.next_incarnation(new_id), role=LEARNER, chip_id=0)
    new = raft.configuration
    assert len(new.members) == MEMBERS_MAX
    assert len(new.voters) == 3
    # Node 4 has been dropped from the configuration, but its incarnations still cannot be reused.
    assert new.may_have_dropped(4)
    assert new.next_incarnation(4) > 7
    # Node 5 is still listed, with incarnation 1.
    assert new.next_incarnation(5) == 2
