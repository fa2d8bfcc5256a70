"""The cluster metadata: channel, app and others (raft.state.sessions)."""

from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.core import Busy
from raftnow.raft.settings import Settings
from raftnow.raft.state.sessions import metadata_entry
from raftnow.raft.state.snapshot_data import Snapshot
from raftnow.raft.wire.message import COUNTER_LIMIT
from tests.support.portable.network import raises, with_leader

FIRST = (6, 77, 0, 2, 0, 0, 0)
SECOND = (6, 88, 77, 2, 99, 0, 3)


def metadata_of(network):
    return [network[node_id].sessions.metadata for node_id in (1, 2, 3)]


def propose_and_replicate(network, leader, numbers):
    network[leader].propose_metadata(numbers)
    network.flush(leader)
    network.replicate(leader)


def test_metadata_of_a_minority_leader_never_takes_effect():
    """The old leader appends the entry, but the next leader overwrites it."""
    network = with_leader()

    propose_and_replicate(network, 1, FIRST)
    assert metadata_of(network) == [FIRST] * 3

    network.isolate(1)
    propose_and_replicate(network, 1, SECOND)
    assert network[1].log.last_index > network[1].commit_index
    assert metadata_of(network) == [FIRST] * 3

    network.elect(2)
    network.heal()
    network.run_heartbeats(2)
    assert metadata_of(network) == [FIRST] * 3


def test_metadata_proposal_is_rejected_while_another_is_pending():
    network = with_leader()

    network[1].propose_metadata(FIRST)
    raises(Busy, network[1].propose_metadata, SECOND)

    network.flush(1)
    network.replicate(1)
    propose_and_replicate(network, 1, SECOND)
    assert metadata_of(network) == [SECOND] * 3


def test_lagging_node_does_not_treat_old_metadata_as_current():
    network = with_leader()
    propose_and_replicate(network, 1, FIRST)
    network.isolate(3)

    # Node 3 misses both a change of the metadata and an election.
    propose_and_replicate(network, 1, SECOND)
    network.crash(1)
    network.elect(2)
    assert network[3].is_current(), "node 3 does not know of the new term yet"

    # Node 3 learns of the new term, but has none of that term's entries yet.
    network[3].become_follower(network[2].term, leader=2)
    assert not network[3].is_current()

    network.heal()
    network.run_heartbeats(2)
    assert metadata_of(network) == [SECOND] * 3
    assert network[3].is_current()


def test_restarted_node_does_not_treat_snapshot_metadata_as_current():
    """The log after the snapshot has newer metadata that is not yet known to be committed."""
    network = with_leader(settings=Settings(snapshot_entries=4, keep_entries=0))
    propose_and_replicate(network, 1, FIRST)
    while not network[3].snapshot.index:
        network.write(1, set_command(0, 1))
    propose_and_replicate(network, 1, SECOND)

    network.crash(3)
    assert network[3].sessions.metadata == FIRST
    assert not network[3].is_current()

    network.run_heartbeats(1)
    assert metadata_of(network) == [SECOND] * 3
    assert network[3].is_current()


def test_metadata_that_does_not_fit_into_a_frame_is_ignored():
    """Otherwise a node would crash whenever it sends the oversized value, even after a restart."""
    network = with_leader()
    too_large = (6, 0, 0, 0, 0, 0, COUNTER_LIMIT)
    propose_and_replicate(network, 1, FIRST)

    propose_and_replicate(network, 1, too_large)

    assert metadata_of(network) == [FIRST] * 3

    # A snapshot with such metadata is refused too.
    snapshot = Snapshot(0, 0, [metadata_entry(too_large)])
    raises(ValueError, network[2].sessions.restore, snapshot, ())
