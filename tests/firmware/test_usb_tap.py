"""The USB link on the official image, with a chip's timing and a line of 115200 baud."""

import pytest

from raftnow.client.observer.state.model import UNREACHABLE_MS
from raftnow.client.protocol.requests import DONE
from raftnow.firmware.store.kvstore import set_command
from tests.rigs.ram.usb_link import WatchedLife

pytestmark = [pytest.mark.slow, pytest.mark.needs("images", "compiler")]

KEYS = 200
# The simulated peers take no time to compute, so the test slows its writes to the pace of real
# chips. That must overload only the link: at 65 ms, a leader's receive buffer overflows too.
WRITE_MS = 85


class Overloaded(WatchedLife):
    """A client reads a large store, while more frames arrive by radio than USB can carry."""

    nodes = 7

    def __init__(self, leads):
        self._leads = leads
        super().__init__()

    def _play(self):
        """Fill the store, and then read it over USB while another node keeps writing."""
        world = self._world
        yield from self._peer_writes(KEYS // 20, batch=20, keys=KEYS)
        yield from self._pause(1000)
        if self._leads:
            yield from self._make_chip_leader()
        yield from self._attach_viewer()
        client = self.viewer.client
        client.polls_in_background = False
        # After each write, record the term, and how long ago the client last heard each node.
        self.terms = set()
        self.silences_ms = []
        # These writes take about 5.5 s. The read must finish before they do.
        for value in range(65):
            # The read begins when the writes are under way.
            if value == 8:
                self.reading = client.read(self._peer().raft.leader, int(world.now_ms))
            world.propose(self._peer().id, set_command("sensor 000", value))
            yield from self._pause(WRITE_MS)
            self.terms.add(self._peer().raft.term)
            self.silences_ms += [world.now_ms - seen.last_seen_ms for seen in client.nodes.values()]


@pytest.mark.parametrize("leads", [False, True])
@pytest.mark.nightly
def test_overloaded_link_drops_overheard_frames_but_serves_its_client_and_shows_every_node(leads):
    run = Overloaded(leads)

    assert run.viewer.client.subscription.dropped > 0
    assert run.reading.state == DONE
    assert len(run.reading.values) == KEYS
    assert max(run.silences_ms) < UNREACHABLE_MS
    assert len(run.terms) == 1
    assert run.uart.overruns == 0
