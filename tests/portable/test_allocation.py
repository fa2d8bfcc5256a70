"""What a frame costs on the heap of a node: its seal (hashes, a cipher, views), and nothing else.

CPython does not count bytes: there, nothing is measured.
"""

import gc
from struct import unpack_from

from raftnow.raft.message import ACK, APPEND, VOTE, Message
from raftnow.raft.wire import FRAME_MAX, TAG_SIZE
from tests.portable.test_wire import codec

_TIMES = 20
_KINDS = (APPEND, ACK, VOTE) if hasattr(gc, "mem_alloc") else ()


def allocated(function, *arguments):
    """Bytes that one call leaves behind, garbage or not."""
    function(*arguments)
    gc.collect()
    gc.disable()
    before = gc.mem_alloc()
    for _ in range(_TIMES):
        function(*arguments)
    after = gc.mem_alloc()
    gc.enable()
    return (after - before) // _TIMES


def test_a_frame_without_entries_costs_its_seal_only():
    sender, hearer = codec(1), codec(2)
    buf = bytearray(FRAME_MAX)
    message, heard = Message(), Message()
    few = allocated(unpack_from, "6B", bytes(6)) if _KINDS else 0  # bytes: of a small tuple
    for kind in _KINDS:
        message.type = kind
        message.term = message.index = (1 << 30) - 1
        length = sender.encode(message, buf)
        end = length - TAG_SIZE
        to_open = allocated(hearer.secrets.open, buf, end, 0)
        assert allocated(hearer.decode, buf, length, heard) == to_open, kind
        to_seal = allocated(sender.secrets.seal, buf, end)
        # A seal calculates with numbers whose size depends on what it encrypts.
        assert abs(allocated(sender.encode, message, buf) - to_seal) <= few, kind
