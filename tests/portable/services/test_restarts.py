"""Restarts by radio (firmware.services.restarts)."""

from raftnow.firmware.frame_types import ADMIN_REQUEST
from raftnow.firmware.node.admin import ADMIN_RESTART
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
