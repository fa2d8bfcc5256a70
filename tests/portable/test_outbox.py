"""Frames that the core wants to send: if there is no space for one more, the last one is
dropped."""

from raftnow.raft import outbox
from raftnow.raft.message import ACK, EVERYONE, VOTE
from raftnow.raft.outbox import CAPACITY, Outbox


def sent(box):
    """Pass on what waits; its destinations."""
    found = []
    box.drain(lambda message: found.append(message.dst), True)
    return found


def test_what_makes_space_for_one_more_is_counted():
    box = Outbox()
    for dst in range(CAPACITY + 3):
        box.add(ACK, dst, 1)
    assert (box.waiting, box.dropped) == (CAPACITY, 3)
    assert sent(box) == list(range(CAPACITY - 1)) + [CAPACITY + 2]
    box.add(ACK, EVERYONE, 1)
    assert sent(box) == [EVERYONE] and box.dropped == 3


def test_without_memory_for_one_more_the_node_goes_on():
    box = Outbox()
    box.add(ACK, 1, 1)

    def none_left():
        raise MemoryError()

    outbox.Message, usual = none_left, outbox.Message
    try:
        box.add(VOTE, 2, 1).flags = 1
        assert (sent(box), box.dropped) == ([2], 1)
        box.add(VOTE, 3, 1)  # takes the one that has left
        assert sent(box) == [3]
    finally:
        outbox.Message = usual
