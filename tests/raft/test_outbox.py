"""The outbox of the Raft core: on overflow, a new message replaces the last one."""

from raftnow.raft.state import outbox
from raftnow.raft.state.outbox import CAPACITY, Outbox
from raftnow.raft.wire.message import ACK, EVERYONE, VOTE


def drain(box):
    """Drain `box`, and return the destinations of its messages."""
    destinations = []
    box.drain(lambda message: destinations.append(message.dst), is_durable=True)
    return destinations


def test_overflow_replaces_the_last_message_and_is_counted():
    box = Outbox()

    for dst in range(CAPACITY + 3):
        box.add(ACK, dst, term=1)
    assert (box.waiting, box.dropped) == (CAPACITY, 3)
    # Each of the three extra messages has overwritten the last slot, so only the final one is left.
    assert drain(box) == list(range(CAPACITY - 1)) + [CAPACITY + 2]

    box.add(ACK, EVERYONE, term=1)
    assert drain(box) == [EVERYONE]
    assert box.dropped == 3


def test_memory_error_replaces_the_last_message():
    box = Outbox()
    box.add(ACK, dst=1, term=1)

    def fail_to_allocate():
        raise MemoryError()

    message_class = outbox.Message
    outbox.Message = fail_to_allocate

    try:
        # The caller still gets a message to fill in: the one that was queued for node 1.
        message = box.add(VOTE, dst=2, term=1)
        message.flags = 1
        assert (drain(box), box.dropped) == ([2], 1)
        # The outbox reuses the drained message, and so needs no memory.
        box.add(VOTE, dst=3, term=1)
        assert drain(box) == [3]
    finally:
        outbox.Message = message_class
