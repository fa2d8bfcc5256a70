"""Restarts by radio, and the trial boot (firmware.services.restarts)."""

from raftnow.firmware.node.admin import ADMIN_RESTART
from raftnow.firmware.storage import nvs
from raftnow.raft.message import ADMIN_REQUEST
from tests.portable.testbed import bootstrapped


def test_repeated_request_restarts_a_node_once():
    testbed = bootstrapped()
    epoch = testbed[2].raft.epoch
    for _ in range(2):
        testbed.introduce(2)
        testbed.client_sends(ADMIN_REQUEST, 2, 9, operation=ADMIN_RESTART, argument=epoch)
        testbed.run(500)
        assert testbed.done == [(2, "requested by a client")]
        testbed.boot(2)
        testbed.run(1000)


def test_change_is_kept_only_by_a_node_that_finds_a_leader_with_it():
    testbed = bootstrapped()
    for number in (1, 2):
        testbed[number].identity.numbers.set(nvs.TRIAL, 7)
        testbed.boot(number)
    testbed.drop = lambda message, to: message.src == 1
    testbed.run(29_000)
    assert not testbed.done
    testbed.run(2000)
    assert [number for number, _ in testbed.done] == [1]
    assert [testbed[number].identity.numbers.get(nvs.TRIAL) for number in (1, 2)] == [-7, 0]
