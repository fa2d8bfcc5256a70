"""Three Raft cores that run on a board's clock while its ticks wrap around.

tests/firmware/test_official_image.py runs this on the chip's interpreter, just before the wrap.
"""

import time

from raftnow.firmware.board.clock import MonotonicClock
from raftnow.firmware.store.kvstore import set_command
from tests.support.portable.network import LONG_MS, Network

_WRITE_MS = 50

assert time.ticks_add(0, -1) == (1 << 30) - 1
first_ticks = time.ticks_ms()
network = Network()
network.elect(1)
clock = MonotonicClock()
# The election has advanced the network's time but not the clock, so remember the difference.
ahead_ms = network.now_ms
writes = 0
# Run until the ticks have wrapped and then passed LONG_MS.
while not LONG_MS < time.ticks_ms() < first_ticks:
    passed_ms = ahead_ms + clock.now_ms() - network.now_ms
    assert 0 <= passed_ms < 100, passed_ms
    network.run(passed_ms)
    if network.now_ms >= ahead_ms + writes * _WRITE_MS:
        network.write(1, set_command(0, writes))
        writes += 1
    time.sleep_ms(5)
assert [network[node_id].term for node_id in (1, 2, 3)] == [1, 1, 1]
assert [network[node_id].state_machine.get(0) for node_id in (1, 2, 3)] == [writes - 1] * 3
print("%d ms, %d writes, 1 leader" % (time.ticks_diff(time.ticks_ms(), first_ticks), writes))
