"""Heap allocation per frame: only the cryptography, and the tuple of an APPEND or ACK received.

CPython does not count allocated bytes, so nothing is measured there.
"""

import gc
from struct import unpack_from

from raftnow.firmware.frame_types import FIELDS
from raftnow.raft.wire.framing import FRAME_MAX, TAG_SIZE
from raftnow.raft.wire.message import ACK, APPEND, VOTE, Message
from tests.support.portable.wire_codec import codec

_TIMES = 20
_KINDS = (APPEND, ACK, VOTE) if hasattr(gc, "mem_alloc") else ()


def bytes_allocated(function, *arguments):
    """Return the bytes that one call allocates, including garbage."""
    # The first call may allocate objects that later calls reuse, so it is not measured.
    function(*arguments)
    gc.collect()
    gc.disable()
    before = gc.mem_alloc()
    for _ in range(_TIMES):
        function(*arguments)
    after = gc.mem_alloc()
    gc.enable()
    return (after - before) // _TIMES


def test_frame_without_entries_allocates_only_for_cryptography_and_one_tuple():
    sender = codec(1)
    receiver = codec(2)
    buf = bytearray(FRAME_MAX)
    message = Message()
    decoded = Message()

    for kind in _KINDS:
        message.type = kind
        # The largest integers that a board stores without allocating.
        message.term = (1 << 30) - 1
        message.index = (1 << 30) - 1
        length = sender.encode(message, buf)
        end = length - TAG_SIZE
        # Measure the unavoidable allocations on their own, for comparison with the codec's.
        crypto_bytes = bytes_allocated(receiver.sealer.open, buf, end)
        tuple_bytes = 0
        if kind in (APPEND, ACK):
            # Only these two types are decoded by `unpack_from`, which returns a tuple of fields.
            tuple_bytes = bytes_allocated(unpack_from, "B" * len(FIELDS[kind]), buf)

        decode_bytes = bytes_allocated(receiver.decode, buf, length, decoded)
        encode_bytes = bytes_allocated(sender.encode, message, buf)
        seal_bytes = bytes_allocated(sender.sealer.seal, buf, end)

        assert decode_bytes == crypto_bytes + tuple_bytes, kind
        assert encode_bytes == seal_bytes
