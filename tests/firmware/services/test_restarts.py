"""Restarts by radio (firmware.services.restarts)."""

from raftnow.firmware.flash import nvs
from raftnow.firmware.frame_types import ADMIN_REQUEST
from raftnow.firmware.node.admin import ADMIN_RESTART, RESTARTS
from raftnow.firmware.services.restarts import STABLE_MS, Restarts
from tests.support.portable.testbed import bootstrapped_testbed


def test_repeated_request_restarts_a_node_once():
    """The request is valid for one epoch only, and the restart begins a new epoch."""
    testbed = bootstrapped_testbed()
    epoch = testbed[2].raft.epoch

    for _ in range(2):
        testbed.introduce(2)
        testbed.client_sends(ADMIN_REQUEST, 2, request=9, operation=ADMIN_RESTART, argument=epoch)
        testbed.run(500)
        # After the second request, the list must still hold only the first restart.
        assert testbed.interruptions == [(2, "requested by a client")]

        # The testbed only records a restart, so carry it out here.
        testbed.boot(2)
        testbed.run(1000)


def test_unrequested_restarts_are_reported_until_the_node_has_been_up_for_long():
    testbed = bootstrapped_testbed()
    replica = testbed[2].driver.replica
    # Pretend that the node has restarted 300 times.
    testbed[2].identity.numbers.set(nvs.RESTARTS, 300)
    testbed.introduce(2)

    def reported_after(up_ms, request):
        """Return the number of restarts that node 2 reports when it has been up for `up_ms`."""
        replica.find(Restarts).tick(replica.started_ms + up_ms)
        status = testbed.poll(2, request, part=RESTARTS)[0]
        return status.data[0]

    assert reported_after(STABLE_MS - 1, request=9) == 255, "the count is capped at one byte"
    assert reported_after(STABLE_MS, request=10) == 0
