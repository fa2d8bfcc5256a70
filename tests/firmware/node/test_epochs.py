"""Epoch rollover: frame numbers run out after 12 days, and encryption must never reuse one."""

from raftnow.collector.finder import ChannelFinder
from raftnow.firmware.flash.records import JournalDamaged
from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.wire.framing import epoch_and_seq_of
from raftnow.raft.wire.message import COMMITTED, EPOCH_LIMIT, LEADER
from tests.support.portable.network import raises
from tests.support.portable.testbed import SECRET, FakeRadio, Testbed, running_testbed

END_MS = 2**30
# An epoch ends this long before its frame numbers reach END_MS.
EPOCH_MARGIN_MS = 2**20
SPARE_EPOCHS = 4096  # No boot begins one of the last epochs.
EPOCH_AT = 8  # the offset of the epoch's lowest byte in a frame


def use_up_frame_numbers(testbed, number):
    """Advance the frame numbers of node `number` until its next epoch is due in 100 ms."""
    codec = testbed[number].driver.transport.codec
    # A frame's number is the time since its epoch began, so move that beginning into the past.
    new_epoch_due_ms = END_MS - EPOCH_MARGIN_MS
    skipped_ms = (new_epoch_due_ms - 100) - codec.clock(testbed.now_ms)
    codec.began_ms -= skipped_ms
    # Schedule a tick of the transport, so that it notices the earlier deadline.
    testbed[number].driver.replica.schedule(testbed[number].driver.transport)


def test_before_frame_numbers_run_out_a_new_epoch_begins():
    testbed = running_testbed()
    leader = testbed.leader().number
    epochs = {node_id: testbed[node_id].driver.transport.codec.epoch for node_id in testbed.nodes}
    for node_id in testbed.nodes:
        use_up_frame_numbers(testbed, node_id)
    leaderless_ms = 0

    for _ in range(2000):
        testbed.run(1)
        if testbed.leader() is None:
            leaderless_ms += 1

    for node_id, node in testbed.nodes.items():
        assert node.driver.transport.codec.epoch == epochs[node_id] + 1
        assert node.raft.epoch == epochs[node_id] + 1
        assert node.driver.transport.codec.seq < 10_000, "the frame numbers have started again"
    assert testbed[leader].raft.role != LEADER, "the leader has transferred its leadership"
    assert leaderless_ms < 300

    # The cluster still commits: this call asserts that the session opens.
    testbed.open_session(testbed.leader().number)


def test_writes_before_during_and_after_an_epoch_change_are_committed():
    testbed = running_testbed()
    writer = testbed[testbed.follower()]
    epoch = writer.driver.transport.codec.epoch
    results = []

    for value in range(20):
        if value == 5:
            use_up_frame_numbers(testbed, writer.number)
        results.append(writer.propose(set_command(0, value)))
        testbed.run(33)

    testbed.run(500)

    assert writer.driver.transport.codec.epoch == epoch + 1
    assert results == [[COMMITTED]] * 20


def test_a_leader_without_a_successor_begins_its_next_epoch_a_minute_later():
    testbed = Testbed(1, step_ms=50).start_all(ms=1000)
    codec = testbed[1].driver.transport.codec
    epoch = codec.epoch

    use_up_frame_numbers(testbed, 1)
    testbed.run(59_000)
    assert codec.epoch == epoch

    testbed.run(2000)
    assert codec.epoch == epoch + 1

    # `write` asserts that the node still commits.
    testbed.write(7)


def test_after_a_power_cut_no_frame_number_is_used_again():
    testbed = running_testbed()
    use_up_frame_numbers(testbed, 2)
    testbed.run(500)
    epoch = testbed[2].driver.transport.codec.epoch

    testbed.boot(2)

    assert testbed[2].driver.transport.codec.epoch == epoch + 1


def test_a_collector_begins_new_epochs_too():
    epochs = set()
    radio = FakeRadio(lambda view: epochs.add(view[EPOCH_AT]))
    finder = ChannelFinder(1, SECRET, radio, bytes, 0, lambda _: None, lambda _: None)

    # The loop counts steps instead of milliseconds: a `range` on the chip cannot reach 2**31.
    step_ms = EPOCH_MARGIN_MS // 4
    for step in range(2 * END_MS // step_ms):
        finder.tick(step * step_ms)

    # An epoch ends a little before END_MS, so a run of 2 * END_MS ends in the third epoch.
    assert epochs == {0, 1, 2}


def test_node_that_has_used_up_its_epochs_stops_until_it_is_erased():
    testbed = Testbed().start_all(ms=800)
    node = testbed[testbed.follower()]
    node.driver.persistence.save_epoch(EPOCH_LIMIT - SPARE_EPOCHS - 1)
    node.boot()
    testbed.write(7)
    assert node.values == {"0": 7}

    node.off()
    error = raises(JournalDamaged, node.boot)
    assert "erase this board's flash" in str(error)

    testbed.lose_flash(node.number, ms=1000)
    assert node.values == {"0": 7}


def test_collector_begins_far_from_the_last_epoch():
    frames = []
    radio = FakeRadio(lambda view: frames.append(bytes(view)))
    finder = ChannelFinder(1, SECRET, radio, lambda n: b"\xff" * n, 0, lambda _: None, None)

    finder.tick(0)
    finder.tick(END_MS)

    first, second = [epoch_and_seq_of(frame)[0] for frame in frames]
    assert first < second <= EPOCH_LIMIT // 2
