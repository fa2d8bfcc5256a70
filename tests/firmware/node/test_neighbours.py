"""Link quality statistics: RSSI and frame loss per neighbour."""

from struct import calcsize, unpack_from

from raftnow.firmware.node.neighbours import LINK, LISTEN_MS, Neighbours
from raftnow.raft.wire.message import ACK, FIRST_CLIENT_ID
from tests.support.portable.network import make_message


def decode(data):
    """Return {node id: (RSSI, frames received, frames missed)}."""
    rows = [unpack_from(LINK, data, at) for at in range(0, len(data), calcsize(LINK))]
    return {row[0]: row[1:] for row in rows}


def receive(table, src, count, rssi=-50, epoch=1):
    table.note(make_message(ACK, src, count=count, epoch=epoch), rssi)


def test_gaps_in_the_count_are_missed_frames():
    table = Neighbours(lambda: 0)

    for count in (253, 254, 1, 2):
        receive(table, src=3, count=count)
    # 255 and 0 were missed.
    assert decode(table.encode()) == {3: (-50, 4, 2)}

    receive(table, src=3, count=1, epoch=2)
    assert decode(table.encode()) == {3: (-50, 5, 2)}, "a restart is no gap"


def test_smoothed_rssi_converges_on_a_new_level():
    table = Neighbours(lambda: 0)

    receive(table, src=3, count=1, rssi=-40)
    for seq in range(2, 60):
        receive(table, src=3, count=seq, rssi=-80)

    rssi, _, _ = decode(table.encode())[3]
    assert -81 <= rssi <= -78


def test_counting_ends_when_nobody_asks_any_more():
    now_ms = 0
    table = Neighbours(lambda: now_ms)
    table.encode()
    receive(table, src=3, count=1)

    now_ms = LISTEN_MS + 1
    receive(table, src=3, count=2)

    assert not table.is_listening
    assert table.encode() == b""


def test_clients_are_not_counted():
    table = Neighbours(lambda: 0)
    receive(table, FIRST_CLIENT_ID, count=1)
    assert table.encode() == b""


def test_new_node_is_counted_however_many_came_before_it():
    table = Neighbours(lambda: 0)
    for src in range(1, 100):
        receive(table, src, count=1)
        assert src in decode(table.encode())
        assert len(table.encode()) <= 180, "the table must fit into one frame"


def test_frame_counters_stay_within_16_bits_and_keep_their_ratio():
    table = Neighbours(lambda: 0)
    message = make_message(ACK, src=1)

    for seq in range(1, 70000):
        # Every second frame is missed.
        message.count = (2 * seq) & 0xFF
        table.note(message, -50)

    statistics = decode(table.encode())
    _, received, missed = statistics[1]
    # The counters are halved before they overflow, so their sum stays above about 2**15.
    assert 30000 < received + missed <= 65535
    assert abs(received - missed) < 10
