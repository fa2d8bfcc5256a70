"""The host's names for a node's counters."""

from raftnow.client.status.counters import Neighbour, Wear, decode_neighbours
from raftnow.firmware.node.counts import WEAR
from raftnow.firmware.node.neighbours import Neighbours
from raftnow.raft.wire.message import ACK
from tests.support.portable.network import make_message


def test_wear_has_the_counters_of_the_firmware_in_their_order():
    assert [name.replace("_", " ") for name in Wear._fields] == list(WEAR)


def test_neighbour_table_of_the_firmware_is_decoded_by_name():
    table = Neighbours(lambda: 0)
    for count in (1, 2, 4):
        table.note(make_message(ACK, 7, count=count), -50)

    assert decode_neighbours(table.encode()) == {7: Neighbour(rssi=-50, received=3, missed=1)}
