"""The health probe blames the USB link by how long the node on the cable takes for a stale read."""

from unittest.mock import Mock

import pytest

from raftnow.client.protocol.requests import DONE
from raftnow.tools.admin.health_probe import HealthProbe


class DelayedLink:
    """A link through node 1, on which every read takes `delay_s`."""

    def __init__(self, delay_s):
        self._delay_s = delay_s
        self._now_s = 0
        self._reads = []
        self.client = Mock(read=self._read, nodes={1: Mock()})
        self.transport = Mock(usb_node_with_leader=lambda: 1, usb_resets={})

    def _read(self, node, *_):
        due_s = self._now_s + self._delay_s
        self._reads.append(Mock(node=node, finished=False, values=None, due_s=due_s))
        return self._reads[-1]

    def monotonic_s(self):
        return self._now_s

    def now_ms(self):
        return 1000 * self._now_s

    def wait(self, seconds):
        self._now_s += seconds
        for read in self._reads:
            if read.due_s <= self._now_s:
                read.configure_mock(finished=True, state=DONE)

    def run(self, is_over, seconds):
        end_s = self._now_s + seconds
        while not is_over() and self._now_s < end_s:
            self.wait(0.05)


# Measured on virtual boards: under 0.2 s behind an idle node of 20, and 2.5 s or more behind a busy
# node, at which the other nodes' responses time out.
@pytest.mark.parametrize("delay_s, slow_link", [(0.2, None), (1, None), (2.5, 1), (10, 1)])
def test_link_is_slow_even_if_the_local_read_just_beats_the_timeout(delay_s, slow_link):
    probe = HealthProbe(DelayedLink(delay_s), [1], optional=())

    probe.call([1])

    assert probe.slow_link == slow_link
