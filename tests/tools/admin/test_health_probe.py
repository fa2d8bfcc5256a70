"""The health probe blames the USB link by how long the node on the cable takes for a stale read."""

from unittest.mock import Mock

import pytest

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.connection.tasks import complete
from raftnow.client.protocol.requests import DONE
from raftnow.client.usb.radio import UsbRadio
from raftnow.client.usb.server import UsbReport, UsbServer
from raftnow.client.usb.tap_protocol import NodeState, TapProtocol
from raftnow.raft.wire.message import LINEARIZABLE, NOBODY, STALE
from raftnow.tools.admin.health_probe import HealthProbe


class DelayedLink:
    """A link through node 1, on which a stale read takes `delay_s`, and another `quorum_s`."""

    def __init__(self, delay_s, quorum_s=0.2):
        self._delays_s = {STALE: delay_s, LINEARIZABLE: quorum_s}
        self._now_s = 0
        self._reads = []
        self.client = Mock(read=self._read, nodes={1: Mock()})
        self.transport = Mock(usb_node_with_leader=lambda: 1, usb_resets={})

    def _read(self, node, _now_ms, level, _query):
        due_s = self._now_s + self._delays_s[level]
        self._reads.append(Mock(node=node, finished=False, values=None, due_s=due_s))
        return self._reads[-1]

    def monotonic_s(self):
        return self._now_s

    def now_ms(self):
        return 1000 * self._now_s

    async def sleep(self, seconds):
        self._now_s += seconds
        for read in self._reads:
            if read.due_s <= self._now_s:
                read.configure_mock(finished=True, state=DONE)

    async def until(self, is_over, seconds):
        end_s = self._now_s + seconds
        while not is_over() and self._now_s < end_s:
            await self.sleep(0.05)


# Measured on virtual boards: under 0.2 s behind an idle node of 20, and over 1 s behind a busy
# node, at which the other nodes' responses time out.
@pytest.mark.parametrize("delay_s, slow_link", [(0.2, None), (0.8, None), (1.2, 1), (10, 1)])
def test_link_is_slow_even_if_the_local_read_just_beats_the_timeout(delay_s, slow_link):
    probe = HealthProbe(DelayedLink(delay_s), [1], optional=())

    complete(probe.call([1]))

    assert probe.slow_link == slow_link


def test_linearizable_read_that_times_out_is_not_blamed_on_the_link():
    probe = HealthProbe(DelayedLink(0.2, quorum_s=10), [1], optional=())

    complete(probe.call([1]))

    assert probe.slow_link is None


@pytest.mark.parametrize("leader, has_leader", [(NOBODY, False), (2, True)])
def test_link_reports_whether_its_node_has_a_leader(tmp_path, leader, has_leader):
    server = Mock(report=UsbReport())
    radio = UsbRadio(ClusterConfig.create("house", [1, 2]))
    radio.cable = Mock(port="COM3", line=TapProtocol(0))
    radio.cable.line.node = NodeState(cluster=0, id=1, leader=leader, channel=1, dropped=0)

    UsbServer._publish(server, tmp_path / "report.json", radio, 5310)

    assert server.report.has_leader == has_leader


@pytest.mark.parametrize(
    "delay_s, may_give_up, asks_again", [(10, True, False), (10, False, True), (0.2, True, True)]
)
def test_probe_gives_up_only_after_a_failure_behind_a_slow_link(delay_s, may_give_up, asks_again):
    probe = HealthProbe(DelayedLink(delay_s), [1], optional=(), may_give_up=may_give_up)

    complete(probe.call([1]))

    assert probe.results[1].failure
    assert probe.has_given_up != asks_again
