"""Counters that cross their ends (docs/design/limits.md). Each is set to just below its end."""

from struct import pack, unpack_from

from raftnow.collector import protocol
from raftnow.firmware.node import admin, metadata
from raftnow.firmware.node.counts import WEAR
from raftnow.firmware.services.time_of_day import FIRST_S, SETTING, TimeOfDay
from raftnow.raft import membership
from raftnow.raft.wire.message import APPEND, COMMITTED, COUNTER_LIMIT, LEARNER
from tests.support.portable.network import raises
from tests.support.portable.testbed import Testbed


def started_testbed():
    return Testbed().start_all(ms=800)


def test_reads_go_on_when_their_number_wraps():
    testbed = started_testbed()
    replica = testbed[testbed.follower()].driver.replica
    replica.reads._request = COUNTER_LIMIT - 2
    answers = []

    for _ in range(3):
        replica.read(answers.append)
        testbed.run(100)

    assert answers == [COMMITTED] * 3


def test_writes_go_on_when_the_frame_count_wraps():
    testbed = started_testbed()
    testbed.leader().driver.transport.codec.count = 254
    testbed.frames = []

    testbed.write(7)

    assert [message.count for message in testbed.messages(APPEND)][:3] == [255, 0, 1]


def test_turn_for_new_settings_is_passed_on_when_its_number_wraps():
    testbed = started_testbed()
    leader = testbed.leader().driver.replica
    last_turn = metadata.SERIAL_MASK << metadata.SERIAL_SHIFT

    # The follower has nothing to try, so it gives its turn back.
    leader.set_metadata({metadata.TURN: last_turn | testbed.follower()})
    testbed.until(lambda: leader.metadata()[metadata.TURN] > last_turn)
    testbed.run(500)

    assert leader.metadata()[metadata.TURN] == 0


def test_time_of_day_can_be_set_when_its_serial_number_wraps():
    testbed = started_testbed()
    clocks = [node.driver.replica.find(TimeOfDay) for node in testbed.powered_nodes()]
    for clock in clocks:
        clock.adopt(pack(SETTING, COUNTER_LIMIT - 1, 1, 0), testbed.now_ms - 1000)

    clocks[0].set(1, 3600)
    testbed.run(500)

    assert [clock.unix_ms() // 1000 for clock in clocks] == [FIRST_S + 3600] * 3


def test_flash_statistics_wrap():
    testbed = started_testbed()
    testbed.introduce(1)
    testbed[1].storage.written = COUNTER_LIMIT + 5

    (status,) = testbed.poll(1, part=admin.WEAR)

    assert unpack_from("<I", status.data, 4 * WEAR.index("bytes")) == (5,)


def test_number_of_a_collectors_datagrams_wraps():
    batch = protocol.Batch()
    batch._sequence = COUNTER_LIMIT - 2

    numbers = [protocol.read_frames(batch.take())[0] for _ in range(3)]

    assert numbers == [COUNTER_LIMIT - 1, 0, 1]


def test_id_that_has_used_up_its_incarnations_is_not_admitted():
    raft = started_testbed().leader().raft

    error = raises(ValueError, membership.change, raft, 4, 1 << 16, LEARNER, 0)

    assert "give it another id" in str(error)
