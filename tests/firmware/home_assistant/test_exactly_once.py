"""A command whose packet id is high is applied exactly once, even if its gateway fails."""

from raftnow.firmware.home_assistant.commands import REUSED_ID_MAX
from raftnow.firmware.home_assistant.gateway import Gateway
from raftnow.firmware.home_assistant.mqtt import RECEIVE_MAXIMUM
from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.state.sessions import SESSIONS_MAX, client_name
from raftnow.raft.wire.message import FORWARD, OPEN_SESSION, SESSION_COMMAND
from tests.support.portable.gateway_testbed import BUTTON, GatewayTestbed, record_writes

PRESS = set_command("door", True)
QOS_1_AND_DUP = 0x0A


def new_testbed(last_id=100, nodes=3, **settings):
    testbed = GatewayTestbed(nodes, gateway=BUTTON, **settings)
    testbed.run(1000 * (nodes + 3))  # The nodes confirm the session.
    testbed.broker.last_id = last_id
    return testbed


def fail_after(testbed, commands):
    """Let the gateway work on `commands` while its packets are lost, and then cut its power."""
    testbed.broker.connection.write = len
    for key, text in commands:
        testbed.request_write(key, text)
    testbed.run(2000)
    testbed.kill(testbed.gateway_id())
    testbed.run(8000)


def press_after_failure(testbed):
    """Press once, just after the gateway has lost power. The broker sets DUP on that press."""
    testbed[testbed.gateway_id()].off()
    testbed.request_write("door", "PRESS")
    testbed.run(8000)


def test_commands_whose_acknowledgements_are_lost_are_not_repeated():
    for count in 1, RECEIVE_MAXIMUM, 30:
        testbed = new_testbed()
        writes = record_writes(testbed)

        fail_after(testbed, [("door", "PRESS"), ("lamp", "ON")] * count)

        assert writes == [PRESS, set_command("lamp", True)] * count
        assert testbed.broker.unacknowledged() == 0
        assert "lamp to ON: skipped, because the broker has repeated it" in testbed.results()


def test_value_with_a_low_id_is_never_repeated_after_a_later_one():
    testbed = new_testbed(last_id=REUSED_ID_MAX - 1)
    writes = record_writes(testbed)

    fail_after(testbed, [("note", "n%d" % value) for value in range(12)])

    assert len(set(writes[-12:])) == 12
    assert len(writes) <= 13
    assert testbed.leader().values == {"note": "n11"}


def test_presses_before_the_ids_wrap_are_not_repeated():
    testbed = new_testbed(last_id=0xFFFF - 2)
    writes = record_writes(testbed)

    fail_after(testbed, [("door", "PRESS")] * 12)

    assert writes == [PRESS] * 12


def test_press_before_a_jump_of_the_ids_is_not_repeated():
    for before in [], [("dim", "1")]:
        testbed = new_testbed()
        testbed.write_by_mqtt("dim", "0")
        testbed.run(100)
        writes = record_writes(testbed)
        for key, text in [("door", "PRESS")] + before:
            testbed.request_write(key, text)
        testbed.broker.last_id = 5000

        fail_after(testbed, [("dim", "2")])

        assert writes.count(PRESS) == 1


def test_command_that_the_broker_redelivers_after_later_ones_is_not_skipped():
    testbed = new_testbed()
    testbed.write_by_mqtt("note", "first")
    testbed.broker.last_id += 1
    late_id = testbed.broker.last_id
    testbed.write_by_mqtt("note", "last")

    testbed.broker.connection.deliver(QOS_1_AND_DUP, late_id, "raftnow/demo/store/lamp/set", "ON")
    testbed.run(500)

    assert testbed.leader().values == {"note": "last", "lamp": True}


def test_id_from_a_session_that_the_broker_has_lost_is_not_taken_for_a_repeat():
    testbed = new_testbed()
    testbed.write_by_mqtt("lamp", "ON")
    writes = record_writes(testbed)
    testbed.broker.lose_session()
    testbed.run(5000)
    testbed.broker.last_id = 90

    press_after_failure(testbed)

    assert writes == [PRESS]


def test_broker_that_reuses_ids_loses_no_command():
    testbed = new_testbed()
    testbed.broker.reuses_ids = True
    writes = record_writes(testbed)
    testbed.write_by_mqtt("door", "ON")
    testbed.run(500)

    press_after_failure(testbed)

    assert writes == [PRESS] * 2


def test_rejected_command_is_not_tried_again_when_the_store_has_space():
    testbed = new_testbed(bytes_max=100)
    testbed.write_by_mqtt("old", "x" * 90)
    testbed.run(500)
    testbed.broker.connection.write = len
    testbed.request_write("new", "y" * 20)
    testbed.run(500)
    testbed.leader().propose(set_command("old", ""))

    testbed.kill(testbed.gateway_id())
    testbed.run(8000)

    assert testbed.leader().values == {"old": ""}


def test_longest_key_and_value_fit_and_nothing_else_is_stored():
    testbed = new_testbed()
    key = "k" * 32
    testbed.leader().propose(set_command(key, b""))
    testbed.run(500)

    testbed.write_by_mqtt(key, "hex:" + "ff" * 128)

    assert testbed.leader().values == {key: b"\xff" * 128}


def test_idle_gateway_adds_nothing_to_the_log():
    testbed = new_testbed()
    testbed.write_by_mqtt("lamp", "ON")
    last_index = testbed.leader().raft.log.last_index

    testbed.run(30_000)

    assert testbed.leader().raft.log.last_index == last_index


def test_command_is_written_although_a_fenced_copy_has_taken_its_number():
    testbed = new_testbed()
    writes = record_writes(testbed)
    first = testbed.gateway_id()
    forwards = []
    testbed.drop = lambda message, to: (
        message.type == FORWARD and not forwards.append(bytes(message.data))
    )
    testbed.request_write("door", "PRESS")
    testbed.until(lambda: forwards)
    testbed[first].off()
    # The next gateway's copy is held up too, until the old one's has arrived.
    testbed.until(lambda: len(set(forwards)) > 1)

    testbed.at_leader(lambda raft: raft.propose(forwards[0], SESSION_COMMAND))
    testbed.drop = None
    testbed.run(2000)

    assert writes == [PRESS]


def test_evicted_session_is_opened_again_although_a_node_is_off():
    for has_restarted in False, True:
        testbed = new_testbed(nodes=5)
        gateway = testbed.gateway_id()
        testbed.kill(testbed.follower_except(gateway))
        for number in range(SESSIONS_MAX):
            testbed.leader().driver.replica.submit(OPEN_SESSION, client_name(200, 1, number))
            testbed.run(20)
        if has_restarted:
            testbed[gateway].driver.replica.find(Gateway).writer._is_confirmed = False
            testbed.run(4000)
        writes = record_writes(testbed)

        fail_after(testbed, [("lamp", "ON")])

        assert writes == [set_command("lamp", True)]


class MixedTestbed(GatewayTestbed):
    """Node `old` knows no shared session, like earlier firmware."""

    old = 0

    def start(self, number):
        super().start(number)
        if number == self.old:
            writer = self[number].driver.replica.find(Gateway).writer
            writer.confirm = lambda nodes, is_active: None
            writer.done_id = lambda: None


def test_no_press_is_written_before_its_ack_while_a_node_has_earlier_firmware():
    for MixedTestbed.old in 1, 2, 3:
        testbed = MixedTestbed(gateway=BUTTON)
        testbed.run(6000)
        testbed.broker.last_id = 100
        writes = record_writes(testbed)
        testbed.broker.connection.is_stalled = True

        testbed.request_write("door", "PRESS")
        testbed.run(2000)

        assert writes == []
